//! The pause and the cost of a snapshot of a full 1 TiB disk, for the designs of decision 38.

use std::time::Instant;

use anyhow::{Context, Result};
use serde_json::json;

use super::create::{qemu_img, text};
use super::daemon::Daemon;
use super::qmp::Qmp;
use super::report::{Report, median};

const ROUNDS: usize = 3;
const LARGE_CLUSTERS: &str = "preallocation=metadata,cluster_size=2M,extended_l2=on";
const SMALL_CLUSTERS: &str = "preallocation=metadata";
const WRITES: u32 = 256;

pub fn measure(report: &mut Report) -> Result<()> {
    measure_pauses(report)?;
    measure_first_writes(report)
}

fn milliseconds<T>(work: impl FnOnce() -> Result<T>) -> Result<f64> {
    let started = Instant::now();
    work()?;
    Ok(started.elapsed().as_secs_f64() * 1e3)
}

/// QEMU holds the guest's I/O for the whole of either command.
fn measure_pauses(report: &mut Report) -> Result<()> {
    let mut daemon = Daemon::start()?;
    let mut sockets = Vec::new();
    for (name, options) in [("large", LARGE_CLUSTERS), ("small", SMALL_CLUSTERS)] {
        daemon.cli(&["vm", "create", name, "--memory", "64MiB", "--disk", "1TiB"])?;
        let file = super::backup::volume_file(&daemon, &format!("{name}-root"), "qcow2")?;
        qemu_img(&["create", "-q", "-f", "qcow2", "-o", options, text(&file)?, "1T"])?;
        daemon.cli(&["start", name])?;

        let vm = daemon.client()?.get(&format!("/v1/projects/default/vms/{name}"))?;
        let uid = vm["meta"]["uid"].as_str().context("no uid")?;
        sockets.push(daemon.data().join(format!("run/{uid}/qmp.sock")));
    }

    daemon.down()?;
    let mut creations = [Vec::new(), Vec::new()];
    let mut deletions = [Vec::new(), Vec::new()];
    let snapshot = json!({"device": "disk0", "name": "bench"});
    for _ in 0..ROUNDS {
        for (side, socket) in sockets.iter().enumerate() {
            let mut qmp = Qmp::connect(socket)?;
            let mut time = |command| milliseconds(|| qmp.call(command, &snapshot));
            creations[side].push(time("blockdev-snapshot-internal-sync")?);
            deletions[side].push(time("blockdev-snapshot-delete-internal-sync")?);
        }
    }
    daemon.up()?;
    daemon.cli(&["delete", "large", "small", "--yes", "--force"])?;

    for (action, times) in [("creating", creations), ("deleting", deletions)] {
        let [large, small] = times.map(|mut side| median(&mut side));
        let title = format!("{action} a snapshot of 1 TiB: speed-up over 64 KiB clusters");
        let details = format!("{large:.0} ms against {small:.0} ms");
        report.with_runs(ROUNDS).at_least(&title, small / large, 20.0, "×", &details);
    }
    Ok(())
}

/// Each write is flushed, and is the first to its cluster since the snapshot.
fn measure_first_writes(report: &mut Report) -> Result<()> {
    let directory = tempfile::tempdir()?;
    let paths = ["disk", "overlay"].map(|name| directory.path().join(name));
    let [disk, overlay] = [text(&paths[0])?, text(&paths[1])?];
    let count = WRITES.to_string();
    let write = |file: &str, size: &str| {
        let image = format!("driver=qcow2,l2-cache-entry-size=64k,file.filename={file}");
        let pattern = ["-c", &count, "-s", size, "-S", "2M", "-d", "1", "--flush-interval=1"];
        qemu_img(&[&["bench", "-w", "--pattern=7", "--image-opts", &image], &pattern[..]].concat())
    };

    for (design, options, target) in [
        ("64 KiB clusters", SMALL_CLUSTERS, disk),
        ("2 MiB clusters", LARGE_CLUSTERS, disk),
        ("an overlay", SMALL_CLUSTERS, overlay),
    ] {
        let mut snapshots = Vec::new();
        let mut writes = Vec::new();
        for _ in 0..ROUNDS {
            qemu_img(&["create", "-q", "-f", "qcow2", "-o", options, disk, "64G"])?;
            write(disk, "2M")?;

            let external = ["create", "-q", "-f", "qcow2", "-F", "qcow2", "-b", disk, overlay];
            let internal = ["snapshot", "-c", "bench", disk];
            snapshots.push(milliseconds(|| {
                qemu_img(if target == disk { &internal } else { &external })
            })?);
            writes.push(milliseconds(|| write(target, "4k"))? / f64::from(WRITES));
        }

        let title = format!("first 4 KiB write after a snapshot, with {design}");
        let details = format!("the snapshot of 64 GiB took {:.0} ms", median(&mut snapshots));
        report.with_runs(ROUNDS).without_goal(&title, median(&mut writes), "ms", &details);
    }
    Ok(())
}
