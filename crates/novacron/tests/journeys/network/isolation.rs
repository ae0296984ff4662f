//! Isolation on managed networks: tenants, spoofing, security groups and the nodes themselves.

use std::net::{IpAddr, Ipv4Addr, TcpListener, UdpSocket};
use std::time::Duration;

use novacron_lab::StandInGuest;

use super::fixture::{OUTSIDE, Site, greet, probe, received, serve, wait_for_reply, words};
use crate::support::daemon::{Daemon, eventually, state_of};

/// Receives datagrams on port 9.
fn sink(guest: &StandInGuest) -> UdpSocket {
    guest.netns.enter(|| UdpSocket::bind("0.0.0.0:9")).unwrap()
}

fn send(guest: &StandInGuest, source: &str, to: &str, text: &str) {
    let socket = guest.netns.enter(|| UdpSocket::bind((source, 0))).unwrap();
    socket.set_broadcast(true).unwrap();
    socket.send_to(text.as_bytes(), (to, 9)).unwrap();
}

#[test]
fn tenants_with_the_same_subnet_exchange_no_packet() {
    let mut site = Site::start();
    let (red, blue) = (site.add_tenant("red"), site.add_tenant("blue"));
    let red_web = site.guest(&red, "web", "a", "--ip 10.10.0.5");
    let red_db = site.guest(&red, "db", "b", "--ip 10.10.0.6");
    let blue_web = site.guest(&blue, "web", "a", "--ip 10.10.0.5 --allow-address 0.0.0.0/0");
    let blue_db = site.guest(&blue, "db", "b", "--ip 10.10.0.6");
    serve(&red_db.netns, 80, "red");
    serve(&blue_db.netns, 80, "blue");
    assert_eq!(wait_for_reply(&red_web, red_db.address, 80), "red sees 10.10.0.5");
    assert_eq!(wait_for_reply(&blue_web, blue_db.address, 80), "blue sees 10.10.0.5");

    let inbox = sink(&red_db);
    let field =
        |guest: &StandInGuest, name: &str| guest.port["spec"][name].as_str().unwrap().to_owned();
    let (victim_mac, host_address) = (field(&red_db, "mac"), field(&red_db, "host_address"));
    let aim = format!("ip neigh replace 10.10.0.6 lladdr {victim_mac} dev eth0");
    blue_web.netns.run(&aim).unwrap();
    for to in ["10.10.0.6", "10.10.0.255", host_address.as_str()] {
        send(&blue_web, "10.10.0.5", to, "from the other tenant");
    }
    red_web.netns.run("ip address add 10.10.0.77/24 dev eth0").unwrap();
    send(&red_web, "10.10.0.77", "10.10.0.6", "with a forged IP address");
    red_web.netns.run(&format!("ip link set eth0 address 52:00:00:00:00:01; {aim}")).unwrap();
    send(&red_web, "10.10.0.5", "10.10.0.6", "with a forged MAC address");
    red_web.netns.run(&format!("ip link set eth0 address {}", field(&red_web, "mac"))).unwrap();
    send(&red_web, "10.10.0.5", "10.10.0.6", "end");
    assert_eq!(received(&inbox), [""; 0]);

    site.run(&format!("--project {red} set web --allow-address 10.10.0.77"));
    inbox.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    eventually("an allowed address to pass", || {
        send(&red_web, "10.10.0.77", "10.10.0.6", "allowed");
        inbox.recv(&mut [0; 64]).is_ok()
    });

    greet(site.lab().enter(OUTSIDE, || TcpListener::bind("0.0.0.0:80")).unwrap(), "outside");
    assert!(
        wait_for_reply(&red_db, Ipv4Addr::new(10, 89, 0, 4), 80)
            .starts_with("outside sees 10.89.0.")
    );
    for node in 1..=3 {
        let address = Ipv4Addr::new(10, 89, 0, node);
        let connects = red_db.netns.enter(|| {
            std::net::TcpStream::connect_timeout(
                &(address, 7600).into(),
                Duration::from_millis(500),
            )
        });
        assert!(connects.is_err(), "a guest reached the API at {address}");
    }
}

#[test]
fn security_groups_decide_as_the_check_says() {
    let mut site = Site::start();
    site.run("network create app --subnet 10.10.0.0/24 --subnet fd10::/64");
    site.run("security-group create db --allow tcp:5432:from=group:web");
    site.run("security-group create web --allow tcp:80 --allow tcp:22:from=group:admin");
    let db = site.guest("default", "db", "a", "--security-group db");
    let guests = [
        ("near", site.guest("default", "near", "a", "--security-group web")),
        ("far", site.guest("default", "far", "b", "--security-group web")),
        ("other", site.guest("default", "other", "a", "")),
    ];
    for port in [5432, 6000] {
        serve(&db.netns, port, "db");
    }
    let agree = |site: &Site, port: u16, expected: [bool; 3]| {
        for ((name, guest), passes) in guests.iter().zip(expected) {
            let what = format!("{name} to port {port} to be {passes}");
            eventually(&what, || probe(guest, db.address, port).is_some() == passes);
            let check = site.api.cli(&words(&format!("network check {name} db --port {port}")));
            assert_eq!(check.status.success(), passes, "{what}");
        }
    };
    agree(&site, 5432, [true, true, false]);
    agree(&site, 6000, [false, false, false]);
    let ipv6: IpAddr = db.port["spec"]["ipv6"].as_str().unwrap().parse().unwrap();
    assert!(wait_for_reply(&guests[1].1, ipv6, 5432).starts_with("db sees fd10::"));
    assert_eq!(probe(&guests[2].1, ipv6, 5432), None);

    site.run("security-group allow db tcp:6000-6010:from=10.10.0.0/24");
    agree(&site, 6000, [true, true, true]);
    site.run("security-group allow web tcp:5432:to=group:db");
    agree(&site, 6000, [false, false, true]);
    agree(&site, 5432, [true, true, false]);
    let shown = site.run("network check far db --port 5432");
    assert!(shown.contains("rule tcp:5432:from=group:web of security group \"db\""), "{shown}");
}

#[test]
fn a_filtered_bridge_network_applies_security_groups_and_its_address_blocks() {
    let mut site = Site::start();
    let setup = "ip link add br-lan up type bridge; ip address add 10.20.0.1/24 dev br-lan";
    site.lab().shell("a", setup).unwrap();
    site.run("network create app --bridge br-lan --filter --guest-addresses 10.20.0.4/30");
    site.run("security-group create web --allow tcp:80");
    let web = site.guest("default", "web", "a", "--ip 10.20.0.5 --security-group web");
    serve(&web.netns, 80, "web");
    serve(&web.netns, 81, "web");
    assert_eq!(site.wait_for_greeting("a", web.address.into(), 80), "web sees 10.20.0.1");
    assert_eq!(site.probe_from("a", web.address.into(), 81), None);
    greet(site.lab().enter("a", || TcpListener::bind("10.20.0.1:80")).unwrap(), "lan");
    assert_eq!(wait_for_reply(&web, Ipv4Addr::new(10, 20, 0, 1), 80), "lan sees 10.20.0.5");

    // A NIC without an address of its own, as for DHCP.
    let patch = r#"curl -sf --unix-socket $NOVACRON_DATA_DIR/api.sock -X PATCH \
        -H 'content-type: application/merge-patch+json' http://a/v1/projects/default/vms/web \
        -d '{"spec": {"nics": [{"network": "app"}]}}'"#;
    site.lab().shell("a", patch).unwrap();
    web.netns
        .run("ip address add 10.20.0.6/24 dev eth0; ip address add 10.20.0.9/24 dev eth0")
        .unwrap();
    let inbox = site.lab().enter("a", || UdpSocket::bind("10.20.0.1:9")).unwrap();
    inbox.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    eventually("another address of the block to pass", || {
        send(&web, "10.20.0.6", "10.20.0.1", "inside");
        inbox.recv(&mut [0; 64]).is_ok()
    });
    send(&web, "10.20.0.9", "10.20.0.1", "outside");
    send(&web, "10.20.0.6", "10.20.0.1", "end");
    assert!(received(&inbox).iter().all(|text| text == "inside"));
}

#[test]
fn parallel_creates_get_different_addresses_until_the_subnet_is_exhausted() {
    let dir = tempfile::tempdir().unwrap();
    let mut daemon = Daemon::stopped(&dir.path().join("data"), &["--sim", "3"]);
    daemon.up();
    let daemon = &daemon;
    let create = |name: &str, network: &str| {
        let line = format!("create {name} --cpus 1 --memory 32MiB --network {network} --no-wait");
        daemon.run(&words(&line));
    };
    daemon.run(&words("network create app --subnet 10.10.0.0/24"));
    std::thread::scope(|scope| {
        for number in 0..200 {
            scope.spawn(move || create(&format!("vm{number}"), "app"));
        }
    });
    let ports = daemon.json(&["port", "list"]);
    let addresses =
        ports.as_array().unwrap().iter().map(|port| port["spec"]["ipv4"].as_str().unwrap());
    assert_eq!(addresses.collect::<std::collections::BTreeSet<_>>().len(), 200);

    daemon.run(&words("network create tiny --subnet 10.11.0.0/29"));
    for number in 0..5 {
        create(&format!("small{number}"), "tiny");
    }
    let message = daemon.fails_with(4, &words("create late --network tiny"));
    assert!(message.contains("network \"tiny\" has no free address"), "{message}");
}

#[test]
fn a_guest_does_not_start_until_its_network_is_in_effect() {
    let mut site = Site::start();
    site.run("network create app --subnet 10.10.0.0/24");
    // An unmanaged link has the name of the network's uplink.
    let link = format!("ncu{}", site.json("network show app")["status"]["segment"]["number"]);
    site.lab().shell("a", &format!("ip link add {link} type bridge")).unwrap();
    site.run(
        "create web --cpus 1 --memory 32MiB --node-label host=a --network app --restart never",
    );
    site.run("start web --no-wait");
    let refused = site.api.vm_until("web", "a refused start", |vm| state_of(vm) == "failed");
    assert!(refused["status"]["runtime"]["pid"].is_null(), "{refused}");
    assert!(refused["status"]["reason"].to_string().contains("File exists"), "{refused}");
    site.lab().shell("a", &format!("ip link delete {link} type bridge")).unwrap();
    site.run("start web");
}

#[test]
fn a_guest_cannot_pose_as_the_dns_forwarder_to_reach_a_node() {
    const SERVICE: &str = "192.0.2.53";
    let mut site = Site::start();
    site.run("network create app --subnet 10.10.0.0/24");
    let web = site.guest("default", "web", "a", "--ip 10.10.0.5 --allow-address 0.0.0.0/0");
    let inboxes = ["a", "b", "c"].map(|node| {
        site.lab().shell(node, &format!("ip address add {SERVICE} dev lo")).unwrap();
        (node, site.lab().enter(node, || UdpSocket::bind((SERVICE, 53))).unwrap())
    });
    greet(site.lab().enter(OUTSIDE, || TcpListener::bind("0.0.0.0:80")).unwrap(), "outside");
    let round_trip = || wait_for_reply(&web, Ipv4Addr::new(10, 89, 0, 4), 80);
    round_trip();
    web.netns.run("ip address add 172.16.0.5 dev eth0").unwrap();
    for source in ["10.10.0.5", "172.16.0.5"] {
        let socket = web.netns.enter(|| UdpSocket::bind((source, 0))).unwrap();
        socket.send_to(source.as_bytes(), (SERVICE, 53)).unwrap();
    }
    round_trip();
    for (node, inbox) in inboxes {
        let socket = site.lab().enter(node, || UdpSocket::bind((SERVICE, 0))).unwrap();
        socket.send_to(b"end", (SERVICE, 53)).unwrap();
        assert_eq!(received(&inbox), [""; 0], "on node {node}");
    }
}

#[test]
fn a_node_without_the_network_sends_no_vxlan_for_its_processes() {
    let mut site = Site::start();
    let join = ["--join".to_owned(), site.run("cluster token create --role worker").trim().into()];
    site.lab().add("worker").unwrap();
    site.lab().start_with("worker", &join).unwrap();
    site.api
        .until(&words("cluster status"), "the worker", |it| it["members"][3]["reachable"] == true);
    site.run("network create app --subnet 10.10.0.0/24");
    // As QEMU sends for a guest on a `user` network.
    let sockets = ["b", "worker"]
        .map(|node| (node, site.lab().enter(node, || UdpSocket::bind("0.0.0.0:0")).unwrap()));
    let passes = |socket: &UdpSocket, first_byte_of_id: u8| {
        socket.send_to(&[8, 0, 0, 0, first_byte_of_id, 0, 1, 0], "10.89.0.1:4789").is_ok()
    };
    for (node, socket) in &sockets {
        eventually(&format!("node {node} to drop the packet"), || !passes(socket, 0x6e));
        assert!(passes(socket, 0), "other VXLAN networks are not affected");
    }
    site.run("network delete app --yes");
    for (node, socket) in &sockets {
        eventually(&format!("node {node} to remove its rule"), || passes(socket, 0x6e));
    }
}
