//! Rolling updates.

use std::time::Duration;

use novacron_model::Time;
use serde_json::Value;

use super::fixture::{Hosts, NODES, node_of};
use crate::cluster::fencing::write_program;
use crate::network::balancer::client::{Background, get, is_served};
use crate::network::fixture::{OUTSIDE, SUBNET, words};
use crate::support::daemon::{eventually, pid_of, state_of};

const BALANCER: &str = "10.89.0.100:80";
/// From the event of a balancer's move until its new proxy has checked its targets.
const MOVE_MS: i64 = 8000;

fn step_of<'a>(task: &'a Value, node: &str) -> &'a str {
    let nodes = task["status"]["update"]["nodes"].as_array().into_iter().flatten();
    nodes
        .filter(|entry| entry["node"] == node)
        .find_map(|entry| entry["step"].as_str())
        .unwrap_or("")
}

#[test]
fn a_client_is_served_while_three_nodes_are_updated_and_rebooted() {
    let mut hosts = Hosts::start("");
    hosts.lab().add(OUTSIDE).unwrap();
    let api = hosts.api("a");
    api.import_micro();
    for line in [
        "address-pool create lan --range 10.89.0.100-10.89.0.100",
        "floating-ip create front",
        &format!("network create app --subnet {SUBNET}"),
        "launch micro web1 --cpus 1 --memory 128MiB --label tier=web --network app --node b",
        "launch micro web2 --cpus 1 --memory 128MiB --label tier=web --network app --node c",
        "lb create shop --listen http:80 --target-label tier=web --floating-ip front",
    ] {
        api.run(&words(line));
    }
    api.until(&["lb", "show", "shop"], "healthy targets", |balancer| {
        let targets = balancer["status"]["targets"].as_array().unwrap();
        targets.iter().filter(|target| target["state"] == "healthy").count() == 2
    });
    let boot_of = |vm: &str| api.sh(vm, "cat /proc/sys/kernel/random/boot_id");
    let boots = ["web1", "web2"].map(boot_of);
    let leader = hosts.leader();
    let pause = Duration::from_millis(40);
    let client = Background::start(hosts.lab(), OUTSIDE, pause, |requests: &mut Vec<_>| {
        let sent = novacron_cluster::clock::now();
        let response = get(BALANCER, "/");
        requests.push((sent, novacron_cluster::clock::now(), is_served(&response)));
    });

    let task = hosts.submit("cluster update --reboot");
    assert_eq!(hosts.outcome(&task), "succeeded");
    let requests = client.finish();

    let mut order: Vec<&str> = NODES.into_iter().filter(|node| *node != leader).collect();
    order.push(&leader);
    let steps = order.iter().flat_map(|node| [format!("update {node}"), format!("reboot {node}")]);
    assert_eq!(hosts.take_journal(), steps.collect::<Vec<_>>());
    assert_eq!([node_of(&api.vm("web1")), node_of(&api.vm("web2"))], ["b", "c"]);
    assert_eq!(["web1", "web2"].map(boot_of), boots);

    let events = api.json(&words("events --limit 1000"));
    let of_moves =
        events.as_array().unwrap().iter().filter(|event| event["kind"] == "load-balancer.moved");
    let moves: Vec<Time> =
        of_moves.map(|event| serde_json::from_value(event["time"].clone()).unwrap()).collect();
    let failed: Vec<_> = requests.iter().filter(|(_, _, is_served)| !is_served).collect();
    eprintln!(
        "{} of {} requests failed: {failed:?}; moves: {moves:?}",
        failed.len(),
        requests.len()
    );
    assert!(!moves.is_empty() && requests.len() > 100);
    for (sent, ended, _) in failed {
        assert!(moves.iter().any(|time| ended >= time && sent.0 < time.0 + MOVE_MS), "at {sent}");
    }
}

#[test]
fn an_update_stops_at_a_command_that_fails_or_hangs() {
    let mut hosts = Hosts::start("");
    let api = hosts.api("a");
    hosts.set_update("b", "echo no space left; exit 100");
    let message = api.fails_with(1, &words("cluster update --reboot"));
    assert!(message.contains("node \"b\": its update_command exited with status 100"), "{message}");
    assert_eq!(hosts.take_journal(), ["update b"]);
    assert_eq!(api.json(&words("node show b"))["status"]["state"], "maintenance");
    let output = hosts.lab().data("b").join("host/update_command/output.log");
    assert_eq!(std::fs::read_to_string(output).unwrap(), "no space left\n");
    assert_eq!(api.run(&words("node update-log b")).trim(), "no space left");

    let release = hosts.file("b", "release");
    let dir = release.parent().unwrap().display();
    hosts.set_update(
        "b",
        &format!("while [ -d {dir} -a ! -e {dir}/b.release ]; do sleep 0.1; done"),
    );
    let message = api.fails_with(1, &words("cluster update"));
    assert!(message.contains("has not ended after 15 s, and still runs as process"), "{message}");
    let message = api.fails_with(1, &words("cluster update"));
    assert!(message.contains("an earlier update_command is still running"), "{message}");
    assert_eq!(hosts.take_journal(), ["update b"]);

    std::fs::write(release, "").unwrap();
    let status = hosts.lab().data("b").join("host/update_command/status");
    eventually("the command's end", || std::fs::read_to_string(&status).unwrap() == "0\n");
    assert_eq!(api.run(&words("cluster update --node b")), "1 of 1 nodes are updated\n");
    assert_eq!(api.json(&words("node show b"))["status"]["state"], "ready");
}

#[test]
fn an_update_survives_its_leader_and_stops_at_a_node_that_stays_down() {
    let mut hosts = Hosts::start("");
    assert_eq!(hosts.leader(), "a");
    let go = hosts.file("b", "go");
    hosts.set_update(
        "b",
        &format!("timeout 15 sh -c 'until [ -e {} ]; do sleep 0.1; done'", go.display()),
    );
    let task = hosts.submit("cluster update --reboot --node-timeout 20s");
    hosts.follow(&task, |task| task["status"]["update"]["summary"] == "updating node \"b\"");
    hosts.api("a").run(&words("cluster update --pause"));
    // A package upgrade restarts the daemon that has started it.
    for node in ["a", "b"] {
        hosts.lab().kill(node).unwrap();
    }
    hosts.lab().start("b").unwrap();
    std::fs::write(go, "").unwrap();
    let is_waiting = |task: &Value| {
        task["status"]["update"]["summary"] == "the cluster has no quorum without node \"b\""
    };
    hosts.follow(&task, is_waiting);
    assert_eq!(hosts.take_journal(), ["update b"]);
    hosts.lab().start("a").unwrap();
    let paused = hosts.follow(&task, |task| {
        task["status"]["update"]["summary"] == "paused; 1 of 3 nodes are updated"
    });
    assert_eq!(step_of(&paused, "b"), "done");
    assert_eq!(hosts.take_journal(), ["reboot b"]);

    hosts.broken = vec!["a", "c"];
    hosts.submit("cluster update --resume");
    let outcome = hosts.outcome(&task);
    assert!(outcome.starts_with("failed: gave up after 20 s: node "), "{outcome}");
    assert!(outcome.ends_with("has yet to return from its reboot"), "{outcome}");
    assert_eq!(hosts.take_journal().len(), 2);
}

#[test]
fn a_pinned_vm_is_stopped_only_on_request_and_a_stopped_one_stays_stopped() {
    let mut hosts = Hosts::start("");
    let api = hosts.api("a");
    api.import_micro();
    for line in [
        "node set b --label rack=1",
        "launch micro pinned --cpus 1 --memory 128MiB --node-label rack=1",
        "create idle --cpus 1 --memory 32MiB --node b",
    ] {
        api.run(&words(line));
    }
    api.sh("pinned", "true");
    let plan = api.cli(&words("cluster update --reboot --dry-run"));
    assert_eq!(plan.status.code(), Some(4), "{plan:?}");
    let refusal = api.fails_with(4, &words("cluster update --reboot"));
    assert!(refusal.contains("VM \"pinned\" cannot leave node \"b\""), "{refusal}");
    assert!(hosts.take_journal().is_empty());

    let task = hosts.submit("cluster update --reboot --stop --node b");
    assert_eq!(hosts.outcome(&task), "succeeded");
    assert_eq!(hosts.take_journal(), ["update b", "reboot b"]);
    api.wait_for_serial("pinned", "Power down", 1);
    api.sh("pinned", "true");
    assert_eq!(state_of(&api.vm("idle")), "stopped");
}

#[test]
fn a_node_whose_vm_fails_to_migrate_is_not_rebooted() {
    let mut hosts = Hosts::start("[cluster]\ndata_network = \"10.88.0.0/24\"\n");
    let api = hosts.api("a");
    for (number, node) in (1..).zip(NODES) {
        let dead_end =
            format!("ip link add data up type bridge; ip address add 10.88.0.{number}/24 dev data");
        hosts.lab().shell(node, &dead_end).unwrap();
    }
    api.until(&words("cluster members"), "the data addresses", |members| {
        let mut members = members.as_array().unwrap().iter();
        members.all(|member| member["status"]["data_address"].is_string())
    });
    api.run(&words("create web --cpus 1 --memory 32MiB --node b"));
    api.run(&words("start web"));
    let pid = pid_of(&api.vm("web"));

    let task = hosts.submit("cluster update --reboot --stop --node b --node-timeout 10s");
    let outcome = hosts.outcome(&task);
    assert!(outcome.starts_with("failed: ") && outcome.contains("\"b\""), "{outcome}");
    assert!(hosts.take_journal().is_empty());
    assert_eq!(pid_of(&api.vm("web")), pid);
}

#[test]
fn an_update_that_breaks_qemu_ends_at_the_first_node() {
    let dir = tempfile::tempdir().unwrap();
    let qemu = dir.path().join("qemu");
    write_program(
        &qemu,
        "#!/bin/sh\n[ ! -e $0.broken ] || exit 127\nexec qemu-system-x86_64 \"$@\"\n",
    );
    let hosts = Hosts::start(&format!("[qemu]\nbinary = {qemu:?}\n"));
    let api = hosts.api("a");

    hosts.set_update("c", &format!("touch {}.broken", qemu.display()));
    let message = api.fails_with(1, &words("cluster update"));
    assert!(message.contains("node \"c\": after the update"), "{message}");
    assert_eq!(hosts.take_journal(), ["update b", "update c"]);

    hosts.set_update("c", &format!("rm {}.broken", qemu.display()));
    assert_eq!(api.run(&words("cluster update")), "3 of 3 nodes are updated\n");
    assert_eq!(hosts.take_journal(), ["update c", "update a"]);
}

#[test]
fn an_update_returns_no_vm_to_a_node_whose_overlay_is_dead() {
    let mut hosts = Hosts::start("");
    let api = hosts.api("a");
    api.run(&words(&format!("network create app --subnet {SUBNET}")));
    api.run(&words("cluster set --encrypt-overlay true"));
    api.run(&words("create web --node c --network app --cpus 1 --memory 32MiB"));
    api.run(&words("start web"));
    api.until(&words("node show c"), "a working overlay", |node| {
        let mut conditions = node["status"]["conditions"].as_array().into_iter().flatten();
        conditions.any(|it| it["type"] == "overlay" && it["status"] == "ok")
    });

    // The host comes back with a firewall that drops WireGuard, and without its old sessions.
    let firewall = "ip -o link | grep -o 'ncw[0-9a-f]*' | xargs -rn1 ip link delete
        nft 'table ip site { chain input { type filter hook input priority 0; \
            udp dport 7602 drop; }; }'";
    std::fs::write(hosts.file("c", "env"), firewall).unwrap();
    let task = hosts.submit("cluster update --reboot --node c --node-timeout 30s");

    let outcome = hosts.outcome(&task);
    assert!(outcome.starts_with("failed: ") && outcome.contains("overlay"), "{outcome}");
    assert_ne!(node_of(&api.vm("web")), "c");
}
