//! A policy exchanges the volumes of a running guest between a hot and a cold pool.

use serde_json::Value;

use crate::backup::fixture::device;
use crate::support::daemon::{Daemon, pid_of};

/// Writes a numbered pattern to a block and compares it on reading, until `/tmp/stop` exists.
const LOAD: &str = "n=0; while [ ! -e /tmp/stop ]; do n=$((n + 1)); \
    yes $n | head -c 65536 > /tmp/expected; \
    dd if=/tmp/expected of=/dev/DISK bs=4096 seek=2048 oflag=direct 2>/dev/null; \
    dd if=/dev/DISK bs=4096 skip=2048 count=16 iflag=direct 2>/dev/null | cmp -s - /tmp/expected \
    || echo $n >> /tmp/mismatches; done; echo $n > /tmp/rounds";

fn run(daemon: &Daemon, line: &str) -> String {
    daemon.run(&line.split_whitespace().collect::<Vec<_>>())
}

fn pool_of(daemon: &Daemon, volume: &str) -> Value {
    daemon.json(&["volume", "show", volume])["spec"]["pool"].clone()
}

#[test]
fn a_busy_volume_is_promoted_and_an_idle_one_demoted() {
    let directory = tempfile::tempdir().unwrap();
    let settings = directory.path().join("settings.toml");
    std::fs::write(&settings, "[metrics]\ninterval = 1\n").unwrap();
    let args = ["--config", settings.to_str().unwrap()];
    let mut daemon = Daemon::stopped(&directory.path().join("data"), &args);
    daemon.up();
    daemon.import_micro();
    for (pool, tier, cost) in [("fast", "hot", "0.2"), ("slow", "cold", "0.02")] {
        let path = directory.path().join(pool).display().to_string();
        run(&daemon, &format!("pool create {pool} --path {path} --tier {tier} --cost {cost}"));
    }
    run(&daemon, "volume create busy --size 16MiB --pool slow");
    run(&daemon, "volume create idle --size 16MiB --pool fast");
    run(&daemon, "launch micro web --memory 256MiB --cpus 1 --volume busy --volume idle");
    run(&daemon, "set web --label class=general");
    let disks = ["busy", "idle"].map(|serial| device(&daemon, serial));
    let checksums = || {
        let read = |disk| format!("dd if=/dev/{disk} bs=1M count=8 iflag=direct | md5sum");
        disks.each_ref().map(|disk| daemon.sh("web", &format!("({}) 2>/dev/null", read(disk))))
    };
    for disk in &disks {
        let output = format!("dd of=/dev/{disk} bs=1M conv=fsync 2>/dev/null");
        daemon.sh("web", &format!("yes {disk} | head -c 8388608 | {output}"));
    }
    let (before, guest) = (checksums(), pid_of(&daemon.vm("web")));
    daemon.sh("web", &format!("({}) >/dev/null 2>&1 &", LOAD.replace("DISK", &disks[0])));

    // The test machine's own disk may be nearly full, so only the idle time demotes.
    let limits = "--low-watermark 100 --high-watermark 100 --step 4s --min-stay 0s";
    run(&daemon, &format!("tiering policy create auto --label class=general {limits}"));
    run(&daemon, "tiering policy set auto --idle-after 8s");
    daemon.until(&["tiering", "plan"], "both moves in a dry run", |report| {
        report["plans"][0]["moves"].as_array().is_some_and(|moves| moves.len() == 2)
    });
    assert_eq!([pool_of(&daemon, "busy"), pool_of(&daemon, "idle")], ["slow", "fast"]);

    run(&daemon, "tiering policy set auto --apply");
    let moves = daemon.until(&["tiering", "moves", "auto"], "two measured moves", |moves| {
        let moves = moves.as_array().unwrap();
        moves.len() >= 2 && moves.iter().all(|entry| entry["measured_gain"].is_i64())
    });
    assert_eq!([pool_of(&daemon, "busy"), pool_of(&daemon, "idle")], ["fast", "slow"]);
    let gains = [&moves[0]["predicted_gain"], &moves[0]["measured_gain"]];
    assert!(gains.iter().all(|gain| gain.as_i64() > Some(0)), "{moves}");
    let plan = run(&daemon, "tiering plan");
    println!("{plan}\n{}", run(&daemon, "volume heat busy"));
    for reason in
        ["busy: slow (cold) -> fast (hot)", "operations predicted", "idle: no I/O for 8 s"]
    {
        assert!(plan.contains(reason), "{plan}");
    }

    let stop = "touch /tmp/stop; until [ -s /tmp/rounds ]; do sleep 0.1; done";
    assert_eq!(daemon.sh("web", &format!("{stop}; cat /tmp/mismatches 2>/dev/null; true")), "");
    assert_eq!((checksums(), pid_of(&daemon.vm("web"))), (before, guest));
    assert_eq!(daemon.json(&["model", "train", "heat"])["status"]["training"]["inputs"], 2);
}
