//! Targets on bridge and managed networks, and a floating IP that moves with its proxy.

use super::client::{get, is_served};
use super::{CREATE, launch_web, until_healthy};
use crate::network::bridges::{Lan, address};
use crate::network::fixture::{OUTSIDE, SUBNET, Site, serve, words};
use crate::support::daemon::{eventually, run_on_host};

#[test]
fn a_bridged_guest_is_reached_only_at_an_address_of_its_own_nic() {
    let lan = Lan::new();
    let api = lan.daemon();
    let pid = api.pid().to_string();
    let on_node = |line: &str| run_on_host("nsenter", &words(&format!("-t {pid} -n {line}")));
    on_node("ip address add 10.77.0.2/24 dev br0");
    api.run(&words("network create lan --bridge br0"));
    api.import_micro();
    launch_web(&api, "web", "--network lan");
    // The guest claims the DHCP server's address, which is reported before its own.
    api.sh("web", "ip address add 10.77.0.1/32 dev lo; sysctl -w net.ipv4.conf.all.arp_ignore=1");
    let leased = address(&lan, &api, "web");
    api.run(&words(CREATE));
    let balancer = until_healthy(&api, 1);
    assert_eq!(balancer["status"]["targets"][0]["address"], format!("{leased}:80"));
    assert_eq!(on_node("curl --silent --noproxy * http://127.0.0.1:8080/"), "micro guest web\n");
}

#[test]
fn a_floating_ip_moves_with_the_proxy_when_its_node_is_cut_off() {
    let mut site = Site::start();
    site.run(&format!("network create app --subnet {SUBNET}"));
    site.run("security-group create web --allow tcp:80");
    site.api.import_micro();
    launch_web(&site.api, "web", "--network app --security-group web --node-label host=c");
    let floating = site.json("floating-ip create front");
    let address = format!("{}:8080", floating["spec"]["address"].as_str().unwrap());
    site.run(&format!("{CREATE} --floating-ip front"));
    assert_eq!(until_healthy(&site.api, 1)["status"]["placement"]["node"], "a");
    site.api.fails_with(4, &words("floating-ip delete front --yes"));
    let survivor = site.cluster.node("b");
    let lab = site.lab();
    eventually("a response", || is_served(&lab.enter(OUTSIDE, || get(&address, "/"))));
    lab.cut(&["a"]).unwrap();
    eventually("a response again", || is_served(&lab.enter(OUTSIDE, || get(&address, "/"))));
    assert_eq!(until_healthy(&survivor, 1)["status"]["placement"]["node"], "b");
    lab.heal().unwrap();
    let listeners = || lab.shell("a", "ss -ltn").unwrap();
    eventually("the first proxy's end", || !listeners().contains(":8080"));
    assert!(is_served(&lab.enter(OUTSIDE, || get(&address, "/"))));
}

#[test]
fn tenants_use_one_port_on_all_addresses_and_on_a_floating_ip() {
    let mut site = Site::start();
    let (red, blue) = (site.add_tenant("red"), site.add_tenant("blue"));
    let floating = site.json(&format!("--project {blue} floating-ip create front"));
    let address = floating["spec"]["address"].as_str().unwrap();
    let create_shop = CREATE.replace("8080", "30080");
    for (port, code, reason) in [("8080", 2, "allowed: 30000-32767"), ("7600", 4, "reserved")] {
        let line = format!("--project {red} {}", CREATE.replace("8080", port));
        assert!(site.api.fails_with(code, &words(&line)).contains(reason));
    }
    let create = |project: &str, flags: &str| {
        site.run(&format!("--project {project} {create_shop} --node a {flags}"));
    };
    create(&blue, "--floating-ip front --listen http:30081");
    create(&red, "");
    site.run(&format!("--project {red} lb deny shop 0.0.0.0/0"));
    let web = site.guest(&red, "web", "a", "--port 0.0.0.0:30081:80");
    serve(&web.netns, 80, "red");
    assert!(site.wait_for_greeting(OUTSIDE, [10, 89, 0, 1].into(), 30081).starts_with("red sees"));
    for port in [30080, 30081] {
        let response = site.lab().enter(OUTSIDE, || get(&format!("{address}:{port}"), "/"));
        assert!(response.unwrap().ends_with("no healthy target\n"));
    }
}
