//! The `disk_moves` capability: a mirror job to a second block node, which then replaces the first.
//!
//! The job is not finalized automatically. Between `job-complete` and `job-finalize`, QEMU has
//! flushed the target and queues the disk's requests; the caller commits the move in that time.
//!
//! A node cannot be renamed, so a disk's node alternates between `NAME` and `NAME_`. Migration uses
//! [`initial_name`], which is the name in a new process.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_driver::disk_move::{DiskMove, DiskMoves, MirrorStatus};
use novacron_driver::{Drive, Handle};
use novacron_model::compute::qemu_defect::{IO_THREAD_RBD_CRASH, SATA_TRIM_DEADLOCK};
use novacron_model::compute::vm::DiskBus;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::volume::{DiskFormat, IoLimits};
use novacron_model::{Bytes, Code, Error, Result};
use novacron_storage::io_error;
use novacron_storage::qemu_img::DiskCopy;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::disk_io::DiskIo;
use crate::guest::Guest;
use crate::qmp::items;
use crate::tuning::TuningRecord;
use crate::{QemuHypervisor, command};

/// No name of a disk ends like this: serial numbers have no underscore.
const MOVED: &str = "_";
const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// How long a job may take to write its last data, or to end.
const STEP_TIMEOUT: Duration = Duration::from_secs(30);

/// The name that a disk's node had before any move.
pub(crate) fn initial_name(node: &str) -> &str {
    node.strip_suffix(MOVED).unwrap_or(node)
}

fn next_name(node: &str) -> String {
    match node.strip_suffix(MOVED) {
        Some(initial) => initial.to_owned(),
        None => format!("{node}{MOVED}"),
    }
}

fn job_id(id: Uuid) -> String {
    format!("move-{}", id.simple())
}

fn job_error(job: &Value) -> Option<Error> {
    let reason = job["error"].as_str()?;
    Some(if io_error::is_no_space(reason) {
        Error::new(Code::StorageFull, "the target pool is full").hint("free space in it")
    } else {
        Error::unavailable(format!("the disk could not be copied: {reason}"))
    })
}

#[async_trait]
impl DiskMoves for QemuHypervisor {
    async fn has_disk(&self, handle: &Handle, disk: &DiskSource) -> Result<bool> {
        Ok(self.guest(handle)?.node_at(disk).await?.is_some())
    }

    async fn check_can_mirror(&self, handle: &Handle, is_target_rbd: bool) -> Result<()> {
        let guest = self.guest(handle)?;
        if is_target_rbd {
            guest.check_can_open_rbd().await?;
        }
        guest.refuse_if_exposed(&[&IO_THREAD_RBD_CRASH, &SATA_TRIM_DEADLOCK]).await
    }

    async fn start_mirror(&self, handle: &Handle, plan: &DiskMove) -> Result<()> {
        self.guest(handle)?.start_move(plan).await
    }

    async fn mirror_status(&self, handle: &Handle, id: Uuid) -> Result<Option<MirrorStatus>> {
        let guest = self.guest(handle)?;
        let Some(job) = guest.move_job(id).await? else { return Ok(None) };
        if guest.has_unsafe_jobs().await? {
            let message = "an earlier release has started the copy, which may lack some writes";
            let error = Error::unavailable(message).hint("move the volume again");
            return Ok(Some(MirrorStatus::Failed(error)));
        }
        if let Some(error) = job_error(&job) {
            return Ok(Some(MirrorStatus::Failed(error)));
        }

        let bytes = |name: &str| Bytes(job[name].as_u64().unwrap_or(0));
        Ok(Some(match job["status"].as_str() {
            Some("ready" | "waiting" | "pending") => MirrorStatus::Ready,
            Some("concluded") => MirrorStatus::Failed(job_ended_error()),
            _ => MirrorStatus::Copying {
                done: bytes("current-progress"),
                total: bytes("total-progress"),
            },
        }))
    }

    async fn synchronize_writes(&self, handle: &Handle, id: Uuid) -> Result<()> {
        self.guest(handle)?.synchronize_job(&job_id(id)).await;
        Ok(())
    }

    async fn hold(&self, handle: &Handle, plan: &DiskMove) -> Result<()> {
        let guest = self.guest(handle)?;
        let deadline = Instant::now() + STEP_TIMEOUT;
        let mut is_requested = false;

        // The task of an earlier attempt still keeps the guest paused if the job is held already.
        let job = guest.move_job(plan.id).await?.ok_or_else(job_ended_error)?;
        let _pause = if job["status"] == "ready" { guest.pause_for_switch().await? } else { None };

        loop {
            let job = guest.move_job(plan.id).await?.ok_or_else(job_ended_error)?;
            match job["status"].as_str() {
                // QEMU has flushed the target, and queues the disk's requests.
                Some("pending") => return guest.copy_bitmaps(plan).await,
                Some("concluded") => return Err(job_error(&job).unwrap_or_else(job_ended_error)),
                Some("ready") if !is_requested => {
                    guest.call("job-complete", json!({"id": job_id(plan.id)})).await?;
                    tracing::debug!(
                        uid = %guest.handle.uid,
                        job = %job_id(plan.id),
                        "completing the mirror job"
                    );
                    is_requested = true;
                }
                _ => wait_for_next_poll(deadline, "write the last changes to the target").await?,
            }
        }
    }

    async fn switch(&self, handle: &Handle, id: Uuid) -> Result<()> {
        self.guest(handle)?.end_move(id, "job-finalize").await
    }

    async fn abandon(&self, handle: &Handle, id: Uuid) -> Result<()> {
        self.guest(handle)?.end_move(id, "job-cancel").await
    }

    async fn close_unused(&self, handle: &Handle, disk: &DiskSource) -> Result<bool> {
        let guest = self.guest(handle)?;
        let Some(node) = guest.node_at(disk).await? else { return Ok(true) };

        let top = guest.top_node(&node).await?;
        let devices = guest.call("query-block", Value::Null).await?;
        if items(&devices).any(|device| device["inserted"]["node-name"] == top) {
            return Ok(false);
        }

        guest.delete_block(&node).await?;
        tracing::debug!(uid = %guest.handle.uid, %disk, "closed the unused disk of a move");
        Ok(true)
    }

    async fn copy_stopped(
        &self,
        plan: &DiskMove,
        progress: &mut (dyn FnMut(u64) + Send),
    ) -> Result<()> {
        let DiskMove { from, to, size, bandwidth, .. } = plan;
        let tool = self.image_tool();

        // Only qcow2 stores dirty bitmaps.
        let are_both_qcow2 = from.format == DiskFormat::Qcow2 && to.format == DiskFormat::Qcow2;
        let bitmaps =
            are_both_qcow2 && !tool.bitmaps(from.source.require_path()?).await?.is_empty();

        let copy = DiskCopy { from, to, size: *size, bandwidth: *bandwidth, bitmaps };
        tool.write_disk(copy, progress).await
    }
}

fn job_ended_error() -> Error {
    Error::unavailable("the copy of the disk ended unexpectedly")
}

/// Sleeps for one poll interval, or fails if the deadline has passed.
async fn wait_for_next_poll(deadline: Instant, action: &str) -> Result<()> {
    if Instant::now() > deadline {
        return Err(Error::new(Code::Timeout, format!("QEMU did not {action} in time")));
    }
    sleep(POLL_INTERVAL).await;
    Ok(())
}

impl Guest {
    async fn move_job(&self, id: Uuid) -> Result<Option<Value>> {
        let jobs = self.call("query-jobs", Value::Null).await?;
        let id = job_id(id);
        Ok(items(&jobs).find(|job| job["id"] == id).cloned())
    }

    /// Opens the target of a move, and starts the job that mirrors the disk into it.
    async fn start_move(self: &Arc<Self>, plan: &DiskMove) -> Result<()> {
        let missing = || Error::conflict(format!("the guest has no disk {}", plan.from.source));
        let node = self.node_at(&plan.from.source).await?.ok_or_else(missing)?;
        let target = self.open_move_target(&node, plan).await?;

        // The target shows the backing image already, so only the top layer is copied. The job must
        // not switch to the target before the caller has committed the move.
        let job = json!({
            "job-id": job_id(plan.id), "target": self.top_node(&target).await?, "sync": "top",
            "speed": plan.bandwidth.map_or(0, |limit| limit.0),
            "auto-finalize": false, "auto-dismiss": false,
        });
        self.start_job(&node, job).await?;
        tracing::debug!(
            uid = %self.handle.uid,
            job = %job_id(plan.id),
            "started the mirror job of a move"
        );
        Ok(())
    }

    /// Opens the disk that will replace block node `node`, and returns the name of its own node.
    async fn open_move_target(&self, node: &str, plan: &DiskMove) -> Result<String> {
        // A target on shared storage needs direct I/O, because the page cache would be stale after
        // the guest has run on another node.
        //
        // Direct I/O that the VM's tuning profile asked for must also be kept, so it is copied from
        // the source's block node. Only a file can show that choice: a block device uses direct I/O
        // with any profile.
        let nodes = self.block_nodes().await?;
        let is_direct =
            nodes.iter().any(|info| info["node-name"] == node && info["cache"]["direct"] == true);
        let is_file = matches!(plan.from.source, DiskSource::File(_));
        let needs_direct_io = plan.shared || (is_file && is_direct);

        // Only a block node is built from this drive. The guest keeps its device, so the serial
        // number, bus, boot index and limits are placeholders.
        let target = Drive {
            serial: node.to_owned(),
            bus: DiskBus::Virtio,
            boot_index: 0,
            source: plan.to.source.clone(),
            format: plan.to.format,
            backing: plan.to.backing.clone(),
            key: plan.to.key.clone(),
            read_only: false,
            limits: IoLimits::default(),
            // This flag makes `DiskIo::for_drive` choose direct I/O without a tuning profile.
            shared: needs_direct_io,
        };

        // QEMU has `io_uring` only for files and block devices.
        let io_uring =
            target.source.path().is_some() && TuningRecord::read(&self.run)?.uses_io_uring();
        let tuning_profile = None;
        let io = DiskIo { io_uring, ..DiskIo::for_drive(&target, tuning_profile) };
        let io = io.with_workarounds(&target, self.workarounds().await?);

        let name = next_name(node);
        let block = io.apply(command::disk_block(&name, &target)?);
        self.add_disk_block(block, target.key.as_ref()).await?;
        Ok(name)
    }

    /// Gives the target the consistent dirty bitmaps of the source. The disk's I/O is held.
    async fn copy_bitmaps(&self, plan: &DiskMove) -> Result<()> {
        let from = self.node_at(&plan.from.source).await?.ok_or_else(job_ended_error)?;
        let to = next_name(&from);
        let all = self.dirty_bitmaps().await?;

        for bitmap in all.iter().filter(|bitmap| bitmap.node == from && bitmap.consistent) {
            let name = &bitmap.name;
            // An interrupted attempt may have added it already.
            let is_added = all.iter().any(|other| other.node == to && other.name == *name);
            if !is_added {
                let persistent = plan.to.format == DiskFormat::Qcow2;
                let add = json!({
                    "node": to, "name": name, "persistent": persistent,
                    "granularity": bitmap.granularity.0,
                });
                self.call("block-dirty-bitmap-add", add).await?;
            }

            let merge =
                json!({"node": to, "target": name, "bitmaps": [{"node": from, "name": name}]});
            self.call("block-dirty-bitmap-merge", merge).await?;
        }
        Ok(())
    }

    /// Ends the job with `verb`, and removes it.
    async fn end_move(&self, id: Uuid, verb: &str) -> Result<()> {
        let deadline = Instant::now() + STEP_TIMEOUT;
        let arguments = json!({"id": job_id(id)});

        while let Some(job) = self.move_job(id).await? {
            if job["status"] == "concluded" {
                tracing::debug!(
                    uid = %self.handle.uid,
                    job = %job_id(id),
                    verb,
                    "the mirror job of a move has ended"
                );
                return self.call("job-dismiss", arguments).await.map(drop);
            }

            let result = self.call(verb, arguments.clone()).await;
            if result.is_err() || job["status"] != "pending" {
                // The job has changed its state meanwhile, or ends asynchronously.
                wait_for_next_poll(deadline, "end the copy of the disk").await?;
            }
        }
        Ok(())
    }

    /// The parameter that sends each dirty bitmap to the node of its disk in a migration's target.
    pub(crate) async fn bitmap_mapping(&self) -> Result<Value> {
        let all = self.dirty_bitmaps().await?;
        let nodes = all.chunk_by(|one, other| one.node == other.node).map(|bitmaps| {
            let node = &bitmaps[0].node;
            let aliases =
                bitmaps.iter().map(|bitmap| json!({"name": bitmap.name, "alias": bitmap.name}));
            let aliases: Vec<Value> = aliases.collect();
            json!({"node-name": node, "alias": initial_name(node), "bitmaps": aliases})
        });
        Ok(nodes.collect())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_node_has_its_initial_name_after_two_moves() {
        let moved = next_name("disk0");
        assert_ne!(moved, "disk0");
        assert_eq!((initial_name(&moved), next_name(&moved).as_str()), ("disk0", "disk0"));
    }
}
