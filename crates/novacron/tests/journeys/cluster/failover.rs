//! A node is lost with a running VM, in one way and another: the VM runs elsewhere, and never twice.

use rustix::process::Signal;
use serde_json::Value;

use crate::cluster::membership::{server, three, token};
use crate::cluster::partitions::leader;
use crate::support::cluster::Ground;
use crate::support::daemon::{Daemon, TIMEOUT, alive, eventually, pid_of, processes, signal};

/// A VM that may move, and one on each node that may not.
fn launch(on: &Daemon) -> Value {
    for name in ["x", "y", "z"] {
        on.run(&["vm", "create", name, "--cpus", "1", "--memory", "64MiB"]);
    }
    on.run(&["vm", "create", "web", "--cpus", "1", "--memory", "64MiB", "--ha", "restart"]);
    start(on)
}

fn start(on: &Daemon) -> Value {
    on.run(&["start", "web"]);
    on.vm_until("web", "running under the lease", |vm| {
        vm["status"]["state"] == "running" && vm["status"]["runtime"]["leased"] == true
    })
}

fn home(vm: &Value) -> &str {
    vm["status"]["placement"]["node"].as_str().unwrap()
}

/// Takes the node that has the VM out of the list.
fn take_home(nodes: &mut Vec<Daemon>, vm: &Value) -> Daemon {
    let index = nodes.iter().position(|node| node.data().ends_with(home(vm))).unwrap();
    nodes.remove(index)
}

/// Waits until the VM has another process than before; by then that must have been gone.
pub fn moved(seen_by: &Daemon, before: &Value) -> Value {
    let (uid, pid) = (before["meta"]["uid"].as_str().unwrap(), pid_of(before));
    let after = seen_by.vm_until("web", "elsewhere", |vm| {
        let guests = processes(&["qemu-system", uid]);
        assert!(guests.len() <= 1, "it runs twice: {guests:?}");
        let new = vm["status"]["runtime"]["pid"].as_u64();
        vm["status"]["state"] == "running" && new.is_some_and(|new| new != u64::from(pid))
    });
    assert!(!alive(pid) && home(&after) != home(before), "{after:#}");
    after
}

fn state(seen_by: &Daemon, node: &str, state: &str) {
    seen_by.until(&["node", "show", node], state, |node| node["status"]["state"] == state);
}

#[test]
fn a_vm_leaves_a_node_that_stands_still_and_one_that_loses_its_power() {
    let (_dir, nodes) = three();
    let mut nodes = Vec::from(nodes);
    let web = launch(&nodes[0]);
    let halted = take_home(&mut nodes, &web);
    // One of its two keepers stands still, too.
    let keeper = processes(&["keeper", halted.data().to_str().unwrap()])[0];
    signal(keeper, Signal::STOP);
    signal(halted.pid(), Signal::STOP);
    let next = moved(&nodes[0], &web);
    let lost = format!("node \"{}\" is lost", home(&web));
    nodes[0].until(&["vm", "list"], "the one that stays says why", |vms| {
        vms.as_array().unwrap().iter().filter(|vm| vm["status"]["reason"] == *lost).count() == 1
    });
    signal(halted.pid(), Signal::CONT);
    signal(keeper, Signal::CONT);
    state(&nodes[0], home(&web), "ready");
    halted.vm_until("web", "where it is now", |vm| {
        vm["status"]["runtime"]["pid"] == next["status"]["runtime"]["pid"]
    });

    nodes.push(halted);
    let mut dark = take_home(&mut nodes, &next);
    dark.lose_power();
    let again = moved(&nodes[0], &next);
    // Its other VM waits for somebody who has seen that the machine is off.
    let all = nodes[0].json(&["vm", "list"]);
    let waits = all.as_array().unwrap().iter().find(|vm| home(vm) == home(&next)).unwrap();
    let waits = waits["meta"]["name"].as_str().unwrap();
    nodes[0].run(&["start", waits, "--no-wait"]);
    nodes[0].refused(2, &["node", "fence", home(&next)]);
    nodes[0].run(&["node", "fence", home(&next), "--yes"]);
    state(&nodes[0], home(&next), "fenced");
    nodes[0].vm_until(waits, "elsewhere", |vm| {
        vm["status"]["state"] == "running" && home(vm) != home(&next)
    });
    dark.up();
    state(&nodes[0], home(&next), "ready");
    assert_eq!(pid_of(&nodes[0].vm("web")), pid_of(&again));
}

#[test]
fn a_planned_restart_that_is_longer_than_the_lease_ends_no_guest() {
    let (_dir, nodes) = three();
    let mut nodes = Vec::from(nodes);
    let web = launch(&nodes[0]);
    let mut restarted = take_home(&mut nodes, &web);
    restarted.stop();
    state(&nodes[0], home(&web), "suspect");
    // One that had only its lease would be lost by now.
    let silent = std::time::Instant::now();
    eventually("a lease has passed", || {
        nodes[0].json(&["vm", "show", "web"]);
        silent.elapsed() > novacron_model::cluster::lease::LEASE
    });
    state(&nodes[0], home(&web), "suspect");
    restarted.up();
    state(&nodes[0], home(&web), "ready");
    let after = restarted.vm_until("web", "adopted", |vm| vm["status"]["state"] == "running");
    assert!(alive(pid_of(&web)) && pid_of(&after) == pid_of(&web), "{after:#}");
}

#[test]
fn a_deposed_leader_keeps_no_guest_alive_on_the_worker_beside_it() {
    let mut ground = Ground::three();
    let a = ground.node("a");
    let joining = a.run(&["cluster", "token", "create", "--role", "worker"]).trim().to_owned();
    ground.lab().add("w").unwrap();
    ground.lab().start_with("w", &["--join".to_owned(), joining]).unwrap();
    ground.lab().ready("w").unwrap();
    a.succeeds(TIMEOUT, &["node", "set", "w", "--zone", "far"]);
    a.run(&[
        "vm",
        "create",
        "web",
        "--cpus",
        "1",
        "--memory",
        "64MiB",
        "--zone",
        "far",
        "--no-wait",
    ]);
    a.vm_until("web", "on the worker", |vm| vm["status"]["placement"]["node"] == "w");
    a.run(&["set", "web", "--anywhere", "--ha", "restart"]);
    let web = start(&a);

    let status = a.until(&["cluster", "status"], "a leader", |status| !leader(status).is_empty());
    let old = leader(&status);
    let majority = ground.node(if old == "a" { "b" } else { "a" });
    ground.lab().cut(&[old, "w"]).unwrap();
    let next = moved(&majority, &web);
    assert_ne!(home(&next), old);
    ground.lab().heal().unwrap();
    for node in [old, "w"] {
        state(&majority, node, "ready");
    }
    let uid = web["meta"]["uid"].as_str().unwrap();
    eventually("one guest", || processes(&["qemu-system", uid]).len() == 1);
}

#[test]
fn a_witness_runs_nothing_and_lets_one_of_two_nodes_go_on() {
    let dir = tempfile::tempdir().unwrap();
    let mut a = server(dir.path(), "a", &[]);
    a.up();
    let [b, witness] = [("b", "voter"), ("c", "witness")].map(|(name, role)| {
        let mut joined = server(dir.path(), name, &["--join", &token(&a, &["--role", role])]);
        joined.up();
        joined
    });
    a.until(&["cluster", "status"], "three voters", |status| status["voters"] == 3);
    let web = launch(&a);
    let mut nodes = vec![a, b];
    take_home(&mut nodes, &web).lose_power();
    moved(&witness, &web);
    let all = witness.json(&["vm", "list"]);
    assert!(all.as_array().unwrap().iter().all(|vm| home(vm) != "c"), "{all:#}");
}
