//! Real guests behind a load balancer follow their load.

use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::{Value, json};

use super::load::Load;
use crate::support::daemon::{Daemon, eventually, free_port};

/// Requests per second. One member is enough for the low rate, and the high rate needs two. An
/// emulated guest must sustain the high rate alone, while the second one boots beside it.
const LOW: u32 = 1;
const HIGH: u32 = 4;
const POLICY: &str = "--min 1 --max 2 --target requests=2.5 --interval 1s --window 4s";
const SHOW: [&str; 3] = ["scaling-group", "show", "web"];

fn run(daemon: &Daemon, line: &str) {
    daemon.run(&line.split_whitespace().collect::<Vec<_>>());
}

/// A daemon with the group `web` behind a load balancer, and that balancer's port.
fn start(dir: &Path, flags: &str) -> (Daemon, u16) {
    let settings = dir.join("settings.toml");
    std::fs::write(&settings, "[metrics]\ninterval = 1\n").unwrap();
    let mut daemon = Daemon::stopped(&dir.join("data"), &["--config", settings.to_str().unwrap()]);
    daemon.up();
    daemon.import_micro();
    let port = free_port();
    // An emulated guest responds slowly while another one boots.
    let health = json!({"kind": "http", "interval": 1, "timeout": 10, "fall": 10});
    let backend = json!({"name": "web", "labels": {"tier": "web"}, "port": 80, "health": health});
    let listener = json!({"protocol": "http", "port": port});
    let spec = json!({"address": "127.0.0.1", "listeners": [listener], "backends": [backend]});
    let balancer = json!({"kind": "load-balancer", "meta": {"name": "shop"}, "spec": spec});
    let file = dir.join("shop.json");
    std::fs::write(&file, balancer.to_string()).unwrap();
    daemon.run(&["apply", "-f", file.to_str().unwrap()]);
    run(&daemon, "create web --image micro --cpus 1 --memory 128MiB");
    run(&daemon, "template create web-v1 --from web");
    run(&daemon, &format!("scaling-group create web --template web-v1 --lb shop {POLICY} {flags}"));
    (daemon, port)
}

fn until_serving(daemon: &Daemon, members: u32) -> Value {
    daemon.until(&SHOW, "the group's size", |group| group["status"]["serving"] == members)
}

fn until_both_respond(load: &Load) {
    eventually("responses of two members", || {
        load.take_responders();
        std::thread::sleep(Duration::from_secs(1));
        load.take_responders() == 2
    });
}

fn sleep_until(time: Instant) {
    std::thread::sleep(time.saturating_duration_since(Instant::now()));
}

#[test]
fn a_warm_member_serves_without_booting() {
    let dir = tempfile::tempdir().unwrap();
    let (daemon, port) = start(dir.path(), "--warm 1");
    until_serving(&daemon, 1);
    let group = daemon.until(&SHOW, "a warm member", |group| group["status"]["warm"] == 1);
    let members = group["status"]["fleet"]["members"].as_array().unwrap();
    let warm = members.iter().find(|member| member["phase"] == "warm").unwrap();
    let name = warm["name"].as_str().unwrap();
    // The group counts the member when it asks for the pause; its node reports the pause later.
    daemon.until(&["vm", "show", name], "its pause", |vm| vm["status"]["state"] == "paused");

    let load = Load::start(port, HIGH);
    let group = until_serving(&daemon, 2);
    until_both_respond(&load);
    assert_eq!(load.stop(), [""; 0]);
    let members = group["status"]["fleet"]["members"].as_array().unwrap();
    let resumed = members.iter().find(|member| member["name"] == name).unwrap();
    assert_eq!(resumed["phase"], "serving", "{group:#}");
    let log = daemon.run(&["logs", name]);
    assert_eq!(log.matches(&format!("micro guest is up: {name}")).count(), 1, "{log}");
    let decided = &group["status"]["decisions"][0]["time"];
    println!("decided at {decided}, serving since {}", resumed["since"]);
}

#[test]
fn a_group_grows_ahead_of_the_fourth_peak_and_shrinks_without_failed_requests() {
    let dir = tempfile::tempdir().unwrap();
    let (daemon, port) = start(dir.path(), "--stabilization 5s");
    let startup = until_serving(&daemon, 1)["status"]["fleet"]["startup"].as_u64().unwrap();
    // The group can shrink between two peaks only if they are more than a start-up time apart.
    let (season, peak) = (Duration::from_secs(startup * 3 / 2 + 35), Duration::from_secs(12));
    run(&daemon, &format!("scaling-group set web --predictive on --season {}s", season.as_secs()));

    let load = Load::start(port, LOW);
    let first = Instant::now() + peak;
    for number in 0..3 {
        sleep_until(first + season * number);
        load.set_rate(HIGH);
        std::thread::sleep(peak);
        load.set_rate(LOW);
    }
    let is_small = |group: &Value| group["status"]["desired"] == 1;
    daemon.until(&SHOW, "the scale-in after the third peak", is_small);
    sleep_until(first + season * 3);
    let before = daemon.json(&SHOW);
    load.set_rate(HIGH);
    let decisions = daemon.run(&["scaling-group", "decisions", "web"]);
    println!("season {season:?}, {} serving at the peak\n{decisions}", before["status"]["serving"]);
    let decision = before["status"]["decisions"].as_array().unwrap().last().unwrap();
    let sizes = ["from", "to", "reactive"].map(|field| decision[field].as_u64());
    assert_eq!(sizes, [Some(1), Some(2), Some(1)], "{decisions}");
    assert!(decision["predicted"].as_u64() >= Some(2), "{decisions}");

    until_both_respond(&load);
    load.set_rate(LOW);
    daemon.until(&SHOW, "the removal of a member", |group| {
        group["status"]["fleet"]["members"].as_array().unwrap().len() == 1
    });
    assert_eq!(load.stop(), [""; 0]);
}
