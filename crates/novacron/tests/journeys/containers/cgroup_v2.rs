//! Runs container journeys again on a test host with Debian 13's kernel and only cgroup v2.

use std::time::Duration;

use novacron_lab::{ContainerHost, RootFs, TestHost, TestHostConfig};

use crate::support::daemon::guest;
use crate::support::debs;

/// Runs the journeys whose names contain `filter`, which must not match the tests below.
fn run_on_test_host(filter: &str) {
    // The test host cannot download them.
    debs::unpacked("containers", &ContainerHost::PACKAGES);

    // The engines' overlays cannot be on the root file system, which is an overlay itself.
    let disk = tempfile::NamedTempFile::new().unwrap();
    disk.as_file().set_len(8 << 30).unwrap();
    let drive = format!("file={},format=raw,if=virtio,cache=unsafe", disk.path().display());

    let mut config = TestHostConfig::new(guest("debian13host"), RootFs::Outer);
    let modules = ["virtio_blk", "crc32c_generic", "ext4", "loop", "veth", "nf_tables"];
    config.modules.extend(modules.map(String::from));
    config.qemu_args = vec!["-drive".to_owned(), drive];
    config.timeout = Duration::from_mins(25);

    // The tests run in the root cgroup. No other can both hold processes and delegate controllers.
    let script = format!(
        "grep -qw memory /sys/fs/cgroup/cgroup.controllers
         mkfs.ext4 -q /dev/vda; mkdir /scratch; mount /dev/vda /scratch
         cat '{daemon}' > /dev/null
         cd '{directory}'
         export TMPDIR=/scratch NOVACRON_CACHE='{cache}' CARGO_MANIFEST_DIR=$PWD
         '{tests}' --test-threads 1 {filter}",
        daemon = env!("CARGO_BIN_EXE_novacron"),
        directory = std::env::current_dir().unwrap().display(),
        cache = std::env::var("NOVACRON_CACHE").unwrap(),
        tests = std::env::current_exe().unwrap().display(),
    );
    let log = TestHost::start(config).unwrap().run(&script).unwrap();
    assert!(!log.contains("running 0 tests"), "{log}");
}

#[test]
fn both_engines_pass_the_driver_contract() {
    run_on_test_host("containers::contract::");
}

#[test]
fn both_engines_pass_the_lifecycle() {
    run_on_test_host("a_container_goes_through_its_lifecycle");
}

#[test]
fn both_engines_map_root() {
    run_on_test_host("containers::user_namespaces::");
}
