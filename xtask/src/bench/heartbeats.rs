//! Measures guest downtime as gaps between the heartbeats (`beat 1;`, `beat 2;` …) that a program
//! in the guest prints on its serial console.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow, bail};

const MARGIN: Duration = Duration::from_millis(200);
const TIMEOUT: Duration = Duration::from_mins(1);
const POLL_INTERVAL: Duration = Duration::from_micros(500);
/// Enough for two beats at the end of a log.
const TAIL: usize = 64;

/// Runs `work`, and returns its result with the longest gap between heartbeats in milliseconds,
/// measured from shortly before to shortly after. The guest may continue in another of the `live`
/// logs.
pub fn longest_gap<T>(live: &[PathBuf], work: impl FnOnce() -> Result<T>) -> Result<(f64, T)> {
    let done = AtomicBool::new(false);
    std::thread::scope(|scope| {
        let watch = scope.spawn(|| watch(live, &done));
        std::thread::sleep(MARGIN);
        let worked = work();
        std::thread::sleep(MARGIN);
        done.store(true, Ordering::SeqCst);
        let gap = watch.join().map_err(|_| anyhow!("the heartbeat watcher panicked"))?;
        worked.and_then(|worked| Ok((gap?, worked)))
    })
}

fn watch(live: &[PathBuf], done: &AtomicBool) -> Result<f64> {
    let newest = || live.iter().filter_map(|log| newest(log)).max();
    let (mut last, mut seen) = (Instant::now(), newest());
    let mut longest = Duration::ZERO;
    // The last gap counts when it has ended.
    loop {
        let now = newest();
        if now > seen {
            (longest, last, seen) = (longest.max(last.elapsed()), Instant::now(), now);
            if done.load(Ordering::SeqCst) {
                return Ok(longest.as_secs_f64() * 1e3);
            }
        }
        if last.elapsed() > TIMEOUT {
            bail!("the guest stopped sending heartbeats");
        }
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// The last heartbeat in a log; `None` if the log was just truncated.
fn newest(log: &Path) -> Option<u64> {
    let file = File::open(log).ok()?;
    let mut tail = [0; TAIL];
    let from = file.metadata().ok()?.len().saturating_sub(TAIL as u64);
    let read = file.read_at(&mut tail, from).ok()?;
    let text = String::from_utf8_lossy(&tail[..read]);
    let beats = text.split("beat ").skip(1).filter_map(|beat| beat.split_once(';')?.0.parse().ok());
    beats.last()
}
