//! The failover test, with a simulated BMC that kills the node's processes.

use std::time::Duration;

use super::{assert_cleaned_up, assert_finding, write_settings};
use crate::cluster::membership::{server, token};
use crate::network::fixture::words;
use crate::support::bmc::SimulatedBmc;
use crate::support::daemon::eventually;

const RUN_TIMEOUT: Duration = Duration::from_mins(10);

#[test]
fn the_drained_leader_loses_its_power_and_the_test_guest_restarts_elsewhere() {
    let dir = tempfile::tempdir().unwrap();
    let settings = write_settings(dir.path());
    let mut a = server(dir.path(), "a", &["--config", &settings]);
    a.up();
    let [b, _c] = ["b", "c"].map(|name| {
        let mut joined =
            server(dir.path(), name, &["--config", &settings, "--join", &token(&a, &[])]);
        joined.up();
        joined
    });
    b.until(&["cluster", "status"], "three voters", |status| status["voters"] == 3);

    let nfs = dir.path().join("nfs");
    std::fs::create_dir(&nfs).unwrap();
    b.run(&["pool", "create", "nfs", "--shared", "--path", nfs.to_str().unwrap()]);
    let bmc = SimulatedBmc::start();
    assert!(bmc.assign(&b, "a", "sesame", &[]).status.success());
    bmc.supply(&[a.pid()]);

    let command = words("cluster validate --node a --pool nfs --failover a --no-wait --yes");
    assert!(b.fails_with(4, &command).contains("is not drained"));
    b.run(&["node", "drain", "a"]);
    assert!(b.fails_with(2, &command[..command.len() - 1]).contains("confirmation"));
    let task = b.json(&command);

    // The power-off kills only the daemon. The fencing watchdogs then stop its guest.
    let show = ["cluster", "validation", "show", task["spec"]["target"]["name"].as_str().unwrap()];
    let waiting = b.until_within(RUN_TIMEOUT, &show, "the power-on", |validation| {
        let run = &validation["status"]["run"];
        run["step"] == "waiting for node \"a\" to boot" || run["finished_at"].is_string()
    });
    assert_finding(&waiting, "passed", &["failover:", "with all its blocks in pool \"nfs\""]);
    eventually("the BMC's requests", || bmc.requests() == "01");

    a.reap();
    a.up();
    let validation = b.until_within(RUN_TIMEOUT, &show, "its end", |validation| {
        validation["status"]["run"]["finished_at"].is_string()
    });
    assert_eq!(validation["status"]["state"], "passed", "{validation:#}");
    assert_cleaned_up(&b, &validation);
    assert_eq!(b.json(&["node", "show", "a"])["status"]["state"], "maintenance");
}
