//! Snapshots, conversions and exports of terabyte volumes.

use serde_json::Value;

use super::{add_repository, daemon_with_repository, qemu_io, run, volume_file};
use crate::backup::fixture::{assert_same, back_up, rescan_reason, volume_content};
use crate::migration::qemu_versions::old_qemu_settings;
use crate::support::daemon::{Daemon, pid_of, run_on_host};

fn cluster_size(daemon: &Daemon, volume: &str) -> u64 {
    let info =
        run_on_host("qemu-img", &["info", "-U", "--output=json", &volume_file(daemon, volume)]);
    serde_json::from_str::<Value>(&info).unwrap()["cluster-size"].as_u64().unwrap()
}

fn write_mark(daemon: &Daemon, text: &str) {
    let output = "dd of=/dev/vda bs=1M seek=900000 conv=notrunc,fsync";
    daemon.sh("web", &format!("printf {text} | {output} 2>/dev/null"));
}

fn read_mark(daemon: &Daemon) -> String {
    daemon
        .sh("web", "dd if=/dev/vda bs=1M skip=900000 count=1 iflag=direct 2>/dev/null | head -c 4")
}

#[test]
fn a_guest_with_a_full_terabyte_answers_through_snapshots_and_backups() {
    snapshot_and_back_up_a_full_terabyte(&[]);
}

#[test]
fn a_full_terabyte_works_with_qemu_7_2() {
    let dir = tempfile::tempdir().unwrap();
    snapshot_and_back_up_a_full_terabyte(&["--config", &old_qemu_settings(dir.path())]);
}

fn snapshot_and_back_up_a_full_terabyte(server_args: &[&str]) {
    let (daemon, _vault) = add_repository(Daemon::start_with(server_args));
    run(&daemon, "volume create data --size 1TiB");

    // The tables of a disk that has been written once, without the data.
    let options = format!("preallocation=metadata,cluster_size={}", cluster_size(&daemon, "data"));
    let file = volume_file(&daemon, "data");
    run_on_host("qemu-img", &["create", "-f", "qcow2", "-o", &options, &file, "1T"]);
    run(&daemon, "launch micro web --cpus 1 --memory 256MiB --volume data");
    write_mark(&daemon, "AAAA");

    std::thread::scope(|scope| {
        let steps = scope.spawn(|| {
            run(&daemon, "snapshot create web before");
            back_up(&daemon, "full");
            write_mark(&daemon, "BBBB");
            let incremental = back_up(&daemon, "changes");
            assert_eq!((rescan_reason(&incremental), &incremental["read"]), ("", &65_536.into()));
            run(&daemon, "snapshot delete web before --yes");
        });

        // Unlike `sh`, this fails if the guest agent does not answer.
        while !steps.is_finished() {
            run(
                &daemon,
                "exec web -n --timeout 8s -- dd if=/dev/vda of=/dev/null count=1 iflag=direct",
            );
        }
    });

    for (backup, byte) in [("full", b'A'), ("changes", b'B')] {
        run(&daemon, &format!("backup restore {backup} --disk data --name {backup}"));
        qemu_io(&daemon, backup, &format!("read -P {byte} 900000M 4"));
        assert_eq!(cluster_size(&daemon, backup), 256 << 10);
    }
}

#[test]
fn a_volume_with_small_clusters_warns_and_is_converted_under_its_guest() {
    let (daemon, _vault) = daemon_with_repository();
    let directory = tempfile::tempdir().unwrap();
    daemon.run(&["pool", "create", "other", "--path", directory.path().to_str().unwrap()]);
    run(&daemon, "volume create data --size 1GiB --pool other --encrypted");
    let resized = daemon.cli(&["volume", "resize", "data", "1TiB"]);
    assert!(String::from_utf8_lossy(&resized.stderr).contains("pauses its guest for about"));

    run(&daemon, "launch micro web --cpus 1 --memory 256MiB --volume data");
    write_mark(&daemon, "AAAA");
    back_up(&daemon, "before");
    let guest = pid_of(&daemon.vm("web"));

    let convert = ["volume", "move", "data", "--pool", "default", "--cluster-size", "2MiB"];
    let snapshot = daemon.cli(&["snapshot", "create", "web", "kept"]);
    assert!(String::from_utf8_lossy(&snapshot.stderr).contains("pauses its guest for about"));
    assert!(daemon.fails_with(4, &convert).contains("would lose snapshot \"web.kept\""));
    run(&daemon, "snapshot delete web kept --yes");
    daemon.run(&convert);

    assert_eq!(cluster_size(&daemon, "data"), 2 << 20);
    assert_eq!((read_mark(&daemon).as_str(), pid_of(&daemon.vm("web"))), ("AAAA", guest));
    assert!(daemon.json(&["volume", "show", "data"])["status"]["warnings"].is_null());
    assert_eq!(rescan_reason(&back_up(&daemon, "after")), "");

    // The snapshots and the key of the converted disk work.
    run(&daemon, "snapshot create web converted");
    write_mark(&daemon, "BBBB");
    run(&daemon, "volume rotate-key data");
    run(&daemon, "snapshot restore web converted --stop --yes");
    assert_eq!(read_mark(&daemon), "AAAA");
}

/// Creates a volume from the image `base`, which holds sevens. Returns the volume's content.
fn volume_with_zeros(daemon: &Daemon, name: &str, options: &str) -> Vec<u8> {
    run(daemon, &format!("volume create {name} --size 8MiB --image base {options}"));

    let mut content = vec![7; 8 << 20];
    let writes = [("-P 0", 777, 130_001), ("-z", 1 << 20, 8192), ("-z -u", 3 << 20, 3 << 20)];
    for (flags, offset, length) in writes {
        qemu_io(daemon, name, &format!("write {flags} {offset} {length}"));
        content[offset..offset + length].fill(0);
    }
    content
}

#[test]
fn zeros_that_hide_an_image_survive_a_conversion() {
    let daemon = Daemon::start();
    let directory = tempfile::tempdir().unwrap();
    let path = directory.path().display();
    std::fs::write(directory.path().join("base.raw"), vec![7; 8 << 20]).unwrap();
    run(&daemon, &format!("image import {path}/base.raw --name base --format raw"));
    run(&daemon, &format!("pool create other --path {path}/pool"));

    for (from, to) in [(64, 2048), (2048, 64), (256, 128)] {
        let [stopped, live, clone] =
            ["stopped", "live", "clone"].map(|kind| format!("{kind}{from}"));
        let options = format!("--cluster-size {from}KiB");
        let expected = volume_with_zeros(&daemon, &stopped, &options);
        volume_with_zeros(&daemon, &live, &options);
        run(&daemon, &format!("vm create web --cpus 1 --memory 64MiB --volume {live}"));
        run(&daemon, "start web");

        run(&daemon, &format!("volume clone {stopped} {clone} --cluster-size {to}KiB"));
        for name in [&stopped, &live] {
            run(&daemon, &format!("volume move {name} --pool other --cluster-size {to}KiB"));
        }

        run(&daemon, "delete web --force --yes");
        for name in [stopped, live, clone] {
            assert_same(&volume_content(&daemon, &name), &expected, &name);
        }
    }
}

#[test]
fn small_writes_after_a_snapshot_of_a_terabyte_copy_small_clusters() {
    let daemon = Daemon::start();
    run(&daemon, "vm create web --memory 64MiB --disk 1TiB");
    let file = volume_file(&daemon, "web-root");
    let info = run_on_host("qemu-img", &["info", &file]);
    assert!(info.contains("extended l2: false"), "{info}");

    qemu_io(&daemon, "web-root", "write -P 7 0 20M");
    run(&daemon, "snapshot create web before");
    let length = || std::fs::metadata(&file).unwrap().len();
    let before = length();
    for mib in (0..20).step_by(2) {
        qemu_io(&daemon, "web-root", &format!("write -P 9 {mib}M 4k"));
    }

    // Ten clusters of data, and a copy of their L2 table.
    let growth = length() - before;
    assert!(growth <= 12 * (256 << 10), "{growth}");
}

#[test]
fn a_copy_keeps_the_cluster_size_unless_it_names_another() {
    let daemon = Daemon::start();
    run(&daemon, "volume create data --size 300GiB");
    qemu_io(&daemon, "data", "write -P 7 99G 1000");

    for (name, option, kib) in [("same", "", 128), ("other", " --cluster-size 1MiB", 1024)] {
        run(&daemon, &format!("volume clone data {name}{option}"));
        assert_eq!(cluster_size(&daemon, name), kib << 10);
        qemu_io(&daemon, name, "read -P 7 99G 1000");
    }

    let odd = daemon.fails_with(2, &["volume", "clone", "data", "odd", "--cluster-size", "96KiB"]);
    assert!(odd.contains("power of two"), "{odd}");
}

#[test]
fn the_refusal_of_a_large_export_names_the_setting() {
    let daemon = Daemon::start();
    let file = format!("{}/big.tar", daemon.data().display());
    run(&daemon, "vm create big --cpus 1 --memory 64MiB --disk 15TiB");
    daemon.run(&["export", "big", &file]);

    let refused = daemon.cli(&["import", &file, "again"]);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("max_virtual_size"), "{refused:?}");
}
