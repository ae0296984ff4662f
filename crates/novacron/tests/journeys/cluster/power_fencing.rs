//! Power control and power fencing, with `ipmitool` and a simulated BMC that kills processes.

use std::time::{Duration, Instant};

use rustix::process::Signal;
use serde_json::Value;

use crate::cluster::failover::wait_for_failover;
use crate::cluster::membership::three_voters;
use crate::cluster::partitions::leader;
use crate::support::bmc::SimulatedBmc;
use crate::support::daemon::{Daemon, alive, eventually, pid_of, signal};

const FENCING: [&str; 4] = ["--power-fencing", "true", "--fencing-delay", "10s"];

fn assign(bmc: &SimulatedBmc, cli: &Daemon, node: &str, flags: &[&str]) -> String {
    let output = bmc.assign(cli, node, "sesame", flags);
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));
    String::from_utf8(output.stdout).unwrap()
}

/// Starts a VM without HA, which only fencing can move.
fn launch_on(cli: &Daemon, node: &str) -> Value {
    cli.run(&["vm", "create", "web", "--cpus", "1", "--memory", "64MiB", "--node", node]);
    cli.run(&["start", "web"]);
    cli.vm("web")
}

fn wait_for_state(cli: &Daemon, node: &str, state: &str) {
    cli.until(&["node", "show", node], state, |node| node["status"]["state"] == state);
}

/// Asserts that the BMC gets no request for twice the fencing delay.
fn assert_left_alone(bmc: &SimulatedBmc) {
    let before = bmc.requests();
    let started = Instant::now();
    eventually("the fencing delay", || {
        assert_eq!(bmc.requests(), before);
        started.elapsed() > Duration::from_secs(20)
    });
}

#[test]
fn a_hung_leader_is_powered_off_and_its_vm_restarts_elsewhere() {
    let (_dir, [mut a, b, _c]) = three_voters();
    assert_eq!(leader(&b.json(&["cluster", "status"])), "a");
    let bmc = SimulatedBmc::start();
    let refused = bmc.assign(&b, "a", "wrong", &[]);
    let error = String::from_utf8_lossy(&refused.stderr);
    assert!(error.contains("the BMC refused the user name or the password"), "{error}");
    assert!(assign(&bmc, &b, "a", &FENCING).contains("power fencing: after 10s"));
    let status = b.json(&["node", "power", "status", "a"]);
    assert_eq!(status["status"]["power"], "on");
    assert_eq!(status["status"]["checks"].as_array().unwrap().len(), 3);
    assert_eq!(status["spec"]["password"]["set"], true);

    let web = launch_on(&b, "a");
    bmc.supply(&[a.pid(), pid_of(&web)]);
    signal(a.pid(), Signal::STOP);
    wait_for_failover(&b, &web);
    assert_eq!(bmc.requests(), "0");
    assert!(
        b.run(&["events", "--all", "-o", "json"])
            .contains("is fenced: its BMC confirmed that its machine is off")
    );
    a.reap();

    b.run(&["node", "power", "on", "a"]);
    assert_eq!(bmc.requests(), "01");
    a.up();
    wait_for_state(&b, "a", "ready");
    assert_eq!(
        b.graphql(r#"{ bmc(name: "a") { status { power } } }"#)["bmc"]["status"]["power"],
        "on"
    );
    assert!([&a, &b].iter().all(|node| !node.log().contains("sesame")));
    b.run(&["node", "set", "a", "--bmc", ""]);
    assert!(b.fails_with(3, &["node", "power", "status", "a"]).contains("has no BMC"));
}

#[test]
fn a_bmc_that_accepts_the_request_and_stays_on_fences_nothing() {
    let (_dir, [a, mut b, _c]) = three_voters();
    let bmc = SimulatedBmc::start();
    assign(&bmc, &a, "b", &FENCING);
    let web = launch_on(&a, "b");
    bmc.supply(&[b.pid(), pid_of(&web)]);
    bmc.set_stuck(true);
    signal(b.pid(), Signal::STOP);
    eventually("the request", || bmc.requests() == "0");
    a.until(&["node", "power", "list"], "the failure", |list| {
        assert!(alive(pid_of(&web)) && a.vm("web")["status"]["placement"]["node"] == "b");
        list[0]["status"]["result"]["error"].is_object()
    });
    assert!(
        a.run(&["events", "--all", "-o", "json"])
            .contains("accepted the request, but the machine is not off")
    );
    wait_for_state(&a, "b", "lost");
    bmc.set_stuck(false);
    wait_for_failover(&a, &web);
    b.reap();
}

#[test]
fn nothing_is_powered_off_during_a_planned_restart_or_without_a_quorum() {
    let (_dir, [a, mut b, mut c]) = three_voters();
    let bmc = SimulatedBmc::start();
    assign(&bmc, &a, "b", &FENCING);
    b.stop();
    wait_for_state(&a, "b", "lost");
    assert_left_alone(&bmc);
    assert!(a.run(&["node", "power", "list"]).contains("daemon was stopped"));

    b.up();
    a.until(&["node", "show", "b"], "its return", |node| node["status"]["absence"].is_null());
    wait_for_state(&a, "b", "ready");
    b.kill();
    wait_for_state(&a, "b", "lost");
    c.kill();
    assert_left_alone(&bmc);
    c.up();
    assert_eq!(bmc.requests(), "", "the delay starts again with the quorum");
    wait_for_state(&a, "b", "fenced");
}

#[test]
fn the_next_leader_finishes_the_power_cycle_of_its_predecessor() {
    let (_dir, [mut a, b, mut c]) = three_voters();
    let bmc = SimulatedBmc::start();
    assign(&bmc, &b, "a", &FENCING);
    let web = launch_on(&b, "a");
    bmc.supply(&[a.pid(), pid_of(&web)]);
    assert!(b.fails_with(4, &["node", "power", "cycle", "a", "--yes"]).contains("runs 1 VM"));
    b.run(&["node", "power", "cycle", "a", "--yes", "--force"]);
    assert_eq!(bmc.requests(), "01");
    a.reap();
    wait_for_state(&b, "a", "lost");
    assert_left_alone(&bmc);

    a.up();
    wait_for_state(&b, "a", "ready");
    c.kill();
    wait_for_state(&b, "c", "lost");
    let refused = b.fails_with(4, &["node", "power", "off", "a", "--yes", "--force"]);
    assert!(refused.contains("would lose its quorum"), "{refused}");
    assert_eq!(bmc.requests(), "01");
}
