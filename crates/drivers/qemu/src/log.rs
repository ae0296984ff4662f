//! Size-bounded logs that QEMU writes: the serial log and QEMU's own output.
//!
//! ```text
//!   NAME.old    the output of earlier guests, until this one has written `keep` bytes
//!   NAME.log    older output, truncated to `keep` bytes by the daemon
//!   NAME.live   the file that QEMU appends to
//!               |<------- hole ------->|<-- at most 4 * keep -->|
//!               0                      base                     maximum file size
//! ```
//!
//! A running daemon moves the live part to `NAME.log` and truncates it to `base`. QEMU appends
//! (`O_APPEND`), so its next byte lands there. Without a daemon, the kernel bounds the file: a
//! write past the maximum file size fails, and QEMU drops what it cannot log. The hole uses no disk
//! space. This never blocks the guest, needs no extra process, and keeps the log after both daemon
//! and guest exit. If the file system has no usable size limit, `base` is 0 and only the daemon
//! bounds the file.
//!
//! During a flood, a few bytes can be lost from the log between reading and truncating. Connected
//! serial clients still receive them.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::{Path, PathBuf};

use novacron_base::file::AtomicFile;

/// The capacity of the live part, as a multiple of `keep`.
const LIVE_CAPACITY_FACTOR: u64 = 4;

#[derive(Debug, Clone)]
pub(super) struct Log {
    earlier: PathBuf,
    kept: PathBuf,
    live: PathBuf,
    base: u64,
    keep: u64,
}

impl Log {
    /// `limit` is the file system's maximum file size, from [`largest_file`].
    pub fn new(dir: &Path, name: &str, keep: u64, limit: Option<u64>) -> Self {
        let base =
            limit.and_then(|limit| limit.checked_sub(LIVE_CAPACITY_FACTOR * keep)).unwrap_or(0);
        Self {
            earlier: dir.join(format!("{name}.old")),
            kept: dir.join(format!("{name}.log")),
            live: dir.join(format!("{name}.live")),
            base,
            keep,
        }
    }

    pub fn live_path(&self) -> &Path {
        &self.live
    }

    /// Opens the live part for appending, for a guest that is about to start.
    pub fn prepare(&self) -> io::Result<File> {
        self.trim()?;
        let file =
            OpenOptions::new().read(true).append(true).create(true).mode(0o600).open(&self.live)?;

        let length = file.metadata()?.len();
        // The file is new, or was moved here from another file system.
        if length < self.base || length > self.base + LIVE_CAPACITY_FACTOR * self.keep {
            file.set_len(self.base)?;
        }
        Ok(file)
    }

    /// Sets the output so far aside, so that [`Self::tail_of_guest`] has only that of the next guest.
    pub fn end_guest(&self) -> io::Result<()> {
        let output = self.tail(self.keep)?;
        if output.is_empty() {
            return Ok(());
        }

        AtomicFile::new(&self.earlier).volatile().write(output)?;
        remove_if_present(&self.kept)?;
        remove_if_present(&self.live)
    }

    /// Rotates the live part once it reaches `keep` bytes.
    pub fn trim(&self) -> io::Result<()> {
        let Ok(metadata) = fs::metadata(&self.live) else { return Ok(()) };
        if metadata.len().saturating_sub(self.base) < self.keep {
            return Ok(());
        }

        let live = OpenOptions::new().read(true).write(true).open(&self.live)?;
        AtomicFile::new(&self.kept).volatile().write(self.live_tail(&live, self.keep)?)?;
        remove_if_present(&self.earlier)?;
        live.set_len(self.base)
    }

    /// Returns the last `limit` bytes at most.
    pub fn tail(&self, limit: u64) -> io::Result<Vec<u8>> {
        prepend_file(&self.earlier, &self.tail_of_guest(limit)?, limit)
    }

    /// Like [`Self::tail`], without the output from before [`Self::end_guest`].
    pub fn tail_of_guest(&self, limit: u64) -> io::Result<Vec<u8>> {
        let recent = match File::open(&self.live) {
            Ok(live) => self.live_tail(&live, limit)?,
            Err(error) if error.kind() == io::ErrorKind::NotFound => Vec::new(),
            Err(error) => return Err(error),
        };
        prepend_file(&self.kept, &recent, limit)
    }

    /// Prepends `before` to the retained log.
    pub fn prepend(&self, before: &[u8]) -> io::Result<()> {
        let all = [before, &read_if_present(&self.earlier)?].concat();
        AtomicFile::new(&self.earlier).volatile().write(&all[start_of_tail(all.len(), self.keep)..])
    }

    #[cfg(test)]
    fn live_length(&self) -> u64 {
        fs::metadata(&self.live).map_or(0, |metadata| metadata.len().saturating_sub(self.base))
    }

    fn live_tail(&self, live: &File, limit: u64) -> io::Result<Vec<u8>> {
        let end = live.metadata()?.len().max(self.base);
        let start = end.saturating_sub(limit.min(LIVE_CAPACITY_FACTOR * self.keep)).max(self.base);

        let mut tail = vec![0; usize::try_from(end - start).unwrap_or(0)];
        let mut filled = 0;
        while filled < tail.len() {
            match live.read_at(&mut tail[filled..], start + filled as u64)? {
                0 => break,
                count => filled += count,
            }
        }
        tail.truncate(filled);
        Ok(tail)
    }
}

/// Puts as much of the end of a file before `recent` as fits into `limit` bytes.
fn prepend_file(path: &Path, recent: &[u8], limit: u64) -> io::Result<Vec<u8>> {
    let older = read_if_present(path)?;
    let left = limit.saturating_sub(recent.len() as u64);
    Ok([&older[start_of_tail(older.len(), left)..], recent].concat())
}

fn read_if_present(path: &Path) -> io::Result<Vec<u8>> {
    match fs::read(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        result => result,
    }
}

fn remove_if_present(path: &Path) -> io::Result<()> {
    match fs::remove_file(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        result => result,
    }
}

fn start_of_tail(length: usize, limit: u64) -> usize {
    length.saturating_sub(usize::try_from(limit).unwrap_or(usize::MAX))
}

/// Probes the maximum file size in `dir`. Returns `None` if the limit is not enforced reliably.
pub(super) fn largest_file(dir: &Path) -> Option<u64> {
    let path = dir.join(".largest-file");
    let file = OpenOptions::new().append(true).create(true).mode(0o600).open(&path).ok()?;
    fs::remove_file(&path).ok()?;

    // A binary search for the largest length that the file system accepts.
    let mut fits = 0_u64;
    let mut fails = 1_u64 << 63;
    while fails - fits > 1 {
        let middle = fits + (fails - fits) / 2;
        match file.set_len(middle) {
            Ok(()) => fits = middle,
            Err(_) => fails = middle,
        }
    }

    bounds_appends(&file, fits).then_some(fits)
}

/// Whether a file of the largest size really refuses to grow.
fn bounds_appends(mut file: &File, largest: u64) -> bool {
    use io::Write;

    let Some(almost_full) = largest.checked_sub(1) else { return false };
    if file.set_len(almost_full).is_err() {
        return false;
    }

    let takes_last_byte = matches!(file.write(b"x"), Ok(1));
    takes_last_byte && !matches!(file.write(b"x"), Ok(1..))
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    const KEEP: u64 = 4096;

    fn log(dir: &Path) -> Log {
        Log::new(dir, "serial", KEEP, largest_file(dir))
    }

    #[test]
    fn log_size_is_bounded_without_daemon() {
        let dir = tempfile::tempdir().unwrap();
        let log = log(dir.path());
        assert!(log.base > 0, "this file system has no maximum file size");
        let mut file = log.prepare().unwrap();
        let mut written = 0;
        while let Ok(n @ 1..) = file.write(&[b'x'; 1000]) {
            written += n as u64;
            assert!(written <= LIVE_CAPACITY_FACTOR * KEEP, "the log exceeds its limit");
        }
        assert_eq!(written, LIVE_CAPACITY_FACTOR * KEEP);
        let blocks = std::os::unix::fs::MetadataExt::blocks(&file.metadata().unwrap());
        assert!(blocks * 512 <= 2 * LIVE_CAPACITY_FACTOR * KEEP, "{blocks} blocks");
    }

    #[test]
    fn trim_keeps_newest_output_without_gaps() {
        let dir = tempfile::tempdir().unwrap();
        let log = log(dir.path());
        let mut file = log.prepare().unwrap();
        for n in 0..2000 {
            writeln!(file, "{n:07}").unwrap();
            if n % 100 == 0 {
                log.trim().unwrap();
            }
        }
        let tail = String::from_utf8(log.tail(16).unwrap()).unwrap();
        assert_eq!(tail, "0001998\n0001999\n");
        let all = log.tail(u64::MAX).unwrap();
        assert!(
            all.len() as u64 >= KEEP && all.len() as u64 <= (LIVE_CAPACITY_FACTOR + 1) * KEEP,
            "{}",
            all.len()
        );
        // There is no gap at the rotation boundary.
        let lines: Vec<u32> =
            String::from_utf8(all).unwrap().lines().flat_map(str::parse).collect();
        assert!(lines.windows(2).all(|pair| pair[0] + 1 == pair[1]), "{lines:?}");
    }

    #[test]
    fn the_history_outlives_a_restart_of_the_guest() {
        let dir = tempfile::tempdir().unwrap();
        let log = log(dir.path());
        log.prepare().unwrap().write_all(b"first ").unwrap();
        log.end_guest().unwrap();
        log.prepare().unwrap().write_all(b"second").unwrap();
        assert_eq!(log.tail(100).unwrap(), b"first second");
        assert_eq!(log.tail_of_guest(100).unwrap(), b"second");
    }

    #[test]
    fn trim_bounds_log_without_file_size_limit() {
        let dir = tempfile::tempdir().unwrap();
        let log = Log::new(dir.path(), "serial", KEEP, None);
        let mut file = log.prepare().unwrap();
        file.write_all(&vec![b'x'; 100_000]).unwrap();
        log.trim().unwrap();
        assert_eq!(log.live_length(), 0);
        assert_eq!(log.tail(u64::MAX).unwrap().len() as u64, KEEP);
    }
}
