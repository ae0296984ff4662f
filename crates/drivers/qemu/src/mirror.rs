//! Storage migration: mirrors a guest's disks over NBD to the empty disks of the target process.
//!
//! ```text
//!  source  mirror: NBD client ─ mirror job ─ ready … guest pauses ─▶ job ends ─▶ last memory
//!                       │
//!  target  export: NBD server for the disk … … … … … … … … … … … … … closed ─▶ guest runs
//! ```
//!
//! During the initial copy, the guest writes at full speed. After that, each write goes to both
//! sides, so that almost nothing remains to copy during the downtime.

use std::os::fd::AsFd;
use std::sync::Arc;

use futures::FutureExt;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::{Bytes, Code, Error, Result};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use super::failure::is_nbd_server_gone;
use super::guest::Guest;
use super::migration::{CANCEL_TIMEOUT, POLL_INTERVAL};
use super::qmp::items;
use super::run_dir::{DISKS, OutgoingMigration};
use novacron_driver::{Duplex, Mirror};

/// The prefix of job ids and NBD node names; the disk's own node name follows it.
const MIRROR: &str = "mirror-";
/// How long the last writes may take to reach the target.
const LAST_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(20);

/// A job that copies a disk.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Job {
    pub id: String,
    pub ready: bool,
    concluded: bool,
    pub done: Bytes,
    pub total: Bytes,
    /// The error, if the job failed.
    pub error: Option<String>,
}

impl Guest {
    /// Starts mirroring a disk. Both sides identify it by its node name: the processes have the
    /// same disks in the same order, which memory migration requires anyway.
    pub(super) async fn mirror(self: &Arc<Self>, id: Uuid, disk: &DiskSource) -> Result<Mirror> {
        self.check_as_started()?;
        self.run.mark_sending(OutgoingMigration { id, is_pending: true })?;

        let node = self.disk_backed_by(disk).await?;
        let (stream, socket) = self.pass_socket_pair("mirror").await?;
        let guest = Arc::clone(self);
        let started = async move { guest.start_mirror_job(&node, &socket).await };
        Ok(Mirror { stream: Box::new(stream), started: started.boxed() })
    }

    /// Starts the job that mirrors block node `node` to the target of a migration. `socket` is the
    /// name under which QEMU holds the connection to the target's NBD server.
    async fn start_mirror_job(self: &Arc<Self>, node: &str, socket: &str) -> Result<()> {
        let name = format!("{MIRROR}{node}");

        // A daemon that died between `blockdev-add` and `blockdev-mirror` has left a block node
        // without a job, which no rollback notices.
        if self.block_nodes().await?.iter().any(|found| found["node-name"] == name) {
            self.call("blockdev-del", json!({"node-name": name})).await?;
        }

        let server = json!({"type": "fd", "str": socket});
        // A move between pools renames a disk's node, but the target's process has the initial
        // name.
        let export = crate::disk_move::initial_name(node);
        let nbd_node =
            json!({"driver": "nbd", "node-name": name, "server": server, "export": export});
        self.call_on_socket(socket, "blockdev-add", nbd_node).await?;

        // Copy only the top layer: the target has the same backing image, if there is one. The job
        // stays until it is dismissed, so that its error can be read.
        let job = json!({"job-id": name, "target": name, "sync": "top", "auto-dismiss": false});
        self.start_job(node, job).await?;
        tracing::debug!(
            uid = %self.handle.uid,
            job = %name,
            "started the mirror job of a migration"
        );
        Ok(())
    }

    pub(super) async fn mirrors(&self) -> Result<Vec<Job>> {
        let jobs = self.call("query-jobs", Value::Null).await?;
        Ok(items(&jobs).filter_map(parse_job).collect())
    }

    /// Brings the disks to the same state on both sides. Call it while the guest is paused for
    /// switchover; the final memory transfer may continue afterwards.
    pub(super) async fn complete_mirrors(&self) -> Result<()> {
        for job in self.mirrors().await? {
            // Cancelling a ready job completes it once both sides are in sync and flushed.
            self.call("block-job-cancel", json!({"device": job.id})).await?;
        }
        self.await_mirrors(|job| job.concluded).await?;
        tracing::debug!(uid = %self.handle.uid, "completed the mirror jobs");

        self.drop_mirrors().await
    }

    /// Waits for the last writes of a paused guest to be mirrored.
    pub(super) async fn await_mirrors(&self, reached: fn(&Job) -> bool) -> Result<()> {
        let start_time = Instant::now();
        loop {
            let jobs = self.mirrors().await?;
            if let Some(why) = jobs.iter().find_map(|job| job.error.clone()) {
                return Err(Error::unavailable(why));
            }
            if jobs.iter().all(reached) {
                return Ok(());
            }

            if start_time.elapsed() > LAST_TIMEOUT {
                return Err(Error::new(Code::Timeout, "timed out mirroring the last writes"));
            }
            sleep(POLL_INTERVAL / 10).await;
        }
    }

    /// Cancels and removes all mirror jobs of a migration, in any state, and closes their targets.
    pub(super) async fn drop_mirrors(&self) -> Result<()> {
        let start_time = Instant::now();
        loop {
            let jobs = self.mirrors().await?;
            for job in &jobs {
                let verb = if job.concluded { "job-dismiss" } else { "job-cancel" };
                // The job may have changed state in the meantime.
                let _ = self.call(verb, json!({"id": job.id})).await;
            }

            // The list is from before the commands, so a job that was just cancelled gets another
            // round, in which it is dismissed.
            if jobs.iter().all(|job| job.concluded) {
                break;
            }
            if start_time.elapsed() > CANCEL_TIMEOUT {
                let message = format!("disks of guest {} are still being copied", self.handle.uid);
                return Err(Error::new(Code::Timeout, message));
            }
            sleep(POLL_INTERVAL).await;
        }

        // A job holds its NBD node, so the nodes go last.
        let nodes = self.block_nodes().await?;
        let names = nodes.iter().filter_map(|node| node["node-name"].as_str());
        for name in names.filter(|name| name.starts_with(MIRROR)) {
            self.call("blockdev-del", json!({"node-name": name})).await?;
            tracing::debug!(
                uid = %self.handle.uid,
                block_node = name,
                "closed the target of a mirror job"
            );
        }
        Ok(())
    }

    /// Exports a disk of an incoming guest, and returns the connection for the source's mirror job.
    pub(super) async fn export_disk(&self, disk: &DiskSource) -> Result<Box<dyn Duplex>> {
        let node = self.disk_backed_by(disk).await?;

        if !self.run.has(DISKS) {
            let socket = self.run.listen(DISKS)?;
            let name = self.pass_socket("disks", socket.as_fd()).await?;
            let address = json!({"type": "fd", "data": {"str": name}});
            self.call_on_socket(&name, "nbd-server-start", json!({"addr": address})).await?;
        }

        let export = json!({
            "type": "nbd", "id": node, "node-name": self.top_node(&node).await?, "name": node,
            "writable": true,
        });
        self.call("block-export-add", export).await?;

        let stream = self.run.connect(DISKS).await.map_err(|error| {
            Error::unavailable(format!("cannot connect to QEMU's disk export: {error}"))
        })?;
        Ok(Box::new(stream))
    }

    /// Stops the NBD server, so that only the guest writes to its disks.
    pub(super) async fn stop_nbd_server(&self) -> Result<()> {
        if !self.run.has(DISKS) {
            return Ok(());
        }

        match self.call("nbd-server-stop", Value::Null).await {
            // An earlier daemon may have died just after stopping the server.
            Err(error) if !is_nbd_server_gone(&error) => Err(error),
            _ => self.run.remove_socket(DISKS),
        }
    }

    async fn disk_backed_by(&self, disk: &DiskSource) -> Result<String> {
        let missing = || Error::conflict(format!("guest {} has no disk {disk}", self.handle.uid));
        self.node_at(disk).await?.ok_or_else(missing)
    }
}

fn parse_job(info: &Value) -> Option<Job> {
    let id = info["id"].as_str().filter(|id| id.starts_with(MIRROR))?.to_owned();
    let status = info["status"].as_str();
    let number = |name: &str| info[name].as_u64().unwrap_or(0);
    Some(Job {
        id,
        ready: status == Some("ready"),
        concluded: status == Some("concluded"),
        done: Bytes(number("current-progress")),
        total: Bytes(number("total-progress")),
        error: info["error"].as_str().map(str::to_owned),
    })
}

#[cfg(test)]
impl Job {
    pub(super) fn of(info: &Value) -> Self {
        parse_job(info).unwrap()
    }
}
