//! Managed networks on hosts that differ from a plain one: their status says what works.

use std::fs;
use std::net::UdpSocket;
use std::process::Command;

use serde_json::Value;

use super::fixture::words;
use crate::support::cluster::TestCluster;
use crate::support::daemon::{Daemon, eventually, novacron};

/// A node `a` with its own `/etc/resolv.conf`. Its default route leads to the machine `router`.
struct Host {
    daemon: Daemon,
    cluster: TestCluster,
}

impl Host {
    fn start(nameserver: &str, prepare: &str) -> Self {
        let mut cluster = TestCluster::empty();
        for name in ["a", "router"] {
            cluster.lab().add(name).unwrap();
        }
        cluster
            .lab()
            .shell("a", &format!("ip route add default via 10.89.0.2\n{prepare}"))
            .unwrap();
        fs::write(cluster.dir.path().join("resolv.conf"), format!("nameserver {nameserver}\n"))
            .unwrap();
        let daemon = Daemon::stopped(&cluster.lab().data("a"), &["--name", "a"]);
        let daemon = daemon.with_command(Self::command(&mut cluster));
        let mut host = Self { daemon, cluster };
        host.daemon.up();
        host
    }

    /// Runs the binary on the node.
    fn command(cluster: &mut TestCluster) -> Command {
        let mut command = cluster.lab().exec("a").unwrap();
        command.args(["sh", "-c", "mount --bind \"$0\" /etc/resolv.conf && exec \"$@\""]);
        command.arg(cluster.dir.path().join("resolv.conf")).arg(novacron().get_program());
        command
    }

    /// Creates the network `app`, and returns the command's warnings and the network's status.
    fn create_network(&self, subnet: &str) -> (String, Value) {
        let created = self.daemon.cli(&["network", "create", "app", "--subnet", subnet]);
        let status = self.daemon.json(&words("network show app"))["status"].take();
        (String::from_utf8(created.stderr).unwrap(), status)
    }

    /// Starts a resolver that answers every name with 203.0.113.7.
    fn start_resolver(&mut self, machine: &str, address: &str) {
        // `Daemon` stops the processes that name its data directory.
        let pid_file = self.daemon.data().join("resolver.pid");
        let options =
            "--conf-file=/dev/null --no-resolv --bind-interfaces --address=/#/203.0.113.7";
        let start = format!(
            "dnsmasq {options} --listen-address={address} --pid-file={}",
            pid_file.display()
        );
        self.cluster.lab().shell(machine, &start).unwrap();
    }

    fn assert_guest_resolves(&mut self) {
        self.daemon.run(&words("create web --cpus 1 --memory 32MiB --network app"));
        let guest = self.cluster.lab().stand_in("default", "web").unwrap();
        let router = std::net::Ipv4Addr::from_bits((guest.address.to_bits() & !0xff) | 1);
        let lookup = format!("busybox nslookup -type=a example.test {router} || true");
        eventually("an answer", || guest.netns.run(&lookup).unwrap().contains("203.0.113.7"));
        // Only the network's own resolver may use the relay.
        let direct = "timeout 3 busybox nslookup -type=a example.test 240.0.0.1:7653 || true";
        assert!(!guest.netns.run(direct).unwrap().contains("203.0.113.7"));
    }
}

#[test]
fn a_resolver_on_the_loopback_serves_guests_once_it_runs() {
    let mut host = Host::start("127.0.0.1", "");
    let (warnings, status) = host.create_network("10.10.0.0/24");
    assert_eq!(status["state"], "degraded");
    assert!(warnings.contains("guests have no DNS"), "{warnings}");
    host.start_resolver("a", "127.0.0.1");
    host.assert_guest_resolves();
    host.daemon.until(&words("network show app"), "a ready network", |network| {
        network["status"]["state"] == "ready"
    });

    host.cluster.lab().shell("router", "ip route add 240.0.0.1 via 10.89.0.1").unwrap();
    let from_lan = "timeout 3 busybox nslookup -type=a example.test 240.0.0.1:7653 || true";
    assert!(!host.cluster.lab().shell("router", from_lan).unwrap().contains("203.0.113.7"));
}

#[test]
fn a_subnet_that_overlaps_the_lan_gets_a_warning_and_keeps_its_dns() {
    let mut host = Host::start("10.89.0.2", "");
    host.start_resolver("router", "10.89.0.2");
    let (warnings, status) = host.create_network("10.89.0.0/24");
    assert_eq!(status["state"], "ready");
    assert!(warnings.contains("10.89.0.0/24 overlaps a network of node \"a\""), "{warnings}");
    host.assert_guest_resolves();
}

#[test]
fn the_mtu_follows_the_link() {
    let mut host = Host::start("10.89.0.2", "ip link set eth0 mtu 1400");
    let (warnings, status) = host.create_network("10.10.0.0/24");
    assert_eq!((warnings.as_str(), &status["mtu"]), ("", &1350.into()));
    host.daemon.run(&words("create web --cpus 1 --memory 32MiB --network app"));
    let guest = host.cluster.lab().stand_in("default", "web").unwrap();
    let script = host.cluster.dir.path().join("print-mtu");
    fs::write(&script, "#!/bin/sh\necho \"mtu=$mtu\"\n").unwrap();
    let lease = format!("chmod +x {0}; busybox udhcpc -fnq -O mtu -s {0}", script.display());
    assert!(guest.netns.run(&lease).unwrap().contains("mtu=1350"));
}

#[test]
fn the_name_of_a_vm_does_not_change_its_lease() {
    let mut host = Host::start("10.89.0.2", "");
    host.create_network("10.10.0.0/24");
    let script = host.cluster.dir.path().join("print-lease");
    fs::write(&script, "#!/bin/sh\necho \"$hostname $lease\"\n").unwrap();
    let lease = format!("chmod +x {0}; busybox udhcpc -fnq -s {0}", script.display());
    for name in ["web", "101", "5m", "ignore", "infinite", "01-aa-bb-cc-dd-ee-ff"] {
        host.daemon.run(&words(&format!("create {name} --cpus 1 --memory 32MiB --network app")));
        let guest = host.cluster.lab().stand_in("default", name).unwrap();
        let printed = guest.netns.run(&lease).unwrap();
        assert!(printed.contains(&format!("{name} 3600\n")), "{name}: {printed}");
    }
}

#[test]
fn only_the_first_managed_nic_gets_a_default_route() {
    let mut host = Host::start("10.89.0.2", "");
    host.create_network("10.10.0.0/24");
    host.daemon.run(&words("network create back --subnet 10.11.0.0/24"));
    let script = host.cluster.dir.path().join("print-router");
    fs::write(&script, "#!/bin/sh\necho \"$1 $ip router=$router\"\n").unwrap();
    let manifest = host.cluster.dir.path().join("two.yaml");
    let spec = "{cpus: 1, memory: 32MiB, run: stopped, nics: [{network: app}, {network: back}]}";
    fs::write(&manifest, format!("{{kind: vm, meta: {{name: two}}, spec: {spec}}}")).unwrap();
    host.daemon.run(&["apply", "-f", manifest.to_str().unwrap()]);
    let lease = format!("chmod +x {0}; busybox udhcpc -fnq -s {0}", script.display());
    for (nic, router) in [(0, "10.10.0.1"), (1, "")] {
        let guest = host.cluster.lab().stand_in_for_nic("default", "two", nic).unwrap();
        let printed = guest.netns.run(&lease).unwrap();
        assert!(
            printed.contains(&format!("bound {} router={router}\n", guest.address)),
            "{printed}"
        );
    }
}

#[test]
fn a_dropping_firewall_is_named_until_the_commands_of_doctor_are_run() {
    let firewall = "nft 'add table inet own; add chain inet own routed { type filter hook forward priority 0; policy drop; }'";
    let mut host = Host::start("10.89.0.2", firewall);
    let lab = host.cluster.lab();
    lab.shell("router", "ip address add 192.0.0.8/32 dev lo").unwrap();
    let outside =
        [443, 53].map(|port| lab.enter("router", || UdpSocket::bind(("0.0.0.0", port))).unwrap());
    let (_, status) = host.create_network("10.10.0.0/24");
    assert_eq!(status["state"], "degraded");
    assert_eq!(status["reason"], "on node \"a\", a firewall drops the guests' outbound traffic");

    let mut doctor = Host::command(&mut host.cluster);
    doctor.args(["-o", "json", "doctor", "--data-dir"]).arg(host.daemon.data());
    let findings: Vec<Value> = serde_json::from_slice(&doctor.output().unwrap().stdout).unwrap();
    let finding = findings.iter().find(|finding| finding["what"] == "firewall").unwrap();
    host.cluster.lab().shell("a", &finding["todo"].as_str().unwrap().replace("sudo ", "")).unwrap();
    host.daemon.until(&words("network show app"), "a ready network", |network| {
        network["status"]["state"] == "ready"
    });
    for socket in outside {
        socket.set_nonblocking(true).unwrap();
        assert!(socket.recv(&mut [0]).is_err(), "a probe has left the host");
    }
}
