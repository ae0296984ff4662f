//! The fencing watchdog's main loop: checks the clock and kills guests at the fence deadline.

use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::time::Duration;

use novacron_base::process::Process;
use novacron_model::cluster::lease::{FENCE_MARGIN, Lease, UNSTATED_LENGTH};
use tokio::time::{sleep, timeout};

use super::files::{Files, Guest};
use crate::hardware::{boot_id, since_boot};

/// The maximum interval between checks.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Less urgent work runs once per this many checks: restarting the other watchdog and removing
/// exited guests.
const SLOW_CHECK_TICKS: u64 = 10;
/// A watchdog exits after this many checks without any guest.
const IDLE_TICKS: u32 = 100;
/// The slots of the watchdogs on one node.
pub(super) const SLOTS: [u8; 2] = [1, 2];
/// Attempts to lock a slot; another process may hold the lock briefly to probe it.
const TRIES: u32 = 5;

/// The last resort for fencing a guest that cannot be killed.
pub trait HostReset: Send + Sync {
    /// Resets the host immediately, without flushing disks.
    fn reset(&self);
}

/// Never resets the host.
pub struct NoReset;

impl HostReset for NoReset {
    fn reset(&self) {}
}

/// Resets the host through `/proc/sysrq-trigger`; requires root. Never use it in a test.
pub struct SysrqReset;

impl HostReset for SysrqReset {
    fn reset(&self) {
        if let Err(error) = fs::write("/proc/sysrq-trigger", "b") {
            log(&format!("the machine cannot be reset: {error}"));
        }
    }
}

/// Runs the watchdog for slot `slot` on `dir`. Returns after a period without guests, or if
/// another watchdog holds the slot. `start` spawns the watchdog for another slot.
pub async fn watch(
    dir: &Path,
    slot: u8,
    host_reset: &dyn HostReset,
    start: &(dyn Fn(u8) -> io::Result<()> + Sync),
) -> io::Result<()> {
    let files = Files::new(dir, boot_id());
    let Some(mut own) = lock_slot(&files, slot).await? else { return Ok(()) };
    // A placeholder until the first complete lease is read.
    let mut lease = Lease::requested_at(0, since_boot(), UNSTATED_LENGTH);
    let (mut guests, mut idle) = (Vec::new(), 0);
    for tick in 0_u64.. {
        lease = files.lease().unwrap_or(lease);
        guests = match files.guests() {
            Err(error) if error.kind() == ErrorKind::NotFound => break,
            // Keep the previous list: a read error must not spare any guest.
            found => found.unwrap_or(guests),
        };
        if !lease.holds(since_boot()) && !guests.is_empty() {
            fence(&files, &guests, lease, host_reset).await;
        }
        // Not at once: the daemon starts both watchdogs together.
        if tick > 0 && tick % SLOW_CHECK_TICKS == 0 && !guests.is_empty() {
            remove_exited(&files, &guests);
            start_others(&files, slot, start);
        }
        idle = if guests.is_empty() { idle + 1 } else { 0 };
        if idle > IDLE_TICKS {
            // A daemon that adds a guest now either finds the slot free, or the guest is seen here.
            drop(own);
            if files.guests().is_ok_and(|guests| guests.is_empty()) {
                break;
            }
            let Some(again) = lock_slot(&files, slot).await? else { break };
            (own, idle) = (again, 0);
        }
        let left = lease.fence_deadline().saturating_sub(since_boot());
        sleep(left.clamp(Duration::from_millis(5), POLL_INTERVAL)).await;
    }
    Ok(())
}

async fn lock_slot(files: &Files, slot: u8) -> io::Result<Option<fs::File>> {
    for _ in 0..TRIES {
        if let Some(own) = files.lock_slot(slot)? {
            return Ok(Some(own));
        }
        sleep(Duration::from_millis(20)).await;
    }
    Ok(None)
}

fn start_others(files: &Files, own: u8, start: &(dyn Fn(u8) -> io::Result<()> + Sync)) {
    for slot in SLOTS.into_iter().filter(|slot| *slot != own) {
        let free = files.lock_slot(slot).is_ok_and(|slot| slot.is_some());
        if free && let Err(error) = start(slot) {
            log(&format!("the other watchdog cannot be started: {error}"));
        }
    }
}

/// Unregisters guests that have exited on their own.
fn remove_exited(files: &Files, guests: &[Guest]) {
    for guest in guests {
        let process = Process::open(guest.pid);
        let exited = process
            .is_ok_and(|process| process.is_none_or(|it| it.start_ticks != guest.start_ticks));
        if exited && let Err(error) = files.remove(guest) {
            log(&format!("cannot unregister guest {}: {error}", guest.uid));
        }
    }
}

/// Kills the guests and waits for them to exit.
async fn fence(files: &Files, guests: &[Guest], lease: Lease, host_reset: &dyn HostReset) {
    let mut dying = Vec::new();
    for guest in guests {
        match Process::open(guest.pid) {
            Ok(Some(process)) if process.start_ticks == guest.start_ticks => {
                log(&format!("the lease has expired; killing guest {}", guest.uid));
                if let Err(error) = process.kill() {
                    log(&format!("guest {} cannot be killed: {error}", guest.uid));
                }
                dying.push((guest, process));
            }
            // The guest has exited on its own, or the other watchdog killed it and records that.
            Ok(_) => {}
            Err(error) => log(&format!("cannot inspect guest {}: {error}", guest.uid)),
        }
    }
    let exited = async {
        for (guest, process) in &dying {
            process.ended().await;
            record_fenced(files, guest);
        }
    };
    await_exit_or_reset(exited, lease, host_reset).await;
}

/// Resets the host unless the guests exit by the end of the lease. Even a late watchdog gives them
/// at least the kill margin.
async fn await_exit_or_reset(
    exited: impl Future<Output = ()>,
    lease: Lease,
    host_reset: &dyn HostReset,
) {
    let left = lease.until.saturating_sub(since_boot()).max(FENCE_MARGIN);
    if timeout(left, exited).await.is_err() {
        log("a killed guest has not exited: it may still run while it is started elsewhere");
        host_reset.reset();
    }
}

fn record_fenced(files: &Files, guest: &Guest) {
    if let Err(error) = files.mark_fenced(guest) {
        log(&format!("cannot record that guest {} was fenced: {error}", guest.uid));
    }
}

/// Logs to the stderr inherited from the daemon. Ignores errors, because the reader may be gone.
fn log(text: &str) {
    let _ = writeln!(io::stderr(), "novacron keeper: {text}");
}

#[cfg(test)]
mod tests {
    use std::process::{Child, Command};
    use std::sync::atomic::{AtomicU32, Ordering};

    use uuid::Uuid;

    use super::*;

    /// Counts resets instead of performing them.
    #[derive(Default)]
    struct ResetCounter(AtomicU32);

    impl HostReset for ResetCounter {
        fn reset(&self) {
            self.0.fetch_add(1, Ordering::SeqCst);
        }
    }

    fn files(dir: &Path) -> Files {
        let files = Files::new(dir, boot_id());
        files.prepare().unwrap();
        files
    }

    /// A process that stands in for a guest.
    fn guest(uid: u128) -> (Child, Guest) {
        let child = Command::new("sleep").arg("600").spawn().unwrap();
        let process = Process::open(child.id()).unwrap().unwrap();
        let guest =
            Guest { uid: Uuid::from_u128(uid), pid: child.id(), start_ticks: process.start_ticks };
        (child, guest)
    }

    #[tokio::test]
    async fn lease_expiry_kills_only_registered_guests() {
        let dir = tempfile::tempdir().unwrap();
        let (files, resets) = (files(dir.path()), ResetCounter::default());
        let ((mut fenced, leased), (mut spared, _)) = (guest(1), guest(2));
        let until = since_boot() + FENCE_MARGIN + Duration::from_millis(300);
        files.set_lease(Lease { number: 1, until }).unwrap();
        files.add(&leased).unwrap();
        let watching = watch(dir.path(), 1, &resets, &|_| Ok(()));
        let seen = async {
            while !files.was_fenced(&leased) {
                sleep(Duration::from_millis(5)).await;
            }
            since_boot()
        };
        let seen = tokio::select! {
            _ = watching => panic!("the watchdog exited"),
            seen = seen => seen,
        };
        assert!(seen + FENCE_MARGIN >= until, "the guest was killed too early");
        // Already reaped: in this test the watchdog is its parent.
        let _ = fenced.wait();
        assert!(spared.try_wait().unwrap().is_none(), "an unregistered guest keeps running");
        assert_eq!(resets.0.load(Ordering::SeqCst), 0, "the guest exited in time");
        spared.kill().unwrap();
        spared.wait().unwrap();
    }

    #[tokio::test]
    async fn renewed_lease_kills_nothing_and_second_watchdog_starts() {
        let dir = tempfile::tempdir().unwrap();
        let files = files(dir.path());
        let (mut child, leased) = guest(1);
        files.add(&leased).unwrap();
        let started = AtomicU32::new(0);
        let start = |slot| {
            started.fetch_add(u32::from(slot), Ordering::SeqCst);
            Ok(())
        };
        let renewing = async {
            for number in (0..).take_while(|_| started.load(Ordering::SeqCst) == 0) {
                let until = since_boot() + FENCE_MARGIN + Duration::from_millis(400);
                files.set_lease(Lease { number, until }).unwrap();
                sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::select! {
            _ = watch(dir.path(), 1, &NoReset, &start) => panic!("the watchdog exited"),
            () = renewing => {}
        }
        assert!(child.try_wait().unwrap().is_none());
        assert_eq!(started.load(Ordering::SeqCst), 2, "only the other slot");
        child.kill().unwrap();
        child.wait().unwrap();
    }

    #[tokio::test]
    async fn host_is_reset_only_after_kill_margin() {
        let resets = ResetCounter::default();
        let late = Lease { number: 1, until: Duration::ZERO };
        let started = since_boot();
        await_exit_or_reset(std::future::pending(), late, &resets).await;
        assert!(since_boot() >= started + FENCE_MARGIN, "a late watchdog still waits");
        assert_eq!(resets.0.load(Ordering::SeqCst), 1);
        await_exit_or_reset(std::future::ready(()), late, &resets).await;
        assert_eq!(resets.0.load(Ordering::SeqCst), 1, "no reset after the guest exits");
    }
}
