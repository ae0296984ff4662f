//! Port forwarding from the host to a guest.

use std::net::TcpListener;
use std::time::Duration;

use crate::support::cluster::TestCluster;
use crate::support::daemon::{Daemon, eventually, free_port, pid_of, state_of};

#[test]
fn a_forwarded_port_reaches_the_guests_server() {
    let daemon = Daemon::start();
    daemon.import_micro();
    let port = free_port();
    let forward = format!("{port}:80");
    daemon.run(&["launch", "micro", "web", "--memory", "256MiB", "--port", &forward]);
    let url = format!("http://127.0.0.1:{port}/");
    eventually("a page from the guest", || page(&url).contains("micro guest"));
    // Change the forwarded port while the guest runs.
    let (other, pid) = (free_port(), pid_of(&daemon.vm("web")));
    daemon.run(&["set", "web", "--port", &format!("{other}:80")]);
    let url = format!("http://127.0.0.1:{other}/");
    eventually("a page behind the other port", || page(&url).contains("micro guest"));
    assert!(TcpListener::bind(("127.0.0.1", port)).is_ok(), "the first port is free again");
    assert_eq!(pid_of(&daemon.vm("web")), pid, "the same guest");
    daemon.run(&["delete", "web", "--yes", "--force"]);
    assert!(TcpListener::bind(("127.0.0.1", other)).is_ok(), "the port is free again");
}

#[test]
fn a_port_in_use_by_another_program_is_reported() {
    let daemon = Daemon::start();
    daemon.import_micro();
    let taken = TcpListener::bind("127.0.0.1:0").unwrap();
    let port = taken.local_addr().unwrap().port();
    let forward = format!("{port}:80");
    // An automatic restart could still find the port in use when the user's start arrives.
    let launch = ["launch", "micro", "web", "--memory", "256MiB", "--restart", "never"];
    let message = daemon.fails_with(4, &[&launch[..], &["--port", &forward]].concat());
    let why = format!("port {port} on 127.0.0.1 is in use");
    assert!(message.contains(&why), "{message}");
    assert!(message.contains("that uses it, or forward another port"), "{message}");
    let vm = daemon.vm("web");
    assert!(vm["status"]["runtime"]["reason"].as_str().unwrap().contains(&why), "{vm:#}");

    drop(taken);
    daemon.run(&["start", "web"]);
    assert_eq!(state_of(&daemon.vm("web")), "running");
}

#[test]
fn a_privileged_port_survives_migration_and_is_added_only_at_start() {
    let cluster = TestCluster::three_voters();
    let a = cluster.node("a");
    a.run(&["vm", "create", "web", "--memory", "32MiB", "--port", "80:80", "--port", "8080:80"]);
    a.run(&["start", "web"]);
    let listens = |port: u16| {
        let sockets = std::fs::read_to_string(format!("/proc/{}/net/tcp", pid_of(&a.vm("web"))));
        sockets.is_ok_and(|all| all.contains(&format!(":{port:04X} 00000000:0000 0A")))
    };
    a.run(&["migrate", "web", "--max-downtime", "5s"]);
    eventually("both ports on the new node", || listens(80) && listens(8080));
    let forward_https = ["set", "web", "--port", "443:443"];
    let is_refused = || a.vm("web").to_string().contains("port 443 is privileged");
    a.run(&forward_https);
    eventually("the reason", is_refused);
    a.run(&["set", "web", "--port", "80:80"]);
    eventually("the first port alone", || !is_refused() && listens(80) && !listens(8080));
    a.run(&forward_https);
    a.run(&["stop", "web", "--force", "--timeout", "1s", "--yes"]);
    a.run(&["start", "web"]);
    assert!(listens(443));
}

fn page(url: &str) -> String {
    let timeout = Duration::from_secs(5).as_secs().to_string();
    let output = std::process::Command::new("curl")
        .args(["-s", "--max-time", &timeout, url])
        .output()
        .unwrap();
    String::from_utf8_lossy(&output.stdout).into_owned()
}
