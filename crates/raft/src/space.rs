//! Disk space management: preallocates the next segment, keeps a reserve for a full disk, and
//! monitors free space.
//!
//! The reserve has two parts. Its *headroom* is space that the store keeps from guests' disks on
//! the same file system, and uses for all writes. The rest is only for deletions.
//!
//! ```text
//!  normal ──free space and headroom used up──▶ full: only deletions are accepted,
//!    ▲                                          the reserve shrinks as they need space
//!    └──────space freed, reserve refilled───────┘
//! ```

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::JoinHandle;
use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};

use crate::Options;
use crate::disk::{Disk, DiskFile, is_full, read_all};

const SPARE: &str = "log-spare";
const SPARE_TEMPORARY: &str = "log-spare.new";
const RESERVE: &str = "reserve";
/// The smallest amount of the reserve that is released, in bytes.
const STEP: u64 = 16 << 10;
/// Headroom is taken only from a disk with this many times as much free space.
const HEADROOM_DIVISOR: u64 = 16;
/// How often free space is checked.
const PERIOD: Duration = Duration::from_secs(1);

/// The space accounting of the store's disk.
pub struct Space {
    disk: Arc<dyn Disk>,
    segment_bytes: u64,
    reserve_bytes: u64,
    headroom_bytes: u64,
    low_water_bytes: u64,
    files: Mutex<Files>,
    full: AtomicBool,
    free: AtomicU64,
}

struct Files {
    /// Whether the spare segment is ready.
    spare: bool,
    /// The reserve's current size in bytes.
    reserve: u64,
    /// The largest size that the reserve has had.
    largest_reserve: u64,
    wake: Option<Sender<()>>,
}

impl Space {
    /// Takes over the spare segment and the reserve of the last run, and refills the reserve. The
    /// spare is the log's next segment, filled with zeros in advance. The reserve is a file that
    /// holds space for the time when the disk is full.
    pub fn open(disk: Arc<dyn Disk>, options: &Options) -> io::Result<Arc<Self>> {
        // Free the space of a spare that the last run did not finish. A failed removal is harmless,
        // because the next spare overwrites the file.
        let _ = disk.remove(SPARE_TEMPORARY);

        // A missing or unreadable reserve counts as empty, and is created again below.
        let reserve = disk.open(RESERVE).and_then(|file| file.len()).unwrap_or(0);

        // Recovery relies on the unused part of a segment being zero. A crash can leave the spare
        // partly written, and such a spare is not used, even if its removal fails.
        let has_spare = has_zeroed_spare(&*disk, options.segment_bytes);
        if !has_spare {
            let _ = disk.remove(SPARE);
        }

        let space = Self {
            disk,
            segment_bytes: options.segment_bytes,
            reserve_bytes: options.reserve_bytes,
            headroom_bytes: options.headroom_bytes,
            low_water_bytes: options.low_water_bytes,
            files: Mutex::new(Files {
                spare: has_spare,
                reserve,
                largest_reserve: reserve,
                wake: None,
            }),
            full: AtomicBool::new(false),
            free: AtomicU64::new(0),
        };
        space.refill_and_measure(&mut space.lock(), space.reserve_bytes)?;
        Ok(Arc::new(space))
    }

    /// Starts the thread that maintains the spare segment and the reserve; it exits after
    /// [`Space::stop`]. On a simulated disk both are maintained on demand.
    pub fn start_maintenance(self: &Arc<Self>) -> io::Result<Option<JoinHandle<()>>> {
        if self.disk.delay().is_some() {
            self.maintain();
            return Ok(None);
        }

        let (wake, woken) = channel();
        self.lock().wake = Some(wake);

        let space = Arc::downgrade(self);
        let run = move |woken: Receiver<()>| loop {
            let Some(space) = space.upgrade() else { return };
            space.maintain();
            drop(space);
            if woken.recv_timeout(PERIOD) == Err(RecvTimeoutError::Disconnected) {
                return;
            }
        };
        std::thread::Builder::new()
            .name("store-space".to_owned())
            .spawn(move || run(woken))
            .map(Some)
    }

    pub fn stop(&self) {
        self.lock().wake = None;
    }

    /// Whether only the reserve is left.
    pub fn is_full(&self) -> bool {
        self.full.load(Ordering::Relaxed)
    }

    /// Free bytes excluding the reserve, as last measured.
    pub fn free_bytes(&self) -> u64 {
        self.free.load(Ordering::Relaxed)
    }

    /// Whether deletions can still be accepted, because the log's share of the reserve is intact.
    pub fn can_free(&self) -> bool {
        let files = self.lock();
        !self.is_full() || files.reserve >= self.log_share(files.spare)
    }

    /// The part of the reserve that the log may need for a new segment and for `meta`.
    fn log_share(&self, has_spare: bool) -> u64 {
        if has_spare { STEP } else { STEP + self.segment_bytes }
    }

    /// A zero-filled file for the next segment, and its size; [`Space::name_segment`] names it.
    pub fn next_segment(&self, needed: u64) -> io::Result<(Arc<dyn DiskFile>, u64)> {
        let mut files = self.lock();
        if needed <= self.segment_bytes && files.spare {
            return Ok((self.disk.open(SPARE)?, self.segment_bytes));
        }

        let bytes = needed.next_multiple_of(4096).max(self.segment_bytes);
        self.make_spare(&mut files, bytes)?;
        Ok((self.disk.open(SPARE)?, bytes))
    }

    /// Durably renames the file from [`Space::next_segment`].
    pub fn name_segment(&self, name: &str) -> io::Result<()> {
        let mut files = self.lock();
        self.disk.rename(SPARE, name)?;
        files.spare = false;
        self.disk.sync_names()?;

        if let Some(wake) = &files.wake {
            let _ = wake.send(());
        }
        Ok(())
    }

    /// Releases a little of the reserve for the log; `false` if nothing is left.
    pub fn release(&self) -> bool {
        self.shrink_reserve(&mut self.lock(), STEP, 0)
    }

    /// Releases part of the reserve for a snapshot; `false` if only the log's share is left.
    pub fn release_for_snapshot(&self) -> bool {
        let mut files = self.lock();
        let keep = self.log_share(false) + self.segment_bytes;
        self.shrink_reserve(&mut files, self.segment_bytes, keep)
    }

    /// Takes back the space of files that the store has removed, before guests can use it.
    pub fn refresh(&self) {
        let mut files = self.lock();
        let target = files.largest_reserve.max(self.reserve_bytes);
        self.refill_or_warn(&mut files, target);
    }

    fn maintain(&self) {
        let mut files = self.lock();
        if !files.spare
            && let Err(error) = self.make_spare(&mut files, self.segment_bytes)
        {
            tracing::warn!(%error, "the store cannot create its next log segment");
        }

        // Space that an operator has freed goes to the paused guests first.
        self.refill_or_warn(&mut files, self.reserve_bytes);
    }

    fn refill_or_warn(&self, files: &mut Files, target: u64) {
        if let Err(error) = self.refill_and_measure(files, target) {
            tracing::warn!(%error, "the store cannot measure free disk space");
        }
    }

    /// Measures free space, refills the reserve to at least `target`, and updates the full flag.
    fn refill_and_measure(&self, files: &mut Files, target: u64) -> io::Result<()> {
        let free = self.disk.free_bytes()?;
        let has_plenty = free / HEADROOM_DIVISOR >= self.headroom_bytes;
        let target = if has_plenty { self.reserve_bytes + self.headroom_bytes } else { target };
        let added = self.refill(files, target, free)?;
        let free = free.saturating_sub(added);
        self.free.store(free, Ordering::Relaxed);

        let full = match files.reserve.checked_sub(self.reserve_bytes) {
            Some(headroom) => free.saturating_add(headroom) < self.low_water_bytes,
            // The part for deletions is incomplete.
            None => true,
        };
        self.set_full(full, free);
        Ok(())
    }

    /// Refills the reserve as far as space allows; returns the bytes added.
    fn refill(&self, files: &mut Files, target: u64, free: u64) -> io::Result<u64> {
        let missing = target.saturating_sub(files.reserve);
        let more = if missing <= free { missing } else { free / STEP * STEP };
        if more == 0 {
            return Ok(0);
        }

        let file = match files.reserve {
            0 => self.disk.create(RESERVE)?,
            _ => self.disk.open(RESERVE)?,
        };
        match file.allocate(files.reserve + more) {
            Err(error) if is_full(&error) => return Ok(0),
            other => other?,
        }

        files.reserve += more;
        files.largest_reserve = files.largest_reserve.max(files.reserve);
        Ok(more)
    }

    fn set_full(&self, full: bool, free: u64) {
        match (self.full.swap(full, Ordering::Relaxed), full) {
            (false, true) => tracing::warn!(free, "store disk is full: accepting only deletions"),
            (true, false) => tracing::info!(free, "the store's disk has space again"),
            _ => {}
        }
    }

    /// Creates the spare segment, using up the reserve if the disk is full.
    fn make_spare(&self, files: &mut Files, bytes: u64) -> io::Result<()> {
        loop {
            match create_zeroed(&*self.disk, SPARE_TEMPORARY, bytes) {
                Ok(_) => {
                    self.disk.rename(SPARE_TEMPORARY, SPARE)?;
                    // An oversized spare counts too, or maintenance could replace the file that the
                    // writer has opened and not named yet.
                    files.spare = true;
                    return Ok(());
                }
                Err(error) if is_full(&error) => {
                    if !self.shrink_reserve(files, bytes, 0) {
                        self.set_full(true, 0);
                        return Err(error);
                    }
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Releases up to `bytes` of the reserve, but leaves `keep`. Returns whether it released any.
    fn shrink_reserve(&self, files: &mut Files, bytes: u64, keep: u64) -> bool {
        if files.reserve <= keep {
            return false;
        }

        let left = files.reserve.saturating_sub(bytes).max(keep);
        let shrunk = self.disk.open(RESERVE).and_then(|file| file.truncate(left));
        if let Err(error) = shrunk {
            tracing::warn!(%error, "the store cannot use its reserve");
            return false;
        }

        files.reserve = left;
        if left < self.reserve_bytes {
            self.set_full(true, 0);
        }
        true
    }

    fn lock(&self) -> MutexGuard<'_, Files> {
        self.files.lock()
    }
}

/// Creates a file with zeros physically written, so that later overwrites cannot run out of space
/// and need no metadata update. A failure leaves no file.
pub fn create_zeroed(disk: &dyn Disk, name: &str, bytes: u64) -> io::Result<Arc<dyn DiskFile>> {
    const CHUNK: u64 = 256 << 10;

    let zeros = vec![0; usize::try_from(CHUNK.min(bytes)).unwrap_or(0)];
    let write = |file: &dyn DiskFile| {
        file.allocate(bytes)?;
        let mut offset = 0;
        while offset < bytes {
            let len = zeros.len().min(usize::try_from(bytes - offset).unwrap_or(usize::MAX));
            file.write_at(&zeros[..len], offset)?;
            offset += len as u64;
            // Sync each chunk, or commits would queue at the disk behind the whole file.
            file.sync()?;
        }
        Ok(())
    };

    let file = disk.create(name)?;
    if let Err(error) = write(&*file) {
        let _ = disk.remove(name);
        return Err(error);
    }
    Ok(file)
}

fn has_zeroed_spare(disk: &dyn Disk, bytes: u64) -> bool {
    let content = disk.open(SPARE).and_then(|file| read_all(&*file));
    content
        .is_ok_and(|content| content.len() as u64 == bytes && content.iter().all(|byte| *byte == 0))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::disk::RealDisk;

    #[test]
    fn maintenance_keeps_an_oversized_segment_that_has_no_name_yet() {
        let dir = tempfile::tempdir().unwrap();
        let disk: Arc<dyn Disk> = Arc::new(RealDisk::open(dir.path()).unwrap());
        let options =
            Options { segment_bytes: 4 << 10, reserve_bytes: 1 << 16, ..Options::default() };
        let space = Space::open(disk, &options).unwrap();

        let (file, _) = space.next_segment(2 * options.segment_bytes).unwrap();
        space.maintain();
        space.name_segment("segment").unwrap();
        file.write_at(b"entry", 0).unwrap();

        assert!(std::fs::read(dir.path().join("segment")).unwrap().starts_with(b"entry"));
    }
}
