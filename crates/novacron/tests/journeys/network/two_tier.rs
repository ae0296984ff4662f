//! Real guests on managed networks: two tenants' applications, live migration, failover, and the
//! loopback block of `user` networks.

use std::cell::OnceCell;
use std::fmt::Display;
use std::io::{BufRead, BufReader, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Child, Stdio};

use novacron_lab::Daemon;
use rustix::process::Signal;

use super::fixture::{OUTSIDE, Site, greet, words};
use crate::support::daemon::{TIMEOUT, eventually, guest, signal};

const SMALL: &str = "--cpus 1 --memory 192MiB";

fn import(site: &Site, project: &str) {
    let image = guest("micro");
    site.api.run(&[
        "--project",
        project,
        "image",
        "import",
        image.to_str().unwrap(),
        "--name",
        "micro",
    ]);
}

fn fetch(site: &mut Site, address: impl Display, path: &str) -> String {
    let lab = &*site.lab();
    let get =
        || lab.shell(OUTSIDE, &format!("curl -sf --noproxy '*' -m 5 http://{address}/{path}"));
    let page = OnceCell::new();
    eventually(&format!("a page from {address}"), || {
        get().is_ok_and(|text| page.set(text).is_ok())
    });
    page.into_inner().unwrap()
}

/// The host port 8080 of a node.
fn forwarded_port(node: &str) -> String {
    format!("10.89.0.{}:8080", 1 + "abc".find(node).unwrap())
}

/// Flushes the ruleset of a node every 3 seconds, until it is dropped.
struct Flusher(Child);

impl Drop for Flusher {
    fn drop(&mut self) {
        let _already_exited = self.0.kill().and_then(|()| self.0.wait());
    }
}

#[test]
fn two_tenants_run_two_tier_applications_on_one_subnet() {
    run_two_tenants(&mut Site::start());
}

#[test]
fn two_tenants_run_while_the_rulesets_are_flushed() {
    let mut site = Site::start();
    let mut flushers = ["a", "b", "c"].map(|node| {
        let mut command = site.lab().exec(node).unwrap();
        command.stdout(Stdio::null()).stderr(Stdio::null());
        Flusher(
            command
                .args(["sh", "-ec", "while sleep 3; do nft flush ruleset; done"])
                .spawn()
                .unwrap(),
        )
    });
    run_two_tenants(&mut site);
    assert!(flushers.iter_mut().all(|flusher| flusher.0.try_wait().unwrap().is_none()));
}

fn run_two_tenants(site: &mut Site) {
    let tenants = [("red", "a", "b", 6), ("blue", "b", "c", 7)];
    for (tenant, web_node, db_node, db_host) in tenants {
        let project = site.add_tenant(tenant);
        import(site, &project);
        let run = |line: &str| site.run(&format!("--project {project} {line}"));
        run("security-group create web --allow tcp:80");
        run("security-group create db --allow tcp:80:from=group:web");
        for (vm, node, host) in [("web", web_node, 5), ("db", db_node, db_host)] {
            let place = format!("--node-label host={node} --network app --ip 10.10.0.{host}");
            run(&format!("launch micro {vm} {SMALL} {place} --security-group {vm}"));
        }
    }
    for (tenant, ..) in tenants {
        let project = format!("{tenant}:shop");
        let shop = site.api.in_project(&project);
        shop.sh("db", &format!("echo {tenant} data > /srv/www/data"));
        let data = shop.wait_in_guest("web", "timeout 5 wget -q -O - http://db/data");
        shop.sh("web", &format!("echo '{}' > /srv/www/page", data.trim()));
        assert_eq!(shop.sh("web", "cat /sys/class/net/eth0/mtu").trim(), "1450");
        let address = site.floating_ip(&project, "web");
        assert_eq!(fetch(site, address, "page").trim(), format!("{tenant} data"));
    }
    for (project, foreign) in [("red:shop", "10.10.0.7"), ("blue:shop", "10.10.0.6")] {
        let probe = format!("timeout 3 wget -q -O - http://{foreign}/data || echo unreachable");
        assert_eq!(site.api.in_project(project).sh("web", &probe).trim(), "unreachable");
    }

    // Blue's `db` announces the address of red's, which only blue's `web` notices.
    site.run("--project blue:shop set db --allow-address 10.10.0.6");
    let blue = site.api.in_project("blue:shop");
    blue.sh("db", "ip address replace 10.10.0.6/24 dev eth0");
    blue.sh("db", "arping -U -c 2 -I eth0 -s 10.10.0.6 10.10.0.6");
    for tenant in ["blue", "red"] {
        let get = "timeout 5 wget -q -O - http://10.10.0.6/data";
        let page = site.api.in_project(&format!("{tenant}:shop")).wait_in_guest("web", get);
        assert_eq!(page.trim(), format!("{tenant} data"));
    }
}

#[test]
fn tcp_connections_survive_live_migrations_and_daemon_restarts() {
    let mut site = Site::start();
    site.run("network create app --subnet 10.10.0.0/24");
    site.run("security-group create web --allow tcp:7 --allow tcp:80");
    import(&site, "default");
    let nic = "--network app --security-group web --port 0.0.0.0:8080:80";
    site.run(&format!("launch micro web {SMALL} {nic}"));
    let address = site.floating_ip("default", "web");
    let listener = site.lab().enter(OUTSIDE, || TcpListener::bind("0.0.0.0:7")).unwrap();
    site.api.wait_in_guest("web", "ip route | grep -q default && nslookup web");
    let echo =
        "setsid nc -l -p 7 -e cat >/dev/null 2>&1 & setsid nc 10.89.0.4 7 -e cat >/dev/null 2>&1 &";
    site.api.sh("web", echo);
    // No ingress rule covers the connection that the guest opened, and the guest never sends first.
    let outbound = listener.accept().unwrap().0;
    let inbound = site.lab().enter(OUTSIDE, || TcpStream::connect((address, 7))).unwrap();
    let mut connections = [outbound, inbound].map(BufReader::new);
    let mut expect_echo = |text: &str| {
        for connection in &mut connections {
            connection.get_ref().set_read_timeout(Some(TIMEOUT)).unwrap();
            writeln!(connection.get_mut(), "{text}").unwrap();
            let mut line = String::new();
            connection.read_line(&mut line).unwrap();
            assert_eq!(line.trim(), text);
        }
    };
    for target in ["a", "b", "c", "a"] {
        if site.json("show web")["status"]["placement"]["node"] != target {
            site.run(&format!("migrate web --to {target}"));
        }
        expect_echo(&format!("on {target}"));
        assert!(fetch(&mut site, forwarded_port(target), "").contains("micro guest"));
    }
    // A crash, and the stop of an upgrade.
    for stop in [Signal::KILL, Signal::TERM] {
        let lab = site.lab();
        for node in ["a", "b", "c"] {
            signal(lab.pid(node).unwrap(), stop);
            eventually("the daemon to exit", || lab.daemon(node).unwrap() == Daemon::Down);
            expect_echo("without the daemon");
            lab.start(node).unwrap();
            lab.ready(node).unwrap();
            expect_echo("with a new daemon");
        }
    }
}

#[test]
fn a_floating_ip_a_forward_and_outbound_traffic_survive_the_loss_of_the_gateway_and_vm() {
    let mut site = Site::start();
    let (pool, image) = (site.lab().data("shared"), guest("micro"));
    std::fs::create_dir(&pool).unwrap();
    site.api.run(&["pool", "create", "shared", "--shared", "--path", pool.to_str().unwrap()]);
    let image = image.to_str().unwrap();
    site.api.run(&["image", "import", image, "--name", "micro", "--pool", "shared"]);
    site.run("network create app --subnet 10.10.0.0/24");
    site.run("create keeps-the-gateway --cpus 1 --memory 32MiB --network app");
    let network = site.network_with_gateway();
    let lost = network["status"]["gateway"]["node"].as_str().unwrap();
    let nic = "--network app --port 0.0.0.0:8080:80";
    site.run(&format!("launch micro web {SMALL} {nic} --node-label host={lost}"));
    site.run("set web --anywhere --ha restart");
    let address = site.floating_ip("default", "web");
    fetch(&mut site, address, "");

    site.api = site.cluster.node(if lost == "a" { "b" } else { "a" });
    site.lab().cut(&[lost]).unwrap();
    let web = site.api.vm_until("web", "on another node", |vm| {
        vm["status"]["placement"]["node"].as_str().is_some_and(|node| node != lost)
    });
    let forward = forwarded_port(web["status"]["placement"]["node"].as_str().unwrap());
    for entry in [address.to_string(), forward] {
        assert!(fetch(&mut site, entry, "").contains("micro guest"));
    }
    greet(site.lab().enter(OUTSIDE, || TcpListener::bind("0.0.0.0:80")).unwrap(), "outside");
    let greeting = site.api.wait_in_guest("web", "sleep 2 | timeout 5 nc 10.89.0.4 80 | grep sees");
    assert_eq!(greeting.trim(), format!("outside sees {address}"));
}

#[test]
fn user_networks_reach_no_port_and_tenants_not_the_loopback() {
    let mut site = Site::start();
    let tenant = site.add_tenant("red");
    let listener = site.lab().enter("a", || TcpListener::bind("127.0.0.1:9000")).unwrap();
    greet(listener, "loopback");
    let private = site.guest(&tenant, "db", "a", "");
    super::fixture::serve(&private.netns, 9000, "private");
    let host_address = private.port["spec"]["host_address"].as_str().unwrap();
    site.wait_for_greeting("a", host_address.parse().unwrap(), 9000);
    for (project, expected) in [("default", "loopback sees 127.0.0.1"), (tenant.as_str(), "")] {
        import(&site, project);
        site.run(&format!("--project {project} launch micro web {SMALL} --node-label host=a"));
        let shop = site.api.in_project(project);
        shop.wait_in_guest("web", "ip route | grep -q default");
        for (address, expected) in [("10.0.2.2", expected), (host_address, "")] {
            let probe = format!("sleep 2 | timeout 5 nc {address} 9000 2>/dev/null; true");
            assert_eq!(shop.sh("web", &probe).trim(), expected, "{project} to {address}");
        }
        site.api.run(&words(&format!("--project {project} delete web --force --yes")));
    }
}
