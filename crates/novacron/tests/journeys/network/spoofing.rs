//! Forged control traffic on managed networks: ARP, DHCP, router advertisements and VXLAN.

use std::net::{IpAddr, UdpSocket};

use novacron_lab::{Netns, StandInGuest};
use rustix::net::{AddressFamily, SocketType, ipproto};

use super::fixture::{OUTSIDE, Site, received, serve, wait_for_reply, words};
use crate::support::daemon::{Daemon, eventually, novacron};

fn mac_of(guest: &StandInGuest) -> &str {
    guest.port["spec"]["mac"].as_str().unwrap()
}

fn bind(netns: &Netns, port: u16) -> UdpSocket {
    netns.enter(|| UdpSocket::bind(("0.0.0.0", port))).unwrap()
}

/// A raw socket, with the methods of a UDP socket.
fn icmpv6_socket(guest: &StandInGuest) -> UdpSocket {
    let open = || rustix::net::socket(AddressFamily::INET6, SocketType::RAW, Some(ipproto::ICMPV6));
    guest.netns.enter(|| Ok(open()?)).unwrap().into()
}

#[test]
fn a_guest_cannot_pose_as_a_neighbour_a_dhcp_server_or_a_router() {
    const ROUTER_ADVERTISEMENT: u8 = 134;
    const EXPERIMENTAL: u8 = 200;
    let mut site = Site::start();
    site.run("network create app --subnet 10.10.0.0/24 --subnet fd10::/64");
    let web = site.guest("default", "web", "a", "--ip 10.10.0.5");
    let db = site.guest("default", "db", "b", "--ip 10.10.0.6");
    let ipv6: IpAddr = db.port["spec"]["ipv6"].as_str().unwrap().parse().unwrap();
    serve(&db.netns, 80, "db");
    wait_for_reply(&web, ipv6, 80);

    let dhcp_client = bind(&db.netns, 68);
    bind(&web.netns, 67).send_to(b"offer", (db.address, 68)).unwrap();
    bind(&web.netns, 69).send_to(b"end", (db.address, 68)).unwrap();
    assert_eq!(received(&dhcp_client), [""; 0]);

    let (sender, receiver) = (icmpv6_socket(&web), icmpv6_socket(&db));
    for (kind, text) in [(ROUTER_ADVERTISEMENT, "rogue"), (EXPERIMENTAL, "end")] {
        sender.send_to(&[&[kind, 0, 0, 0][..], text.as_bytes()].concat(), (ipv6, 0)).unwrap();
    }
    assert!(received(&receiver).iter().all(|text| !text.ends_with("rogue")));

    db.netns.run("ip neigh replace 10.10.0.9 lladdr 52:00:00:00:00:09 nud stale dev eth0").unwrap();
    web.netns.run("ip address add 10.10.0.9/24 dev eth0").unwrap();
    let takes_the_address = || {
        web.netns.run("busybox arping -U -c 1 -I eth0 -s 10.10.0.9 10.10.0.9").unwrap();
        wait_for_reply(&web, db.address, 80);
        db.netns.run("ip neigh show 10.10.0.9").unwrap().contains(mac_of(&web))
    };
    assert!(!takes_the_address());
    site.run("set web --allow-address 10.10.0.9");
    eventually("an allowed address to be announced", takes_the_address);
}

#[test]
fn vxlan_is_accepted_only_from_members_that_filter_their_guests() {
    let mut site = Site::start();
    site.run("network create app --subnet 10.10.0.0/24");
    let db = site.guest("default", "db", "b", "--ip 10.10.0.6");
    let _worker = join_without_nft(&mut site);
    let lab = &*site.lab();
    eventually("node b to know the worker, and to exclude it", || {
        let rules = lab.shell("b", "nft list ruleset").unwrap();
        let lists_worker = |verdict: &str| {
            rules.lines().any(|rule| rule.contains("10.89.0.5") && rule.ends_with(verdict))
        };
        lists_worker("drop") && !lists_worker("accept")
    });
    let network = site.network_with_gateway();
    let id = 0x6e_0000 + network["status"]["segment"]["number"].as_u64().unwrap();
    let inbox = bind(&db.netns, 9);
    // The gateway has links with this identifier already.
    let member = if network["status"]["gateway"]["node"] == "c" { "a" } else { "c" };
    for (machine, text) in
        [(OUTSIDE, "from a stranger"), ("worker", "from the worker"), (member, "end")]
    {
        let netns = Netns::create().unwrap();
        let options = format!("id {id} dstport 4789 remote 10.89.0.2");
        let create = format!("ip link add probe netns {} type vxlan {options}", netns.name());
        site.lab().shell(machine, &format!("{create}; busybox ping -c 1 10.89.0.2")).unwrap();
        let configure = format!(
            "ip link set probe up
             ip address add 10.10.0.200/24 dev probe
             ip neigh add 10.10.0.6 lladdr {} dev probe",
            mac_of(&db)
        );
        netns.run(&configure).unwrap();
        bind(&netns, 0).send_to(text.as_bytes(), (db.address, 9)).unwrap();
    }
    assert_eq!(received(&inbox), [""; 0]);
}

fn join_without_nft(site: &mut Site) -> Daemon {
    let token = site.run("cluster token create --role worker");
    site.lab().add("worker").unwrap();
    let mut command = site.lab().exec("worker").unwrap();
    command.args(["sh", "-c", "mount --bind /dev/null \"$(command -v nft)\" && exec \"$@\"", "sh"]);
    command.arg(novacron().get_program());
    let line = format!("--name worker --cluster-listen 10.89.0.5:7601 --join {}", token.trim());
    let mut worker =
        Daemon::stopped(&site.lab().data("worker"), &words(&line)).with_command(command);
    worker.up();
    worker
}
