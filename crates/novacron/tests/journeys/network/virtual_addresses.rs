//! Floating IPs for addresses that guests move among themselves.

use std::net::{IpAddr, Ipv4Addr, TcpListener};
use std::process::{Child, Command};

use novacron_lab::StandInGuest;

use super::fixture::{OUTSIDE, Site, greet, probe, serve, wait_for_reply};
use crate::support::daemon::eventually;

const VIRTUAL: Ipv4Addr = Ipv4Addr::new(10, 10, 0, 9);

/// A VRRP router in a guest's namespace.
struct Keepalived {
    process: Child,
    _files: tempfile::TempDir,
}

impl Keepalived {
    fn start(guest: &StandInGuest, priority: u8, options: &str) -> Self {
        let files = tempfile::tempdir().unwrap();
        let config = format!(
            "vrrp_instance pair {{\ninterface eth0\nvirtual_router_id 7\npriority {priority}\n\
             {options}\nvirtual_ipaddress {{\n{VIRTUAL}/24\n}}\n}}\n"
        );
        std::fs::write(files.path().join("conf"), config).unwrap();
        // In a PID namespace, its children end with it.
        let process = Command::new("ip")
            .args(["netns", "exec", guest.netns.name(), "unshare", "--pid", "--kill-child"])
            .args(["keepalived", "--dont-fork", "--vrrp", "--log-console"])
            .args(["use-file=conf", "pid=pid", "vrrp_pid=vrrp"].map(|option| {
                let (name, file) = option.split_once('=').unwrap();
                format!("--{name}={}", files.path().join(file).display())
            }))
            .spawn()
            .unwrap();
        Self { process, _files: files }
    }
}

impl Drop for Keepalived {
    fn drop(&mut self) {
        let _already_exited = self.process.kill().and_then(|()| self.process.wait());
    }
}

#[test]
fn a_floating_ip_follows_a_virtual_address_from_guest_to_guest() {
    let mut site = Site::start();
    site.run("network create app --subnet 10.10.0.0/24 --router main");
    site.run("network create back --subnet 10.11.0.0/24 --router main");
    site.run("security-group create web --allow tcp:80 --allow vrrp:from=group:web");
    let created = site.json(&format!("floating-ip create shop --virtual-address app:{VIRTUAL}"));
    let address: IpAddr = created["spec"]["address"].as_str().unwrap().parse().unwrap();
    assert!(site.run("floating-ip show shop").contains("no NIC on network \"app\" has 10.10.0.9"));
    let flags = format!("--allow-address {VIRTUAL} --security-group web");
    let guests = ["a", "b", "c"].map(|node| (node, site.guest_on("app", node, node, &flags)));
    let client = site.guest_on("back", "client", "a", "");
    serve(&client.netns, 80, "client");
    greet(site.lab().enter(OUTSIDE, || TcpListener::bind("0.0.0.0:80")).unwrap(), "outside");

    for (name, guest) in &guests {
        serve(&guest.netns, 80, name);
        serve(&guest.netns, 81, name);
        // What keepalived does. One attempt each, so that no ARP timeout can help.
        let announce = format!(
            "ip address add {VIRTUAL}/32 dev eth0; busybox arping -U -c 2 -I eth0 {VIRTUAL}"
        );
        guest.netns.run(&announce).unwrap();
        if *name == "a" {
            site.wait_for_greeting(OUTSIDE, address, 80);
            wait_for_reply(&client, VIRTUAL, 80);
        }
        assert_eq!(site.probe_from(OUTSIDE, address, 80), Some(format!("{name} sees 10.89.0.4")));
        assert_eq!(probe(&client, VIRTUAL, 80), Some(format!("{name} sees {}", client.address)));
        assert_eq!(site.probe_from(OUTSIDE, address, 81), None);
        let outbound = format!("ip route add 10.89.0.4 via 10.10.0.1 src {VIRTUAL}");
        guest.netns.run(&outbound).unwrap();
        assert_eq!(wait_for_reply(guest, [10, 89, 0, 4], 80), format!("outside sees {address}"));
        guest.netns.run(&format!("ip route add 10.11.0.0/24 via 10.10.0.1 src {VIRTUAL}")).unwrap();
        assert_eq!(probe(guest, client.address, 80), Some(format!("client sees {VIRTUAL}")));
        guest.netns.run(&format!("ip address delete {VIRTUAL}/32 dev eth0")).unwrap();
    }
    assert!(site.run(&format!("network check 10.89.0.4 {address} --port 80")).contains("passes"));
}

#[test]
fn a_floating_ip_follows_keepalived() {
    follows_keepalived("");
}

#[test]
fn a_floating_ip_follows_keepalived_with_a_virtual_mac_address() {
    follows_keepalived("use_vmac");
}

fn follows_keepalived(options: &str) {
    let mut site = Site::start();
    site.run("network create app --subnet 10.10.0.0/24");
    site.run("security-group create pair --allow tcp:80 --allow vrrp:from=group:pair");
    let created = site.json(&format!("floating-ip create shop --virtual-address app:{VIRTUAL}"));
    let address: IpAddr = created["spec"]["address"].as_str().unwrap().parse().unwrap();
    let flags = format!("--allow-address {VIRTUAL} --security-group pair");
    let first = site.guest("default", "first", "a", &flags);
    let second = site.guest("default", "second", "b", &flags);
    serve(&first.netns, 80, "first");
    serve(&second.netns, 80, "second");
    let _routers =
        [Keepalived::start(&first, 200, options), Keepalived::start(&second, 100, options)];
    let has_address =
        |guest: &StandInGuest| guest.netns.run("ip address").unwrap().contains("10.10.0.9/");

    for (link, master, backup, name) in [
        ("up", &first, &second, "first"),
        ("down", &second, &first, "second"),
        ("up", &first, &second, "first"),
    ] {
        first.netns.run(&format!("ip link set eth0 {link}")).unwrap();
        if link == "up" {
            first.netns.run("ip route replace default via 10.10.0.1").unwrap();
        }
        eventually("one master", || has_address(master) && !has_address(backup));
        assert_eq!(site.wait_for_greeting(OUTSIDE, address, 80), format!("{name} sees 10.89.0.4"));
    }
}
