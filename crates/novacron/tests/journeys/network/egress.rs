//! What guests reach through their host: links, source ports, storage, BMCs and the cluster's ports.

mod fixture;
mod user_networks;

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::time::Duration;

use serde_json::json;

use self::fixture::{INTERNET, PRIVILEGED_PORT, PROJECT, STORAGE, Site, seen_source};
use super::fixture::{OUTSIDE, words};
use crate::support::daemon::eventually;

const INTERNET_6: &str = "[fd89::2]:2049";
const STORAGE_6: &str = "[fd51::50]:80";
const ADOPTION: &str = "novacron cluster set --restrict-egress true";

#[test]
fn a_guest_does_not_pass_for_its_host() {
    let mut site = Site::start("");
    let protected = site.add_protected_servers();
    let web = site.managed_guest("a");
    let public = [INTERNET, INTERNET_6, "203.0.113.9:9000", "10.89.0.50:80", "10.89.0.52:80"];
    let closed = [&protected[..], &[STORAGE, STORAGE_6]].concat();

    // Without the restriction, each server admits the guest as the host.
    site.run("cluster set --restrict-egress false");
    assert!(site.critical_problems().contains(ADOPTION));
    for server in public.iter().chain(&closed) {
        eventually(server, || seen_source(&web.netns, server, 0).is_some());
    }
    let source = seen_source(&web.netns, STORAGE, PRIVILEGED_PORT).unwrap();
    assert_eq!(source.to_string(), format!("198.51.100.1:{PRIVILEGED_PORT}"));

    site.api.graphql(
        "mutation { patchClusterSettings(input: {restrictEgress: true}) { egressLinks } }",
    );
    site.wait_for_links("a", &["eth0"]);
    assert!(!site.critical_problems().contains(ADOPTION));
    for server in &closed {
        eventually(server, || seen_source(&web.netns, server, 0).is_none());
        eventually("the check to agree", || !site.check_passes(server));
    }
    for (port, server) in (PRIVILEGED_PORT + 1..).zip(public) {
        let source = seen_source(&web.netns, server, port).expect(server);
        assert!(source.port() >= 1024, "{server} sees {source}");
        assert!(site.check_passes(server), "{server}");
    }

    // A floating IP is the guest's own address, but opens nothing.
    site.run("address-pool create lan --range 10.89.0.100");
    site.run(&format!("--project {PROJECT} floating-ip attach web"));
    eventually("the floating IP", || {
        seen_source(&web.netns, INTERNET, 0).is_some_and(|it| it.ip().to_string() == "10.89.0.100")
    });
    for server in &closed {
        assert_eq!(seen_source(&web.netns, server, 0), None, "{server}");
    }
}

#[test]
fn guests_leave_by_the_allowed_links() {
    let mut site = Site::start("");
    let web = site.managed_guest("a");
    let wait_for = |internet: bool, storage: bool| {
        eventually(&format!("internet {internet}, storage {storage}"), || {
            seen_source(&web.netns, INTERNET, 0).is_some() == internet
                && seen_source(&web.netns, STORAGE, 0).is_some() == storage
        });
    };
    wait_for(true, false);

    site.run("cluster set --egress-links default,eth1");
    wait_for(true, true);
    let listener = site.storage.enter(|| TcpListener::bind("198.51.100.50:81")).unwrap();
    let mut client = web.netns.enter(|| TcpStream::connect("198.51.100.50:81")).unwrap();
    let (mut server, _) = listener.accept().unwrap();

    // Closing a link also ends the connections through it.
    site.run("cluster set --egress-links default");
    wait_for(true, false);
    client.write_all(b"late").unwrap();
    server.set_read_timeout(Some(Duration::from_secs(1))).unwrap();
    assert!(server.read(&mut [0]).is_err());

    site.run("cluster set --egress-links eth1");
    wait_for(false, true);
    let refusal = site.api.fails_with(2, &["cluster", "set", "--egress-links", "eth 1"]);
    assert!(refusal.contains("is not a link's name"), "{refusal}");

    site.run("cluster set --egress-links eht0");
    site.api.until(&["status"], "the mistyped link", |status| {
        status.to_string().contains("none of the links eht0 has a route")
    });

    // Of two default routes, only the preferred one counts, and its loss opens no other link.
    site.run("cluster set --egress-links default");
    site.shell("a", "ip route add default via 198.51.100.50 metric 200");
    wait_for(true, false);
    site.shell("a", "ip route delete default via 10.89.0.2");
    wait_for(false, true);

    // IPv6 still has its default route through the other link.
    site.shell("a", "ip route delete default; ip route add 192.0.2.0/24 dev eth0");
    site.api.until(&words("cluster members"), "the new routes", |members| {
        members[0]["status"]["egress"]["routes"].to_string().contains("192.0.2.0/24")
    });
    wait_for(false, true);

    // Nor does a restart without a default route.
    site.cluster.lab().kill("a").unwrap();
    site.shell("a", "ip -6 route delete default; ip route add 192.0.3.0/24 dev eth0");
    site.cluster.lab().start("a").unwrap();
    site.cluster.lab().ready("a").unwrap();
    site.api.until(&words("cluster members"), "the report of the new daemon", |members| {
        members[0]["status"]["egress"]["routes"].to_string().contains("192.0.3.0/24")
    });
    site.wait_for_links("a", &["eth0", "eth1"]);
    wait_for(false, true);
}

#[test]
fn a_worker_keeps_guests_from_what_only_other_nodes_know() {
    let mut site = Site::start("");
    let protected = site.add_protected_servers();
    let join = ["--join".to_owned(), site.run("cluster token create --role worker").trim().into()];
    site.cluster.lab().add("worker").unwrap();
    site.shell("worker", "ip route add default via 10.89.0.2");
    site.cluster.lab().start_with("worker", &join).unwrap();
    site.wait_for_links("worker", &["eth0"]);

    // An address of node `a` that it does not advertise, with a listener on the API's port.
    site.shell("a", "ip address add 10.89.0.60/24 dev eth0");
    let listener = site.cluster.lab().enter("a", || TcpListener::bind("10.89.0.60:7600")).unwrap();
    fixture::report_sources(listener);
    assert!(site.cluster.lab().enter(OUTSIDE, || TcpStream::connect("10.89.0.60:7600")).is_ok());

    site.run("node drain a");
    let web = site.managed_guest("worker");
    let show = format!("--project {PROJECT} network show app");
    site.api.until(&words(&show), "the worker as the gateway", |network| {
        network["status"]["gateway"]["node"] == json!("worker")
    });
    eventually("outbound traffic", || seen_source(&web.netns, INTERNET, 0).is_some());
    for server in protected.into_iter().chain(["10.89.0.60:7600"]) {
        eventually(server, || seen_source(&web.netns, server, 0).is_none());
    }
}
