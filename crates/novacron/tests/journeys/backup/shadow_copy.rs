//! Every restore equals a shadow copy of the disk, whatever happened between the backups.

use serde_json::json;

use super::fixture::{
    BLOCK, MIB, ShadowDisk, assert_same, back_up, create_repository, rescan_reason,
    restored_content, volume_content,
};
use crate::cluster::membership::three_voters;
use crate::migration::live::node_of;
use crate::support::daemon::{Daemon, eventually, pid_of, signal, state_of};
use crate::support::qmp::Qmp;

#[test]
fn an_incremental_backup_restores_as_a_copy_and_in_place() {
    let (daemon, vault) = (Daemon::start(), tempfile::tempdir().unwrap());
    create_repository(&daemon, vault.path());
    let mut disk = ShadowDisk::launch(&daemon, "qcow2", &[]);
    disk.write(&daemon, 0, 1024, Some("first"));
    assert!(rescan_reason(&back_up(&daemon, "one")).contains("first backup"));
    let first = disk.0.clone();
    disk.write(&daemon, 5000, 1, Some("second"));
    let data = back_up(&daemon, "two");
    assert_eq!(rescan_reason(&data), "");
    assert!(data["read"].as_u64().unwrap() <= 1 << 20, "{data}");

    daemon.run(&["backup", "restore", "two", "--as", "copy", "--disconnected"]);
    assert_same(&volume_content(&daemon, "copy-data"), &disk.0, "the copy");
    assert_eq!(daemon.vm("copy")["spec"]["nics"], json!([]));
    daemon.fails_with(4, &["backup", "restore", "one"]);
    daemon.fails_with(4, &["backup", "restore", "one", "--in-place", "--yes"]);
    daemon.run(&["stop", "web"]);
    daemon.run(&["backup", "restore", "one", "--in-place", "--yes"]);
    assert_same(&volume_content(&daemon, "data"), &first, "in place");
    assert_eq!(rescan_reason(&back_up(&daemon, "three")), "");
    assert_same(&restored_content(&daemon, "three"), &first, "after the restore");
}

#[derive(Debug, Clone, Copy)]
enum Event {
    Resize,
    Restart,
    StoppedBackup,
    Migrate,
    /// The disk's file, with the bitmaps stored in it, is sent ahead of the guest.
    MigrateWithSnapshot,
    KillDaemon,
    KillQemu,
    RollBack,
}

fn next_random(state: &mut u64, below: usize) -> usize {
    *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    usize::try_from(*state >> 33).unwrap() % below
}

fn write_randomly(client: &Daemon, disk: &mut ShadowDisk, random: &mut u64) {
    for is_data in [true, true, false] {
        let blocks = 1 + next_random(random, 600);
        let block = next_random(random, 32 * MIB / BLOCK - blocks);
        let text = format!("text{}", next_random(random, 1 << 20));
        disk.write(client, block, blocks, is_data.then_some(&text));
    }
}

/// Runs the events in a seeded order, with writes before and after each, and a backup.
fn run_rounds(format: &str, mut events: Vec<Event>) {
    let seed = std::env::var("NOVACRON_SEED").map_or(24, |seed| seed.parse().unwrap());
    let (mut random, (dir, mut nodes)) = (seed, three_voters());
    create_repository(&nodes[0], &dir.path().join("vault"));
    let mut disk = ShadowDisk::launch(&nodes[0], format, &[]);
    back_up(&nodes[0], "empty");
    let mut expected = Vec::new();
    while !events.is_empty() {
        let event = events.swap_remove(next_random(&mut random, events.len()));
        write_randomly(&nodes[0], &mut disk, &mut random);
        apply(event, &mut nodes, &mut disk);
        let (client, name) = (&nodes[0], format!("round-{}", expected.len()));
        let what = format!("seed {seed}, {name}, {event:?}");
        if !matches!(event, Event::StoppedBackup) {
            write_randomly(client, &mut disk, &mut random);
        }
        let data = back_up(client, &name);
        let loses_bitmap = match event {
            Event::KillQemu | Event::RollBack => true,
            Event::Restart | Event::StoppedBackup => format == "raw",
            _ => false,
        };
        assert_eq!(!rescan_reason(&data).is_empty(), loses_bitmap, "{what}: {data}");
        client.run(&["start", "web"]);
        expected.push((name, disk.0.clone(), what));
    }
    for (name, content, what) in expected {
        assert_same(&restored_content(&nodes[0], &name), &content, &what);
    }
}

fn apply(event: Event, nodes: &mut [Daemon; 3], disk: &mut ShadowDisk) {
    let host = node_of(&nodes[0]);
    let client = &nodes[0];
    match event {
        Event::Resize => {
            disk.0.resize(disk.0.len() + 8 * MIB, 0);
            client.run(&["volume", "resize", "data", &format!("{}MiB", disk.0.len() / MIB)]);
        }
        Event::Restart => drop(client.run(&["restart", "web"])),
        Event::StoppedBackup => drop(client.run(&["stop", "web"])),
        Event::Migrate => {
            client.run(&["migrate", "web", "--to", if host == "a" { "b" } else { "a" }]);
        }
        Event::MigrateWithSnapshot => {
            client.run(&["restart", "web"]);
            client.run(&["snapshot", "create", "web", "moved"]);
            apply(Event::Migrate, nodes, disk);
        }
        Event::KillDaemon => {
            let daemon = &mut nodes[usize::from(host.as_bytes()[0] - b'a')];
            daemon.kill();
            daemon.up();
        }
        Event::KillQemu => {
            let pid = pid_of(&client.vm("web"));
            signal(pid, rustix::process::Signal::KILL);
            client
                .vm_until("web", "restarted", |vm| state_of(vm) == "running" && pid_of(vm) != pid);
        }
        Event::RollBack => {
            client.run(&["snapshot", "create", "web", "before"]);
            ShadowDisk(disk.0.clone()).write(client, 0, 2048, Some("undone"));
            back_up(client, "undone");
            client.run(&["snapshot", "restore", "web", "before", "--yes", "--stop"]);
        }
    }
}

#[test]
fn restores_of_a_qcow2_disk_equal_its_shadow_copy() {
    use Event::{
        KillDaemon, KillQemu, Migrate, MigrateWithSnapshot, Resize, Restart, RollBack,
        StoppedBackup,
    };
    run_rounds(
        "qcow2",
        vec![
            Resize,
            Restart,
            StoppedBackup,
            Migrate,
            MigrateWithSnapshot,
            KillDaemon,
            KillQemu,
            RollBack,
        ],
    );
}

#[test]
fn restores_of_a_raw_disk_equal_its_shadow_copy() {
    run_rounds("raw", vec![Event::Resize, Event::Restart, Event::Migrate, Event::KillDaemon]);
}

/// Shows that the comparison with the shadow copy notices a bitmap that misses one write.
#[test]
fn a_dropped_bitmap_bit_is_noticed_and_repaired_by_a_rescan() {
    let (mut daemon, vault) = (Daemon::start(), tempfile::tempdir().unwrap());
    create_repository(&daemon, vault.path());
    let mut disk = ShadowDisk::launch(&daemon, "qcow2", &[]);
    back_up(&daemon, "one");
    disk.write(&daemon, 100, 1, Some("missed"));
    let vm = daemon.vm("web");
    daemon.kill();
    let mut qmp = Qmp::of(&daemon, &vm);
    let nodes = qmp.call("query-named-block-nodes", &json!({}));
    let mut nodes = nodes.as_array().unwrap().iter();
    let node = nodes.find(|node| node["dirty-bitmaps"][0].is_object()).unwrap();
    let bitmap = json!({"node": node["node-name"], "name": node["dirty-bitmaps"][0]["name"]});
    qmp.call("block-dirty-bitmap-clear", &bitmap);
    drop(qmp);
    daemon.up();
    eventually("the guest", || daemon.cli(&["exec", "web", "--", "true"]).status.success());
    back_up(&daemon, "two");
    assert_eq!(restored_content(&daemon, "two")[100 * BLOCK], 0);
    daemon.run(&["backup", "create", "web", "--name", "three", "--rescan"]);
    assert_same(&restored_content(&daemon, "three"), &disk.0, "after the rescan");
}
