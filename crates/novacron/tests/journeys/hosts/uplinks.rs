//! Uplinks on veth devices: taking and sharing NICs, rolling back, and repairing.

use std::process::{Child, Stdio};
use std::time::{Duration, Instant};

use novacron_lab::Netns;
use novacron_model::network::uplink::segment_name;
use serde_json::Value;

use super::fixture::{Hosts, node_of};
use crate::network::fixture::words;
use crate::support::daemon::{Daemon, eventually};

/// A switch with a DHCP server at 10.77.0.1.
struct OfficeLan {
    netns: Netns,
    dhcp: Child,
}

impl OfficeLan {
    fn new() -> Self {
        let netns = Netns::create().unwrap();
        netns.run("ip link add lan up type bridge; ip address add 10.77.0.1/24 dev lan").unwrap();
        let mut dhcp = std::process::Command::new("ip");
        dhcp.args([
            "netns",
            "exec",
            netns.name(),
            "dnsmasq",
            "--keep-in-foreground",
            "--user=root",
        ]);
        dhcp.args([
            "--conf-file=/dev/null",
            "--pid-file=",
            "--port=0",
            "--leasefile-ro",
            "--no-ping",
        ]);
        dhcp.arg("--dhcp-range=10.77.0.100,10.77.0.150,1h")
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        Self { netns, dhcp: dhcp.spawn().unwrap() }
    }

    /// Gives a node the NIC `eno2`, whose cable ends in the port `to-NODE`.
    fn connect(&self, hosts: &mut Hosts, node: &str) {
        let peer = format!("peer name to-{node} netns {}", self.netns.name());
        hosts.lab().shell(node, &format!("ip link add eno2 type veth {peer}")).unwrap();
        self.netns.run(&format!("ip link set to-{node} master lan up")).unwrap();
    }

    fn reaches(&self, address: &str) -> bool {
        self.netns.run(&format!("busybox ping -c 1 -W 1 {address}")).is_ok()
    }
}

impl Drop for OfficeLan {
    fn drop(&mut self) {
        let _killed = self.dhcp.kill();
        let _status = self.dhcp.wait();
    }
}

/// Waits until the uplink's nodes are as given: `a applied up, b blocked down`.
fn wait_for_nodes(api: &Daemon, expected: &str) -> Value {
    api.until(&words("uplink show lan"), expected, |uplink| {
        let describe = |node: &Value| {
            ["node", "phase", "link"].map(|field| node[field].as_str().unwrap()).join(" ")
        };
        let nodes = uplink["status"]["nodes"].as_array().unwrap().iter();
        nodes.map(describe).collect::<Vec<_>>().join(", ") == expected
    })
}

fn office_address(api: &Daemon, vm: &str) -> String {
    let find = |vm: &Value| {
        let addresses = vm["status"]["runtime"]["agent"]["addresses"].as_array()?.iter();
        addresses
            .filter_map(Value::as_str)
            .find(|text| text.starts_with("10.77."))
            .map(String::from)
    };
    find(&api.vm_until(vm, "an address", |vm| find(vm).is_some())).unwrap()
}

#[test]
fn a_guest_moves_between_a_bridge_and_a_macvtap() {
    let mut hosts = Hosts::start("");
    let api = hosts.api("a");
    let lan = OfficeLan::new();
    lan.connect(&mut hosts, "a");
    lan.connect(&mut hosts, "b");
    hosts.lab().shell("b", "ip address add 10.77.0.2/24 dev eno2; ip link set eno2 up").unwrap();
    let created = api.cli(&words("uplink create lan --nics eno2"));
    let notes = String::from_utf8_lossy(&created.stderr);
    assert!(
        created.status.success() && notes.contains("\"c\", NIC eno2 does not exist"),
        "{notes}"
    );
    let uplink = wait_for_nodes(&api, "a applied up, b applied up, c blocked down");
    let modes = [0, 1].map(|index| &uplink["status"]["nodes"][index]["mode"]);
    assert_eq!(modes, ["bridge", "macvtap"]);
    assert!(lan.reaches("10.77.0.2"), "the host keeps its NIC");
    let filtered = "network create dmz --uplink lan --filter --guest-addresses 10.77.0.0/24";
    assert!(api.fails_with(2, &words(filtered)).contains("uses macvtap on node \"b\""));

    api.run(&words("network create office --uplink lan"));
    api.import_micro();
    api.run(&words("launch micro web --cpus 1 --memory 128MiB --network office --node a"));
    let address = office_address(&api, "web");
    assert!(lan.reaches(&address));
    let to_host = "ip route add 10.89.0.1 dev eth0; ping -c 1 -W 1 10.89.0.1 || echo unreachable";
    assert!(api.sh("web", to_host).contains("unreachable"));
    assert!(api.fails_with(4, &words("migrate web --to c")).contains("uplink \"lan\" is down"));
    assert!(api.fails_with(4, &words("uplink delete lan --yes")).contains("office"));

    for node in ["b", "a", "b"] {
        api.run(&["migrate", "web", "--to", node]);
        eventually("a reply", || lan.reaches(&address));
    }
    api.run(&words("restart web"));
    let address = office_address(&api, "web");
    assert!(
        lan.reaches(&address)
            && api.vm("web")["status"]["runtime"]["nics"][0]["unplugged"].is_null()
    );

    lan.netns.run("ip link set to-a down").unwrap();
    wait_for_nodes(&api, "a applied down, b applied up, c blocked down");
    api.until(&words("network show office"), "one node", |network| {
        network["status"]["nodes"][0]["ready"] == false
    });
    api.run(&words("create db --image micro --cpus 1 --memory 128MiB --network office"));
    assert_eq!(node_of(&api.vm("db")), "b");
    lan.connect(&mut hosts, "c");
    wait_for_nodes(&api, "a applied down, b applied up, c applied up");
}

#[test]
fn a_change_that_cuts_a_node_off_is_undone_and_goes_no_further() {
    let mut hosts = Hosts::start("");
    let api = hosts.api("c");
    let lab = &*hosts.lab();
    // Node `a` receives its peers' packets on a NIC that has neither an address nor a route.
    let peer = lab.pid("b").unwrap();
    let mac = "02:00:00:00:00:01";
    let cable = format!("ip link add eno2 address {mac} up type veth peer name to-a netns {peer}");
    lab.shell(
        "a",
        &format!(
            "{cable}; sysctl -qw net.ipv4.conf.all.rp_filter=0 net.ipv4.conf.eno2.rp_filter=0"
        ),
    )
    .unwrap();
    let via_cable =
        format!("ip route add 10.89.0.1 dev to-a; ip neighbor add 10.89.0.1 lladdr {mac} dev to-a");
    lab.shell("b", &format!("ip link set to-a up; {via_cable}; sysctl -qw net.ipv4.ip_forward=1"))
        .unwrap();
    lab.shell("c", "ip route add 10.89.0.1 via 10.89.0.2").unwrap();
    let bridge = segment_name("lan", None);
    let has_bridge = |node: &str| lab.shell(node, &format!("ip link show {bridge}")).is_ok();

    api.run(&words("uplink create lan --nics eno2 --mtu 1400 --no-wait"));
    eventually("the change", || has_bridge("a"));
    let changed = Instant::now();
    // Add these NICs only now, so that node `a` applies the change first.
    for node in ["b", "c"] {
        lab.shell(node, "ip link add eno2 type veth peer name vethend; ip link set vethend up")
            .unwrap();
    }
    eventually("the rollback", || !has_bridge("a"));
    assert!(changed.elapsed() < Duration::from_mins(1));
    let uplink = wait_for_nodes(&api, "a rolled_back down, b waiting down, c waiting down");
    assert!(
        uplink["status"]["reason"].as_str().unwrap().contains("cut the node off"),
        "{uplink:#}"
    );
    assert!(lab.shell("a", "ip link show eno2").unwrap().contains("UP,LOWER_UP> mtu 1500"));

    // A daemon that dies during a change undoes it at its next start, without the cluster.
    api.run(&words("uplink retry lan --no-wait"));
    eventually("the change", || lab.shell("a", "ip link show eno2").unwrap().contains("master"));
    lab.kill("a").unwrap();
    hosts.lab().start("a").unwrap();
    hosts.lab().ready("a").unwrap();
    wait_for_nodes(&api, "a rolled_back down, b waiting down, c waiting down");

    api.run(&words("uplink set lan --node-nics a="));
    wait_for_nodes(&api, "a applied unused, b applied up, c applied up");
}

#[test]
fn an_uplink_is_repaired_and_restored_and_gives_its_nic_back() {
    let mut hosts = Hosts::start("");
    let api = hosts.api("a");
    let lan = OfficeLan::new();
    lan.connect(&mut hosts, "b");
    hosts
        .lab()
        .shell(
            "c",
            "ip link add eno2 type veth; ip link add br0 type bridge; ip link set eno2 master br0",
        )
        .unwrap();
    api.run(&words("uplink create lan --nics eno2 --mtu 1400 --node-nics a=eth0,lo"));
    let uplink = wait_for_nodes(&api, "a blocked down, b applied up, c blocked down");
    let reasons = [0, 2].map(|index| uplink["status"]["nodes"][index]["reason"].as_str().unwrap());
    assert!(reasons[0].contains("NIC eth0 carries addresses or routes of the host"), "{reasons:?}");
    assert!(reasons[1].contains("NIC eno2 is used by br0"), "{reasons:?}");
    assert!(
        api.fails_with(4, &words("uplink create other --nics eno2")).contains("belongs to uplink")
    );
    api.until(&words("node nics b"), "its use", |nics| nics[0]["used_by"] == "lan");

    let bridge = segment_name("lan", None);
    let is_built = |hosts: &mut Hosts| {
        let lab = &*hosts.lab();
        let built = format!("LOWER_UP> mtu 1400 qdisc noqueue master {bridge}");
        eventually("the links", || lab.shell("b", "ip link show eno2").unwrap().contains(&built));
    };
    for drift in ["set eno2 nomaster mtu 1500", "set eno2 down", &format!("delete {bridge}")] {
        hosts.lab().shell("b", &format!("ip link {drift}")).unwrap();
        is_built(&mut hosts);
    }
    hosts.lab().shell("b", "ip link add unplugged type veth").unwrap();
    let message = api.fails_with(1, &words("uplink set lan --node-nics b=unplugged"));
    assert!(message.contains("rolled back: NIC unplugged has no link"), "{message}");
    is_built(&mut hosts);
    hosts.power_off("b");
    hosts
        .lab()
        .shell("b", &format!("ip link delete {bridge}; ip link set eno2 mtu 1500 down"))
        .unwrap();
    // Without its cluster NIC, the node cannot learn of the uplink from the others.
    hosts.lab().start("b").unwrap();
    is_built(&mut hosts);
    hosts.lab().shell("b", "ip link set eth0 up").unwrap();

    api.run(&words("uplink delete lan --yes"));
    let lab = &*hosts.lab();
    let released = "<BROADCAST,MULTICAST> mtu 1500 qdisc noqueue state DOWN";
    eventually("the release", || lab.shell("b", "ip link show eno2").unwrap().contains(released));
    assert!(!lab.shell("b", "ip link").unwrap().contains(&bridge));
}
