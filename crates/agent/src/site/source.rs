//! Sends a VM's changes to its standby, one cycle after another.

use std::time::Duration;

use bytes::Bytes as Archive;
use futures::future::{BoxFuture, FutureExt, join_all, try_join_all};
use novacron_driver::Handle;
use novacron_driver::backup::{Capture, CaptureDisk, CapturePurpose, DiskLayers};
use novacron_model::site::replicated_vm::{ReplicatedVmRole, ReplicationPoint};
use novacron_model::{Bytes, Error, Result, Time};
use novacron_replication::{
    DiskState, Pass, Plan, Position, Sender, SourceDisk, Status, Transferred, firmware_digest, plan,
};
use tokio::time::{Instant, sleep, sleep_until, timeout_at};
use uuid::Uuid;

use super::{LOCK_INTERVAL, Work, bitmaps, streams};
use crate::backup::disks::Exports;
use crate::backup::driver;
use crate::compute::vm::firmware;
use crate::storage::volume_lock::VolumeLockGuard;

/// Cycles per RPO. The standby's data is then within the RPO even if one cycle fails.
const CYCLES_PER_RPO: u32 = 3;
/// How much old data a capture may keep for each disk. When the guest overwrites more, the capture
/// fails, and the pass is resumed from a new one.
const SCRATCH_LIMIT: Bytes = Bytes::gib(2);
/// Keeps a standby that closes each connection from causing cycles without a pause.
const RECONNECT_DELAY: Duration = Duration::from_secs(1);

/// What a source keeps between cycles. Losing it costs only time.
#[derive(Default)]
pub(super) struct SourceState {
    sender: Option<Sender>,
    /// The point that was made without a guest, and the generation of the volumes' locks then.
    offline_point: Option<(Uuid, u64)>,
    is_capture_released: bool,
}

impl SourceState {
    /// Waits for the next cycle. That begins early if the connection ends, as it does when the other
    /// site takes the VM over. With a long RPO, hours could pass before the node heard of that.
    async fn wait_until(&mut self, due_at: Instant) {
        let Some(sender) = &mut self.sender else { return sleep_until(due_at).await };
        if timeout_at(due_at, sender.closed()).await.is_ok() {
            self.sender = None;
            sleep(RECONNECT_DELAY).await;
        }
    }
}

/// The start of a cycle.
struct Poll {
    status: Status,
    sent_at: Instant,
    time: Time,
}

enum CycleOutcome {
    /// The assignment has changed, or something else wants the volumes.
    Interrupted,
    /// The standby has the rest of an earlier pass, which makes no point on its own.
    Resumed,
    Completed(ReplicationPoint),
}

/// A cycle that has the volumes' locks.
struct Cycle<'a> {
    work: &'a Work<'a>,
    lock: &'a VolumeLockGuard,
    handle: Option<Handle>,
    layers: Vec<DiskLayers>,
}

impl Work<'_> {
    /// Runs one cycle, and waits until the next one is due.
    pub(super) async fn send_changes(&self, state: &mut SourceState) -> Result<()> {
        self.release_leftover_capture(state).await?;

        let started_at = Instant::now();
        if !self.run_cycle(state).await? {
            return Ok(());
        }

        let section = &self.assignment.section;
        if section.role == ReplicatedVmRole::Finishing
            && self.assignment.is_stopped
            && state.offline_point.is_some()
        {
            self.update(|progress| progress.is_done = true);
            return Ok(());
        }

        let interval = Duration::from_secs(section.rpo.0) / CYCLES_PER_RPO;
        self.stop.run_until_cancelled(state.wait_until(started_at + interval)).await;
        Ok(())
    }

    /// A failed cycle, or one of an earlier daemon, may have left a capture in the guest.
    pub(super) async fn release_leftover_capture(&self, state: &mut SourceState) -> Result<()> {
        if !state.is_capture_released {
            self.release_capture().await?;
            state.is_capture_released = true;
        }
        Ok(())
    }

    /// Returns whether the standby has a new point. The connection is kept only after a whole cycle.
    async fn run_cycle(&self, state: &mut SourceState) -> Result<bool> {
        let Some(polled) = self.stop.run_until_cancelled(self.poll(state.sender.take())).await
        else {
            return Ok(false);
        };
        let (mut sender, poll) = polled?;

        // A stopped VM's disks are not read again until something has had the chance to write them.
        let volumes = self.assignment.volume_uids();
        let locks = &self.node.volume_locks;
        let point_id = poll.status.point.as_ref().map(|point| point.id);
        let unchanged =
            point_id.filter(|id| state.offline_point == Some((*id, locks.generation(&volumes))));
        if let Some(id) = unchanged.filter(|_| !volumes.is_empty()) {
            let confirmed = self.stop.run_until_cancelled(sender.confirm_unchanged(id)).await;
            let Some(()) = confirmed.transpose()? else { return Ok(false) };
            self.complete_cycle(&poll, poll.status.point.clone());
            state.sender = Some(sender);
            return Ok(true);
        }

        state.offline_point = None;
        let Some((lock, handle)) = self.lock_disks(&volumes).await? else { return Ok(false) };
        let mut layers = Vec::new();
        for disk in &self.assignment.disks {
            layers.push(disk.layers(self.node, self.key).await?);
        }

        let cycle = Cycle { work: self, lock: &lock, handle, layers };
        let mut closers = Vec::new();
        state.is_capture_released = false;
        let result = cycle.run(&mut sender, &poll, &mut closers).await;
        join_all(closers).await;
        self.release_capture().await?;
        state.is_capture_released = true;

        let point = match result? {
            CycleOutcome::Interrupted => return Ok(false),
            CycleOutcome::Resumed => None,
            CycleOutcome::Completed(point) => Some(point),
        };
        state.sender = Some(sender);
        let Some(point) = point else {
            self.update(super::Progress::clear_failure);
            return Ok(false);
        };

        if cycle.handle.is_none() {
            state.offline_point = Some((point.id, locks.generation(&volumes)));
        }
        self.complete_cycle(&poll, Some(point));
        Ok(true)
    }

    async fn poll(&self, connected: Option<Sender>) -> Result<(Sender, Poll)> {
        let mut sender = match connected {
            Some(sender) => sender,
            None => Sender::new(streams::connect(self.node, &self.assignment.section).await?),
        };

        let sent_at = Instant::now();
        let time = self.node.now();
        let status = sender.poll().await?;
        self.update(|progress| progress.observe_status(&status, time));
        Ok((sender, Poll { status, sent_at, time }))
    }

    fn complete_cycle(&self, poll: &Poll, point: Option<ReplicationPoint>) {
        let point = point.map(|point| ReplicationPoint { captured_at: poll.time, ..point });
        self.update(|progress| progress.complete_cycle(point, poll.sent_at));
    }

    /// Locks the volumes, and finds the guest. Returns `None` if the assignment changes first.
    async fn lock_disks(
        &self,
        volumes: &[Uuid],
    ) -> Result<Option<(VolumeLockGuard, Option<Handle>)>> {
        loop {
            let Some(lock) = self.lock(volumes).await else { return Ok(None) };
            let handle = self.node.config.hypervisor.find(self.assignment.vm.meta.uid).await?;

            // A backup that began with a guest may still be opening the files.
            let locks = &self.node.volume_locks;
            if handle.is_some() || !volumes.iter().any(|uid| locks.is_locked_exclusively(*uid)) {
                return Ok(Some((lock, handle)));
            }
            drop(lock);
            sleep(LOCK_INTERVAL).await;
        }
    }

    /// Removes the bitmaps of a VM that leaves its replication. One that stays costs only memory.
    pub(super) async fn end(&self) -> Result<()> {
        let Some((_lock, handle)) = self.lock_disks(&self.assignment.volume_uids()).await? else {
            return Ok(());
        };
        self.release_capture().await?;

        for disk in &self.assignment.disks {
            let removed = async {
                let layers = disk.layers(self.node, self.key).await?;
                bitmaps::retain(driver(self.node)?, handle.as_ref(), &disk.name, &layers, &[]).await
            };
            if let Err(error) = removed.await {
                tracing::warn!(%error, disk = disk.name, "cannot remove the bitmaps of replication");
            }
        }
        self.update(|progress| progress.is_done = true);
        Ok(())
    }
}

impl Cycle<'_> {
    /// The caller must await the `closers` that this adds, and release the capture.
    async fn run(
        &self,
        sender: &mut Sender,
        poll: &Poll,
        closers: &mut Vec<BoxFuture<'static, ()>>,
    ) -> Result<CycleOutcome> {
        let work = self.work;
        let status = &poll.status;
        let disks = self.inspect_disks(status).await?;
        let digest = self.read_firmware().await?.as_deref().map(firmware_digest);

        let (pass, resume_at) = match plan(status, &disks, digest.as_deref(), Uuid::now_v7()) {
            Plan::Unchanged(id) => {
                let confirmed = work.while_locked(self.lock, sender.confirm_unchanged(id)).await;
                let point = confirmed.transpose()?.and(status.point.clone());
                return Ok(point.map_or(CycleOutcome::Interrupted, CycleOutcome::Completed));
            }
            Plan::Begin(pass) => (pass, None),
            Plan::Resume(pass, position) => (pass, Some(position)),
        };
        for disk in pass.disks.iter().filter(|disk| disk.is_compared() && resume_at.is_none()) {
            tracing::debug!(disk = disk.name, "comparing a disk that has no dirty bitmap");
        }

        // The steps of a capture are not dropped, because they change the guest's block graph.
        let driver = driver(work.node)?;
        let capture = self.capture_request(&pass, resume_at);
        driver.prepare(&capture).await?;
        driver.capture(&capture).await?;
        let archive = self.read_firmware().await?;
        let mut exports = Vec::new();
        for export in driver.export(&capture).await? {
            let (export, close) = Exports::split(export);
            closers.push(close);
            exports.push(export);
        }

        let old_digest = status.point.as_ref().and_then(|point| point.firmware.clone());
        let digest = archive.as_deref().map(firmware_digest).or_else(|| old_digest.clone());
        let archive = archive.filter(|_| digest != old_digest && resume_at.is_none());

        // The sender releases the capture once it has read the disks. That must run to its end,
        // also if the sender is dropped meanwhile.
        let release = work.release_capture().shared();
        let send = self.send(sender, &pass, resume_at, exports, archive, release.clone());
        let result = work.while_locked(self.lock, send).await;
        release.await?;

        let Some(Transferred(bytes)) = result.transpose()? else {
            return Ok(CycleOutcome::Interrupted);
        };
        work.update(|progress| progress.transferred_bytes += bytes);

        let disks = pass.disks.into_iter().map(|disk| (disk.name, disk.size)).collect();
        let point =
            ReplicationPoint { id: pass.id, captured_at: poll.time, disks, firmware: digest };
        Ok(if resume_at.is_some() { CycleOutcome::Resumed } else { CycleOutcome::Completed(point) })
    }

    /// Also removes the bitmaps that the standby no longer needs.
    async fn inspect_disks(&self, status: &Status) -> Result<Vec<DiskState>> {
        let driver = driver(self.work.node)?;
        let needed = status.needed_bitmaps();

        let mut disks = Vec::new();
        for (disk, layers) in self.work.assignment.disks.iter().zip(&self.layers) {
            let bitmaps =
                bitmaps::retain(driver, self.handle.as_ref(), &disk.name, layers, &needed).await?;
            disks.push(DiskState {
                name: disk.name.clone(),
                size: disk.size(),
                is_encrypted: disk.volume.spec.is_encrypted(),
                bitmaps,
            });
        }
        Ok(disks)
    }

    async fn read_firmware(&self) -> Result<Option<Archive>> {
        let Work { node, key, assignment, .. } = self.work;
        let from_snapshot = None;
        let state = node.store.snapshot();
        let archive =
            firmware::for_export(node, &state, key, &assignment.vm, from_snapshot).await?;
        Ok(archive.map(Archive::from))
    }

    fn capture_request(&self, pass: &Pass, resume_at: Option<Position>) -> Capture {
        let mut disks = Vec::new();
        for (disk, layers) in pass.disks.iter().zip(&self.layers) {
            let base = pass.base.filter(|_| !disk.is_compared());
            disks.push(CaptureDisk {
                layers: layers.clone(),
                size: Bytes(disk.size),
                base_bitmap: base.map(|base| bitmaps::name(base, &disk.name)),
                new_bitmap: resume_at.is_none().then(|| bitmaps::name(pass.id, &disk.name)),
            });
        }

        Capture {
            vm: self.work.assignment.vm.meta.uid,
            purpose: CapturePurpose::Replication,
            handle: self.handle.clone(),
            disks,
            scratch_limit: Some(SCRATCH_LIMIT),
        }
    }

    async fn send(
        &self,
        sender: &mut Sender,
        pass: &Pass,
        resume_at: Option<Position>,
        exports: Vec<Exports>,
        archive: Option<Archive>,
        release: impl Future<Output = Result<()>>,
    ) -> Result<Transferred> {
        // All disks connect at once, because `qemu-nbd` drops a client that is slow to begin.
        let captured = try_join_all(exports.into_iter().map(Exports::connect)).await;
        let captured = captured.map_err(|error| Error::unavailable(error.message))?;
        let disks =
            captured.into_iter().map(|disk| SourceDisk { source: disk.source, dirty: disk.dirty });

        let work = self.work;
        let throttle = work.node.site_replication.throttle(&work.assignment.section);
        sender.send(pass, resume_at, disks.collect(), archive, &throttle, release).await
    }
}
