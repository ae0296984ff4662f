//! Real guests of a tenant on `user` networks, whose connections are those of QEMU.

use std::net::{TcpListener, UdpSocket};
use std::time::Duration;

use novacron_lab::Ceph;

use super::fixture::{INTERNET, PROJECT, STORAGE, Site, report_sources};
use crate::network::fixture::{OUTSIDE, words};
use crate::storage::ceph::add_pool;
use crate::support::daemon::{eventually, guest};

const SMALL: &str = "--cpus 1 --memory 192MiB";
const REFUSAL: &str = "cannot have both a NIC on a user network and a disk on Ceph";

fn launch(site: &Site, name: &str, flags: &str) {
    site.run(&format!("--project {PROJECT} launch micro {name} {SMALL} {flags}"));
    let is_online = format!("--project {PROJECT} exec {name} -- ip route get 10.89.0.2");
    eventually("the guest's default route", || site.api.cli(&words(&is_online)).status.success());
}

fn import(site: &Site) {
    let image = guest("micro");
    site.run(&format!("--project {PROJECT} image import {} --name micro", image.display()));
}

fn sh(site: &Site, vm: &str, script: &str) -> String {
    site.api.run(&["--project", PROJECT, "exec", vm, "--", "sh", "-c", script])
}

/// Those of the servers that answer the guest.
fn reached<'a>(site: &Site, vm: &str, servers: &[&'a str]) -> Vec<&'a str> {
    let probes = servers.iter().map(|server| {
        let (host, port) = server.rsplit_once(':').unwrap();
        let host = host.trim_matches(['[', ']']);
        format!(
            "(sleep 3 | timeout 8 nc {host} {port} 2>/dev/null | grep -q : && echo '{server}') &"
        )
    });
    let output = sh(site, vm, &format!("{} wait", probes.collect::<Vec<_>>().join(" ")));
    servers.iter().copied().filter(|server| output.lines().any(|line| line == *server)).collect()
}

fn check_restrictions(settings: &str) {
    let mut site = Site::start(settings);
    let mut servers = site.add_protected_servers();
    report_sources(site.cluster.lab().enter("a", || TcpListener::bind(("::", 24))).unwrap());
    report_sources(site.cluster.lab().enter("a", || TcpListener::bind(("::", 7603))).unwrap());
    servers.extend([STORAGE, "[fd51::50]:80", "198.51.100.1:24", "10.89.0.1:7603"]);
    let open = [INTERNET, "[fd89::2]:80", "203.0.113.9:9000", "10.89.0.1:24"];
    servers.extend(open);

    import(&site);
    launch(&site, "web", "--port 0.0.0.0:700:700/udp --port 0.0.0.0:30080:80");
    sh(
        &site,
        "web",
        "ip address add fec0::15/64 dev eth0; ip route replace ::/0 via fec0::2; sleep 3",
    );
    assert_eq!(reached(&site, "web", &servers), open);
    assert!(reached(&site, "web", &["10.0.2.2:24"]).is_empty(), "it reaches the loopback");

    // A forwarded port answers on every link, but lends its number to no new connection.
    sh(&site, "web", "echo served >/srv/www/index.html");
    let page = site.storage.run("curl -sSf --noproxy '*' -m 20 http://198.51.100.1:30080/");
    assert_eq!(page.unwrap().trim(), "served");
    let server = site.cluster.lab().enter(OUTSIDE, || UdpSocket::bind("0.0.0.0:69")).unwrap();
    server.set_read_timeout(Some(Duration::from_secs(2))).unwrap();
    let source_port = |site: &Site| {
        let ports = "/proc/sys/net/ipv4/ip_local_port_range";
        let script = format!(
            "echo 700 >/proc/sys/net/ipv4/ip_unprivileged_port_start; echo 700 700 >{ports}
             timeout 1 tftp -g -r x -l /dev/null 10.89.0.2; echo 32768 60999 >{ports}"
        );
        sh(site, "web", &script);
        server.recv_from(&mut [0; 64]).ok().map(|(_, source)| source.port())
    };
    assert_eq!(source_port(&site), None);

    site.run("cluster set --restrict-egress false");
    eventually("every server", || reached(&site, "web", &servers) == servers);
    assert_eq!(source_port(&site), Some(700));
}

#[test]
fn a_guest_with_its_own_user_is_restricted() {
    check_restrictions("[network]\ntenant_ports = [700, 30080]");
}

#[test]
fn a_guest_that_runs_as_root_is_restricted() {
    check_restrictions("[network]\ntenant_ports = [700, 30080]\n[qemu]\nown_users = false");
}

#[test]
fn a_guest_keeps_its_ceph_disk_and_no_new_one_shares_it_with_a_user_nic() {
    let mut site = Site::start("");
    let ceph = site.cluster.lab().enter("a", || Ceph::start(3301)).unwrap();
    add_pool(&site.api, &ceph);
    import(&site);
    let run = |line: &str| site.run(&format!("--project {PROJECT} {line}"));
    for name in ["old", "managed", "spare"] {
        run(&format!("volume create {name} --size 16MiB --pool ceph"));
    }

    site.run("cluster set --restrict-egress false");
    launch(&site, "old", "--volume old");
    site.run("cluster set --restrict-egress true");
    site.wait_for_links("a", &["eth0"]);
    run("network create app --subnet 10.10.0.0/24");
    launch(&site, "managed", "--volume managed --network app");
    let problems = site.critical_problems();
    assert!(
        problems.contains("old\" can reach Ceph") && !problems.contains("managed\""),
        "{problems}"
    );

    run("volume create local --size 16MiB --format raw");
    run("create plain --memory 32MiB --volume local");
    for line in [
        "create new --memory 32MiB --volume spare",
        "volume attach spare plain",
        "volume move local --pool ceph",
        "set managed --network user",
    ] {
        let message = site.api.fails_with(4, &words(&format!("--project {PROJECT} {line}")));
        assert!(message.contains(REFUSAL), "{line}: {message}");
    }
    run("set old --label still=changeable");

    // The OSD returns on other ports, so both guests must open new connections as their own users.
    let lab = &*site.cluster.lab();
    lab.enter("a", || ceph.run("ceph", &["osd", "down", "0"])).unwrap();
    for vm in ["old", "managed"] {
        let write = "dd if=/dev/urandom of=/dev/vda bs=4096 count=4 oflag=direct conv=fsync";
        assert_eq!(sh(&site, vm, &format!("test -b /dev/vda && {write} && echo ok")).trim(), "ok");
    }
    assert_eq!(reached(&site, "old", &[INTERNET, STORAGE]), [INTERNET]);
}
