//! The Ansible collection's modules, inventory and connection.

use serde_json::{Value, json};

use super::tools::{data_file, python_tool, stdout_of, unwrapped};
use crate::support::daemon::{Daemon, state_of};

fn play(daemon: &Daemon, args: &[&str]) -> String {
    let mut playbook = python_tool(daemon, "ansible-playbook");
    playbook
        .arg(data_file("modules.yml"))
        .arg(format!("-evault={}/vault", daemon.data().display()));
    unwrapped(&stdout_of(playbook.args(args)))
}

#[test]
fn the_modules_change_once_and_check_mode_changes_nothing() {
    let daemon = Daemon::start_with(&["--sim", "1"]);
    assert!(play(&daemon, &["--check"]).contains("changed=8"));
    assert_eq!(daemon.json(&["list"]), json!([]));
    assert!(play(&daemon, &[]).contains("changed=8"));
    assert!(play(&daemon, &[]).contains("changed=0"));

    let grown = ["-ememory=512MiB", "-esize=16MiB", "--tags=vm"];
    let preview = play(&daemon, &[&grown[..], &["--check", "--diff"]].concat());
    assert!(
        preview.contains("+ \"memory\": 536870912") && preview.contains("grow root"),
        "{preview}"
    );
    assert_eq!(daemon.vm("web")["spec"]["memory"], 256 << 20);
    assert!(play(&daemon, &grown).contains("changed=1"));
    assert_eq!(daemon.json(&["volume", "show", "web-root"])["spec"]["size"], 16 << 20);
    assert_eq!(state_of(&daemon.vm("web")), "stopped");

    assert!(play(&daemon, &["--tags=remove"]).contains("changed=2"));
    assert_eq!(daemon.json(&["list"]), json!([]));
}

#[test]
fn the_inventory_groups_guests_and_reaches_them_without_ssh() {
    let daemon = Daemon::start();
    daemon.import_micro();
    daemon.run(&["launch", "micro", "web", "--memory", "256MiB", "--label", "tier=front-end"]);
    daemon.run(&["vm", "create", "idle"]);
    daemon.sh("web", "true");
    let file = daemon.data().join("novacron.yml");
    std::fs::write(&file, "plugin: novacron.core.inventory").unwrap();
    let listed =
        stdout_of(python_tool(&daemon, "ansible-inventory").arg("-i").arg(&file).arg("--list"));
    let listed: Value = serde_json::from_str(&listed).unwrap();
    assert_eq!(listed["project_default"]["hosts"], json!(["web"]));
    let node = daemon.vm("web")["status"]["placement"]["node"].as_str().unwrap().replace('-', "_");
    assert_eq!(listed[format!("node_{node}")]["hosts"], json!(["web"]));

    let script = daemon.data().join("greet.sh");
    std::fs::write(&script, "#!/bin/sh\necho \"$1 $0\" >/tmp/greeting").unwrap();
    let mut ansible = python_tool(&daemon, "ansible");
    ansible.arg("-i").arg(&file).args(["label_tier_front_end", "-m", "script", "-a"]);
    stdout_of(ansible.arg(format!("{} 'a $b; c'", script.display())));
    let greeting = daemon.sh("web", "cat /tmp/greeting");
    assert!(greeting.starts_with("a $b; c /") && !greeting.contains('~'), "{greeting}");
}
