//! Moves the data of one disk: decides which ranges to copy, reads them within the plan's
//! bandwidth, and stores checkpoints.
//!
//! A checkpoint says that the volume's first bytes equal the source's at some change ID. A pass
//! copies what has changed there, and all the rest. That one rule covers a first pass, a later one,
//! one that was interrupted, and a disk that has grown.

use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes as Chunk;
use futures::TryStreamExt;
use futures::stream::FuturesOrdered;
use novacron_base::Backoff;
use novacron_driver::remote::{Extents, RemoteDisk};
use novacron_model::compute::bulk_import::job::DiskCheckpoint;
use novacron_model::compute::bulk_import::status::{ImportStep, ImportedVm};
use novacron_model::task::Live;
use novacron_model::{BulkImport, Bytes, Name, Result};
use novacron_store::object;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, sleep_until};

use super::disk_writer::{CHUNK, DiskWriter};
use super::job::{Job, is_transient};
use super::ranges::{gaps, split, total, within};

/// The pieces that wait for their host, or are being read or written.
const PIECES_IN_FLIGHT: usize = 8;
const READ_ATTEMPTS: usize = 5;
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(20);
/// How often the progress is shown, and the bandwidth limit is read again.
const REFRESH_INTERVAL: Duration = Duration::from_millis(500);

#[derive(Clone, Copy)]
enum RangeAction {
    /// Read from the source and written to the volume.
    Copy,
    /// Unallocated on the source, so it must read as zeros.
    Clear,
}

/// The work of one pass on one disk.
pub(super) struct Delta {
    /// The length of the part of which only changes are copied.
    pub kept: u64,
    /// In ascending order.
    ranges: Vec<(Range<u64>, RangeAction)>,
    pub to_copy: u64,
}

impl Delta {
    /// Finds the ranges in which a volume at `checkpoint` may differ from the source.
    ///
    /// A checkpoint says that the volume's first bytes equal the source's as of a change ID. Of
    /// these `kept` bytes, only later changes are copied. Of the rest, allocated ranges are copied
    /// and the gaps are zeroed.
    ///
    /// The allocation map comes from changed-block tracking, which can be silently corrupt. So all
    /// of the rest is copied unless `tracking_trusted`: this import enabled the tracking, and no
    /// disk has grown since. The list of changes is used either way; only `--verify` checks it.
    pub async fn since(
        source: &dyn RemoteDisk,
        checkpoint: Option<&DiskCheckpoint>,
        tracking_trusted: bool,
    ) -> Result<Self> {
        let changed = match checkpoint.and_then(|checkpoint| checkpoint.change_id.as_deref()) {
            Some(change_id) => source.changed_since(change_id).await?,
            None => None,
        };
        // `changed` is `None` if the changes are unknown, which makes the checkpoint useless.
        let kept = match checkpoint {
            Some(checkpoint) if changed.is_some() => checkpoint.copied.0.min(source.size()),
            _ => 0,
        };
        let changed = within(changed.unwrap_or_default(), &(0..kept));

        let rest = kept..source.size();
        let allocated = if tracking_trusted && !rest.is_empty() {
            source.allocated().await?
        } else {
            vec![rest.clone()]
        };
        let allocated = within(allocated, &rest);
        let cleared = gaps(&allocated, &rest);
        let copied = [changed, allocated].concat();
        let to_copy = total(&copied);

        let mut ranges: Vec<_> =
            copied.into_iter().map(|range| (range, RangeAction::Copy)).collect();
        ranges.extend(cleared.into_iter().map(|range| (range, RangeAction::Clear)));
        ranges.sort_unstable_by_key(|(range, _)| range.start);
        Ok(Self { kept, ranges, to_copy })
    }

    pub fn everything(size: u64) -> Self {
        Self { kept: 0, ranges: vec![(0..size, RangeAction::Copy)], to_copy: size }
    }

    /// The ranges in pieces of one read. A cleared range needs no read, so it stays whole.
    fn pieces(&self) -> impl Iterator<Item = (Range<u64>, RangeAction)> {
        self.ranges.iter().flat_map(|(range, action)| {
            let size = match action {
                RangeAction::Copy => CHUNK,
                RangeAction::Clear => u64::MAX / 2,
            };
            split(range.clone(), size).map(|piece| (piece, *action))
        })
    }
}

/// The progress and the pace of one pass over all disks of a VM.
pub(super) struct Meter {
    activity: &'static str,
    pub done: u64,
    total: u64,
    /// This VM's share of the plan's bandwidth, in bytes per second.
    rate: Option<u64>,
    /// The permits to read from the source's host.
    permits: Arc<Semaphore>,
    next_read: Instant,
    next_refresh: Instant,
}

impl Meter {
    pub fn new(activity: &'static str, total: u64, permits: Arc<Semaphore>) -> Self {
        let now = Instant::now();
        Self { activity, done: 0, total, rate: None, permits, next_read: now, next_refresh: now }
    }

    /// When a read of this length may begin.
    fn admit(&mut self, job: &dyn TransferJob, length: u64) -> Instant {
        job.refresh_meter(self);
        let cost = self.rate.map_or(0, |rate| length.saturating_mul(1_000_000_000) / rate);
        let start = self.next_read.max(Instant::now());
        self.next_read = start + Duration::from_nanos(cost);
        start
    }

    fn refresh(&mut self, job: &Job) {
        if Instant::now() < self.next_refresh {
            return;
        }
        self.next_refresh = Instant::now() + REFRESH_INTERVAL;

        let live = Live::at(self.activity, self.done.min(self.total), self.total);
        job.node.progress.set(job.report.vm_uid, live);

        let plan = object::by_key::<BulkImport>(&job.node.store.snapshot(), job.key.as_str());
        let Ok(Some(plan)) = plan else { return };
        let is_reading = |entry: &&ImportedVm| {
            matches!(entry.step, ImportStep::Copy | ImportStep::Prepare | ImportStep::FinalCopy)
        };
        let readers = plan.status.vms.iter().filter(is_reading).count().max(1) as u64;
        self.rate = plan.spec.bandwidth.map(|limit| (limit.0 / readers).max(1));
    }
}

/// What a transfer needs from its job.
#[async_trait]
pub(super) trait TransferJob: Send + Sync {
    /// Shows the meter's progress, and updates its bandwidth limit.
    fn refresh_meter(&self, meter: &mut Meter);

    async fn save_checkpoint(
        &mut self,
        disk: &Name,
        change_id: Option<&str>,
        copied: u64,
    ) -> Result<()>;
}

#[async_trait]
impl TransferJob for Job {
    fn refresh_meter(&self, meter: &mut Meter) {
        meter.refresh(self);
    }

    async fn save_checkpoint(
        &mut self,
        disk: &Name,
        change_id: Option<&str>,
        copied: u64,
    ) -> Result<()> {
        set_checkpoint(self, disk, change_id, copied);
        self.save().await
    }
}

/// Copies or zeroes the ranges of `delta`, several at once, within the meter's bandwidth limit.
///
/// With `disk`, it periodically stores a checkpoint under that name, from which an interrupted copy
/// continues. The final flush and checkpoint are left to the caller.
pub(super) async fn copy_ranges(
    job: &mut dyn TransferJob,
    meter: &mut Meter,
    source: &dyn RemoteDisk,
    writer: &DiskWriter<'_>,
    delta: &Delta,
    disk: Option<&Name>,
) -> Result<()> {
    let mut pieces = delta.pieces();
    // Results come in order, so everything before the end of a finished piece has been written.
    let mut in_flight = FuturesOrdered::new();
    let mut next_checkpoint = Instant::now() + CHECKPOINT_INTERVAL;
    let mut is_draining = false;

    loop {
        while !is_draining
            && in_flight.len() < PIECES_IN_FLIGHT
            && let Some((piece, action)) = pieces.next()
        {
            let is_copied = matches!(action, RangeAction::Copy);
            let length = if is_copied { piece.end - piece.start } else { 0 };
            let read_at = meter.admit(job, length);
            let permits = meter.permits.clone();
            in_flight.push_back(async move {
                if is_copied {
                    sleep_until(read_at).await;
                    // The permits limit the concurrent reads from the source's host.
                    let permit = permits.acquire().await;
                    let data = read(source, &piece).await?;
                    drop(permit);
                    writer.write(piece.start, data).await?;
                } else {
                    writer.clear(piece.clone()).await?;
                }
                Ok((piece.end, length))
            });
        }

        let Some((end, length)): Option<(u64, u64)> = in_flight.try_next().await? else { break };
        meter.done += length;
        job.refresh_meter(meter);

        // The stored checkpoint covers `delta.kept` bytes, and a new one must not cover fewer.
        if let Some(disk) = disk
            && end >= delta.kept
            && Instant::now() >= next_checkpoint
        {
            // Finish the pieces in flight first. They are not polled during the flush, and would
            // keep the host's permits from other plans for that long.
            is_draining = !in_flight.is_empty();
            if is_draining {
                continue;
            }

            // Later passes skip what the checkpoint covers, so the data must be durable first.
            writer.disk.flush().await?;
            job.save_checkpoint(disk, source.change_id(), end).await?;
            next_checkpoint = Instant::now() + CHECKPOINT_INTERVAL;
        }
    }
    Ok(())
}

/// Reads a range with retries, so that one broken connection does not end a pass.
async fn read(source: &dyn RemoteDisk, range: &Range<u64>) -> Result<Chunk> {
    let mut backoff = Backoff::new(Duration::from_millis(200), Duration::from_secs(5));
    for _ in 1..READ_ATTEMPTS {
        match source.read(range.clone()).await {
            Err(error) if is_transient(&error) => sleep(backoff.next_delay()).await,
            other => return other,
        }
    }
    source.read(range.clone()).await
}

/// Copies a whole disk of `size` bytes from its export.
pub(super) async fn copy_extents(
    job: &Job,
    meter: &mut Meter,
    mut extents: Extents<'_>,
    writer: &DiskWriter<'_>,
    size: u64,
) -> Result<()> {
    let mut position = 0;
    while let Some((offset, data)) = extents.try_next().await? {
        let length = data.len() as u64;
        let start = meter.admit(job, length);
        if start > Instant::now() {
            sleep_until(start).await;
        }

        // An export leaves out unallocated ranges, where the volume may hold older data.
        writer.clear(position..offset).await?;
        writer.write(offset, data).await?;
        meter.done += length;
        position = offset + length;
    }
    writer.clear(position..size).await
}

/// Makes the next pass copy everything, because something else has written to the volumes.
pub(super) fn discard_checkpoints(job: &mut Job) {
    for disk in job.entry.disks.clone() {
        reset_checkpoint(job, &disk.name);
    }
}

/// Records that the disk's volume may hold anything.
pub(super) fn reset_checkpoint(job: &mut Job, disk: &Name) {
    set_checkpoint(job, disk, None, 0);
}

pub(super) fn set_checkpoint(job: &mut Job, disk: &Name, change_id: Option<&str>, copied: u64) {
    let name = disk.clone();
    let change_id = change_id.map(str::to_owned);
    job.report.disks.retain(|checkpoint| checkpoint.name != *disk);
    job.report.disks.push(DiskCheckpoint { name, change_id, copied: Bytes(copied) });
    job.report.disks.sort_by(|left, right| left.name.cmp(&right.name));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::compute::import::disk_writer::Content;
    use crate::compute::import::mocks::{EmptyVolume, SlowDisk};

    const PERMITS: usize = 4;

    /// Asserts that all permits are free at each checkpoint.
    struct PermitCheck {
        permits: Arc<Semaphore>,
        checkpoints: Vec<u64>,
    }

    #[async_trait]
    impl TransferJob for PermitCheck {
        fn refresh_meter(&self, _: &mut Meter) {}

        async fn save_checkpoint(&mut self, _: &Name, _: Option<&str>, copied: u64) -> Result<()> {
            assert_eq!(self.permits.available_permits(), PERMITS);
            self.checkpoints.push(copied);
            Ok(())
        }
    }

    #[tokio::test(start_paused = true)]
    async fn a_checkpoint_holds_no_read_permit() {
        let source = SlowDisk { locked_until: Instant::now() };
        let delta = Delta::everything(source.size());
        let writer = DiskWriter::new(&EmptyVolume, Content::Zeros);
        let name: Name = "root".parse().unwrap();

        let permits = Arc::new(Semaphore::new(PERMITS));
        let mut meter = Meter::new("copying", delta.to_copy, permits.clone());
        let mut job = PermitCheck { permits, checkpoints: Vec::new() };
        copy_ranges(&mut job, &mut meter, &source, &writer, &delta, Some(&name)).await.unwrap();

        // The copy continues after a checkpoint.
        assert!(job.checkpoints[0] < source.size());
        assert_eq!(meter.done, source.size());
    }
}
