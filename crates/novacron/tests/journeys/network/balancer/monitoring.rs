//! A proxy's counters reach the metrics store and raise the built-in alerts.

use std::io::{Read, Result, Write};
use std::net::TcpStream;

use super::CREATE;
use super::client::get;
use crate::network::fixture::words;
use crate::support::cluster::TestCluster;
use crate::support::daemon::Daemon;

const ADDRESS: &str = "127.0.0.1:8080";
const BATCH: usize = 100;
/// `lb-flood` needs 12,000 rejections within two minutes.
const FLOOD_BATCHES: usize = 150;

/// Sends [`BATCH`] pipelined requests, and returns how many were rate limited.
fn send_batch() -> Result<usize> {
    let mut stream = TcpStream::connect(ADDRESS)?;
    stream.write_all(&b"GET / HTTP/1.1\r\nhost: a\r\n\r\n".repeat(BATCH - 1))?;
    stream.write_all(b"GET / HTTP/1.1\r\nhost: a\r\nconnection: close\r\n\r\n")?;
    let mut responses = String::new();
    stream.read_to_string(&mut responses)?;
    Ok(responses.matches("HTTP/1.1 429").count())
}

/// Waits until the series `novacron_lb_…` of `shop` has a value.
fn until_metric(api: &Daemon, selector: &str, value: usize) {
    let query = format!("sum by (project, load_balancer) (novacron_lb_{selector})");
    let value = value.to_string();
    api.until(&["metrics", "query", &query], selector, |result| {
        result["series"][0]["points"][0]["value"] == value
    });
}

fn until_firing(api: &Daemon, rule: &str) {
    api.run(&["alert-rule", "set", rule, "--for", "0s"]);
    api.until(&["alert", "list"], rule, |alerts| {
        alerts.as_array().unwrap().iter().any(|alert| {
            alert["spec"]["rule"] == rule
                && alert["spec"]["labels"]["load_balancer"] == "shop"
                && alert["status"]["state"] == "firing"
        })
    });
}

#[test]
fn failed_and_rejected_requests_are_counted_and_raise_alerts() {
    let mut cluster = TestCluster::empty();
    let (api, settings) = (cluster.node("a"), cluster.dir.path().join("settings.toml"));
    std::fs::write(&settings, "[metrics]\ninterval = 1\n[alerts]\ninterval = 1\n").unwrap();
    let lab = cluster.lab();
    lab.add("a").unwrap();
    lab.start_with("a", &["--config".to_owned(), settings.display().to_string()]).unwrap();
    lab.ready("a").unwrap();
    api.run(&words(CREATE));
    until_metric(&api, "up", 1);
    until_metric(&api, "healthy_targets", 0);
    until_metric(&api, "requests_total", 0);

    for _ in 0..3 {
        lab.enter("a", || get(ADDRESS, "/")).unwrap();
    }
    until_metric(&api, "requests_total{code=\"5xx\"}", 3);
    until_metric(&api, "request_duration_seconds_bucket{le=\"+Inf\"}", 3);
    until_metric(&api, "connections_total", 3);
    until_firing(&api, "lb-unavailable");
    until_firing(&api, "lb-error-rate");

    api.run(&words("lb set shop --limit request-rate-per-address=1 --limit ban-after=0"));
    let (rejected, first) =
        ("rejected_total{reason=\"request_rate\"}", lab.enter("a", send_batch).unwrap());
    until_metric(&api, rejected, first);
    assert!(!api.run(&["alert", "list"]).contains("lb-flood"));
    let flood: usize = lab.enter("a", || (0..FLOOD_BATCHES).map(|_| send_batch()).sum()).unwrap();
    until_metric(&api, rejected, first + flood);
    until_firing(&api, "lb-flood");
}
