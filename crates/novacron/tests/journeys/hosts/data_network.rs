//! Bulk data on a network of its own.

use serde_json::Value;

use super::fixture::Hosts;
use crate::network::encryption::{Capture, contains};
use crate::network::fixture::words;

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
