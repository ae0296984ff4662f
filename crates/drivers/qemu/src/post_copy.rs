//! Post-copy migration. The source process is paused permanently and serves memory; the target runs
//! the guest and blocks on each missing page.
//!
//! Any thread of the target may block, including the one that serves QMP. While the stream is
//! broken, the driver therefore does not wait for QMP, and uses [`oob_monitor`] to make the target
//! listen for a new stream.

use std::os::fd::{FromRawFd, OwnedFd, RawFd};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_model::{Error, Result};
use serde_json::{Value, json};
use tokio::time::{Instant, sleep, timeout};

use super::guest::Guest;
use super::migration::{MigrateMode, POLL_INTERVAL};
use super::run_dir::Marker;
use super::{QemuHypervisor, oob_monitor};
use novacron_driver::{Handle, Observed, Phase, PostCopy, Streams};

/// A process that takes longer than this to respond is assumed to be blocked on a page.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

/// Whether this daemon's processes may use userfaultfd, by either method that QEMU tries: the
/// system call or the device.
pub(super) fn is_allowed() -> bool {
    // SAFETY: the call takes only flags.
    let userfaultfd = unsafe { libc::syscall(libc::SYS_userfaultfd, libc::O_CLOEXEC) };
    let userfaultfd = RawFd::try_from(userfaultfd).ok().filter(|fd| *fd >= 0);
    // SAFETY: the descriptor is new and has no other owner.
    let userfaultfd = userfaultfd.map(|fd| unsafe { OwnedFd::from_raw_fd(fd) });
    userfaultfd.is_some()
        || std::fs::File::options().read(true).write(true).open("/dev/userfaultfd").is_ok()
}

#[async_trait]
impl PostCopy for QemuHypervisor {
    async fn recover_post_copy(&self, handle: &Handle) -> Result<()> {
        let run = &self.guest(handle)?.run;
        run.remove_socket(run.memory())?;
        oob_monitor::exec_oob(run, "migrate-recover", &json!({"uri": run.memory_uri()}))?;

        let listens = async {
            while !run.has(run.memory()) {
                sleep(POLL_INTERVAL).await;
            }
        };
        let not_listening =
            |_| Error::unavailable(format!("guest {} is not listening for a stream", handle.uid));
        timeout(RESPONSE_TIMEOUT, listens).await.map_err(not_listening)
    }
}

impl Guest {
    /// Pauses the guest on the source, and switches its migration to post-copy. The pause is not
    /// left to QEMU: if the stream breaks after its last byte, QEMU 10.0 resumes a guest that it
    /// paused itself, even though the target is running.
    ///
    /// Returns `Ok` without switching if the transfer is about to complete, or has ended.
    pub(super) async fn start_post_copy(&self) -> Result<()> {
        let was_running = self.run_state().await? == "running";
        self.call("stop", Value::Null).await?;

        // Sync the disks first, while a disk failure can still abort the migration safely. A failed
        // sync or query does not return early, because the guest may have to be resumed.
        let sync_result = self.await_mirrors(|job| job.done >= job.total).await;
        let info = self.call("query-migrate", Value::Null).await;

        // The pre-copy may have completed meanwhile, and the guest must not run on both nodes. So
        // it is not resumed if this query fails, or if it has left the state `paused`.
        if self.run_state().await? != "paused" {
            // After `stop`, any other state means that QEMU has reached the final pre-copy pass.
            tracing::debug!(uid = %self.handle.uid, "the migration ends without post-copy");
            return Ok(());
        }

        // The switch needs a transfer that is still running and disks that are in sync. This also
        // writes the marker that keeps any daemon from resuming the guest here after the switch.
        let can_switch = self.prepare_post_copy(info, sync_result);
        if matches!(can_switch, Ok(true)) {
            self.call("migrate-start-postcopy", Value::Null).await?;
        } else if was_running {
            tracing::debug!(
                uid = %self.handle.uid,
                "resuming the guest, because post-copy cannot start"
            );
            self.call("cont", Value::Null).await?;
        }
        can_switch.map(drop)
    }

    /// Marks the guest as the source of a post-copy, if its transfer is still running, and returns
    /// whether it is. `info` is the result of `query-migrate`.
    fn prepare_post_copy(&self, info: Result<Value>, disk_sync: Result<()>) -> Result<bool> {
        let info = info?;
        if !matches!(info["status"].as_str(), Some("setup" | "active")) {
            return Ok(false);
        }
        disk_sync?;

        // The marker comes before the switch, so that no daemon resumes the guest here once it may
        // run on the target.
        self.run.mark(Marker::PostCopySource)?;
        Ok(true)
    }

    pub(super) async fn resume_post_copy(&self) -> Result<Streams> {
        let streams = self.migrate(MigrateMode::ResumePostCopy).await?;

        // Before 9.1, QEMU reports the streams as broken until it has opened the first one.
        let start_time = Instant::now();
        while start_time.elapsed() < RESPONSE_TIMEOUT
            && self.call("query-migrate", Value::Null).await?["status"] == "postcopy-paused"
        {
            sleep(POLL_INTERVAL).await;
        }
        Ok(streams)
    }

    /// Observes the target of a post-copy, which counts as incoming while it does not respond.
    pub(super) async fn observe_partial(self: &Arc<Self>) -> Result<Observed> {
        let query = async {
            // The run state is `running` even when the source is lost.
            let partial = self.call("query-migrate", Value::Null).await?["status"] != "completed";
            let observed = Observed { partial, ..self.query_state().await? };
            if !partial {
                self.run.remove_mark(Marker::Partial);
            }
            Ok(observed)
        };

        timeout(RESPONSE_TIMEOUT, query).await.unwrap_or_else(|_| {
            Ok(Observed {
                phase: Phase::Incoming,
                started: self.run.started(),
                reason: None,
                agent: None,
                transfer: None,
                partial: true,
            })
        })
    }
}
