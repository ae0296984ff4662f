//! Real guests on managed networks: two tenants' applications, live migration, and the loopback
//! block of `user` networks.

use std::io::{BufRead, BufReader, Write};
use std::net::{IpAddr, TcpListener, TcpStream};

use super::fixture::{OUTSIDE, Site, words};
use crate::support::daemon::{TIMEOUT, eventually, guest};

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

/// Runs a shell command in a guest until it succeeds.
fn sh(site: &Site, project: &str, vm: &str, script: &str) -> String {
    site.api
        .retry_until_success(TIMEOUT, &["--project", project, "exec", vm, "--", "sh", "-c", script])
}

fn fetch(site: &mut Site, address: IpAddr, path: &str) -> String {
    let lab = &*site.lab();
    let get =
        || lab.shell(OUTSIDE, &format!("curl -sf --noproxy '*' -m 5 http://{address}/{path}"));
    eventually(&format!("a page from {address}"), || get().is_ok());
    get().unwrap()
}

#[test]
fn two_tenants_run_two_tier_applications_on_one_subnet() {
    let mut site = Site::start();
    let tenants = [("red", "a", "b", 6), ("blue", "b", "c", 7)];
    for (tenant, web_node, db_node, db_host) in tenants {
        let project = site.add_tenant(tenant);
        import(&site, &project);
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
        sh(&site, &project, "db", &format!("echo {tenant} data > /srv/www/data"));
        sh(&site, &project, "web", "timeout 5 wget -q -O /srv/www/page http://db/data");
        assert_eq!(sh(&site, &project, "web", "cat /sys/class/net/eth0/mtu").trim(), "1450");
        let address = site.floating_ip(&project, "web");
        assert_eq!(fetch(&mut site, address, "page").trim(), format!("{tenant} data"));
    }
    for (project, foreign) in [("red:shop", "10.10.0.7"), ("blue:shop", "10.10.0.6")] {
        let probe = format!("timeout 3 wget -q -O - http://{foreign}/data || echo unreachable");
        assert_eq!(sh(&site, project, "web", &probe).trim(), "unreachable");
    }
}

#[test]
fn tcp_connections_survive_a_live_migration() {
    let mut site = Site::start();
    site.run("network create app --subnet 10.10.0.0/24");
    site.run("security-group create web --allow tcp:7");
    import(&site, "default");
    site.run(&format!("launch micro web {SMALL} --network app --security-group web"));
    let address = site.floating_ip("default", "web");
    let listener = site.lab().enter(OUTSIDE, || TcpListener::bind("0.0.0.0:7")).unwrap();
    sh(&site, "default", "web", "ip route | grep -q default && nslookup web");
    let echo =
        "setsid nc -l -p 7 -e cat >/dev/null 2>&1 & setsid nc 10.89.0.4 7 -e cat >/dev/null 2>&1 &";
    sh(&site, "default", "web", echo);
    // No ingress rule covers the connection that the guest opened, and the guest never sends first.
    let outbound = listener.accept().unwrap().0;
    let inbound = site.lab().enter(OUTSIDE, || TcpStream::connect((address, 7))).unwrap();
    let mut connections = [outbound, inbound].map(BufReader::new);
    for target in ["a", "b", "c", "a"] {
        if site.json("show web")["status"]["placement"]["node"] != target {
            site.run(&format!("migrate web --to {target}"));
        }
        for connection in &mut connections {
            connection.get_ref().set_read_timeout(Some(TIMEOUT)).unwrap();
            writeln!(connection.get_mut(), "on {target}").unwrap();
            let mut line = String::new();
            connection.read_line(&mut line).unwrap();
            assert_eq!(line.trim(), format!("on {target}"));
        }
    }
}

#[test]
fn user_networks_reach_no_port_and_tenants_not_the_loopback() {
    let mut site = Site::start();
    let tenant = site.add_tenant("red");
    let listener = site.lab().enter("a", || TcpListener::bind("127.0.0.1:9000")).unwrap();
    super::fixture::greet(listener, "loopback");
    let private = site.guest(&tenant, "db", "a", "");
    super::fixture::serve(&private.netns, 9000, "private");
    let host_address = private.port["spec"]["host_address"].as_str().unwrap();
    site.wait_for_greeting("a", host_address.parse().unwrap(), 9000);
    for (project, expected) in [("default", "loopback sees 127.0.0.1"), (tenant.as_str(), "")] {
        import(&site, project);
        site.run(&format!("--project {project} launch micro web {SMALL} --node-label host=a"));
        sh(&site, project, "web", "ip route | grep -q default");
        for (address, expected) in [("10.0.2.2", expected), (host_address, "")] {
            let probe = format!("sleep 2 | timeout 5 nc {address} 9000 2>/dev/null; true");
            assert_eq!(
                sh(&site, project, "web", &probe).trim(),
                expected,
                "{project} to {address}"
            );
        }
        site.api.run(&words(&format!("--project {project} delete web --force --yes")));
    }
}
