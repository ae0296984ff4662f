//! `volume move` between directory pools, under guest writes and with failures.

use std::path::PathBuf;
use std::process::Command;

use rustix::process::Signal;
use serde_json::json;

use super::writer::{
    self, VOLUME, backup_is_incremental, create_pool, outcome, pool_of, start_move,
};
use crate::cluster::membership::three_voters;
use crate::node::disk_full::SmallDisk;
use crate::support::daemon::{Daemon, alive, eventually, list_dir, pid_of, run_on_host, signal};
use crate::support::qmp::Qmp;

const POOLS: [&str; 2] = ["default", "fast"];

/// The guest on a qcow2 volume in the pool `fast`.
fn started() -> Daemon {
    let daemon = Daemon::start();
    create_pool(&daemon, "fast", &["--tier", "hot", "--cost", "0.2"]);
    writer::start(&daemon, "default", &[]);
    daemon.run(&["volume", "move", "data", "--pool", "fast", "--format", "qcow2"]);
    daemon
}

fn files(daemon: &Daemon, pool: &str) -> Vec<PathBuf> {
    let directory = daemon.data().join("pools").join(pool).join("volumes");
    list_dir(&directory).iter().map(|name| directory.join(name)).collect()
}

fn assert_one_copy(daemon: &Daemon) {
    let current = pool_of(daemon);
    for pool in POOLS {
        assert_eq!(files(daemon, pool).len(), usize::from(pool == current), "files in {pool}");
    }
}

fn other_pool(daemon: &Daemon) -> &'static str {
    POOLS[usize::from(pool_of(daemon) == POOLS[0])]
}

#[test]
fn a_volume_moves_with_its_snapshots_and_change_tracking() {
    let daemon = started();
    let pid = pid_of(&daemon.vm("web"));
    writer::create_repository(&daemon);
    assert!(!backup_is_incremental(&daemon, "first"));
    daemon.run(&["snapshot", "create", "web", "early"]);
    daemon.run(&["volume", "move", "data", "--pool", "default"]);
    writer::wait_for_writes(&daemon);
    assert_eq!(pid_of(&daemon.vm("web")), pid);
    assert!(backup_is_incremental(&daemon, "after-live"));
    writer::power_off(&daemon);
    daemon.run(&["volume", "move", "data", "--pool", "fast"]);
    assert_one_copy(&daemon);
    assert!(backup_is_incremental(&daemon, "after-stopped"));
    let to_raw = ["volume", "move", "data", "--pool", "default", "--format", "raw"];
    let message = daemon.fails_with(4, &to_raw);
    assert!(message.contains("would lose snapshot \"web.early\""), "{message}");
    daemon.run(&["start", "web"]);
    writer::wait_for_writes(&daemon);
    writer::verify(&daemon);

    // The rollback discards writes, which the check must notice.
    writer::power_off(&daemon);
    daemon.run(&["snapshot", "restore", "web", "early", "--yes"]);
    daemon.run(&["start", "web"]);
    eventually("a lost write", || writer::first_lost_write(&writer::boots(&daemon)).is_some());

    daemon.run(&["snapshot", "delete", "web", "early", "--yes"]);
    daemon.run(&["backup", "create", "web", "--name", "last"]);
    writer::power_off(&daemon);
    let refused = daemon.cli(&to_raw);
    assert!(String::from_utf8_lossy(&refused.stderr).contains("--reset-change-tracking"));
    daemon.run(&[&to_raw[..], &["--reset-change-tracking"]].concat());
    assert_one_copy(&daemon);
    writer::assert_payload(&daemon, "data");
}

#[test]
fn a_cancelled_move_and_one_whose_target_fills_up_change_nothing() {
    let daemon = started();
    let task = start_move(&daemon, "default", "1MiB");
    let message = daemon.fails_with(4, &["volume", "resize", "data", "1GiB"]);
    assert!(message.contains("is moving to pool \"default\""), "{message}");
    daemon.cli(&["task", "cancel", &task]);
    assert_eq!(outcome(&daemon, &task)["state"], "cancelled");
    assert_one_copy(&daemon);

    let disk = SmallDisk::mount(&daemon.data().with_file_name("small"), 32);
    create_pool(&daemon, "small", &["--path", disk.0.to_str().unwrap()]);
    for is_running in [true, false] {
        if !is_running {
            writer::power_off(&daemon);
        }
        daemon.until(&["pool", "show", "small"], "free space", |pool| {
            pool["status"]["usage"]["free"].as_u64().unwrap() > 16 << 20
        });
        let task = start_move(&daemon, "small", "1MiB");
        disk.fill(0);
        let result = outcome(&daemon, &task);
        assert_eq!(result["error"]["code"], "storage_full", "{result}");
        assert!(list_dir(&disk.0.join("volumes")).is_empty());
        disk.free_space();
    }
    assert_eq!(pool_of(&daemon), "fast");
    daemon.run(&["start", "web"]);
    writer::wait_for_writes(&daemon);
    writer::verify(&daemon);
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Step {
    Copying,
    /// QEMU holds the disk's I/O, and nothing is committed.
    Held,
    /// The guest uses the target, and the source still exists.
    Switched,
}

#[derive(Debug, Clone, Copy, PartialEq)]
enum Victim {
    Daemon,
    Qemu,
    Both,
}

/// Keeps a file from being deleted, by a bind mount on it.
struct Undeletable(PathBuf);

impl Undeletable {
    fn new(file: PathBuf) -> Self {
        run_on_host("mount", &["--bind", file.to_str().unwrap(), file.to_str().unwrap()]);
        Self(file)
    }
}

impl Drop for Undeletable {
    fn drop(&mut self) {
        let _detached = Command::new("umount").arg("-l").arg(&self.0).output();
    }
}

/// Does what the daemon does just before its commit.
fn hold_disk(mut qmp: Qmp) {
    let mut wait_for = |status: &str, then: Option<&str>| loop {
        let job = qmp.call("query-jobs", &json!({}))[0].take();
        assert!(job["id"].is_string() && job["error"].is_null(), "{job}");
        if job["status"] == status {
            break then.map(|command| qmp.call(command, &json!({"id": job["id"]})));
        }
        std::thread::sleep(std::time::Duration::from_millis(20));
    };
    wait_for("ready", Some("job-complete"));
    wait_for("pending", None);
}

fn kill_during_move(daemon: &mut Daemon, step: Step, victim: Victim) {
    let (vm, from, to) = (daemon.vm("web"), pool_of(daemon), other_pool(daemon));
    let source = files(daemon, &from).remove(0);
    let source = (step == Step::Switched).then(|| Undeletable::new(source));
    let task = start_move(daemon, to, "3MiB");
    if step == Step::Switched {
        daemon.until(&VOLUME, "the switch", |volume| volume["spec"]["pool"] == to);
        writer::wait_for_writes(daemon);
    }
    let is_daemon_down = victim != Victim::Qemu;
    if is_daemon_down {
        daemon.kill();
    }
    if step == Step::Held {
        hold_disk(Qmp::of(daemon, &vm));
    }
    if victim != Victim::Daemon {
        signal(pid_of(&vm), Signal::KILL);
        eventually("QEMU's exit", || !alive(pid_of(&vm)));
    }
    drop(source);
    if is_daemon_down {
        daemon.up();
    }
    let has_moved = victim == Victim::Daemon || step == Step::Switched;
    let result = outcome(daemon, &task);
    assert_eq!(result["state"], if has_moved { "succeeded" } else { "failed" }, "{result}");
    assert_eq!(pool_of(daemon), if has_moved { to } else { from.as_str() });
    assert_one_copy(daemon);
    writer::wait_for_writes(daemon);
    assert_eq!(pid_of(&daemon.vm("web")) == pid_of(&vm), victim == Victim::Daemon);
    writer::verify(daemon);
}

#[test]
fn a_kill_at_any_step_leaves_one_whole_copy() {
    let mut daemon = started();
    for step in [Step::Copying, Step::Held, Step::Switched] {
        for victim in [Victim::Daemon, Victim::Qemu, Victim::Both] {
            // A running daemon leaves this step within milliseconds; the simulation covers it.
            if (step, victim) != (Step::Held, Victim::Qemu) {
                eprintln!("killing {victim:?} at {step:?}");
                kill_during_move(&mut daemon, step, victim);
            }
        }
    }
}

#[test]
fn a_forced_stop_ends_a_move_that_waits_for_a_hung_qemu() {
    let daemon = started();
    let source = Undeletable::new(files(&daemon, "fast").remove(0));
    let task = start_move(&daemon, "default", "3MiB");
    daemon.until(&VOLUME, "the switch", |volume| volume["spec"]["pool"] == "default");
    writer::wait_for_writes(&daemon);

    signal(pid_of(&daemon.vm("web")), Signal::STOP);
    drop(source);
    daemon.run(&["stop", "web", "--force", "--timeout", "0s", "--yes"]);
    assert_eq!(outcome(&daemon, &task)["state"], "succeeded");
    assert_one_copy(&daemon);

    daemon.run(&["start", "web"]);
    writer::wait_for_writes(&daemon);
    writer::verify(&daemon);
}

#[test]
fn a_vm_migrates_after_its_disk_has_moved() {
    let (_dir, [a, _b, _c]) = three_voters();
    create_pool(&a, "fast", &[]);
    writer::start(&a, "default", &[]);
    writer::create_repository(&a);
    backup_is_incremental(&a, "first");
    a.run(&["volume", "move", "data", "--pool", "fast"]);
    a.run(&["migrate", "web", "--max-downtime", "5s"]);
    writer::wait_for_writes(&a);
    assert!(backup_is_incremental(&a, "second"));
    writer::verify(&a);
}
