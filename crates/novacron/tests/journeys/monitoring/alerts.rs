//! Alerts on a cluster whose leader fails, and with a real Alertmanager.

use std::process::{Child, Command, Stdio};

use serde_json::Value;

use crate::cluster::membership::free_address;
use crate::monitoring::receiver::{Receiver, cluster};
use crate::support::daemon::eventually;

const SETTINGS: &str = "[metrics]\ninterval = 1\n[alerts]\ninterval = 1\n";

#[test]
fn alerts_survive_the_failure_of_the_leader() {
    let (dir, hook) = (tempfile::tempdir().unwrap(), Receiver::start());
    let mut nodes =
        cluster(dir.path(), SETTINGS, &[("a", "voter"), ("b", "voter"), ("c", "voter")]);
    let leader = nodes[0].json(&["cluster", "status"])["leader"].as_str().unwrap().to_owned();
    let mut failing =
        nodes.remove(["a", "b", "c"].iter().position(|name| *name == leader).unwrap());
    let client = &nodes[0];
    let timing = ["--group-wait", "0s", "--group-interval", "1s"];
    client.run(&[&["alert-route", "create", "ops", "--webhook", &hook.url], &timing[..]].concat());
    client.run(&["alert-route", "test", "ops"]);
    client.fails_with(2, &["alert-rule", "create", "bad", "--expr", "rate(x"]);
    let expr = ["--expr", "count(novacron_node_cpus) > bool 0", "--summary", "it is {{ $value }}"];
    client.run(&[&["alert-rule", "create", "always", "--for", "2s"], &expr[..]].concat());
    client.wait_for_alert_rule("quorum-at-risk");
    client.run(&["alert-rule", "set", "quorum-at-risk", "--for", "1s"]);
    let before = hook.wait_for("always", "firing");
    assert_eq!(before["annotations"]["summary"], "it is 1");
    // A second rule's notification follows the record of the first.
    client.run(&["alert-rule", "create", "marker", "--expr", "vector(1)"]);
    hook.wait_for("marker", "firing");

    hook.set_down(true);
    failing.kill();
    client.until(&["alert-route", "show", "ops"], "a failed delivery", |route| {
        route["status"]["delivery"]["error"].as_str().is_some_and(|error| error.contains("503"))
    });
    hook.set_down(false);
    assert_eq!(hook.wait_for("node-down", "firing")["labels"]["node"], leader);
    let quorum = hook.wait_for("quorum-at-risk", "firing");
    assert_eq!(quorum["labels"]["voter"], leader);
    assert!(quorum["annotations"]["summary"].as_str().unwrap().contains("another voter"));
    client.run(&["alert", "silence", "node-down", "--for", "1h"]);
    eventually("the silence", || client.run(&["alert", "list"]).contains("silenced"));
    assert!(client.run(&["alert", "list"]).contains("\n  Summary: it is 1"));

    failing.up();
    hook.wait_for("node-down", "resolved");
    hook.wait_for("quorum-at-risk", "resolved");
    assert_eq!(hook.alerts("always", "firing").len(), 1);
    client.run(&["alert-rule", "set", "always", "--disabled"]);
    assert_eq!(hook.wait_for("always", "resolved")["startsAt"], before["startsAt"]);

    client.run(&["alert-rule", "set", "quorum-lost", "--for", "1s"]);
    failing.kill();
    nodes[1].kill();
    let lost = hook.wait_for("quorum-lost", "firing");
    failing.spawn();
    assert_eq!(hook.wait_for("quorum-lost", "resolved")["labels"], lost["labels"]);
}

struct Alertmanager(Child);

impl Drop for Alertmanager {
    fn drop(&mut self) {
        let _killed = self.0.kill();
        let _status = self.0.wait();
    }
}

#[test]
fn alertmanager_receives_and_resolves_an_alert() {
    let (dir, address) = (tempfile::tempdir().unwrap(), free_address());
    let settings = "route: {receiver: none}\nreceivers: [{name: none}]\n";
    std::fs::write(dir.path().join("manager.yml"), settings).unwrap();
    let process = Command::new("prometheus-alertmanager")
        .args(["--config.file=manager.yml", "--storage.path=manager", "--cluster.listen-address="])
        .arg(format!("--web.listen-address={address}"))
        .current_dir(dir.path())
        .stderr(Stdio::null())
        .spawn();
    let _manager = Alertmanager(process.unwrap());
    let node = cluster(dir.path(), SETTINGS, &[("a", "voter")]).remove(0);
    let url = format!("http://{address}");
    node.run(&["alert-route", "create", "manager", "--alertmanager", &url]);
    node.run(&["alert-rule", "create", "always", "--expr", "vector(1)", "--summary", "hello"]);
    let active = || {
        let url = format!("{url}/api/v2/alerts?filter=alertname%3Dalways");
        let output = Command::new("curl").args(["--silent", &url]).output().unwrap();
        serde_json::from_slice::<Value>(&output.stdout).unwrap_or_default()
    };
    eventually("the alert", || active()[0]["annotations"]["summary"] == "hello");
    node.run(&["alert-rule", "delete", "always", "--yes"]);
    eventually("its resolution", || active().as_array().is_some_and(Vec::is_empty));
}
