//! The daemon is killed at evenly spaced moments of a backup, a restore and a prune. The engine's
//! own tests inject a crash at every write to the repository.

use std::process::Stdio;
use std::time::Instant;

use serde_json::Value;

use super::fixture::{
    ShadowDisk, assert_same, back_up, create_repository, rescan_reason, restored_content,
    volume_content,
};
use crate::support::daemon::Daemon;

/// Calls `round` once undisturbed to measure its command, and then once for each moment.
fn sweep(daemon: &mut Daemon, mut round: impl FnMut(&mut Daemon, usize, Interrupted<'_>)) {
    let moments: u8 = if std::env::var_os("NOVACRON_NIGHTLY").is_some() { 24 } else { 5 };
    let mut duration = std::time::Duration::ZERO;
    round(daemon, 0, &mut |daemon, args| {
        let started = Instant::now();
        daemon.run(args);
        duration = started.elapsed();
    });
    for moment in 1..=moments {
        round(daemon, moment.into(), &mut |daemon, args| {
            let mut command = daemon.command();
            let task = command.args(args).arg("--no-wait").stderr(Stdio::inherit()).output();
            assert!(task.unwrap().status.success(), "{args:?}");
            std::thread::sleep(duration * u32::from(moment - 1) / u32::from(moments));
            daemon.kill();
            daemon.up();
            let succeeded = |task: &Value| task["status"]["state"] == "succeeded";
            daemon.until(&["task", "list"], "all tasks succeeded", |tasks| {
                tasks.as_array().unwrap().iter().all(succeeded)
            });
        });
    }
}

/// Runs a command to its end.
type Interrupted<'a> = &'a mut dyn FnMut(&mut Daemon, &[&str]);

#[test]
fn backups_restores_and_prunes_complete_after_a_kill_at_any_moment() {
    let (mut daemon, vault) = (Daemon::start(), tempfile::tempdir().unwrap());
    create_repository(&daemon, vault.path());
    let mut disk = ShadowDisk::launch(&daemon, "qcow2", &[]);
    disk.write(&daemon, 0, 4000, Some("base"));
    back_up(&daemon, "base");
    let mut contents = Vec::new();
    sweep(&mut daemon, |daemon, round, run| {
        let name = format!("round-{round}");
        disk.write(daemon, 300 * round, 200, Some(&name));
        run(daemon, &["backup", "create", "web", "--name", &name]);
        let data = &daemon.json(&["backup", "show", &name])["status"]["data"];
        assert_eq!(rescan_reason(data), "", "{name}");
        contents.push((name, disk.0.clone()));
    });
    daemon.run(&["stop", "web", "--force"]);
    sweep(&mut daemon, |daemon, round, run| {
        let (name, content) = &contents[round];
        run(daemon, &["backup", "restore", name, "--in-place", "--yes"]);
        assert_same(&volume_content(daemon, "data"), content, name);
    });
    back_up(&daemon, "kept");
    sweep(&mut daemon, |daemon, round, run| {
        daemon.run(&["backup", "delete", &contents[round].0, "--yes"]);
        run(daemon, &["backup", "prune", "--grace", "0s"]);
    });
    daemon.run(&["backup", "verify"]);
    assert_same(&restored_content(&daemon, "kept"), &disk.0, "after the prunes");
}
