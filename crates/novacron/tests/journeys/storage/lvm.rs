//! LVM-thin pools. The machine that runs the tests may lack device-mapper, so each test runs this
//! test program again on the nested test host.

use std::fmt::Write;
use std::fs::File;

use novacron_lab::{RootFs, TestHost, TestHostConfig};
use novacron_model::storage::pool::{LvmPool, PoolKind, PoolSpec};

use super::writer::{self, backup_is_incremental, create_pool, pool_of};
use super::{block_pools, pool_contract};
use crate::cluster::membership::{server, token};
use crate::support::daemon::{Daemon, guest, list_dir, run_on_host};

const SET_UP: &str = "
    mkdir /run/work
    /lib/systemd/systemd-udevd --daemon
    export TMPDIR=/run/work NOVACRON_ON_TEST_HOST=1
";
pub const THIN_POOLS: &str = "
    vgcreate vg0 /dev/vda
    lvcreate --type thin-pool --size 400M --name thin vg0
    lvcreate --type thin-pool --size 16M --name tiny vg0
    lvchange --errorwhenfull y vg0/tiny
";

pub fn is_on_test_host() -> bool {
    std::env::var_os("NOVACRON_ON_TEST_HOST").is_some()
}

fn ran_on_test_host(name: &str) -> bool {
    ran_with_disk(&format!("storage::lvm::{name}"), THIN_POOLS)
}

/// Runs a script and the named test on a test host that has the disk `/dev/vda`. Returns `false`
/// there, where the test must do its work.
pub fn ran_with_disk(name: &str, set_up: &str) -> bool {
    if is_on_test_host() {
        return false;
    }
    let dir = tempfile::tempdir().unwrap();
    let disk = dir.path().join("disk");
    // A thin pool takes unused blocks before freed ones, so these must hold stale data too.
    std::fs::write(&disk, vec![7; 128 << 20]).unwrap();
    File::options().write(true).open(&disk).unwrap().set_len(1 << 30).unwrap();
    let mut config = TestHostConfig::new(guest("hostkernel"), RootFs::Outer);
    // With nested KVM and the clock below, the real-mode guest stalls, so it is emulated too.
    config.modules.retain(|module| module != "kvm_amd");
    config.modules.extend(["virtio_blk", "crc32c_generic", "dm_thin_pool"].map(String::from));
    let drive = format!("file={},format=raw,if=virtio,cache=unsafe", disk.display());
    // The host's clock counts instructions. Otherwise, on a busy machine, the periodic work of the
    // daemon and the guest would take all of the emulated CPU.
    config.qemu_args = ["-drive", &drive, "-icount", "shift=1"].map(String::from).into();
    config.timeout *= 6;
    let mut script = format!("{SET_UP}{set_up}");
    let is_passed_on = |name: &str| name.starts_with("NOVACRON_") || name.contains("_BIN_EXE_");
    for (name, value) in std::env::vars().filter(|(name, _)| is_passed_on(name)) {
        writeln!(script, "export {name}='{value}'").unwrap();
    }
    let (directory, program) = (std::env::current_dir().unwrap(), std::env::current_exe().unwrap());
    writeln!(script, "cd '{}'", directory.display()).unwrap();
    writeln!(script, "export CARGO_MANIFEST_DIR=$PWD").unwrap();
    writeln!(script, "'{}' --exact {name}", program.display()).unwrap();
    let output = TestHost::start(config).unwrap().run(&script);
    let output = output.unwrap_or_else(|error| panic!("{error}"));
    assert!(output.contains("1 passed"), "{output}");
    true
}

fn thin_volumes() -> String {
    run_on_host("lvs", &["--noheadings", "-o", "lv_name", "--select", "segtype=thin"])
}

#[tokio::test]
async fn an_lvm_pool_keeps_the_contract() {
    if ran_on_test_host("an_lvm_pool_keeps_the_contract") {
        return;
    }
    let lvm = LvmPool { volume_group: "vg0".to_owned(), thin_pool: "thin".to_owned() };
    pool_contract::check(&PoolSpec { kind: PoolKind::Lvm, lvm: Some(lvm), ..PoolSpec::default() })
        .await;
    assert_eq!(thin_volumes(), "");
}

#[test]
fn a_guest_lives_on_lvm() {
    if ran_on_test_host("a_guest_lives_on_lvm") {
        return;
    }
    let daemon = Daemon::start();
    create_pool(&daemon, "nvme", &["--lvm", "vg0/thin", "--tier", "hot"]);
    block_pools::run_lifecycle(&daemon, "nvme", || ());
    assert_eq!(thin_volumes(), "");
}

#[test]
fn a_full_thin_pool_pauses_its_guest_and_refuses_moves() {
    if ran_on_test_host("a_full_thin_pool_pauses_its_guest_and_refuses_moves") {
        return;
    }
    let mut daemon = Daemon::start();
    create_pool(&daemon, "tiny", &["--lvm", "vg0/tiny"]);
    writer::start(&daemon, "tiny", &[]);
    let message = daemon.fails_with(4, &["set", "web", "--ha", "restart"]);
    assert!(message.contains("local pool \"tiny\""), "{message}");

    run_on_host(
        "lvcreate",
        &["--name", "filler", "--virtualsize", "32M", "--thinpool", "vg0/tiny"],
    );
    run_on_host("sh", &["-c", "! dd if=/dev/zero of=/dev/vg0/filler bs=1M count=32 oflag=direct"]);
    let paused = daemon.vm_until("web", "paused", |vm| vm["status"]["state"] == "paused");
    assert!(paused["status"]["reason"].as_str().unwrap().contains("full"), "{paused}");
    daemon.run(&["volume", "create", "other", "--image", "writer"]);
    assert!(!daemon.cli(&["volume", "move", "other", "--pool", "tiny"]).status.success());
    assert_eq!(thin_volumes().lines().count(), 2);

    run_on_host("lvextend", &["--size", "128M", "vg0/tiny"]);
    daemon.run(&["resume", "web"]);
    writer::wait_for_writes(&daemon);

    // A booting host does not activate the guests' volumes, and may not activate the pool.
    writer::power_off(&daemon);
    daemon.stop();
    run_on_host("vgchange", &["--activate", "n", "vg0"]);
    run_on_host("vgchange", &["--activate", "ay", "vg0"]);
    let active = list_dir("/dev/vg0".as_ref());
    assert!(active.contains(&"filler".to_owned()), "{active:?}");
    assert!(!active.iter().any(|name| name.starts_with("nc_")), "{active:?}");
    run_on_host("vgchange", &["--activate", "n", "vg0"]);
    daemon.up();
    daemon.run(&["start", "web"]);
    writer::wait_for_writes(&daemon);
    daemon.run(&["volume", "move", "data", "--pool", "default"]);
    writer::move_with_a_crash(&mut daemon, "tiny");
    writer::verify(&daemon);
}

#[test]
fn a_vm_migrates_between_thin_pools() {
    if ran_on_test_host("a_vm_migrates_between_thin_pools") {
        return;
    }
    let dir = tempfile::tempdir().unwrap();
    let mut a = server(dir.path(), "a", &[]);
    a.up();
    // Both nodes see one volume group here, so each gets a thin pool of its own.
    run_on_host("lvextend", &["--size", "128M", "vg0/tiny"]);
    create_pool(&a, "one", &["--lvm", "vg0/thin"]);
    writer::start(&a, "one", &[]);
    let token = token(&a, &["--role", "worker"]);
    let mut b = server(dir.path(), "b", &["--join", &token]);
    b.up();
    create_pool(&a, "two", &["--lvm", "vg0/tiny"]);
    writer::create_repository(&a);
    assert!(!backup_is_incremental(&a, "first"));
    a.run(&["migrate", "web", "--pool", "two", "--max-downtime", "30s"]);
    writer::wait_for_writes(&a);
    assert!(backup_is_incremental(&a, "migrated"));
    writer::power_off(&a);
    a.vm_until("web", "the source cleaned up", |vm| vm["status"]["left"][0].is_null());
    a.run(&["migrate", "web", "--pool", "one"]);
    a.run(&["start", "web"]);
    writer::wait_for_writes(&a);
    writer::verify(&a);
    assert_eq!((pool_of(&a).as_str(), thin_volumes().lines().count()), ("one", 1));
}
