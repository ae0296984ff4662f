//! A daemon's log can be read through the API, without access to its machine.

use std::io::{BufRead, BufReader};
use std::process::Stdio;

use crate::support::daemon::Daemon;

#[test]
fn node_logs_shows_the_daemon_output_since_its_start() {
    let dir = tempfile::tempdir().unwrap();
    let settings = dir.path().join("novacron.toml");
    std::fs::write(&settings, "name = \"n1\"\n[log]\nlevel = \"debug\"\n").unwrap();
    let args = ["--config", settings.to_str().unwrap()];
    let mut daemon = Daemon::stopped(&dir.path().join("data"), &args);
    daemon.up();
    let secret = daemon.json(&["token", "create", "ci"])["secret"].as_str().unwrap().to_owned();
    let log = daemon.run(&["node", "logs", "n1", "--tail", "4MiB"]);
    for expected in [" INFO the agent has started\n", " INFO ready url=", "path=\"/v1/tokens\""] {
        assert!(log.contains(expected), "no {expected:?} in {log}");
    }
    assert!(!log.contains(&secret), "the secret is in the log");
    let message = daemon.fails_with(3, &["node", "logs", "n2"]);
    assert!(message.contains("node \"n2\""), "{message}");
    let end = daemon.run(&["node", "logs", "n1", "--tail", "200"]);
    assert!(!end.is_empty() && end.len() <= 200, "{end}");

    let mut follower = daemon.command();
    follower.args(["node", "logs", "n1", "--follow", "--tail", "0"]);
    let mut follower = follower.stdout(Stdio::piped()).stderr(Stdio::null()).spawn().unwrap();
    let mut lines = BufReader::new(follower.stdout.take().unwrap()).lines();
    // The first line proves that it is following. At this level the daemon logs often.
    lines.next().unwrap().unwrap();
    daemon.run(&["project", "create", "beside"]);
    // The CLI sends other requests before the POST.
    let seen = lines.find(|line| line.as_ref().unwrap().contains("method=\"POST\""));
    assert!(seen.is_some_and(|line| line.unwrap().contains("path=\"/v1/projects\"")));
    daemon.stop();
    // The stream and the follower both end when the daemon stops.
    lines.for_each(|line| drop(line.unwrap()));
    follower.wait().unwrap();

    daemon.up();
    let log = daemon.run(&["node", "logs", "n1", "--tail", "4MiB"]);
    assert_eq!(log.matches("the agent has started").count(), 1, "since its start: {log}");
}

#[test]
fn simulated_nodes_do_not_show_each_others_lines() {
    let dir = tempfile::tempdir().unwrap();
    let mut daemon = Daemon::stopped(&dir.path().join("data"), &["--sim", "3"]);
    daemon.up();
    for node in ["n1", "n2", "n3"] {
        let log = daemon.run(&["node", "logs", node]);
        assert_eq!(log.matches("the agent has started").count(), 1, "{node}: {log}");
        assert!(log.contains("INFO ready url="), "server lines appear for every node: {log}");
    }
}
