//! Commands that follow `launch` at once wait for the guest, and suggested commands can be pasted.

use std::process::Command;

use crate::support::daemon::{Daemon, novacron, run_on_host};

#[test]
fn exec_file_and_ssh_wait_for_a_guest_that_is_booting() {
    let daemon = Daemon::start();
    daemon.import_micro();
    // Its name is not one that ssh tries by itself.
    let key = daemon.data().join(".ssh/work");
    std::fs::create_dir(key.parent().unwrap()).unwrap();
    run_on_host("ssh-keygen", &["-q", "-t", "ed25519", "-N", "", "-f", key.to_str().unwrap()]);
    let known_hosts = format!("UserKnownHostsFile={}", key.with_file_name("known_hosts").display());
    let commands: [&[&str]; 3] = [
        &["exec", "web", "--", "cat", "/etc/os-release"],
        &["file", "pull", "web:/etc/os-release", "-"],
        &["ssh", "web", "--", "-o", &known_hosts, "cat", "/etc/os-release"],
    ];
    for command in commands {
        daemon.run(&["launch", "micro", "web", "--cpus", "1", "--memory", "256MiB"]);
        let output = daemon.cli(command);
        let progress = String::from_utf8_lossy(&output.stderr);
        assert!(
            String::from_utf8_lossy(&output.stdout).contains("ID=micro"),
            "{command:?}: {progress}"
        );
        assert!(progress.contains("VM \"web\": waiting for the guest to boot"), "{progress}");
        daemon.run(&["delete", "web", "--yes", "--force"]);
    }
}

#[test]
fn a_suggested_command_works_when_it_is_pasted() {
    let daemon = Daemon::start();
    daemon.run(&["project", "create", "team"]);
    let in_team = |args: &[&str]| daemon.cli(&[&["--project", "team"], args].concat());
    in_team(&["create", "web", "--cpus", "1", "--memory", "32MiB"]);
    let refused = String::from_utf8(in_team(&["exec", "web", "--", "true"]).stderr).unwrap();
    let suggested = refused.split('`').nth(1).unwrap();
    let binary = std::path::PathBuf::from(novacron().get_program());
    let mut shell = Command::new("/bin/sh");
    let pasted =
        shell.args(["-c", suggested]).env("PATH", binary.parent().unwrap()).output().unwrap();
    assert_eq!(
        String::from_utf8_lossy(&pasted.stdout),
        "VM \"web\" started\n",
        "{suggested}: {pasted:?}"
    );
}
