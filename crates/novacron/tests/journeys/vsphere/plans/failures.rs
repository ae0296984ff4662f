//! Plans whose daemon, connection, source or pool fails.

use std::process::Stdio;

use super::{DISK, Fixture, MIB, noise};
use crate::node::disk_full::SmallDisk;
use crate::support::daemon::{eventually, run_on_host};

fn restart(fixture: &mut Fixture) {
    fixture.daemon.kill();
    fixture.control("release");
    fixture.daemon.up();
}

#[test]
fn a_plan_survives_a_killed_daemon_at_every_step() {
    let mut fixture = Fixture::start(&[]);
    let source = fixture.source("db", "");
    fixture.set_guest(&source, "busy=true");
    fixture.create_plan("--vm db");
    for call in [
        "ReconfigVM_Task",
        "CreateSnapshot_Task",
        "QueryChangedDiskAreas",
        "read",
        "RemoveSnapshot_Task",
    ] {
        fixture.run_until(call, "start");
        restart(&mut fixture);
        fixture.wait_for_entry("db", "ready");
        assert_eq!(fixture.snapshots(&source), "0", "{call}");
    }

    fixture.run_until("CreateSnapshot_Task", "cutover");
    for call in ["ShutdownGuest", "QueryChangedDiskAreas", "read"] {
        fixture.daemon.kill();
        fixture.control("release");
        fixture.control(&format!("hold?call={call}"));
        fixture.daemon.up();
        eventually(call, || fixture.control("held") == "true");
        assert_eq!(fixture.daemon.vm("db")["spec"]["run"], "stopped", "{call}");
    }
    restart(&mut fixture);
    fixture.wait_for_entry("db", "completed");
    fixture.assert_same_disks("db", &source);

    fixture.run("start db");
    fixture.run_until("PowerOnVM_Task", "rollback --force");
    assert_eq!(fixture.daemon.vm("db")["status"]["state"], "stopped");
    restart(&mut fixture);
    fixture.wait_for_entry("db", "rolled_back");
    assert!(fixture.is_on(&source));
}

#[test]
fn an_interrupted_first_copy_continues_from_its_checkpoint() {
    let mut fixture = Fixture::start(&[]);
    let source = fixture.source("db", "");
    fixture.simulator.write(&source, "offset=1048576", &noise(1, DISK - MIB)).unwrap();
    fixture.create_plan("--vm db --bandwidth 1MiB");
    fixture.run("import-plan start wave --no-wait");
    // Each read has 1 MiB. The pass must not end, so its last one is held.
    fixture.control(&format!("hold?call=read&skip={}", DISK / MIB - 1));
    fixture.daemon.until(&["import-plan", "show", "wave"], "a checkpoint", |plan| {
        plan["status"]["reports"][0]["disks"][0]["copied"].as_u64().is_some_and(|copied| copied > 0)
    });
    fixture.run("import-plan set wave --bandwidth 0");
    fixture.simulator.write(&source, "offset=2097152", &noise(2, MIB)).unwrap();
    fixture.simulator.take_sent().unwrap();
    restart(&mut fixture);
    fixture.run("import-plan cutover wave");
    assert!(fixture.simulator.take_sent().unwrap() < DISK as u64 / 2);
    fixture.assert_same_disks("db", &source);
}

#[test]
fn a_pass_outlasts_an_expired_session_and_cut_connections() {
    let fixture = Fixture::start(&[]);
    let source = fixture.source("db", "");
    fixture.set_guest(&source, "busy=true");
    fixture.create_plan("--vm db");
    fixture.run_until("QueryChangedDiskAreas&skip=1", "start");
    for request in ["expire", "cut?reads=3", "release"] {
        fixture.control(request);
    }
    fixture.wait_for_entry("db", "ready");

    fixture.run_until("ShutdownGuest", "cutover");
    for request in ["down", "release"] {
        fixture.control(request);
    }
    eventually("a retry", || fixture.daemon.log().contains("a step of an import failed"));
    fixture.control("up");
    fixture.wait_for_entry("db", "completed");
    fixture.assert_same_disks("db", &source);
}

#[test]
fn a_disk_that_grows_or_loses_its_tracking_still_arrives() {
    let fixture = Fixture::start(&[]);
    let source = fixture.source("db", "");
    fixture.create_plan("--vm db");
    fixture.run("import-plan start wave");
    fixture.set_guest(&source, &format!("grow={}", 2 * DISK));
    fixture.simulator.write(&source, &format!("offset={}", DISK + MIB), &noise(1, MIB)).unwrap();
    fixture.run("import-plan start wave");

    // The copy must lose data that the source has given back to its datastore.
    let flat = source.disks[0].to_str().unwrap();
    run_on_host("fallocate", &["--punch-hole", "--offset", "2MiB", "--length", "2MiB", flat]);
    fixture.set_guest(&source, "reset&busy=true");
    fixture.run("import-plan cutover wave");
    fixture.assert_same_disks("db", &source);
}

#[test]
fn a_source_that_will_not_shut_down_keeps_running_and_holds_back_later_vms() {
    let fixture = Fixture::start(&[]);
    let [db, web] = ["db", "web"].map(|name| fixture.source(name, ""));
    fixture.set_guest(&db, "stubborn=true");
    fixture.create_plan("--vm db --vm web --shutdown-timeout 1s");
    fixture.run("import-plan start wave");
    let error = fixture.fails_with(1, "import-plan cutover wave");
    assert!(error.contains("has not shut down within 1 s"), "{error}");
    assert!(fixture.is_on(&db) && fixture.is_on(&web));
    assert_eq!(fixture.daemon.vm("db")["spec"]["run"], "stopped");

    // The guest completes its shutdown after all.
    fixture.outside("PowerOffVM_Task", &db.id, "");
    fixture.run("import-plan rollback wave --yes");
    assert!(fixture.is_on(&db));

    fixture.run("import-plan set wave --force-shutdown");
    fixture.run("import-plan cutover wave");
    fixture.assert_same_disks("db", &db);
}

#[test]
fn a_cutover_that_fails_before_the_copy_has_run_starts_the_source_again() {
    let fixture = Fixture::start(&[]);
    let source = fixture.source("db", "");
    fixture.create_plan("--vm db");
    fixture.run("import-plan start wave");
    fixture.run_until("ShutdownGuest", "cutover");
    fixture.outside("CreateSnapshot_Task", &source.id, "<name>nightly</name>");
    fixture.control("release");
    let error = fixture.wait_for_entry("db", "failed")["error"].to_string();
    assert!(error.contains("nightly") && fixture.is_on(&source), "{error}");
    assert_eq!(fixture.snapshots(&source), "1");
    fixture.outside("RemoveAllSnapshots_Task", &source.id, "");

    // Its node cannot forward a port that is taken.
    let port = crate::support::daemon::free_port();
    fixture.run(&format!("set db --port {port}:22"));
    let taken = std::net::TcpListener::bind(("127.0.0.1", port)).unwrap();
    let error = fixture.fails_with(1, "import-plan cutover wave");
    assert!(error.contains("could not be started") && fixture.is_on(&source), "{error}");
    drop(taken);
    fixture.set_guest(&source, "busy=true");
    fixture.simulator.take_sent().unwrap();
    fixture.run("import-plan cutover wave");
    // A start that failed may have let the guest write, so nothing of the copy is trusted.
    assert!(fixture.simulator.take_sent().unwrap() >= 10 << 20);
    fixture.assert_same_disks("db", &source);
}

#[test]
fn a_full_pool_fails_a_pass_and_leaves_no_snapshot() {
    let fixture = Fixture::start(&[]);
    let source = fixture.source("db", "");
    let pool = SmallDisk::mount(&fixture.daemon.data().with_file_name("small"), 128);
    fixture.run(&format!("pool create small --path {}", pool.0.join("pool").display()));
    fixture.create_plan("--vm db --pool small");
    fixture.run_until("CreateSnapshot_Task", "start");
    let filler = pool.0.join("filler");
    assert!(std::fs::write(&filler, vec![1; 256 * MIB]).is_err());
    fixture.control("release");
    let error = fixture.wait_for_entry("db", "failed")["error"].to_string();
    assert!(error.contains("full") || error.contains("space"), "{error}");
    eventually("the snapshot's removal", || fixture.snapshots(&source) == "0");

    std::fs::remove_file(filler).unwrap();
    fixture.run("import-plan cutover wave");
    fixture.assert_same_disks("db", &source);
}

#[test]
fn a_deleted_plan_or_copy_leaves_no_snapshot_behind() {
    let fixture = Fixture::start(&[]);
    let source = fixture.source("db", "");
    fixture.create_plan("--vm db");
    fixture.run_until("read", "start");
    fixture.run("delete db --yes");
    fixture.control("release");
    assert!(fixture.wait_for_entry("db", "failed")["error"].to_string().contains("deleted"));
    assert_eq!(fixture.snapshots(&source), "0");

    fixture.run_until("read", "start");
    fixture.run("import-plan delete wave --yes");
    fixture.control("release");
    assert!(fixture.snapshots(&source) == "0" && fixture.is_on(&source));
    fixture
        .daemon
        .until(&["volume", "list"], "no volumes", |volumes| *volumes == serde_json::json!([]));
}

#[test]
fn a_restored_state_never_overwrites_or_deletes_a_copy_that_was_cut_over_since() {
    let mut fixture = Fixture::start(&[]);
    let source = fixture.source("db", "");
    fixture.create_plan("--vm db");
    fixture.run_until("read", "start");
    let dir = tempfile::tempdir().unwrap();
    let backup = dir.path().join("state.backup");
    fixture.run(&format!("state backup {}", backup.display()));
    fixture.control("release");
    fixture.wait_for_entry("db", "ready");
    fixture.run("import-plan cutover wave --keep-stopped");
    fixture.daemon.stop();
    let mut restore = crate::support::daemon::novacron();
    restore
        .args(["state", "restore", "--replace"])
        .arg(&backup)
        .arg("--data-dir")
        .arg(fixture.daemon.data());
    assert!(restore.stdin(Stdio::null()).output().unwrap().status.success());
    fixture.control("down");
    fixture.daemon.up();

    fixture.fails_with(4, "import-plan cutover wave");
    fixture.run("import-plan delete wave --yes --force");
    assert!(fixture.run("events").contains("a snapshot may be left"));
    fixture.control("up");
    fixture.assert_same_disks("db", &source);
}

#[test]
fn an_adopted_source_cannot_be_started_during_its_cutover() {
    let fixture = Fixture::start(&[]);
    let source = fixture.source("db", "");
    fixture.run("hypervisor adopt vc1 db --name original");
    fixture.create_plan("--vm db");
    fixture.run("import-plan start wave");
    fixture.run_until("ShutdownGuest", "cutover");
    fixture.wait_for_state("original", "stopped");
    assert!(fixture.fails_with(4, "start original").contains("being cut over"));
    fixture.control("release");
    fixture.wait_for_entry("db", "completed");
    assert!(fixture.fails_with(4, "start original").contains("its copy is running"));
    assert!(!fixture.is_on(&source));
}

#[test]
fn reads_that_keep_failing_cost_three_snapshots() {
    let fixture = Fixture::start(&[]);
    let source = fixture.source("db", "");
    fixture.create_plan("--vm db");
    fixture.control("cut?reads=1000000");

    fixture.fails_with(1, "import-plan start wave");
    eventually("the snapshot's removal", || fixture.snapshots(&source) == "0");
    assert_eq!(fixture.take_call_count("CreateSnapshot_Task"), 3);
}
