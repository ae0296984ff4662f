//! Routing between a project's networks.

use std::net::{IpAddr, UdpSocket};

use super::fixture::{OUTSIDE, Site, probe, received, serve, wait_for_reply};
use crate::support::daemon::eventually;

#[test]
fn networks_of_one_router_reach_each_other_under_their_security_groups() {
    let mut site = Site::start();
    site.run("network create app --subnet 10.10.0.0/24 --subnet fd10::/64 --router main");
    site.run("network create back --subnet 10.11.0.0/24 --subnet fd11::/64");
    site.run("security-group create web");
    site.run("security-group create db --allow tcp:5432,5433:from=group:web");
    let db = site.guest_on("back", "db", "a", "--security-group db");
    let clients = [
        site.guest_on("app", "near", "a", "--security-group web"),
        site.guest_on("app", "far", "b", "--security-group web"),
    ];
    let other = site.guest_on("app", "other", "b", "");
    for port in [22, 5432, 5433] {
        serve(&db.netns, port, "db");
    }
    assert_eq!(probe(&clients[0], db.address, 5432), None);

    site.run("network set back --router main");
    let ipv6: IpAddr = db.port["spec"]["ipv6"].as_str().unwrap().parse().unwrap();
    for client in &clients {
        assert_eq!(wait_for_reply(client, db.address, 5432), format!("db sees {}", client.address));
        assert!(wait_for_reply(client, ipv6, 5433).starts_with("db sees fd10::"));
        assert_eq!((probe(client, db.address, 22), probe(client, ipv6, 22)), (None, None));
    }
    assert_eq!((probe(&other, db.address, 5432), probe(&other, ipv6, 5432)), (None, None));
    let answer = other.netns.run("busybox nslookup -type=a db.back.internal 10.10.0.1").unwrap();
    assert!(answer.contains(&db.address.to_string()), "{answer}");

    for node in ["a", "b", "c"] {
        site.lab().kill(node).unwrap();
    }
    assert!(probe(&clients[1], db.address, 5432).is_some(), "routing needs no daemon");
    for node in ["a", "b", "c"] {
        site.lab().start(node).unwrap();
    }
    site.api.wait_for_leader();
    site.run("network set back --no-router");
    for client in &clients {
        eventually("the route to end", || probe(client, db.address, 5432).is_none());
    }
}

#[test]
fn a_router_passes_nothing_from_another_project_or_with_a_foreign_source() {
    let mut site = Site::start();
    let red = site.add_tenant("red");
    site.run(&format!("--project {red} network set app --router main"));
    site.run("network create app --subnet 10.10.0.0/24 --router main");
    site.run("network create back --subnet 10.11.0.0/24 --router main");
    let db = site.guest_on("back", "db", "a", "--ip 10.11.0.5");
    let web = site.guest_on("app", "web", "a", "--allow-address 0.0.0.0/0");
    let stranger = site.guest(&red, "web", "a", "");
    serve(&db.netns, 80, "db");
    wait_for_reply(&web, db.address, 80);

    let inbox = db.netns.enter(|| UdpSocket::bind("0.0.0.0:9")).unwrap();
    web.netns
        .run("ip address add 10.11.0.6/32 dev lo; ip address add 198.19.0.1/32 dev lo")
        .unwrap();
    let own = web.address.to_string();
    let senders = [(&stranger, "0.0.0.0"), (&web, "10.11.0.6"), (&web, "198.19.0.1"), (&web, &own)];
    for (guest, source) in senders {
        let socket = guest.netns.enter(|| UdpSocket::bind((source, 0))).unwrap();
        let text = if source == own { "end" } else { source };
        socket.send_to(text.as_bytes(), (db.address, 9)).unwrap();
    }
    assert_eq!(received(&inbox), [""; 0]);
}

#[test]
fn a_host_outside_cannot_use_the_address_of_a_routed_guest() {
    let mut site = Site::start();
    site.run("network create app --subnet 10.10.0.0/24 --router main");
    site.run("network create back --subnet 10.11.0.0/24 --router main");
    site.run("create first --cpus 1 --memory 32MiB --network app");
    let gateway = site.network_with_gateway()["status"]["gateway"]["node"].clone();
    let other = if gateway == "a" { "b" } else { "a" };
    let web = site.guest_on("app", "web", other, "");
    let address = site.floating_ip("default", "web");
    site.run("delete first --yes");
    serve(&web.netns, 80, "web");
    site.wait_for_greeting(OUTSIDE, address, 80);

    let inbox = web.netns.enter(|| UdpSocket::bind("0.0.0.0:9")).unwrap();
    site.lab().shell(OUTSIDE, "ip address add 10.11.0.5/32 dev lo").unwrap();
    for (source, text) in [("10.11.0.5", "forged"), ("10.89.0.4", "end")] {
        let socket = site.lab().enter(OUTSIDE, || UdpSocket::bind((source, 0))).unwrap();
        socket.send_to(text.as_bytes(), (address, 9)).unwrap();
    }
    assert_eq!(received(&inbox), [""; 0]);
}

#[test]
fn a_worker_routes_to_a_network_on_which_it_has_no_guest() {
    let mut site = Site::start();
    let join = ["--join".to_owned(), site.run("cluster token create --role worker").trim().into()];
    site.lab().add("worker").unwrap();
    site.lab().start_with("worker", &join).unwrap();
    site.api.wait_for_node_state("worker", "ready");
    site.run("node set worker --label host=worker");
    site.run("network create app --subnet 10.10.0.0/24 --router main");
    let web = site.guest_on("app", "web", "worker", "");
    site.run("network create back --subnet 10.11.0.0/24 --router main");
    let db = site.guest_on("back", "db", "b", "");
    serve(&db.netns, 80, "db");
    assert_eq!(wait_for_reply(&web, db.address, 80), format!("db sees {}", web.address));
}
