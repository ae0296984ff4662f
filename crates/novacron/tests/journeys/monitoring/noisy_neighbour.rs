//! A noisy neighbour raises an alert that names it, and the evidence survives a restart.

use std::process::Command;

use serde_json::Value;

use crate::monitoring::receiver::{Receiver, cluster};
use crate::support::cluster::read;
use crate::support::daemon::{Daemon, eventually, pid_of};

const SETTINGS: &str = "[metrics]\ninterval = 1\n[alerts]\ninterval = 1\n";
/// Uses a part of a CPU.
const STEADY_LOAD: &str =
    "while :; do i=0; while [ $i -lt 1000 ]; do i=$((i+1)); done; sleep 0.15; done";
/// Exits by itself, because it leaves little of that CPU to the rest of the machine.
const FULL_LOAD: &str = "while :; do :; done & sleep 45; kill $!";

/// Puts a guest on the first CPU, with a priority above the machine's other work. A nice value
/// counts only within a scheduling group, so the guest leaves its CPU cgroup and its session's
/// autogroup gets the value.
fn confine(node: &Daemon, vm: &str, nice: &str) {
    let pid = pid_of(&node.vm(vm)).to_string();
    let script = "set -e; taskset -a -c -p 0 $0; root=/sys/fs/cgroup/cpu/cgroup.procs; \
                  if [ -e $root ]; then echo $0 > $root; fi; \
                  if [ -e /proc/$0/autogroup ]; then echo $1 > /proc/$0/autogroup; \
                  else renice -n $1 -p $(ls /proc/$0/task); fi";
    // The commands fail if one of QEMU's threads exits meanwhile.
    eventually("the guest's priority", || {
        Command::new("sh").args(["-c", script, &pid, nice]).output().unwrap().status.success()
    });
}

fn is_confined(node: &Daemon, vm: &str) -> bool {
    let status = std::fs::read_to_string(format!("/proc/{}/status", pid_of(&node.vm(vm))));
    status.unwrap().lines().any(|line| line == "Cpus_allowed_list:\t0")
}

fn run_in_background(node: &Daemon, vm: &str, script: &str) {
    node.sh(vm, &format!("({script}) </dev/null >/dev/null 2>&1 &"));
}

/// The value of a query's first series; zero if there is none.
fn value(node: &Daemon, query: &str) -> f64 {
    let result = node.json(&["metrics", "query", query]);
    result["series"][0]["points"][0]["value"].as_str().map_or(0.0, |text| text.parse().unwrap())
}

fn names_the_hog(alert: &Value) -> bool {
    let summary = alert["annotations"]["summary"].as_str().unwrap();
    alert["labels"]["vm"] == "db" && summary.contains("hog")
}

#[test]
fn a_noisy_neighbour_is_named_in_a_webhook_and_stays_in_the_charts() {
    let (dir, hook) = (tempfile::tempdir().unwrap(), Receiver::start());
    let mut nodes = cluster(dir.path(), SETTINGS, &[("a", "voter"), ("w", "worker")]);
    let client = Daemon::attach(nodes[0].data());
    client.until(&["node", "list"], "both nodes", |list| list[1]["status"]["state"] == "ready");
    client.run(&["node", "set", "w", "--zone", "far"]);
    client.import_micro();
    let timing = ["--group-wait", "0s", "--group-interval", "1s"];
    client.run(&[&["alert-route", "create", "ops", "--webhook", &hook.url], &timing[..]].concat());
    for (vm, nice) in [("hog", "-20"), ("db", "-15")] {
        client.run(&["launch", "micro", vm, "--cpus", "1", "--memory", "256MiB", "--zone", "far"]);
        // The agent sets a guest's affinity once after its start, which must not undo this one.
        client.sh(vm, "true");
        confine(&client, vm, nice);
    }
    run_in_background(&client, "db", STEADY_LOAD);

    // The detector learns what is normal from about 140 samples.
    let samples = || value(&client, "count_over_time(novacron_vm_cpus{vm=\"db\"}[1h])");
    let loaded = samples();
    for count in [75.0, 150.0] {
        eventually("enough history", || {
            std::thread::sleep(std::time::Duration::from_secs(2));
            samples() >= loaded + count
        });
    }
    let reports = || hook.alerts("anomaly", "firing").into_iter().filter(names_the_hog).count();
    let earlier = reports();
    assert!(is_confined(&client, "hog") && is_confined(&client, "db"), "no CPU is shared");
    run_in_background(&client, "hog", FULL_LOAD);
    client.until(&["anomaly", "list"], "the webhook", |_| reports() > earlier);
    client.run(&["stop", "hog", "--force", "--timeout", "0s"]);

    let stopped = &read(&client, "/v1/system").1["time"];
    let highest = "max_over_time(rate(novacron_vm_cpu_steal_seconds_total{vm=\"db\"}[4s])[1m:1s])";
    let chart = || client.json(&["metrics", "query", highest, "--time", stopped.as_str().unwrap()]);
    let before = chart()["series"].clone();
    assert!(before[0]["points"][0]["value"].as_str().unwrap().parse::<f64>().unwrap() > 0.1);
    nodes.iter_mut().for_each(Daemon::stop);
    nodes.iter_mut().for_each(Daemon::up);
    eventually("the metrics", || client.cli(&["metrics", "query", highest]).status.success());
    eventually("the same chart", || chart()["series"] == before);
    let (_, marks) = read(&client, "/v1/history/events?action=alert.fired");
    assert!(marks.to_string().contains("hog"), "{marks}");
}
