//! Plans on a cluster that loses a node.

use super::Fixture;
use crate::cluster::membership::three_voters;
use crate::support::daemon::eventually;

#[test]
fn a_plan_outlasts_the_leader() {
    let (_dir, [mut a, b, _c]) = three_voters();
    assert_eq!(b.json(&["cluster", "status"])["leader"], "a");
    let fixture = Fixture::on(b, &[]);
    let source = fixture.source("db", "");
    fixture.set_guest(&source, "busy=true");
    fixture.create_plan("--vm db --node b");
    fixture.run("import-plan start wave");
    fixture.run_until("ShutdownGuest", "cutover");
    a.kill();
    fixture.control("release");
    fixture.daemon.wait_for_leader();
    fixture.daemon.run(&["network", "create", "written-after-election"]);
    fixture.wait_for_entry("db", "completed");
    fixture.assert_same_disks("db", &source);
}

#[test]
fn another_node_cleans_up_after_the_node_of_the_copies_is_lost() {
    let (_dir, [a, _b, mut c]) = three_voters();
    let fixture = Fixture::on(a, &[]);
    let (warm, cold) = (fixture.source("warm", ""), fixture.source("cold", ""));
    fixture.create_plan("--vm cold --cold --node c --bandwidth 1MiB");
    fixture.run("import-plan create other --from vc1 --network lan --vm warm --node c");
    fixture.run("import-plan start wave");
    fixture.control("hold?call=CreateSnapshot_Task");
    fixture.run("import-plan start other --no-wait");
    eventually("the snapshot", || fixture.control("held") == "true");
    fixture.run("import-plan cutover wave --no-wait");
    eventually("the last pass", || fixture.entry("cold")["step"] == "final_copy");
    c.kill();
    fixture.control("release");
    assert!(!fixture.is_on(&cold) && fixture.snapshots(&warm) == "1");

    let task = fixture.entry("cold")["requests"][0]["task"].as_str().unwrap().to_owned();
    let failure = fixture.fails_with(1, &format!("task wait {task} --timeout 5m"));
    assert!(failure.contains("the source is as it was"), "{failure}");
    assert!(fixture.is_on(&cold));
    eventually("the snapshot's removal", || fixture.snapshots(&warm) == "0");

    c.up();
    fixture.run("import-plan set wave --bandwidth 0");
    fixture
        .daemon
        .until(&["node", "show", "c"], "ready", |node| node["status"]["state"] == "ready");
    fixture.run("import-plan cutover wave");
    fixture.assert_same_disks("cold", &cold);
}
