//! Forecasts, right-sizing, training and automatic rebalancing on simulated hosts.

use std::path::Path;

use serde_json::Value;

use crate::support::daemon::Daemon;

fn simulated(dir: &Path, hosts: &str) -> Daemon {
    let settings = dir.join("settings.toml");
    std::fs::write(&settings, "[metrics]\ninterval = 1\n").unwrap();
    let args = ["--sim", hosts, "--config", settings.to_str().unwrap()];
    let mut node = Daemon::stopped(&dir.join("data"), &args);
    node.up();
    node
}

fn start_vm(node: &Daemon, name: &str) {
    node.run(&["vm", "create", name, "--cpus", "4", "--memory", "8GiB"]);
    node.run(&["start", name]);
}

#[test]
fn stored_metrics_give_forecasts_sizes_and_model_errors() {
    let dir = tempfile::tempdir().unwrap();
    let mut node = simulated(dir.path(), "1");
    start_vm(&node, "web");
    let recommend = ["recommend", "--window", "3m"];
    node.until(&recommend, "enough history", |list| list["items"][0].is_object());
    assert!(node.run(&["recommend"]).contains("no recommendations"), "a week needs a day");

    let forecast = node.json(&["forecast", "vm", "web", "--horizon", "5s", "--at", "6s"]);
    let first = &forecast["points"][0];
    assert!(first["actual"].is_number() && first["upper"].as_f64() >= first["value"].as_f64());
    node.fails_with(3, &["forecast", "vm", "absent"]);
    let plan = node.json(&["forecast", "capacity", "--window", "1m"]);
    let cpus = plan["items"].as_array().unwrap().iter().find(|it| it["name"] == "cluster CPU");
    assert_eq!(cpus.unwrap()["used"], 4.0, "{plan}");

    assert_eq!(node.json(&["model", "train", "load"])["status"]["training"]["inputs"], 1);

    // It has used at most four CPUs, for which six are enough.
    node.run(&["stop", "web", "--force"]);
    node.run(&["set", "web", "--cpus", "8"]);
    node.run(&[&recommend[..], &["--apply", "--yes"]].concat());
    assert!(node.vm("web")["spec"]["cpus"].as_u64().unwrap() <= 6);

    node.kill();
    node.up();
    assert_eq!(node.json(&["model", "train", "load"])["status"]["training"]["version"], 2);
}

#[test]
fn the_rebalancer_moves_vms_within_its_budget() {
    let dir = tempfile::tempdir().unwrap();
    let node = simulated(dir.path(), "2");
    node.run(&["node", "drain", "n2"]);
    for name in ["a", "b", "c", "d"] {
        start_vm(&node, name);
    }
    node.run(&["node", "restore", "n2"]);
    node.run(&["cluster", "rebalancer", "--moves", "1", "--period", "1m", "--threshold", "1"]);
    let moved = |vms: &Value| {
        vms.as_array()
            .unwrap()
            .iter()
            .filter(|vm| vm["status"]["placement"]["node"] == "n2")
            .count()
    };
    assert_eq!(moved(&node.until(&["list"], "a move", |vms| moved(vms) > 0)), 1);
    assert_eq!(node.json(&["cluster", "rebalancer"])["moves_left"], 0);
}
