//! Fills a live disk from its backing image with a `block-stream` job. The job belongs to QEMU, so
//! it continues while no daemon runs.

use novacron_driver::backup::Fill;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::{Bytes, Error, Result};
use novacron_storage::io_error;
use serde_json::{Value, json};

use crate::disk_source::node_backed_by;
use crate::guest::Guest;

impl Guest {
    pub(super) async fn fill(&self, disk: &DiskSource, bandwidth: Option<Bytes>) -> Result<Fill> {
        let Some(node) = self.node_at(disk).await? else { return Ok(Fill::NotOpen) };
        let id = format!("fill-{node}");
        let jobs = self.call("query-block-jobs", Value::Null).await?;
        let job = jobs.as_array().and_then(|jobs| jobs.iter().find(|job| job["device"] == id));
        if let Some(job) = job {
            if job["status"] != "paused" || job["io-status"] == "ok" {
                return Ok(Fill::Running);
            }
            self.call("job-resume", json!({"id": id})).await?;
            return Err(match disk.path() {
                Some(path) if job["io-status"] == "nospace" => io_error::full(path),
                _ => fill_error(disk, "a read or write failed"),
            });
        }
        let nodes = self.block_nodes().await?;
        if node_backed_by(&nodes, disk).is_some_and(|info| info["backing_file_depth"] == 0) {
            self.flush(disk, &node).await?;
            return Ok(Fill::Complete);
        }
        let speed = bandwidth.map_or(0, |limit| limit.0);
        // The job pauses to show an error, and vanishes when it is done. If it stayed until it is
        // dismissed, QEMU 10.0 would crash in `query-named-block-nodes`.
        let job = json!({"job-id": id, "device": node, "speed": speed, "on-error": "stop"});
        self.call("block-stream", job).await?;
        Ok(Fill::Running)
    }

    /// QMP has no command for this.
    async fn flush(&self, disk: &DiskSource, node: &str) -> Result<()> {
        let command = json!({"command-line": format!("qemu-io {node} flush")});
        let output = self.call("human-monitor-command", command).await?;
        if let Some(reason) = output.as_str().map(str::trim).filter(|text| !text.is_empty()) {
            return Err(fill_error(disk, reason));
        }
        // That command does not report every error of the flush.
        let Some(path) = disk.path() else { return Ok(()) };
        let file = tokio::fs::File::open(path).await.map_err(io_error::at(path, "open"))?;
        file.sync_all().await.map_err(io_error::at(path, "write"))
    }
}

fn fill_error(disk: &DiskSource, reason: &str) -> Error {
    match disk.path() {
        Some(path) if io_error::is_no_space(reason) => io_error::full(path),
        _ => Error::unavailable(format!("cannot copy the backup into the disk: {reason}"))
            .hint("check that the repository is reachable, and run `novacron backup verify`"),
    }
}
