//! Many VMs that start at once, against as many QEMU processes started by hand.

use std::path::Path;
use std::time::Instant;

use anyhow::{Context, Result};
use serde_json::json;
use tempfile::TempDir;

use super::create::{overlay, qemu_img, text};
use super::daemon::Daemon;
use super::plain_qemu::{self, KillOnDrop, PlainQemu};
use super::report::{RUNS, Report, median};
use super::stored::{self, VMS_PATH};

const VMS: usize = 100;

pub fn measure(report: &mut Report) -> Result<()> {
    let daemon = Daemon::start()?;
    let compared = compare(report, &daemon);
    daemon.cli(&["node", "stop-guests", "--force", "--timeout", "0s", "--yes"])?;
    compared
}

fn compare(report: &mut Report, daemon: &Daemon) -> Result<()> {
    let dir = tempfile::tempdir()?;
    let base = dir.path().join("base.qcow2");
    qemu_img(&["create", "-q", "-f", "qcow2", text(&base)?, "1G"])?;
    daemon.cli(&["image", "import", text(&base)?, "--name", "base"])?;
    stored::overcommit_nodes(daemon)?;
    stored::add(daemon, "vm", VMS, &json!({"image": "base", "cpus": 1, "memory": 128 << 20}))?;
    stored::wait_for_state(daemon, VMS, "stopped")?;
    let mut own = Vec::new();
    let mut by_hand = Vec::new();
    for _ in 0..RUNS {
        let started = Instant::now();
        stored::post_to_each(daemon, "vm", VMS, "start", &json!({}))?;
        stored::wait_for_state(daemon, VMS, "running")?;
        own.push(started.elapsed().as_secs_f64());
        let command_lines = command_lines(daemon)?;
        stored::post_to_each(daemon, "vm", VMS, "stop", &json!({"force": true, "timeout": 0}))?;
        stored::wait_for_state(daemon, VMS, "stopped")?;
        by_hand.push(start_by_hand(&command_lines, &base)?);
    }
    let own = median(&mut own);
    let by_hand = median(&mut by_hand);
    let title = format!("{VMS} VMs started at once vs. plain QEMU");
    let details = format!("{own:.1} s against {by_hand:.1} s");
    report.with_runs(RUNS).at_most(&title, own / by_hand, 1.1, "×", &details);
    Ok(())
}

fn command_lines(daemon: &Daemon) -> Result<Vec<Vec<String>>> {
    let list = daemon.client()?.get(&format!("{VMS_PATH}?limit={VMS}"))?;
    let vms = list["items"].as_array().context("no list")?;
    let pids = vms.iter().map(|vm| vm["status"]["runtime"]["pid"].as_u64().context("no pid"));
    pids.map(|pid| plain_qemu::command_line(pid?)).collect()
}

/// Seconds from the first `exec` until QMP reports every guest as running.
fn start_by_hand(command_lines: &[Vec<String>], base: &Path) -> Result<f64> {
    let dirs: Vec<TempDir> =
        command_lines.iter().map(|_| tempfile::tempdir()).collect::<Result<_, _>>()?;
    let disks: Vec<_> = dirs.iter().map(|dir| dir.path().join("overlay.qcow2")).collect();
    disks.iter().try_for_each(|disk| overlay(disk, base))?;
    let guests: Vec<_> =
        dirs.iter().zip(&disks).map(|(dir, disk)| PlainQemu { dir: dir.path(), disk }).collect();
    let started = Instant::now();
    let mut processes = Vec::new();
    for (guest, args) in guests.iter().zip(command_lines) {
        processes.push(KillOnDrop(guest.spawn(args, &[])?));
    }
    guests.iter().try_for_each(|guest| guest.qmp()?.until_running())?;
    Ok(started.elapsed().as_secs_f64())
}
