//! The `migration` capability. QEMU migrates through a socket in its own directory, which only the
//! daemon can access.
//!
//! With a return path, the source completes only after the target has loaded everything. The source
//! owns the disks until the target is resumed (`late-block-activate`).

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_base::task::spawn;
use novacron_model::compute::vm::{MigrationMethod, MigrationStats};
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::units::Bytes;
use novacron_model::{Code, Error, Result};
use serde_json::{Value, json};
use tokio::net::UnixListener;
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::guest::Guest;
use super::mirror::Job;
use super::qmp::items;
use super::run_dir::{Marker, OutgoingMigration, io_failed};
use super::{QemuHypervisor, oob_monitor};
use novacron_driver::migration::post_copy_source_cannot_resume;
use novacron_driver::{
    Duplex, Handle, MemoryStream, Migration, MigrationParams, MigrationProgress, Mirror, Streams,
    TransferState,
};

/// Effectively unlimited, in bytes per second. QEMU's default is meant for shared links.
pub(super) const BANDWIDTH: u64 = 100 << 30;
/// How long a cancelled transfer may take to stop.
pub(super) const CANCEL_TIMEOUT: Duration = Duration::from_secs(30);
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(10);
/// After this many pre-copy passes, the downtime limit is raised to its maximum.
const SHORT_PASSES: u64 = 5;
/// Pages sampled per GiB to measure the dirty rate (QEMU's maximum). Each is sampled twice.
const SAMPLES: u64 = 4096;
/// Short sampling periods, in milliseconds. A high rate is measured again over a longer period,
/// because the guest may be dirtying the same pages repeatedly.
const SHORT_SAMPLES_MS: [u64; 2] = [50, 200];
const LONG_SAMPLE: Duration = Duration::from_secs(1);
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(10);
/// Sampling is unreliable for smaller guests; they are assumed to dirty all their memory.
const SAMPLED_FROM: u64 = 128 << 20;

/// What a `migrate` command does.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum MigrateMode {
    Start,
    /// Continues a post-copy whose stream has broken.
    ResumePostCopy,
}

#[async_trait]
impl Migration for QemuHypervisor {
    async fn measure_dirty_rate(&self, handle: &Handle, threshold: Bytes) -> Result<Bytes> {
        let guest = self.guest(handle)?;
        let size = guest.call("query-memory-size-summary", Value::Null).await?;
        let size = size["base-memory"].as_u64().unwrap_or(0);
        if size < SAMPLED_FROM {
            return Ok(Bytes(size));
        }

        for period in SHORT_SAMPLES_MS.map(Duration::from_millis) {
            let dirty_rate = guest.measure_dirty_rate_within(period).await?;
            if dirty_rate <= threshold {
                return Ok(dirty_rate);
            }
        }
        guest.measure_dirty_rate_within(LONG_SAMPLE).await
    }

    async fn mirror(&self, handle: &Handle, id: Uuid, disk: &DiskSource) -> Result<Mirror> {
        self.guest(handle)?.mirror(id, disk).await
    }

    async fn export_disk(&self, handle: &Handle, disk: &DiskSource) -> Result<Box<dyn Duplex>> {
        self.guest(handle)?.export_disk(disk).await
    }

    /// Starts the transfer of a guest's memory, and returns the connections that QEMU opens for it.
    /// A background task drives the transfer to its end.
    async fn send(&self, handle: &Handle, params: &MigrationParams) -> Result<Streams> {
        let guest = self.guest(handle)?;
        // Both sides need the same device layout. This refuses a guest whose disks or PCI ports
        // differ from those that the target would create.
        guest.check_as_started()?;

        // The attempt is recorded in the run directory, where a restarted daemon finds it. Until
        // QEMU has accepted `migrate`, its status is that of an earlier attempt. `is_pending` keeps
        // that status from being reported as the failure of this one.
        guest.run.mark_sending(OutgoingMigration { id: params.id, is_pending: true })?;

        // The caller has started a mirror job for each disk that moves. From now on they write to
        // both sides at once, so that little is left to copy during the downtime.
        let mirrors = guest.mirrors().await?;
        for job in &mirrors {
            guest.synchronize_job(&job.id).await;
        }
        let with_disks = !mirrors.is_empty();

        guest.configure_outgoing(params, with_disks).await?;
        let streams = guest.migrate(MigrateMode::Start).await?;
        guest.run.mark_sending(OutgoingMigration { id: params.id, is_pending: false })?;
        tracing::debug!(
            uid = %guest.handle.uid,
            method = ?params.method,
            mirrors = mirrors.len(),
            "started the memory transfer"
        );

        let drive = guest.drive_migration(params.max_downtime, with_disks);
        // The span covers the transfer. The commands that poll it are left out.
        let span = novacron_trace::Span::child("qmp: transfer the guest");
        let drive = futures::FutureExt::inspect(drive, move |()| drop(span));
        spawn(self.shared.stop.clone().run_until_cancelled_owned(drive));
        Ok(streams)
    }

    async fn receive(&self, handle: &Handle, method: MigrationMethod) -> Result<()> {
        let guest = self.guest(handle)?;
        guest.configure_migration(method, &[("late-block-activate", true)], json!({})).await?;

        if method.post_copy {
            guest.run.mark(Marker::Partial)?;
            oob_monitor::open(&guest.run)?;
        }

        guest.call("migrate-incoming", json!({"uri": guest.run.memory_uri()})).await.map(drop)
    }

    async fn connect_incoming(&self, handle: &Handle) -> Result<MemoryStream> {
        let guest = self.guest(handle)?;
        let failed = |error| io_failed("connect to QEMU in", guest.run.path(), &error);
        let stream = guest.run.connect(guest.run.memory()).await.map_err(failed)?;

        // A symlink here could point to any socket on the host, whose server would trust the data
        // as coming from root.
        let peer_pid = stream.peer_cred().map_err(failed)?.pid();
        if peer_pid != i32::try_from(handle.pid).ok() {
            return Err(Error::conflict(format!(
                "the migration socket of guest {} belongs to another process",
                handle.uid
            )));
        }
        Ok(MemoryStream::Left(stream))
    }

    async fn start_post_copy(&self, handle: &Handle) -> Result<()> {
        self.guest(handle)?.start_post_copy().await
    }

    async fn resume_post_copy(&self, handle: &Handle) -> Result<Streams> {
        self.guest(handle)?.resume_post_copy().await
    }

    async fn roll_back(&self, handle: &Handle, paused: bool) -> Result<()> {
        let guest = self.guest(handle)?;
        // The guest may have run on the target, so this copy of it must never run again.
        if guest.run.is_marked(Marker::PostCopySource)? {
            return Err(post_copy_source_cannot_resume(handle));
        }

        let run_state = guest.cancel_migration().await?;
        guest.drop_mirrors().await?;
        // The attempt may have begun before the guest handled the event of its last load.
        guest.deliver_generation_event().await;

        if run_state == "postmigrate" {
            tracing::debug!(
                uid = %guest.handle.uid,
                paused,
                "taking the guest back after a complete transfer"
            );
            guest.call("cont", Value::Null).await?;
            if paused {
                // Without the `cont` above, the paused guest could not be migrated again.
                guest.call("stop", Value::Null).await?;
            }
        }
        Ok(())
    }
}

impl Guest {
    /// Sets the capabilities and limits of an outgoing migration.
    async fn configure_outgoing(&self, params: &MigrationParams, with_disks: bool) -> Result<()> {
        let has_bitmaps = self.remove_inconsistent_bitmaps().await?;
        let capabilities = [
            ("return-path", true),
            ("auto-converge", params.auto_converge),
            // The mirrors must complete before the last of the memory is sent.
            ("pause-before-switchover", with_disks),
            // Only a shared qcow2 file could hand its bitmaps over by itself.
            ("dirty-bitmaps", has_bitmaps),
        ];

        let bandwidth = params.bandwidth.map_or(BANDWIDTH, |limit| limit.0.min(BANDWIDTH));
        let limits = json!({
            "block-bitmap-mapping": self.bitmap_mapping().await?,
            "downtime-limit": millis(params.downtime),
            "max-bandwidth": bandwidth,
            "max-postcopy-bandwidth": bandwidth,
        });
        self.configure_migration(params.method, &capabilities, limits).await?;

        // An earlier attempt may have set it.
        self.set_switchover_bandwidth(0).await;
        Ok(())
    }

    /// Cancels the transfer, if one is active. Returns the run state once it has ended.
    async fn cancel_migration(&self) -> Result<String> {
        let start_time = Instant::now();
        loop {
            let info = self.call("query-migrate", Value::Null).await?;
            let run_state = self.run_state().await?;
            if !is_active(&info, &run_state) {
                return Ok(run_state);
            }

            if start_time.elapsed() > CANCEL_TIMEOUT {
                let message = format!("guest {} is still being migrated", self.handle.uid);
                return Err(Error::new(Code::Timeout, message));
            }
            self.call("migrate_cancel", Value::Null).await?;
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Starts or resumes an outgoing migration, and returns the connections that QEMU opens for it.
    pub(super) async fn migrate(&self, mode: MigrateMode) -> Result<Streams> {
        let listener = self.run.listen_for_memory()?;
        let listener =
            listener.set_nonblocking(true).and_then(|()| UnixListener::from_std(listener));
        let listener = listener.map_err(|error| io_failed("listen in", self.run.path(), &error))?;

        let resume = mode == MigrateMode::ResumePostCopy;
        if !resume {
            self.delay_generation_event().await?;
        }
        self.call("migrate", json!({"uri": self.run.memory_uri(), "resume": resume})).await?;

        // If `accept` fails, the listener and the stream are closed, and QEMU reports the error.
        Ok(Box::pin(futures::stream::unfold(listener, async |listener| {
            let stream = MemoryStream::Left(listener.accept().await.ok()?.0);
            Some((stream, listener))
        })))
    }

    /// Drives a transfer to completion. A memory-only transfer also completes without this task.
    async fn drive_migration(self: Arc<Self>, max_downtime: Duration, with_disks: bool) {
        let Err(error) = self.try_drive_migration(max_downtime).await else { return };
        if !with_disks {
            tracing::debug!(uid = %self.handle.uid, %error, "the memory transfer is left to QEMU");
            return;
        }

        // If the cancel fails, the process has exited or the caller will roll the migration back.
        if self.call("migrate_cancel", Value::Null).await.is_ok() {
            tracing::warn!(uid = %self.handle.uid, %error, "migration cancelled");
        }
    }

    /// Polls a pre-copy until its switchover or its end, and completes the disk mirrors at the
    /// switchover. The transfer starts with a short downtime limit, which is raised to
    /// `max_downtime` if it has not converged after [`SHORT_PASSES`] passes over the memory.
    ///
    /// A failed or cancelled migration is no error here: `transfer_progress` reports it.
    async fn try_drive_migration(&self, max_downtime: Duration) -> Result<()> {
        let mut events = self.events.subscribe();
        let mut uses_short_downtime = true;
        let mut allows_for_bitmaps = false;

        loop {
            let info = self.call("query-migrate", Value::Null).await?;
            let passes = info["ram"]["dirty-sync-count"].as_u64().unwrap_or(0);
            match info["status"].as_str() {
                // QEMU waits in this state, with the guest paused, only if disks are mirrored.
                Some("pre-switchover") => {
                    // The disks must be consistent with the last of the memory.
                    self.complete_mirrors().await?;
                    let from = json!({"state": "pre-switchover"});
                    return self.call("migrate-continue", from).await.map(drop);
                }
                None | Some("none" | "completed" | "failed" | "cancelled") => return Ok(()),
                Some(status) if status.starts_with("postcopy") => return Ok(()),
                // All memory is sent, but QEMU overestimates the size of the disks' dirty bitmaps
                // and may never switch over. Its limits are raised once, so that the bitmaps fit.
                Some("active") if !allows_for_bitmaps && info["ram"]["remaining"] == 0 => {
                    self.allow_for_bitmaps(&info, max_downtime).await?;
                    allows_for_bitmaps = true;
                }
                // The first limit is too short: the guest dirties memory faster than was measured.
                Some(_) if uses_short_downtime && passes > SHORT_PASSES => {
                    let limit = json!({"downtime-limit": millis(max_downtime)});
                    self.call("migrate-set-parameters", limit).await?;
                    uses_short_downtime = false;
                    tracing::info!(
                        uid = %self.handle.uid,
                        passes,
                        downtime_ms = millis(max_downtime),
                        "raised the migration's downtime limit"
                    );
                }
                // An event signals the next step; the timeout covers a missed event.
                Some(_) => drop(timeout(POLL_INTERVAL * 10, events.recv()).await),
            }
        }
    }

    /// Measures the dirty rate in bytes per second from two samples taken `time` apart.
    async fn measure_dirty_rate_within(&self, time: Duration) -> Result<Bytes> {
        let precise = json!({
            "calc-time": millis(time), "calc-time-unit": "millisecond", "sample-pages": SAMPLES,
        });
        if self.call("calc-dirty-rate", precise).await.is_err() {
            // QEMU before 8.2 supports only whole seconds. The call is rejected while another
            // measurement is running, whose result serves just as well.
            let whole = json!({"calc-time": 1, "sample-pages": SAMPLES});
            let _ = self.call("calc-dirty-rate", whole).await;
        }

        let start_time = Instant::now();
        sleep(time).await;
        while start_time.elapsed() < SAMPLE_TIMEOUT {
            let info = self.call("query-dirty-rate", Value::Null).await?;
            if info["status"] == "measured"
                && let Some(mebibytes) = info["dirty-rate"].as_u64()
            {
                return Ok(Bytes::mib(mebibytes));
            }
            sleep(POLL_INTERVAL / 4).await;
        }
        Err(Error::new(Code::Timeout, "QEMU did not report the guest's dirty rate"))
    }

    /// Fails if disks were hot-plugged, because source and target need the same device layout.
    pub(super) fn check_as_started(&self) -> Result<()> {
        if self.run.is_marked(Marker::DisksChanged)? {
            let message = "the guest's disks have changed since it was started";
            return Err(Error::unsupported(message).hint("restart the VM, then migrate it"));
        }
        Ok(())
    }

    /// Sets the migration capabilities and parameters of `method`, and those that the caller adds.
    ///
    /// Unused options are turned off, because QEMU retains those of an earlier incoming migration.
    pub(super) async fn configure_migration(
        &self,
        method: MigrationMethod,
        extra_capabilities: &[(&str, bool)],
        mut parameters: Value,
    ) -> Result<()> {
        let method_capabilities = [
            ("events", true),
            ("multifd", method.channels > 0),
            ("postcopy-ram", method.post_copy),
            // Pages that the guest is blocked on must not queue behind the background transfer.
            ("postcopy-preempt", method.post_copy),
        ];
        let to_json = |(name, on): &(&str, bool)| json!({"capability": name, "state": on});
        let mut capabilities: Vec<Value> =
            method_capabilities.iter().chain(extra_capabilities).map(to_json).collect();

        // QEMU before 7.1 does not know `postcopy-preempt`, so it is left out there. The control
        // plane allows a post-copy only if both nodes have it or both lack it.
        let known = self.call("query-migrate-capabilities", Value::Null).await?;
        let is_preempt = |entry: &Value| entry["capability"] == "postcopy-preempt";
        if !items(&known).any(is_preempt) {
            capabilities.retain(|entry| !is_preempt(entry));
        }
        self.call("migrate-set-capabilities", json!({"capabilities": capabilities})).await?;

        // QEMU refuses zero channels, even if multifd is off.
        parameters["multifd-channels"] = method.channels.max(1).into();
        parameters["multifd-compression"] = if method.compressed { "zstd" } else { "none" }.into();
        self.call("migrate-set-parameters", parameters).await.map(drop)
    }
}

pub(super) fn millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX)
}

/// Whether a migration is active. `info` must be queried before `run_state`: the guest reaches its
/// final run state shortly after the transfer completes.
fn is_active(info: &Value, run_state: &str) -> bool {
    match info["status"].as_str() {
        None | Some("none" | "failed" | "cancelled") => false,
        Some("completed") => run_state == "finish-migrate",
        Some(_) => true,
    }
}

/// Derives the state of a transfer from `query-migrate`, the run state and the disk mirror jobs.
fn transfer_state(
    migration: OutgoingMigration,
    info: &Value,
    run_state: &str,
    mirrors: &[Job],
) -> TransferState {
    let mirror_error = mirrors.iter().find_map(|job| job.error.as_ref());
    match info["status"].as_str() {
        // Post-copy takes precedence over any failure, because it cannot be rolled back.
        Some(status) if status.starts_with("postcopy") => {
            TransferState::PostCopy { broken: status == "postcopy-paused" }
        }
        _ if let Some(why) = mirror_error => {
            TransferState::Failed(format!("a disk could not be copied: {why}"))
        }
        _ if is_active(info, run_state) => TransferState::Active,
        // A guest that was migrated here, or resumed by a rollback, also reports `completed`.
        Some("completed") if run_state == "postmigrate" => TransferState::Done,
        // The memory transfer has not started, so QEMU's status is that of an earlier attempt.
        _ if migration.is_pending => {
            TransferState::Disks { in_sync: mirrors.iter().all(|job| job.ready) }
        }
        _ => {
            let why = info["error-desc"].as_str().unwrap_or("the transfer was interrupted");
            TransferState::Failed(why.to_owned())
        }
    }
}

/// Computes migration progress from `query-migrate` and the disk mirror jobs. Pure.
pub(super) fn transfer_progress(
    migration: OutgoingMigration,
    info: &Value,
    run_state: &str,
    mirrors: &[Job],
) -> MigrationProgress {
    let id = migration.id;
    let state = transfer_state(migration, info, run_state, mirrors);

    // Until the memory transfer starts, the progress is that of the disks.
    if let TransferState::Disks { .. } = state {
        let done: u64 = mirrors.iter().map(|job| job.done.0).sum();
        let total: u64 = mirrors.iter().map(|job| job.total.0).sum();
        let statistics = MigrationStats { bytes: Bytes(done), ..MigrationStats::default() };
        let remaining = Bytes(total.saturating_sub(done));
        return MigrationProgress { id, state, statistics, remaining, mirrors: mirrors.len() };
    }

    let number = |value: &Value| value.as_u64().unwrap_or(0);
    let ram = &info["ram"];
    let statistics = MigrationStats {
        total_ms: number(&info["total-time"]),
        downtime_ms: number(&info["downtime"]),
        bytes: Bytes(number(&ram["transferred"])),
        passes: number(&ram["dirty-sync-count"]),
    };
    let remaining = Bytes(number(&ram["remaining"]));
    MigrationProgress { id, state, statistics, remaining, mirrors: mirrors.len() }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn state(status: &str, run_state: &str) -> TransferState {
        let migration = OutgoingMigration { id: Uuid::nil(), is_pending: false };
        transfer_progress(migration, &json!({"status": status}), run_state, &[]).state
    }

    #[test]
    fn disks_sync_before_memory_transfer() {
        let job = |status: &str, error: Option<&str>| {
            Job::of(&json!({"id": "mirror-disk0", "status": status, "error": error}))
        };
        let state = |status: &str, jobs: &[Job]| {
            let migration = OutgoingMigration { id: Uuid::nil(), is_pending: true };
            // The status is left over from an earlier migration that was rolled back.
            transfer_progress(migration, &json!({"status": status}), "running", jobs).state
        };
        let [copying, ready] = ["running", "ready"].map(|status| job(status, None));
        let jobs = [ready, copying];
        assert_eq!(state("cancelled", &jobs), TransferState::Disks { in_sync: false });
        assert_eq!(state("completed", &jobs[..1]), TransferState::Disks { in_sync: true });
        assert_eq!(state("active", &jobs[..1]), TransferState::Active);
        let full = [job("concluded", Some("No space left on device"))];
        for status in ["none", "active"] {
            assert!(matches!(state(status, &full), TransferState::Failed(_)));
        }
    }

    #[test]
    fn transfer_is_done_only_in_postmigrate_state() {
        assert_eq!(state("active", "running"), TransferState::Active);
        assert_eq!(state("device", "finish-migrate"), TransferState::Active);
        assert_eq!(state("completed", "finish-migrate"), TransferState::Active, "not finished yet");
        assert_eq!(state("completed", "postmigrate"), TransferState::Done);
        for rolled_back in ["running", "paused"] {
            assert!(matches!(state("completed", rolled_back), TransferState::Failed(_)));
        }
        assert!(matches!(state("cancelled", "running"), TransferState::Failed(_)));
        assert!(matches!(state("none", "running"), TransferState::Failed(_)), "never started");
    }
}
