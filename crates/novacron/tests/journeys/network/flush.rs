//! Changes to a gateway's rules: `nft flush ruleset`, and floating IPs that come and go.

use std::cell::Cell;
use std::net::{Ipv4Addr, TcpListener, UdpSocket};
use std::time::Duration;

use novacron_lab::StandInGuest;
use rustix::process::Signal;

use super::fixture::{OUTSIDE, SUBNET, greet, probe, serve, wait_for_reply, words};
use crate::support::cluster::TestCluster;
use crate::support::daemon::{Daemon, eventually, signal};

/// An address of the node that it does not advertise.
const SECOND_ADDRESS: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 53);
const FLOATING_IP: &str = "10.89.0.100";
/// Another firewall, which tracks connections.
const RELOAD: &str = "nft 'flush ruleset; add table inet other; \
    add chain inet other input { type filter hook input priority 0; }; \
    add rule inet other input ct state invalid drop'";

struct Gateway {
    api: Daemon,
    web: StandInGuest,
    cluster: TestCluster,
}

impl Gateway {
    fn start() -> Self {
        let mut cluster = TestCluster::empty();
        cluster.lab().form(1).unwrap();
        cluster.lab().add(OUTSIDE).unwrap();
        let prepare =
            format!("ip address add {SECOND_ADDRESS} dev lo; ip route add default via 10.89.0.2");
        cluster.lab().shell("a", &prepare).unwrap();
        let api = cluster.node("a");
        api.run(&words(&format!("address-pool create lan --range {FLOATING_IP}")));
        api.run(&words(&format!("network create app --subnet {SUBNET}")));
        api.run(&words("create web --cpus 1 --memory 32MiB --network app --port 0.0.0.0:8080:80"));
        let web = cluster.lab().stand_in("default", "web").unwrap();
        api.run(&words("floating-ip attach web"));
        Self { api, web, cluster }
    }

    /// Runs `work` while the daemon cannot react.
    fn while_paused(&mut self, work: impl FnOnce(&mut Self)) {
        let pid = self.cluster.lab().pid("a").unwrap();
        signal(pid, Signal::STOP);
        work(self);
        signal(pid, Signal::CONT);
    }

    /// Starts an echo server in the guest, and returns a client with one source port.
    fn udp_flow(&mut self) -> UdpSocket {
        let server = self.web.netns.enter(|| UdpSocket::bind("0.0.0.0:9000")).unwrap();
        std::thread::spawn(move || {
            while let Ok((_, client)) = server.recv_from(&mut [0]) {
                server.send_to(b"x", client).unwrap();
            }
        });
        let client = self.cluster.lab().enter(OUTSIDE, || UdpSocket::bind("0.0.0.0:0")).unwrap();
        client.set_read_timeout(Some(Duration::from_millis(200))).unwrap();
        client
    }
}

fn is_echoed(client: &UdpSocket) -> bool {
    client.send_to(b"x", (FLOATING_IP, 9000)).is_ok() && client.recv(&mut [0]).is_ok()
}

#[test]
fn a_guest_cannot_reach_its_gateway_while_the_ruleset_is_empty() {
    let mut gateway = Gateway::start();
    greet(gateway.cluster.lab().enter("a", || TcpListener::bind("0.0.0.0:22")).unwrap(), "node");
    serve(&gateway.web.netns, 80, "web");
    assert!(wait_for_reply(&gateway.web, SECOND_ADDRESS, 8080).starts_with("web"));
    gateway.while_paused(|gateway| {
        gateway.cluster.lab().shell("a", "nft flush ruleset").unwrap();
        for address in [SECOND_ADDRESS, Ipv4Addr::new(10, 89, 0, 1)] {
            assert_eq!(probe(&gateway.web, address, 22), None, "{address}");
        }
    });
}

/// The periodic repair would need 10 minutes for these, which is longer than the test waits.
#[test]
fn every_change_to_the_tables_is_undone() {
    let mut gateway = Gateway::start();
    gateway.api.run(&words("lb create shop --listen http:81 --target-label a=b"));
    gateway.api.run(&words("lb deny shop 203.0.113.0/24"));
    let lab = &*gateway.cluster.lab();
    let tables = || {
        let mut tables: Vec<String> = lab
            .shell("a", "nft --stateless list ruleset")
            .unwrap()
            .split("table ")
            .map(str::to_owned)
            .collect();
        tables.sort();
        tables
    };
    eventually("both tables", || {
        tables().concat().contains("203.0.113.0") && tables().concat().contains(FLOATING_IP)
    });
    let before = tables();
    let own = lab.shell("a", "nft list tables | grep -o 'novacron_[0-9a-f]*$'").unwrap();
    let changes = ["flush ruleset".to_owned(), format!("flush chain inet {} incoming", own.trim())];
    let repairs = Cell::new(0);
    eventually("20 repairs", || {
        if tables() == before {
            lab.shell("a", &format!("nft {}", changes[repairs.get() % 2])).unwrap();
            repairs.set(repairs.get() + 1);
        }
        repairs.get() > 20
    });
    eventually("the last repair", || tables() == before);
    let restorations = gateway.api.log().matches("restoring the nftables table").count();
    assert!((1..=21).contains(&restorations), "{restorations} restorations for 21 changes");
}

#[test]
fn a_udp_flow_resumes_after_a_detachment_and_after_a_reload() {
    let mut gateway = Gateway::start();
    let client = gateway.udp_flow();
    eventually("an echo", || is_echoed(&client));
    gateway.api.run(&words("floating-ip detach web"));
    eventually("no echo", || !is_echoed(&client) && !is_echoed(&client));
    gateway.api.run(&words("floating-ip attach web"));
    eventually("an echo after the attachment", || is_echoed(&client));

    gateway.while_paused(|gateway| {
        gateway.cluster.lab().shell("a", &format!("{RELOAD}; conntrack -F")).unwrap();
        assert!(!is_echoed(&client));
    });
    eventually("an echo after the reload", || is_echoed(&client));
}
