//! Wrong credentials, an unreachable hypervisor, expired sessions, and the loss of the gateway.

use std::net::TcpListener;

use novacron_lab::VsphereSimulator;
use serde_json::json;

use super::fixture::{FIRST, Fixture, add, simulator_program, with_password};
use crate::support::daemon::Daemon;

#[test]
fn an_untrusted_server_gets_no_password_and_a_wrong_password_is_tried_once() {
    let simulator = VsphereSimulator::start(&simulator_program(), &[]).unwrap();
    let daemon = Daemon::start();
    let refusal = |args: &[&str], password: &str| {
        simulator.take_calls().unwrap();
        let output = with_password(&daemon, args, password);
        assert_eq!(output.status.code(), Some(1), "{output:?}");
        assert_eq!(daemon.json(&["hypervisor", "list"]), json!([]));
        let calls = simulator.take_calls().unwrap();
        let logins = calls.iter().filter(|call| call.starts_with("Login")).count();
        (String::from_utf8(output.stderr).unwrap().replace(':', "").to_lowercase(), logins)
    };
    let (pinned, other) = (simulator.add_args("vc1"), "0".repeat(64));
    let is_pin = |arg: &str| arg == simulator.fingerprint;
    let wrong: Vec<&str> =
        pinned.iter().map(|it| if is_pin(it) { other.as_str() } else { *it }).collect();
    let mut unpinned = pinned.clone();
    unpinned.retain(|arg| !is_pin(arg) && *arg != "--fingerprint");
    for args in [wrong, unpinned] {
        let (message, logins) = refusal(&args, VsphereSimulator::PASSWORD);
        assert!(message.contains(&simulator.fingerprint) && logins == 0, "{message}");
    }
    let (message, logins) = refusal(&pinned, "<wrong&>");
    assert!(message.contains("login") && logins == 1, "{message}");

    add(&daemon, &simulator);
    let shown = daemon.json(&["hypervisor", "show", "vc1"]);
    assert_eq!(shown["spec"]["password"], json!({"set": true}));
    let moved = ["hypervisor", "set", "vc1", "--url", "https://127.0.0.1:1"];
    assert!(daemon.fails_with(2, &moved).contains("--password-stdin"));
}

#[test]
fn vms_are_unknown_while_the_hypervisor_is_unreachable() {
    let fixture = Fixture::start(&[]);
    fixture.run(&format!("hypervisor adopt vc1 {FIRST} --name db"));
    fixture.simulator.request("/test/down", &[]).unwrap();
    fixture.wait_for_state("db", "unknown");
    for command in ["stop db", "restart db", "delete db --force --unprotect --yes"] {
        assert!(fixture.fails_with(6, command).contains("unknown"), "{command}");
    }
    fixture.simulator.request("/test/up", &[]).unwrap();
    fixture.wait_for_state("db", "running");
    assert_eq!(fixture.modifications(), [""; 0]);

    fixture.simulator.request("/test/expire", &[]).unwrap();
    fixture.run("stop db");
    assert_eq!(fixture.run("events --all").matches("\"vc1\" is unreachable").count(), 1);
}

#[test]
fn another_node_takes_over_from_a_lost_gateway() {
    let dir = tempfile::tempdir().unwrap();
    let mut nodes: Vec<Daemon> = Vec::new();
    for name in ["a", "b", "c"] {
        let address = TcpListener::bind("127.0.0.1:0").unwrap().local_addr().unwrap().to_string();
        let args = ["--name", name, "--cluster-listen", &address, "--advertise", &address];
        let mut node = Daemon::stopped(&dir.path().join(name), &args);
        if let Some(first) = nodes.first() {
            node.add_args(&[
                "--join",
                first.run(&["cluster", "token", "create", "--loopback"]).trim(),
            ]);
        }
        node.up();
        nodes.push(node);
    }
    nodes[0].until(&["cluster", "status"], "three voters", |status| status["voters"] == 3);
    let simulator = VsphereSimulator::start(&simulator_program(), &[]).unwrap();
    add(&nodes[1], &simulator);
    nodes[1].run(&["hypervisor", "adopt", "vc1", FIRST, "--name", "db"]);
    let show = ["hypervisor", "show", "vc1"];
    assert_eq!(nodes[1].json(&show)["status"]["gateway"]["node"], "a");

    simulator.take_calls().unwrap();
    nodes[0].kill();
    nodes[1].until(&show, "a takeover", |it| it["status"]["gateway"]["epoch"] == 2);
    nodes[2].run(&["reset", "db"]);
    let mut calls = simulator.take_calls().unwrap();
    calls.retain(|call| call.contains("_Task "));
    assert!(calls.len() == 1 && calls[0].starts_with("ResetVM_Task"), "{calls:?}");
}
