//! Static addresses of new, changed and copied VMs.

use std::fs;

use serde_json::json;

use crate::compute::debian::BOOT;
use crate::network::bridges::Lan;
use crate::support::daemon::{Daemon, eventually, guest};

fn words(line: &str) -> Vec<&str> {
    line.split(' ').collect()
}

#[test]
fn a_copy_gets_its_own_static_address_and_size() {
    let daemon = Daemon::start_with(&["--sim", "1"]);
    let run = |line: &str| daemon.run(&words(line));
    let file = daemon.data().join("net.yaml");
    fs::write(&file, "version: 2\nethernets: {lan: {addresses: [192.0.2.50/24]}}\n").unwrap();
    run("network create lan --bridge br0");
    run(&format!("create db --disk 64MiB --network lan --network-config {}", file.display()));

    let output = daemon.cli(&words("clone db copy"));
    assert!(String::from_utf8_lossy(&output.stderr).contains("network-config"), "{output:?}");
    run("template create gold --from db");
    run("template launch gold member --no-start");
    for name in ["copy", "member"] {
        assert!(!daemon.vm(name).to_string().contains("192.0.2.50/24"), "{name}");
    }

    run("clone db web --cpus 1 --ip 192.0.2.10/24 --gateway 192.0.2.1");
    run("set web --ip 192.0.2.11/24");
    let web = daemon.vm("web");
    let expected = json!({"addresses": ["192.0.2.11/24"], "gateways": ["192.0.2.1"]});
    assert_eq!(web["spec"]["nics"][0]["ip_config"], expected);
    assert_eq!(web["spec"]["cpus"], 1);

    let launch = "template launch gold other --no-start --ip 192.0.2.11/24";
    assert!(daemon.fails_with(4, &words(launch)).contains("is used by VM \"web\""));
    run("set web --no-ip");
    run(launch);
}

#[test]
fn a_bridged_debian_guest_changes_its_static_address_and_keeps_its_host_key() {
    let lan = Lan::new();
    let daemon = lan.daemon();
    let run = |line: &str| daemon.run(&words(line));
    daemon.run(&["image", "import", guest("debian").to_str().unwrap(), "--name", "debian"]);
    run("network create lan --bridge br0");

    let check_guest = |address: &str| {
        daemon.wait_for_agent(BOOT, "web");
        run("exec web --timeout 360s -- cloud-init status --wait");
        eventually("a reply from the static address", || lan.reaches(address));
        let routes = daemon.sh("web", "ip -4 route");
        assert!(routes.contains("default via 10.77.0.1 ") && !routes.contains("dhcp"), "{routes}");
        assert!(daemon.sh("web", "resolvectl dns").contains("10.77.0.1"));
    };
    let host_key = "cat /etc/ssh/ssh_host_ed25519_key.pub";

    let settings = "--ip 10.77.0.10/24 --gateway 10.77.0.1 --dns 10.77.0.1";
    run(&format!("launch debian web --memory 512MiB --no-ssh-key --network lan {settings}"));
    check_guest("10.77.0.10");
    let original_key = daemon.sh("web", host_key);

    run("set web --ip 10.77.0.11/24");
    run("restart web --timeout 180s");
    check_guest("10.77.0.11");
    assert!(!lan.reaches("10.77.0.10"));
    assert_eq!(daemon.sh("web", host_key), original_key);
}
