//! A managed network's DNS settings, changes of its subnet and MTU, and VMs with several NICs.

use std::fs;
use std::net::Ipv4Addr;

use novacron_lab::StandInGuest;

use super::fixture::{SUBNET, Site, serve, wait_for_reply};
use crate::compute::debian::BOOT;
use crate::support::daemon::{eventually, guest};

/// The netmask, MTU, DNS servers and search list of a new lease.
fn lease(site: &Site, guest: &StandInGuest) -> String {
    let script = site.cluster.dir.path().join("print-lease");
    let print = "#!/bin/sh\n[ $1 != bound ] || echo \"lease: /$mask $mtu $dns; $search.\"\n";
    fs::write(&script, print).unwrap();
    let request = format!("chmod +x {0}; busybox udhcpc -fnq -s {0}", script.display());
    let printed = guest.netns.run(&request).unwrap();
    printed.lines().find_map(|line| line.strip_prefix("lease: ")).unwrap().to_owned()
}

#[test]
fn leases_follow_the_dns_settings_the_subnet_and_the_mtu() {
    let mut site = Site::start();
    site.run(&format!("network create app --subnet {SUBNET} --subnet fd10::/64"));
    let web = site.guest("default", "web", "a", "");
    let expect = |site: &Site, wanted: &str| eventually(wanted, || lease(site, &web) == wanted);
    expect(&site, "/24 1450 10.10.0.1; .");
    site.run(
        "network set app --dns-server 192.0.2.53 --dns-server fd10::53 --dns-server 10.10.0.1",
    );
    site.run("network set app --search-domain corp.example. --search-domain dead.beef");
    expect(&site, "/24 1450 192.0.2.53 10.10.0.1; app.internal corp.example dead.beef.");
    site.run(
        "network set app --no-dns-servers --no-search-domains --subnet 10.10.0.0/23 --mtu 1300",
    );
    expect(&site, "/23 1300 10.10.0.1; .");
}

#[test]
fn running_guests_work_with_their_old_netmask_and_mtu() {
    let mut site = Site::start();
    site.run(&format!("network create app --subnet {SUBNET}"));
    let old = site.guest("default", "old", "a", "--ip 10.10.0.5");
    serve(&old.netns, 80, "old");
    let first = site.floating_ip("default", "old");
    site.run("network set app --subnet 10.10.0.0/23");
    let new = site.guest("default", "new", "b", "--ip 10.10.1.5");
    let configure = "ip -4 address flush dev eth0; ip address add 10.10.1.5/23 dev eth0
        ip route add default via 10.10.0.1";
    new.netns.run(configure).unwrap();
    serve(&new.netns, 80, "new");
    // The old guest still has its old netmask.
    assert_eq!(wait_for_reply(&old, new.address, 80), "new sees 10.10.0.5");
    assert_eq!(wait_for_reply(&new, old.address, 80), "old sees 10.10.1.5");
    let second = site.floating_ip("default", "new");
    assert_eq!(wait_for_reply(&old, second, 80), format!("new sees {first}"));
    assert_eq!(wait_for_reply(&new, first, 80), format!("old sees {second}"));
    let router = site.lab().shell_at_port(&old.port, "ip -4 -brief address show br0").unwrap();
    assert!(router.contains("10.10.0.1/23") && !router.contains("/24"), "{router}");

    site.run("network set app --mtu 1300");
    let lab = &*site.lab();
    for port in [&old.port, &new.port] {
        let bridge = || lab.shell_at_port(port, "ip link show br0").unwrap();
        eventually("the smaller MTU", || bridge().contains("mtu 1300"));
    }
    old.netns.run("ip route add 10.10.1.5 dev eth0").unwrap();
    new.netns.run("busybox ping -c 1 -s 1400 10.10.0.5").expect("guests with the old MTU");
}

#[test]
fn a_guest_migrates_after_the_mtu_of_its_network_has_changed() {
    let site = Site::start();
    site.run(&format!("network create app --subnet {SUBNET}"));
    site.api.run(&["image", "import", guest("micro").to_str().unwrap(), "--name", "micro"]);
    site.run("launch micro web --cpus 1 --memory 192MiB --network app");
    let mtu = || site.api.sh("web", "cat /sys/class/net/eth0/mtu").trim().to_owned();
    // QEMU's NIC has another layout if it announces no MTU, as it does for 1500.
    for (before, after) in [("1450", "1500"), ("1500", "1400")] {
        assert_eq!(mtu(), before);
        site.run(&format!("network set app --mtu {after}"));
        site.run("migrate web");
        let router = Ipv4Addr::new(10, 10, 0, 1);
        site.api.wait_in_guest("web", &format!("ping -c 1 {router}"));
        site.run("stop web --force --yes");
        site.run("start web");
    }
    assert_eq!(mtu(), "1400");
}

#[test]
fn cloud_init_configures_every_managed_nic() {
    let site = Site::start();
    site.run(&format!("network create app --subnet {SUBNET}"));
    site.run("network create back --subnet 10.11.0.0/24");
    site.api.run(&["image", "import", guest("debian").to_str().unwrap(), "--name", "debian"]);
    site.run("launch debian web --memory 1GiB --password sesame --network app --network back");
    let ports = site.json("port list");
    assert_eq!(ports.as_array().unwrap().len(), 2);
    for port in ports.as_array().unwrap() {
        let has = format!("ip address | grep -F {}/24", port["spec"]["ipv4"].as_str().unwrap());
        site.api.wait_in_guest_within(BOOT, "web", &has);
    }
    let routes = site.api.sh("web", "ip route show default");
    assert!(routes.contains("10.10.0.1") && !routes.contains("10.11.0.1"), "{routes}");
}
