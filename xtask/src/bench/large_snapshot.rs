//! What each cluster size costs a snapshot of a full 1 TiB disk: its pause, the first write after it,
//! and space. See decision 38. Only QEMU's programs take part.

use std::collections::BTreeSet;
use std::path::Path;
use std::process::Command;
use std::time::Instant;

use anyhow::{Context, Result, ensure};
use serde_json::json;

use super::create::{qemu_img, text};
use super::plain_qemu::KillOnDrop;
use super::qmp::Qmp;
use super::report::{Report, median};
use crate::data;

const ROUNDS: usize = 3;
const WRITES: u32 = 256;
const CLUSTER_SIZES: [(&str, u64); 3] =
    [("64 KiB", 64 << 10), ("256 KiB", 256 << 10), ("2 MiB", 2 << 20)];
const TRACE_SET: &str = "blocktraces";
const TRACE: &str = "cloudphysics-2h.csv.zst";

pub fn measure(report: &mut Report) -> Result<()> {
    report.without_build();
    let directory = tempfile::tempdir()?;
    let mut pauses = CLUSTER_SIZES.map(|_| Vec::new());
    let mut first_writes = CLUSTER_SIZES.map(|_| Vec::new());
    for _ in 0..ROUNDS {
        for (index, (_, cluster_size)) in CLUSTER_SIZES.into_iter().enumerate() {
            pauses[index].push(pause(directory.path(), cluster_size)?);
            first_writes[index].push(first_write(directory.path(), cluster_size)?);
        }
    }

    let trace = trace_writes()?;
    for (index, (name, cluster_size)) in CLUSTER_SIZES.into_iter().enumerate() {
        let title = |what: &str| format!("{name} clusters: {what}");
        let pause = median(&mut pauses[index]);
        let first_write = median(&mut first_writes[index]);
        report.with_runs(ROUNDS).without_goal(&title("pause"), pause, "ms", "a full TiB");
        report.with_runs(ROUNDS).without_goal(&title("first write"), first_write, "ms", "4 KiB");

        let Some(writes) = &trace else { continue };
        let space = touched_mib(writes, cluster_size);
        let ratio = space / touched_mib(writes, CLUSTER_SIZES[0].1);
        report.with_runs(1).without_goal(&title("space"), ratio, "×", &format!("{space:.0} MiB"));
    }
    Ok(())
}

fn milliseconds<T>(work: impl FnOnce() -> Result<T>) -> Result<f64> {
    let started = Instant::now();
    work()?;
    Ok(started.elapsed().as_secs_f64() * 1e3)
}

/// Creates a disk with the tables of a fully written one, and returns its path.
fn create_full_disk(directory: &Path, cluster_size: u64, size: &str) -> Result<String> {
    let disk = text(&directory.join("disk"))?.to_owned();
    let options = format!("preallocation=metadata,cluster_size={cluster_size}");
    qemu_img(&["create", "-q", "-f", "qcow2", "-o", &options, &disk, size])?;
    Ok(disk)
}

/// The time of the command that creates a snapshot, for all of which QEMU holds the guest's I/O.
fn pause(directory: &Path, cluster_size: u64) -> Result<f64> {
    let disk = create_full_disk(directory, cluster_size, "1T")?;
    let socket = directory.join("qmp.sock");

    // The caches are the driver's.
    let block = json!({
        "driver": "qcow2", "node-name": "disk", "file": {"driver": "file", "filename": disk},
        "l2-cache-entry-size": 64 << 10, "l2-cache-size": 256 << 20,
    });
    let mut qemu = Command::new("qemu-system-x86_64");
    qemu.args(["-machine", "none", "-display", "none", "-blockdev", &block.to_string(), "-qmp"]);
    let _qemu =
        KillOnDrop(qemu.arg(format!("unix:{},server=on,wait=off", text(&socket)?)).spawn()?);

    let mut qmp = Qmp::connect(&socket)?;
    let snapshot = json!({"device": "disk", "name": "bench"});
    milliseconds(|| qmp.call("blockdev-snapshot-internal-sync", &snapshot))
}

/// The time of a flushed write that is the first to its cluster since a snapshot.
fn first_write(directory: &Path, cluster_size: u64) -> Result<f64> {
    let disk = create_full_disk(directory, cluster_size, "64G")?;
    write_spaced(&disk, "2M")?;
    qemu_img(&["snapshot", "-c", "bench", &disk])?;
    Ok(milliseconds(|| write_spaced(&disk, "4k"))? / f64::from(WRITES))
}

/// Writes and flushes `size` bytes at every second MiB.
fn write_spaced(disk: &str, size: &str) -> Result<()> {
    let image = format!("driver=qcow2,l2-cache-entry-size=64k,file.filename={disk}");
    let count = WRITES.to_string();
    let pattern = ["-c", &count, "-s", size, "-S", "2M", "-d", "1", "--flush-interval=1"];
    qemu_img(&[&["bench", "-w", "--pattern=7", "--image-opts", &image], &pattern[..]].concat())
}

/// The offset and length of each write in a production VM's trace; `None` without its data set.
fn trace_writes() -> Result<Option<Vec<(u64, u64)>>> {
    let Some(folder) = data::find_set(&data::directories()?, TRACE_SET) else {
        println!("skipping the space: {}", data::missing_set_message(TRACE_SET));
        return Ok(None);
    };
    let output =
        Command::new("zstd").arg("-dc").arg(folder.join(TRACE)).output().context("zstd")?;
    ensure!(output.status.success(), "cannot decompress {TRACE}");

    let mut writes = Vec::new();
    for line in String::from_utf8(output.stdout)?.lines() {
        // The third field is the SCSI operation, and 2a is WRITE(10).
        if let [_, _, "2a", bytes, sector] = line.trim().split(',').collect::<Vec<_>>()[..] {
            writes.push((sector.parse::<u64>()? * 512, bytes.parse()?));
        }
    }
    Ok(Some(writes))
}

/// The size of the clusters that these writes copy after a snapshot.
#[expect(clippy::cast_precision_loss, reason = "a few GiB")]
fn touched_mib(writes: &[(u64, u64)], cluster_size: u64) -> f64 {
    let mut clusters = BTreeSet::new();
    for (offset, length) in writes {
        clusters.extend(offset / cluster_size..(offset + length).div_ceil(cluster_size));
    }
    (clusters.len() as u64 * cluster_size) as f64 / f64::from(1 << 20)
}
