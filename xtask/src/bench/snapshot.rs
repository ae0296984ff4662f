//! Guest pause during a snapshot, compared with plain QMP: the longest gap between the heartbeats
//! of a guest program that syncs a write before each.

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail};
use serde_json::json;

use super::create::{qemu_img, text};
use super::daemon::Daemon;
use super::heartbeats::longest_gap;
use super::qmp::Qmp;
use super::report::{Report, median};
use crate::guest::{self, Guest};

const ROUNDS: usize = 9;
const SIZE: &str = "10G";
/// Debian boots slowly on an emulated CPU.
const BOOT: Duration = Duration::from_mins(10);
const BEAT: &str = "n=0; while :; do dd if=/dev/zero of=/root/beat bs=512 count=1 conv=notrunc,fsync; \
                    n=$((n+1)); echo \"beat $n;\" > /dev/ttyS0; done >/dev/null 2>&1 &";

pub fn measure(report: &mut Report) -> Result<()> {
    let image = guest::path(Guest::Debian, false)?;
    let mut daemon = Daemon::start()?;
    let run = boot(&daemon, &image)?;
    let live = [run.join("serial.live")];
    let (mut novacron, mut baseline, mut none) = (Vec::new(), Vec::new(), Vec::new());
    for round in 0..ROUNDS {
        let name = format!("s{round}");
        novacron.push(longest_gap(&live, || daemon.cli(&["snapshot", "create", "web", &name]))?.0);
        daemon.cli(&["snapshot", "delete", "web", &name, "--yes"])?;
        daemon.down()?;
        let mut qmp = Qmp::connect(&run.join("qmp.sock"))?;
        let disks = disk_nodes(&mut qmp)?;
        baseline.push(longest_gap(&live, || take_snapshot(&mut qmp, &disks))?.0);
        delete(&mut qmp, &disks)?;
        drop(qmp);
        daemon.up()?;
        let nothing = || {
            std::thread::sleep(Duration::from_millis(500));
            Ok(())
        };
        none.push(longest_gap(&live, nothing)?.0);
    }
    let snapshot = daemon.client()?.get("/v1/projects/default/snapshots")?;
    anyhow::ensure!(snapshot["items"].as_array().is_some_and(Vec::is_empty), "snapshots are left");
    daemon.cli(&["delete", "web", "--yes", "--force"])?;
    let (novacron, baseline, none) =
        (median(&mut novacron), median(&mut baseline), median(&mut none));
    let details =
        format!("{novacron:.0} ms, frozen; {baseline:.0} ms by QMP; {none:.0} ms without any");
    let title = "guest pause of a live snapshot minus that of plain QEMU";
    report.with_runs(ROUNDS).at_most(title, novacron - baseline, 100.0, "ms", &details);
    Ok(())
}

/// Starts a guest with a preallocated disk and its heartbeat, and returns its runtime directory.
fn boot(daemon: &Daemon, image: &Path) -> Result<PathBuf> {
    daemon.cli(&["image", "import", text(image)?, "--name", "debian"])?;
    daemon.cli(&[
        "vm", "create", "web", "--image", "debian", "--memory", "1GiB", "--disk", "10GiB",
    ])?;
    daemon.cli(&["volume", "create", "data", "--size", "10GiB"])?;
    daemon.cli(&["volume", "attach", "data", "web"])?;
    let uid = |path: &str| -> Result<String> {
        let object = daemon.client()?.get(&format!("/v1/projects/default/{path}"))?;
        Ok(object["meta"]["uid"].as_str().context("no uid")?.to_owned())
    };
    let volumes = daemon.data().join("pools/default/volumes");
    let disk = volumes.join(format!("{}.qcow2", uid("volumes/data")?));
    anyhow::ensure!(disk.exists(), "no volume at {}", disk.display());
    qemu_img(&["create", "-q", "-f", "qcow2", "-o", "preallocation=metadata", text(&disk)?, SIZE])?;
    daemon.cli(&["start", "web"])?;
    let started = Instant::now();
    while daemon.cli(&["exec", "web", "--", "sh", "-c", "test -e /run/sshd.pid"]).is_err() {
        if started.elapsed() > BOOT {
            bail!("the guest does not boot");
        }
        std::thread::sleep(Duration::from_secs(1));
    }
    daemon.cli(&["exec", "web", "--", "sh", "-c", BEAT])?;
    Ok(daemon.data().join("run").join(uid("vms/web")?))
}

/// The top block nodes of the guest's disks, which depend on the driver's workarounds.
fn disk_nodes(qmp: &mut Qmp) -> Result<Vec<String>> {
    let devices = qmp.call("query-block", &json!({}))?;
    let devices = devices.as_array().context("no block devices")?;
    let nodes = devices.iter().filter_map(|device| device["inserted"]["node-name"].as_str());
    Ok(nodes.filter(|node| node.starts_with("disk")).map(str::to_owned).collect())
}

/// Snapshots both disks atomically.
fn take_snapshot(qmp: &mut Qmp, disks: &[String]) -> Result<()> {
    let actions = disks.iter().map(|disk| {
        let data = json!({"device": disk, "name": "bench"});
        json!({"type": "blockdev-snapshot-internal-sync", "data": data})
    });
    qmp.call("transaction", &json!({"actions": actions.collect::<Vec<_>>()})).map(drop)
}

fn delete(qmp: &mut Qmp, disks: &[String]) -> Result<()> {
    for disk in disks {
        let arguments = json!({"device": disk, "name": "bench"});
        qmp.call("blockdev-snapshot-delete-internal-sync", &arguments)?;
    }
    Ok(())
}
