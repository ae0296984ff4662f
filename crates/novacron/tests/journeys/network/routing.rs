//! Floating IPs, forwards, limits, failures and drift on managed networks.

use std::io::{Read, Write};
use std::net::{IpAddr, Ipv4Addr, TcpListener, TcpStream, UdpSocket};
use std::time::Duration;

use novacron_lab::StandInGuest;

use super::fixture::{OUTSIDE, SUBNET, Site, greet, probe, serve, wait_for_reply, words};
use crate::support::daemon::{eventually, list_dir, processes, signal};

const OUTSIDE_ADDRESS: Ipv4Addr = Ipv4Addr::new(10, 89, 0, 4);

fn site_with_network() -> Site {
    let mut site = Site::start();
    site.run(&format!("network create app --subnet {SUBNET}"));
    greet(site.lab().enter(OUTSIDE, || TcpListener::bind("0.0.0.0:80")).unwrap(), "outside");
    site
}

/// Echoes datagrams until the test ends.
fn echo(socket: UdpSocket) {
    std::thread::spawn(move || {
        while let Ok((_, client)) = socket.recv_from(&mut [0; 8]) {
            let _unreachable = socket.send_to(b"echo", client);
        }
    });
}

/// Sends from one socket until it gets an echo, so that every datagram belongs to one flow.
fn wait_for_echo(socket: &UdpSocket, to: (Ipv4Addr, u16)) {
    socket.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    while socket.recv(&mut [0; 8]).is_ok() {}
    eventually(&format!("an echo from {to:?}"), || {
        socket.send_to(b"ping", to).is_ok() && socket.recv(&mut [0; 8]).is_ok()
    });
}

fn udp_socket(guest: &StandInGuest, port: u16) -> UdpSocket {
    guest.netns.enter(|| UdpSocket::bind(("0.0.0.0", port))).unwrap()
}

#[test]
fn addresses_and_udp_flows_follow_a_replaced_vm() {
    let mut site = site_with_network();
    let _keeps_the_network = site.guest("default", "other", "a", "--ip 10.10.0.9");
    let client = site.lab().enter(OUTSIDE, || UdpSocket::bind("0.0.0.0:0")).unwrap();
    let forwarded = (Ipv4Addr::new(10, 89, 0, 1), 5300);
    for (name, host) in [("first", 5), ("second", 5), ("third", 6)] {
        // The flow exists before its forward does.
        client.send_to(b"early", forwarded).unwrap();
        let flags = format!("--ip 10.10.0.{host} --port 0.0.0.0:5300:53/udp");
        let guest = site.guest("default", name, "a", &flags);
        echo(udp_socket(&guest, 53));
        wait_for_echo(&client, forwarded);
        let lease =
            guest.netns.run("busybox udhcpc -i eth0 -nq -t 30 -T 1 -s /bin/true 2>&1").unwrap();
        assert!(lease.contains(&format!("lease of 10.10.0.{host} obtained")), "{lease}");
        site.run(&format!("delete {name} --yes"));
    }
}

#[test]
fn floating_ips_and_forwards_lead_to_their_vms() {
    let mut site = site_with_network();
    let web = site.guest("default", "web", "a", "");
    greet(site.lab().enter("b", || TcpListener::bind("0.0.0.0:2200")).unwrap(), "node");
    let db = site.guest("default", "db", "b", "--port 8080:80 --port 0.0.0.0:2200:80");
    serve(&web.netns, 80, "web");
    serve(&db.netns, 80, "db");
    let address = site.floating_ip("default", "web");
    assert_eq!(site.wait_for_greeting(OUTSIDE, address, 80), "web sees 10.89.0.4");
    assert_eq!(wait_for_reply(&web, OUTSIDE_ADDRESS, 80), format!("outside sees {address}"));
    assert_eq!(wait_for_reply(&db, address, 80), format!("web sees {address}"));
    assert_eq!(wait_for_reply(&web, address, 80), format!("web sees {address}"));
    assert_eq!(site.probe_from(OUTSIDE, address, 7600), None, "the gateway's own API");

    site.run("floating-ip set web --forward 2222:db:80");
    assert_eq!(site.wait_for_greeting(OUTSIDE, address, 2222), "db sees 10.89.0.4");
    site.run("floating-ip detach web");
    let lab = &*site.lab();
    let connect = || TcpStream::connect_timeout(&(address, 80).into(), Duration::from_secs(1));
    eventually("the detached address to close", || lab.enter(OUTSIDE, connect).is_err());
    site.run("floating-ip attach db web");
    assert_eq!(site.wait_for_greeting(OUTSIDE, address, 80), "db sees 10.89.0.4");

    let loopback = IpAddr::V4(Ipv4Addr::LOCALHOST);
    assert!(site.wait_for_greeting("b", loopback, 8080).starts_with("db sees 198.19."));
    let greeting = site.wait_for_greeting(OUTSIDE, [10, 89, 0, 2].into(), 2200);
    assert!(greeting.starts_with("node"), "a forward took over the port of a node's service");
}

#[test]
fn a_floating_ip_does_not_take_over_an_address_of_its_gateway() {
    let mut site = site_with_network();
    let web = site.guest("default", "web", "a", "");
    serve(&web.netns, 80, "web");
    let network = site.network_with_gateway();
    let gateway = network["status"]["gateway"]["node"].as_str().unwrap();
    site.run("address-pool create own --range 10.89.0.250");
    site.run("floating-ip create own --pool own");
    site.run("floating-ip attach web own");
    site.lab().shell(gateway, "ip address add 10.89.0.250/32 dev lo").unwrap();
    greet(site.lab().enter(gateway, || TcpListener::bind("10.89.0.250:80")).unwrap(), "node");
    // A later floating IP works only after the gateway has seen the first.
    let later = site.floating_ip("default", "web");
    site.wait_for_greeting(OUTSIDE, later, 80);
    let own = IpAddr::V4(Ipv4Addr::new(10, 89, 0, 250));
    assert_eq!(site.wait_for_greeting(OUTSIDE, own, 80), "node sees 10.89.0.4");
    let has_reason = |floating: &serde_json::Value| floating["status"]["reason"].is_string();
    site.api.until(&["floating-ip", "show", "own"], "a reason", has_reason);
}

#[test]
fn traffic_outlives_daemons_and_the_gateway() {
    let mut site = site_with_network();
    let guests = ["a", "b", "c"].map(|node| (node, site.guest("default", node, node, "")));
    let gateway_of = |network: &serde_json::Value| {
        network["status"]["gateway"]["node"].as_str().map(str::to_owned)
    };
    let show = words("network show app");
    let gateway =
        gateway_of(&site.api.until(&show, "a gateway", |it| gateway_of(it).is_some())).unwrap();
    let (survivor, web) = guests.iter().find(|(node, _)| *node != gateway).unwrap();
    let (_, neighbour) = guests.iter().find(|(node, _)| *node == gateway).unwrap();
    serve(&web.netns, 80, "web");
    let address = site.floating_ip("default", survivor);
    site.wait_for_greeting(OUTSIDE, address, 80);
    wait_for_reply(neighbour, web.address, 80);

    for node in ["a", "b", "c"] {
        site.lab().kill(node).unwrap();
    }
    assert!(
        probe(neighbour, web.address, 80).is_some() && probe(web, OUTSIDE_ADDRESS, 80).is_some()
    );
    assert!(site.probe_from(OUTSIDE, address, 80).is_some());
    let data = site.lab().data(survivor).display().to_string();
    let holders = processes(&[&data, "namespace-holder"]);
    for node in ["a", "b", "c"] {
        site.lab().start(node).unwrap();
    }
    for node in ["a", "b", "c"] {
        site.lab().ready(node).unwrap();
    }
    assert!(probe(neighbour, web.address, 80).is_some());
    assert_eq!(processes(&[&data, "namespace-holder"]), holders, "the namespace was adopted");

    let observer = site.cluster.node(survivor);
    let failed = gateway_of(&observer.json(&show)).unwrap();
    assert_ne!(failed, *survivor, "a restart moved the gateway");
    echo(site.lab().enter(OUTSIDE, || UdpSocket::bind("0.0.0.0:7")).unwrap());
    let others = guests.iter().filter(|(node, _)| *node != failed);
    let flows: Vec<UdpSocket> = others.map(|(_, guest)| udp_socket(guest, 0)).collect();
    for flow in &flows {
        wait_for_echo(flow, (OUTSIDE_ADDRESS, 7));
    }
    site.lab().cut(&[&failed]).unwrap();
    observer.until(&show, "another gateway", |it| gateway_of(it).is_some_and(|new| new != failed));
    for flow in &flows {
        wait_for_echo(flow, (OUTSIDE_ADDRESS, 7));
    }
    assert_eq!(wait_for_reply(web, OUTSIDE_ADDRESS, 80), format!("outside sees {address}"));
    assert_eq!(site.wait_for_greeting(OUTSIDE, address, 80), "web sees 10.89.0.4");
}

#[test]
fn drift_is_repaired_and_deletion_leaves_nothing() {
    let mut site = Site::start();
    let docker =
        "iptables -N DOCKER-USER; iptables -A FORWARD -j DOCKER-USER; iptables -P FORWARD DROP";
    let inventory = "ip -brief link | cut -d' ' -f1; nft list tables; iptables -S";
    let before = ["a", "b", "c"]
        .map(|node| site.lab().shell(node, &format!("{docker}; {inventory}")).unwrap());
    site.run(&format!("network create app --subnet {SUBNET}"));
    site.run("security-group create web --allow tcp:80");
    let web = site.guest("default", "web", "a", "--security-group web");
    let client = site.guest("default", "client", "b", "");
    serve(&web.netns, 80, "web");
    serve(&web.netns, 81, "web");
    let address = site.floating_ip("default", "web");
    site.wait_for_greeting(OUTSIDE, address, 80);

    let data = site.lab().data("a").display().to_string();
    site.lab().shell_at_port(&web.port, "nft flush ruleset; ip link delete vx0").unwrap();
    for pid in processes(&[&data, "/networks/"]) {
        signal(pid, rustix::process::Signal::KILL);
    }
    assert!(wait_for_reply(&client, web.address, 80).starts_with("web sees"));
    assert_eq!(probe(&client, web.address, 81), None);
    eventually("DNS", || web.netns.run("busybox nslookup -type=a client 10.10.0.1").is_ok());

    site.run("floating-ip delete web --yes");
    site.run("delete web client --yes");
    site.run("network delete app --yes");
    let lab = &*site.lab();
    for (node, before) in ["a", "b", "c"].into_iter().zip(before) {
        eventually(&format!("a clean node {node}"), || {
            lab.shell(node, inventory).unwrap() == before
                && list_dir(&lab.data(node).join("networks")).is_empty()
        });
    }
    assert_eq!(processes(&[&data, "/networks/"]), [0; 0]);
}

#[test]
fn a_bandwidth_limit_drops_excess_traffic() {
    const TOTAL: usize = 4_000_000;
    let mut site = site_with_network();
    let limited = site.guest("default", "limited", "a", "--bandwidth 8Mbit");
    let sender = site.guest("default", "sender", "a", "");
    let listener = limited.netns.enter(|| TcpListener::bind("0.0.0.0:80")).unwrap();
    let started = std::time::Instant::now();
    let mut stream = sender.netns.enter(|| TcpStream::connect((limited.address, 80))).unwrap();
    std::thread::spawn(move || stream.write_all(&vec![0; TOTAL]));
    let count = listener.accept().unwrap().0.read_to_end(&mut Vec::new()).unwrap();
    // The first second's worth passes as a burst. A slow machine only takes longer.
    assert!(count == TOTAL && started.elapsed().as_secs() >= 2, "{:?}", started.elapsed());
}

#[test]
fn a_fragmented_datagram_passes_a_security_group_through_a_floating_ip() {
    let mut site = site_with_network();
    site.run("security-group create web --allow udp:7");
    let web = site.guest("default", "web", "a", "--security-group web");
    let (address, server) = (site.floating_ip("default", "web"), udp_socket(&web, 7));
    let client = site.lab().enter(OUTSIDE, || UdpSocket::bind("0.0.0.0:0")).unwrap();
    server.set_read_timeout(Some(Duration::from_millis(100))).unwrap();
    eventually("the whole datagram", || {
        client.send_to(&[0; 4000], (address, 7)).is_ok()
            && server.recv(&mut [0; 4096]).is_ok_and(|length| length == 4000)
    });
}

#[test]
fn a_gateway_and_a_load_balancer_leave_a_node_without_its_front_link() {
    let mut site = site_with_network();
    let front = "ip link add front up type veth peer name front-port; ip link set front-port up
        ip address add 10.90.0.2/24 dev front; ip route add default via 10.90.0.1";
    for node in ["a", "b", "c"] {
        site.lab().shell(node, front).unwrap();
    }
    let _guest = site.guest("default", "web", "a", "");
    site.run("floating-ip create shop");
    site.run("lb create shop --floating-ip shop --listen http:80 --target-label tier=web");

    for (command, pointer) in
        [("lb show shop", "/status/placement/node"), ("network show app", "/status/gateway/node")]
    {
        let node_of =
            |object: &serde_json::Value| Some(object.pointer(pointer)?.as_str()?.to_owned());
        let placed = site.api.until(&words(command), "a node", |it| node_of(it).is_some());
        let first = node_of(&placed).unwrap();

        site.lab().shell(&first, "ip link set front-port down").unwrap();
        site.api.until(&words(command), "a move", |it| node_of(it).is_some_and(|it| it != first));
        site.lab().shell(&first, "ip link set front-port up").unwrap();
    }
}
