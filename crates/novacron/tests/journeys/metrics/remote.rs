//! Remote write to Prometheus, and queries that Prometheus evaluates.

use std::net::TcpListener;
use std::path::Path;
use std::process::{Child, Command, Stdio};

use super::fixture::{assert_isolated, number, sample_times, start, tenant, wait_for};
use crate::support::daemon::{eventually, free_port};

/// Killed on drop.
struct Prometheus(Child);

impl Prometheus {
    fn start(dir: &Path, port: u16) -> Self {
        let mut command = Command::new("prometheus");
        command.args(["--config.file=/dev/null", "--web.enable-remote-write-receiver"]);
        command.arg(format!("--web.listen-address=127.0.0.1:{port}"));
        command.arg("--storage.tsdb.path").arg(dir.join("prometheus"));
        let server = Self(command.stderr(Stdio::null()).spawn().unwrap());
        let mut ready = Command::new("curl");
        ready.args(["-sf", "-o", "/dev/null", &format!("http://127.0.0.1:{port}/-/ready")]);
        let ready = std::cell::RefCell::new(ready);
        eventually("Prometheus", || ready.borrow_mut().status().unwrap().success());
        server
    }
}

impl Drop for Prometheus {
    fn drop(&mut self) {
        let _killed = self.0.kill();
        let _status = self.0.wait();
    }
}

#[test]
fn prometheus_gets_every_sample_after_an_outage_and_then_serves_queries() {
    let (dir, port) = (tempfile::tempdir().unwrap(), free_port());
    let write = format!("remote_write_url = 'http://127.0.0.1:{port}/api/v1/write'\n");
    let mut daemon = start(dir.path(), &write);
    let prometheus = Prometheus::start(dir.path(), port);
    let token = tenant(&daemon, "own", "web");
    tenant(&daemon, "other", "secret");
    wait_for(&daemon, "novacron_remote_write_samples_total > 0");

    // The server goes down, and the daemon restarts during the outage.
    drop(prometheus);
    wait_for(&daemon, "novacron_remote_write_lag_seconds >= 3");
    daemon.kill();
    daemon.up();
    wait_for(&daemon, "novacron_remote_write_lag_seconds >= 6");
    let selector = r#"novacron_node_cpu_seconds_total{node=~".*1"}[1h]"#;
    let stored = sample_times(&daemon, selector);
    let prometheus = Prometheus::start(dir.path(), port);
    wait_for(&daemon, "novacron_remote_write_samples_total > 0 and novacron_tsdb_series");
    wait_for(&daemon, "novacron_remote_write_lag_seconds <= 2");
    daemon.stop();

    // A new log, because the address is read from it.
    std::fs::remove_file(dir.path().join("data.log")).unwrap();
    let daemon = start(dir.path(), &format!("{write}remote_query_url = 'http://127.0.0.1:{port}'"));
    let received = sample_times(&daemon, selector);
    assert!(stored.len() > 3 && received.starts_with(&stored), "{stored:?}\n{received:?}");
    assert!(number(&daemon, r#"count(novacron_node_cpus{instance!=""})"#) > 1.0);
    wait_for(&daemon, "count(novacron_vm_cpus) == 2");
    assert_isolated(&daemon, &token);
    drop(prometheus);
    let output = daemon.cli(&["metrics", "query", "novacron_node_cpus"]);
    let message = String::from_utf8_lossy(&output.stderr);
    assert!(message.contains("cannot query the external metrics server"), "{message}");
}

#[test]
fn a_receiver_that_hangs_delays_neither_scrapes_nor_shutdown() {
    let (dir, silent) = (tempfile::tempdir().unwrap(), TcpListener::bind("127.0.0.1:0").unwrap());
    let url = format!("remote_write_url = 'http://{}/'", silent.local_addr().unwrap());
    let mut daemon = start(dir.path(), &url);
    let _connection = silent.accept().unwrap();
    wait_for(&daemon, "novacron_remote_write_lag_seconds >= 4");
    wait_for(&daemon, "novacron_remote_write_samples_total == 0");
    daemon.stop();
}
