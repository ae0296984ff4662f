//! The time of `volume move` for the disk of a running VM, between two directories on one file
//! system. The baseline does the same by hand: it creates the target, mirrors the disk over QMP,
//! switches to it, and deletes the source.

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use serde_json::{Value, json};

use super::create::{qemu_img, text};
use super::daemon::Daemon;
use super::qmp::Qmp;
use super::report::{Report, median};

const ROUNDS: usize = 7;
const SIZE: &str = "4G";
const WRITE: [&str; 4] = ["-c", "write -P 7 0 1G", "-c", "write -P 8 2G 1G"];
const POOLS: [&str; 2] = ["default", "other"];

pub fn measure(report: &mut Report) -> Result<()> {
    let (daemon, dir) = (Daemon::start()?, tempfile::tempdir()?);
    daemon.cli(&["pool", "create", POOLS[1]])?;
    daemon.cli(&["volume", "create", "data", "--size", "4GiB"])?;
    let volume = daemon.client()?.get("/v1/projects/default/volumes/data")?;
    let uid = volume["meta"]["uid"].as_str().context("no uid")?;
    fill(&daemon.data().join(format!("pools/default/volumes/{uid}.qcow2")))?;
    daemon.cli(&["vm", "create", "web", "--cpus", "1", "--memory", "32MiB", "--volume", "data"])?;
    let (first, socket) = (dir.path().join("disk0"), dir.path().join("qmp.sock"));
    qemu_img(&["create", "-q", "-f", "qcow2", text(&first)?, SIZE])?;
    fill(&first)?;
    daemon.cli(&["start", "web"])?;
    let mut plain = Command::new("qemu-system-x86_64");
    plain.args(["-nodefaults", "-display", "none", "-m", "32", "-blockdev"]);
    plain.arg(block_node(dir.path(), 0).to_string());
    plain.args(["-device", "virtio-blk-pci,drive=disk0", "-qmp"]);
    plain.arg(format!("unix:{},server=on,wait=off", text(&socket)?));
    let mut plain = plain.stdin(Stdio::null()).spawn()?;
    let times = Qmp::connect(&socket).and_then(|mut qmp| alternate(&daemon, &mut qmp, dir.path()));
    plain.kill()?;
    plain.wait()?;
    daemon.cli(&["delete", "web", "--yes", "--force"])?;
    let (moved, mirrored) = times?;
    let details = format!("{moved:.2} s against {mirrored:.2} s for 2 GiB of data");
    report.with_runs(ROUNDS).at_most(
        "volume move vs. QEMU's mirror by hand",
        moved / mirrored,
        1.1,
        "×",
        &details,
    );
    Ok(())
}

/// The median seconds of a move and of a mirror by hand.
fn alternate(daemon: &Daemon, qmp: &mut Qmp, dir: &Path) -> Result<(f64, f64)> {
    let (mut moved, mut mirrored) = (Vec::new(), Vec::new());
    for round in 1..=ROUNDS {
        let started = Instant::now();
        daemon.cli(&["volume", "move", "data", "--pool", POOLS[round % 2]])?;
        moved.push(started.elapsed().as_secs_f64());
        let started = Instant::now();
        mirror_by_hand(qmp, dir, round)?;
        mirrored.push(started.elapsed().as_secs_f64());
    }
    println!("seconds of each round: moved {moved:.2?}, by hand {mirrored:.2?}");
    Ok((median(&mut moved), median(&mut mirrored)))
}

fn fill(disk: &Path) -> Result<()> {
    let output = Command::new("qemu-io").args(["-f", "qcow2"]).args(WRITE).arg(disk).output()?;
    ensure!(output.status.success(), "qemu-io: {}", String::from_utf8_lossy(&output.stderr));
    Ok(())
}

fn block_node(dir: &Path, number: usize) -> Value {
    let name = format!("disk{number}");
    let file = json!({"driver": "file", "filename": dir.join(&name)});
    json!({"driver": "qcow2", "node-name": name, "file": file})
}

fn mirror_by_hand(qmp: &mut Qmp, dir: &Path, round: usize) -> Result<()> {
    let (source, target) = (format!("disk{}", round - 1), format!("disk{round}"));
    qemu_img(&["create", "-q", "-f", "qcow2", text(&dir.join(&target))?, SIZE])?;
    qmp.call("blockdev-add", &block_node(dir, round))?;
    let job = json!({
        "job-id": "move", "device": source, "target": target, "sync": "top", "auto-dismiss": false,
    });
    qmp.call("blockdev-mirror", &job)?;
    for (status, command) in [("ready", "job-complete"), ("concluded", "job-dismiss")] {
        loop {
            let jobs = qmp.call("query-jobs", &json!({}))?;
            ensure!(jobs[0]["error"].is_null(), "the mirror failed: {jobs}");
            if jobs[0]["status"] == status {
                break;
            }
            std::thread::sleep(Duration::from_millis(10));
        }
        qmp.call(command, &json!({"id": "move"}))?;
    }
    qmp.call("blockdev-del", &json!({"node-name": source}))?;
    Ok(fs::remove_file(dir.join(source))?)
}
