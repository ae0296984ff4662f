//! A real guest that fills a file system and then crashes, as `status` shows it.

use rustix::process::Signal;
use serde_json::Value;

use crate::monitoring::receiver::cluster;
use crate::support::daemon::{Daemon, pid_of, run_on_host, signal};

const SETTINGS: &str = "[metrics]\ninterval = 1\n[alerts]\ninterval = 1\n";

/// Waits for a rule to fire, and returns the problems whose message has `text`.
fn problems_once_firing(daemon: &Daemon, rule: &str, text: &str) -> Vec<Value> {
    daemon.wait_for_alert_rule(rule);
    daemon.run(&["alert-rule", "set", rule, "--for", "0s"]);
    let list = daemon.until(&["status"], rule, |list| {
        list.as_array().is_some_and(|all| all.iter().any(|problem| problem["alert_rule"] == rule))
    });

    let mut problems = list.as_array().unwrap().clone();
    problems.retain(|problem| problem["message"].as_str().unwrap().contains(text));
    problems
}

#[test]
fn a_full_file_system_and_a_crash_each_raise_an_alert_and_one_problem() {
    let dir = tempfile::tempdir().unwrap();
    let daemon = cluster(dir.path(), SETTINGS, &[("a", "voter")]).remove(0);
    let image = format!("{}/fs.raw", dir.path().display());
    run_on_host("mkfs.ext4", &["-q", &image, "8M"]);
    daemon.import_micro();
    daemon.run(&["image", "import", &image, "--name", "fs"]);
    daemon.run(&["volume", "create", "data", "--image", "fs"]);
    daemon.run(&["launch", "micro", "db", "--memory=256MiB", "--volume=data", "--restart=never"]);

    daemon.sh("db", "mount -t ext4 /dev/vda /mnt && { cat /dev/zero >/mnt/fill; sync; }");
    assert_eq!(problems_once_firing(&daemon, "vm-filesystem-filling", "VM \"db\" is").len(), 1);
    let filesystems = daemon.json(&["filesystems", "db"]);
    assert_eq!(filesystems[0]["mountpoint"], "/mnt", "{filesystems}");

    signal(pid_of(&daemon.vm("db")), Signal::KILL);
    let problems = problems_once_firing(&daemon, "vm-failed", "VM \"db\" has failed");
    assert_eq!(problems.len(), 1, "{problems:?}");
    assert_eq!(problems[0]["object"]["kind"], "vm");
    assert!(daemon.run(&["status"]).contains("vm/db"));
}
