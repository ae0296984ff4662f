//! Bulk data on a network of its own.

use std::time::{Duration, Instant};

use serde_json::Value;

use super::fixture::{Hosts, NODES};
use crate::network::encryption::{Capture, contains};
use crate::network::fixture::words;
use crate::support::daemon::{is_running, pid_of};

fn received_mib(hosts: &mut Hosts, nic: &str) -> u64 {
    let path = format!("cat /sys/class/net/{nic}/statistics/rx_bytes");
    hosts.lab().shell("b", &path).unwrap().trim().parse::<u64>().unwrap() >> 20
}

#[test]
fn images_disks_and_memory_cross_the_data_network() {
    let mut hosts = Hosts::start("[cluster]\ndata_network = \"10.88.0.0/24\"\n");
    let api = hosts.api("a");
    let peer = hosts.lab().pid("b").unwrap();
    let cable = format!("ip link add data type veth peer name data netns {peer}");
    hosts.lab().shell("a", &cable).unwrap();
    for (node, number) in [("a", 1), ("b", 2)] {
        let script = format!("ip address add 10.88.0.{number}/24 dev data; ip link set data up");
        hosts.lab().shell(node, &script).unwrap();
    }
    api.until(&words("cluster members"), "two data addresses", |members| {
        let members = members.as_array().unwrap().iter();
        members.filter(|member| member["status"]["data_address"].is_string()).count() == 2
    });
    let remarks = |node: &Value| node["status"]["report"]["remarks"].to_string();
    assert!(remarks(&api.json(&words("node show c"))).contains("no address in its data_network"));

    api.import_micro();
    api.run(&words("launch micro web --cpus 1 --memory 128MiB --disk 64MiB --node a"));
    api.sh("web", "dd if=/dev/urandom of=/dev/vda bs=1M seek=32 count=16 conv=fsync");
    let before = received_mib(&mut hosts, "eth0");
    api.run(&words("migrate web --to b"));
    assert!(received_mib(&mut hosts, "data") > 32);
    assert!(received_mib(&mut hosts, "eth0") - before < 3);
    // A node without the network is still reached.
    api.run(&words("migrate web --to c"));
}

#[test]
fn memory_crosses_in_the_clear_only_between_nodes_that_trust_the_network() {
    const MARKER: &str = "a-secret-in-memory";
    let settings = "[cluster]\ndata_network = \"10.89.0.0/24\"\ntrust_data_network = true\n";
    let mut hosts = Hosts::start(settings);
    std::fs::write(hosts.file("c", "toml"), settings.replace("true", "false")).unwrap();
    hosts.lab().kill("c").unwrap();
    hosts.lab().start("c").unwrap();
    let api = hosts.api("a");
    api.import_micro();
    api.run(&words("launch micro web --cpus 1 --memory 128MiB --node a"));
    api.sh("web", &format!("yes {MARKER} | head -c 100000 > /dev/shm/marker"));
    let checksum = api.sh("web", "md5sum /dev/shm/marker");
    // Post-copy never compresses, and uses both directions and two streams.
    for (target, is_readable) in [("b", true), ("c", false), ("a", false)] {
        let capture = Capture::start(hosts.lab(), target);
        api.run(&["migrate", "web", "--to", target, "--mode", "post-copy"]);
        assert_eq!(contains(&capture.finish(), MARKER), is_readable, "to {target}");
    }
    api.run(&words("migrate web --to b --mode pre-copy"));
    assert_eq!(api.sh("web", "md5sum /dev/shm/marker"), checksum);
}

#[test]
fn leases_cross_the_data_network_and_an_alert_names_the_dead_one() {
    let mut hosts = Hosts::start("[cluster]\ndata_network = \"10.88.0.0/24\"\n");
    let api = hosts.api("a");
    for (node, number) in NODES.into_iter().zip(1..) {
        hosts.lab().shell(node, &format!("ip address add 10.88.0.{number}/24 dev eth0")).unwrap();
    }
    api.until(&words("cluster members"), "the data addresses", |members| {
        members
            .as_array()
            .unwrap()
            .iter()
            .all(|member| member["status"]["data_address"].is_string())
    });
    api.run(&words("create web --node c --cpus 1 --memory 32MiB --ha restart"));
    api.run(&words("start web"));
    let pid = pid_of(&api.vm("web"));

    let cut = "nft 'table inet fault { chain input { type filter hook input priority -500; \
        ip saddr 10.89.0.0/24 drop; }; }'";
    for node in NODES {
        hosts.lab().shell(node, cut).unwrap();
    }

    // The leader asks each node once a minute, and the rule waits for another.
    let deadline = Instant::now() + Duration::from_mins(4);
    while !String::from_utf8_lossy(&api.cli(&["alert", "list"]).stdout).contains("network-down") {
        assert!(is_running(pid) && Instant::now() < deadline);
        std::thread::sleep(Duration::from_millis(500));
    }
}
