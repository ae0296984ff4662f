//! Containers on managed networks, and in a scaling group behind a load balancer.

use super::fixture::{Fixture, for_each_engine};
use crate::support::daemon::state_of;

for_each_engine! {
    a_managed_network_is_ready_before_the_program_starts
}

fn a_managed_network_is_ready_before_the_program_starts(lab: &mut Fixture) {
    lab.import_web_server();
    lab.run("network create inner --subnet 10.7.0.0/24 --subnet fd07::/64");
    lab.launch("web server --network inner --port 8080:80");
    lab.wait_for_page(8080, "server");
    // One attempt, as the program's first action, by the server's name.
    lab.launch("web client --network inner --restart never -- timeout 20 wget -qO- http://server/");
    lab.daemon.wait_for_serial("client", "server\n", 1);
    lab.run("network set inner --dns-server 192.0.2.53 --search-domain corp.example");
    lab.run("restart server");
    lab.wait_for_page(8080, "server");
    let expected = "nameserver 192.0.2.53\nsearch inner.internal corp.example";
    assert_eq!(lab.sh("server", "cat /etc/resolv.conf"), expected);
}

#[test]
fn a_load_balancer_reaches_a_managed_network_and_a_user_network_does_not() {
    let lab = Fixture::start("containerd");
    lab.import_web_server();
    lab.run("network create inner --subnet 10.7.0.0/24");
    lab.launch("web server --network inner --label app=web");
    lab.run("lb create front --listen http:8080 --target-label app=web --target-port 80");
    lab.wait_for_page(8080, "server");

    let ports = lab.daemon.json(&["port", "list"]);
    let url = format!("http://{}/", ports[0]["spec"]["host_address"].as_str().unwrap());
    assert!(lab.host.get(&url).unwrap().contains("server"));
    lab.launch("web outsider");
    assert_eq!(
        lab.sh("outsider", &format!("timeout 5 wget -qO- {url} || echo refused")),
        "refused"
    );
}

#[test]
fn a_scaling_group_of_containers_serves_a_load_balancer() {
    let lab = Fixture::start("containerd");
    lab.import_web_server();
    lab.launch("web seed");
    lab.run("template create web --from seed");
    lab.run("lb create front --listen http:8080 --target-label app=web --target-port 80");
    lab.run("scaling-group create pool --template web --lb front --min 2 --max 2");
    let members = lab.daemon.until(&["list"], "two running members", |list| {
        let items = list.as_array().unwrap();
        items.iter().filter(|vm| state_of(vm) == "running").count() == 3
    });
    for vm in members.as_array().unwrap() {
        match vm["meta"]["name"].as_str().unwrap() {
            "seed" => {}
            name => lab.wait_for_page(8080, name),
        }
    }
}
