//! A worker has no replica. It runs guests, proxies API requests, switches to another voter when
//! its own fails, and holds no cluster key until it is promoted.

use std::fs;
use std::process::Output;

use serde_json::Value;

use crate::cluster::membership::{server, three_voters, token};
use crate::support::cluster::{Watch, curl};
use crate::support::daemon::{Daemon, alive, eventually, pid_of, state_of};

/// Runs the CLI on the worker with a user's API token.
fn cli_with_token(worker: &Daemon, token: &str, args: &[&str]) -> Output {
    worker.command().env("NOVACRON_TOKEN", token).args(args).output().unwrap()
}

fn until_vm(observer: &Daemon, state: &str) -> Value {
    observer.vm_until("web", state, |vm| state_of(vm) == state)
}

/// The index of the voter that the worker last logged as its upstream.
fn upstream_voter(worker: &Daemon) -> usize {
    let log = worker.log();
    let line = log.lines().rfind(|line| line.contains("following the state of this replica"));
    let (_, member) = line.and_then(|line| line.split_once("member ")).unwrap();
    member.split(' ').next().unwrap().parse::<usize>().unwrap() - 1
}

#[test]
fn a_worker_runs_guests_without_a_replica_and_survives_its_voter() {
    let (dir, mut voters) = three_voters();
    let join_token = token(&voters[0], &["--role", "worker"]);
    let mut worker = server(dir.path(), "w", &["--join", &join_token]);
    worker.up();
    let status = voters[0].until(&["cluster", "status"], "the worker reachable", |status| {
        status["members"][3]["reachable"] == true
    });
    assert_eq!((&status["voters"], &status["members"][3]["voter"]), (&3.into(), &false.into()));
    for key in ["data.key", "tls/ca.key", "store"] {
        assert!(!worker.data().join(key).exists(), "{key} exists on a worker");
    }

    voters[0].run(&["node", "set", "w", "--zone", "far"]);
    let user = voters[0].run(&["token", "create", "ana"]).trim().to_owned();
    let denied = worker.cli(&["vm", "create", "web", "--memory", "64MiB"]);
    let message = String::from_utf8_lossy(&denied.stderr).into_owned();
    assert!(!denied.status.success() && message.contains("NOVACRON_TOKEN"), "{message}");
    let create = ["vm", "create", "web", "--cpus", "1", "--memory", "64MiB", "--zone", "far"];
    // A voter decrypts the password for the worker.
    let created =
        cli_with_token(&worker, &user, &[&create[..], &["--password", "hunter2"]].concat());
    assert!(created.status.success(), "{}", String::from_utf8_lossy(&created.stderr));
    assert!(!cli_with_token(&worker, "novacron_wrong", &["vm", "list"]).status.success());
    voters[0].run(&["start", "web"]);
    let web = until_vm(&voters[0], "running");
    assert_eq!(web["status"]["placement"]["node"], "w");

    let upstream = upstream_voter(&worker);
    voters[upstream].kill();
    let other = &voters[(upstream + 1) % 3];
    eventually("another voter", || upstream_voter(&worker) != upstream);
    other.wait_for_leader();
    other.run(&["stop", "web", "--force", "--timeout", "1s"]);
    until_vm(other, "stopped");
    assert!(!alive(pid_of(&web)));
    other.run(&["start", "web"]);
    let again = until_vm(other, "running");
    worker.stop();
    worker.up();
    let adopted = until_vm(other, "running");
    assert!(alive(pid_of(&again)) && pid_of(&adopted) == pid_of(&again), "{adopted:#}");
    // As at host shutdown: no token is needed for the local node.
    worker.run(&["node", "stop-guests", "--force", "--timeout", "1s", "--yes"]);
    assert!(!alive(pid_of(&again)));
    other.run(&["cluster", "remove", "w", "--force", "--yes"]);
    assert!(worker.wait_for_exit().contains("was removed"), "{}", worker.log());
}

#[test]
fn a_watch_through_a_worker_resumes_after_its_voter_fails() {
    let (dir, mut voters) = three_voters();
    let join_token = token(&voters[0], &["--role", "worker"]);
    let bearer =
        format!("authorization: Bearer {}", voters[0].run(&["token", "create", "ana"]).trim());
    voters[0].run(&["project", "create", "brief"]);
    let mut worker = server(dir.path(), "w", &["--join", &join_token]);
    worker.up();
    let watch = |since: &str| {
        let headers = ["-H", &bearer, "-H", &format!("last-event-id:{since}")];
        Watch::of(dir.path(), curl(&worker, "/v1/projects?watch=true").args(headers))
    };
    let first = watch("");
    eventually("the list", || first.output().contains("synced"));
    let upstream = upstream_voter(&worker);
    voters[upstream].kill();
    let events = first.wait_for_exit();
    let other = &voters[(upstream + 1) % 3];
    other.wait_for_leader();
    other.run(&["project", "delete", "brief", "--yes"]);

    let second = watch(events.lines().rev().find_map(|line| line.strip_prefix("id:")).unwrap());
    eventually("the missed deletion", || second.output().contains("event: gone"));
    let events = second.output();
    assert!(events.contains("brief") && !events.contains("event: reset"), "{events}");
}

fn votes(status: &Value, name: &str) -> bool {
    let mut members = status["members"].as_array().unwrap().iter();
    members.any(|member| member["name"] == name && member["voter"] == true)
}

#[test]
fn a_promoted_worker_keeps_its_guest_and_leads_a_voter_that_missed_the_promotion() {
    let (dir, [mut a, mut b, mut c]) = three_voters();
    let mut worker = server(dir.path(), "w", &["--join", &token(&a, &["--role", "worker"])]);
    worker.up();
    a.run(&["node", "set", "w", "--zone", "far"]);
    a.run(&["vm", "create", "web", "--memory", "64MiB", "--zone", "far", "--password", "hunter2"]);
    a.run(&["start", "web"]);
    let web = until_vm(&a, "running");
    a.run(&["cluster", "promote", "c"]);
    c.stop();

    a.wait_for_leader();
    a.run(&["cluster", "promote", "w"]);
    a.until(&["cluster", "status"], "the promotion", |status| {
        votes(status, "w") && status["voters"] == 3
    });
    worker.wait_for_leader();
    worker.run(&["project", "create", "own"]);
    assert_eq!(pid_of(&until_vm(&worker, "running")), pid_of(&web));

    // Of the two remaining nodes, c still sees w as a worker and is too far behind to lead.
    a.kill();
    b.kill();
    c.up();
    c.run(&["project", "show", "own"]);
    worker.wait_for_leader();
    worker.run(&["stop", "web", "--force", "--timeout", "1s"]);
    assert!(!alive(pid_of(&web)));
    // It now decrypts the password itself.
    worker.run(&["start", "web"]);
}

#[test]
fn an_unreachable_promoted_worker_keeps_working() {
    let dir = tempfile::tempdir().unwrap();
    let mut voter = server(dir.path(), "a", &[]);
    voter.up();
    let join_token = token(&voter, &["--role", "worker"]);
    let mut worker =
        server(dir.path(), "w", &["--join", &join_token, "--advertise", "127.0.0.1:1"]);
    worker.up();
    voter.run(&["cluster", "promote", "w"]);
    eventually("the reason", || worker.log().contains("is unreachable"));
    assert!(!worker.data().join("data.key").exists());
    voter.run(&["node", "set", "w", "--zone", "far"]);
    voter.run(&["vm", "create", "web", "--memory", "64MiB", "--zone", "far"]);
    voter.run(&["start", "web"]);
}

#[test]
fn the_eighth_node_takes_the_place_of_a_removed_voter() {
    let (dir, [a, mut b, _c]) = three_voters();
    let [_d, _e, _f, _g, mut eighth] = ["d", "e", "f", "g", "h"].map(|name| {
        let mut node = server(dir.path(), name, &["--join", &token(&a, &[])]);
        node.up();
        node
    });
    a.until(&["cluster", "status"], "seven voters", |status| status["voters"] == 7);
    let key = eighth.data().join("data.key");
    assert!(!key.exists());
    // Make writing the membership file fail, so that it dies with the keys but still as a worker.
    let [membership, aside] =
        ["member.json", "aside"].map(|it| eighth.data().join("cluster").join(it));
    fs::rename(&membership, &aside).unwrap();
    fs::create_dir(&membership).unwrap();
    b.kill();
    a.wait_for_leader();
    a.run(&["cluster", "remove", "b", "--yes"]);
    eventually("the keys", || key.exists());
    eighth.kill();
    fs::remove_dir(&membership).unwrap();
    fs::rename(&aside, &membership).unwrap();

    eighth.up();
    a.until(&["cluster", "status"], "seven again", |status| {
        votes(status, "h") && status["voters"] == 7
    });
    a.run(&["cluster", "key", "rotate", "--yes"]);
    assert_eq!(fs::read(key).unwrap(), fs::read(a.data().join("data.key")).unwrap());
}
