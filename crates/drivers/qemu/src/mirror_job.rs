//! Starts and synchronizes the mirror jobs of volume moves and storage migrations, without
//! triggering the defects of QEMU's mirror.
//!
//! A job begins with a scan of its source for allocated clusters. An affected QEMU records no writes
//! until that has ended, so it never copies a cluster that the guest allocates behind the scan. The
//! guest is therefore paused for the scan, which reads only the qcow2 tables.
//!
//! A job that waits to be finalized queues the disk's writes, and these crash an older QEMU at the
//! switch to the target. The guest is therefore paused before that job is completed.

use std::sync::Arc;
use std::time::Duration;

use novacron_base::task::spawn;
use novacron_model::compute::qemu_defect::{
    MIRROR_LOST_WRITE, MIRROR_SWITCH_CRASH, MIRROR_ZERO_CRASH,
};
use novacron_model::{Code, Error, Result};
use serde_json::{Value, json};
use tokio::sync::oneshot;
use tokio::time::{Instant, sleep};

use crate::guest::Guest;
use crate::qmp::items;
use crate::run_dir::Marker;

const POLL_INTERVAL: Duration = Duration::from_millis(2);
/// A job that scans for longer is cancelled, so that its guest can continue.
const SCAN_TIMEOUT: Duration = Duration::from_secs(20);
/// How long one attempt to resume a guest waits for a job to be finalized or cancelled.
const SWITCH_TIMEOUT: Duration = Duration::from_secs(10);

impl Guest {
    /// Starts a mirror of the disk with block node `node`. `job` has the other arguments of
    /// `blockdev-mirror`.
    pub(super) async fn start_job(self: &Arc<Self>, node: &str, mut job: Value) -> Result<()> {
        job["device"] = json!(self.top_node(node).await?);
        self.run.mark(Marker::SafeMirrors)?;

        // All of a raw disk counts as allocated, so no write can get behind its scan.
        let nodes = self.block_nodes().await?;
        let is_raw = nodes.iter().any(|info| info["node-name"] == node && info["drv"] == "raw");
        if is_raw || !MIRROR_LOST_WRITE.affects(&self.qemu_version().await?) {
            return self.call("blockdev-mirror", job).await.map(drop);
        }

        // A separate task owns the pause, so that the guest continues even if this one is dropped.
        let (paused_tx, paused_rx) = oneshot::channel();
        let (started_tx, started_rx) = oneshot::channel();
        let pause = spawn(Arc::clone(self).pause_for_jobs(paused_tx, started_rx));

        let mut started = Ok(());
        if paused_rx.await.is_ok() {
            started = self.call("blockdev-mirror", job).await.map(drop);
        }
        drop(started_tx);

        pause.await.map_err(|error| Error::internal(error.to_string()))??;
        started
    }

    /// Pauses the guest if its QEMU cannot switch to a job's target otherwise. The guest continues
    /// once the result is dropped and no job waits to be finalized.
    pub(super) async fn pause_for_switch(self: &Arc<Self>) -> Result<Option<oneshot::Sender<()>>> {
        if !MIRROR_SWITCH_CRASH.affects(&self.qemu_version().await?) {
            return Ok(None);
        }

        // The pause outlasts the caller, which has to commit the move before the switch.
        let (paused_tx, paused_rx) = oneshot::channel();
        let (completed_tx, completed_rx) = oneshot::channel();
        let pause = spawn(Arc::clone(self).pause_for_jobs(paused_tx, completed_rx));
        if paused_rx.await.is_err() {
            pause.await.map_err(|error| Error::internal(error.to_string()))??;
            return Err(Error::unavailable("the guest could not be paused"));
        }
        Ok(Some(completed_tx))
    }

    /// Pauses the guest and reports that on `paused`. Once `started` is closed and no job needs the
    /// pause any more, the guest continues.
    async fn pause_for_jobs(
        self: Arc<Self>,
        paused: oneshot::Sender<()>,
        started: oneshot::Receiver<()>,
    ) -> Result<()> {
        // Nothing else may resume the guest, or report this pause as its state.
        let _lock = self.run_state_lock.lock().await;
        let was_running = self.query_run_state().await? == "running";

        // A `stop` that has timed out may still take effect, so the guest is resumed after it too.
        let mut stopped = Ok(());
        if was_running {
            stopped = self.call("stop", Value::Null).await.map(drop);
        }
        if stopped.is_ok() {
            // The caller may be gone.
            let _ = paused.send(());
            let _ = started.await;
        }

        let is_complete = self.end_pause(was_running).await?;
        stopped?;
        if !is_complete {
            let seconds = SCAN_TIMEOUT.as_secs();
            let message = format!("the copy did not begin within a pause of {seconds} s");
            return Err(Error::unavailable(message).hint("stop the VM first, or update QEMU"));
        }
        Ok(())
    }

    /// Waits for the jobs, and resumes a guest that `was_running`. Nothing else would, so this
    /// outlasts a QEMU that does not respond for a while, such as a frozen one.
    async fn end_pause(&self, was_running: bool) -> Result<bool> {
        loop {
            match self.resume_after_jobs(was_running).await {
                Err(error) if error.code == Code::Timeout => {
                    tracing::warn!(uid = %self.handle.uid, %error, "cannot end a pause yet");
                }
                result => return result,
            }
        }
    }

    async fn resume_after_jobs(&self, was_running: bool) -> Result<bool> {
        let is_complete = self.await_jobs().await?;
        if was_running && self.query_run_state().await? == "paused" {
            self.call("cont", Value::Null).await?;
        }
        Ok(is_complete)
    }

    /// Returns when the guest may write again. Returns `false` if a job had to be cancelled for that.
    /// A daemon that has died during a pause leaves the guest paused, so whatever resumes a guest
    /// calls this first.
    pub(super) async fn await_jobs(&self) -> Result<bool> {
        self.await_switches().await?;
        self.await_scans().await
    }

    /// A job is never cancelled here, because its move may have been committed.
    async fn await_switches(&self) -> Result<()> {
        let deadline = Instant::now() + SWITCH_TIMEOUT;
        loop {
            let jobs = self.call("query-jobs", Value::Null).await?;
            let is_held = items(&jobs).any(awaits_finalization);
            if !is_held || !MIRROR_SWITCH_CRASH.affects(&self.qemu_version().await?) {
                return Ok(());
            }

            if Instant::now() > deadline {
                return Err(Error::new(Code::Timeout, "a volume move has not been committed yet"));
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Returns when the guest's writes can no longer be lost by a scan, and whether no job had to be
    /// cancelled for that.
    async fn await_scans(&self) -> Result<bool> {
        let deadline = Instant::now() + SCAN_TIMEOUT;
        loop {
            let jobs = self.call("query-jobs", Value::Null).await?;
            let scanning: Vec<&Value> = items(&jobs).filter(|job| is_scanning(job)).collect();
            if scanning.is_empty() || !MIRROR_LOST_WRITE.affects(&self.qemu_version().await?) {
                return Ok(true);
            }

            if Instant::now() > deadline {
                for job in scanning {
                    match self.call("job-cancel", json!({"id": job["id"]})).await {
                        Err(error) if error.code == Code::Timeout => return Err(error),
                        // QEMU refuses only if the job has just ended.
                        _ => {}
                    }
                }
                return Ok(false);
            }
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Whether the guest's mirror jobs may have lost writes, because an earlier release has started
    /// them without the pause.
    pub(super) async fn has_unsafe_jobs(&self) -> Result<bool> {
        Ok(!self.run.is_marked(Marker::SafeMirrors)?
            && MIRROR_LOST_WRITE.affects(&self.qemu_version().await?))
    }

    /// Makes the guest's writes wait for the target of a job, if this QEMU can do that safely.
    pub(super) async fn synchronize_job(&self, id: &str) {
        let synchronize = async {
            if MIRROR_ZERO_CRASH.affects(&self.qemu_version().await?) {
                return Err(Error::unsupported(MIRROR_ZERO_CRASH.description));
            }
            let change = json!({"id": id, "type": "mirror", "copy-mode": "write-blocking"});
            self.call("block-job-change", change).await
        };

        // QEMU before 8.2 lacks the command, and the job may have ended.
        if let Err(error) = synchronize.await {
            tracing::debug!(uid = %self.handle.uid, %error, "the mirror stays asynchronous");
        }
    }
}

/// A mirror first states its total after the scan. One with nothing to copy becomes ready instead.
fn is_scanning(job: &Value) -> bool {
    let is_starting = matches!(job["status"].as_str(), Some("created" | "running" | "paused"));
    job["type"] == "mirror" && is_starting && job["total-progress"] == 0
}

fn awaits_finalization(job: &Value) -> bool {
    job["type"] == "mirror" && matches!(job["status"].as_str(), Some("waiting" | "pending"))
}
