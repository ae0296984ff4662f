//! The fencing watchdog's main loop: checks the clock and stops guests at the fence deadline.

use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::time::Duration;

use novacron_model::cluster::lease::{FENCE_MARGIN, Lease, UNSTATED_LENGTH};
use tokio::time::sleep;

use super::files::{Files, List};
use super::{CLAIM_WATCHER_SLOT, GuestProcess, freezer};
use crate::hardware::{boot_id, since_boot};

/// The interval between checks whether guests have stopped.
const CONFIRM_INTERVAL: Duration = Duration::from_millis(5);
/// The maximum interval between checks.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Less urgent work runs once per this many checks: restarting the other watchdog and removing
/// exited guests.
const SLOW_CHECK_TICKS: u64 = 10;
/// A watchdog exits after this many checks without any guest.
const IDLE_TICKS: u32 = 100;
/// The slots of the watchdogs on one node. Those that cannot freeze guests hold slots 1 and 2.
pub(super) const SLOTS: [u8; 2] = [3, 4];
/// Attempts to lock a slot; another process may hold the lock briefly to probe it.
const TRIES: u32 = 5;

/// The last resort for fencing a guest that cannot be stopped.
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

/// Starts the process for a slot.
type Start<'a> = &'a (dyn Fn(u8) -> io::Result<()> + Sync);

/// The registered guests.
#[derive(Default)]
struct Guests {
    to_kill: Vec<GuestProcess>,
    to_freeze: Vec<GuestProcess>,
}

impl Guests {
    fn read(files: &Files) -> io::Result<Self> {
        // A guest moves between the lists in the other order, so it is seen on at least one.
        let to_kill = files.guests(List::Kill)?;
        Ok(Self { to_kill, to_freeze: files.guests(List::Freeze)? })
    }

    fn is_empty(&self) -> bool {
        self.to_kill.is_empty() && self.to_freeze.is_empty()
    }
}

/// Runs the watchdog for slot `slot` on `dir`. Returns after a period without guests, or if
/// another watchdog holds the slot.
pub async fn watch(
    dir: &Path,
    slot: u8,
    host_reset: &dyn HostReset,
    start: Start<'_>,
) -> io::Result<()> {
    let files = Files::new(dir, boot_id());
    let Some(mut slot_lock) = lock_slot(&files, slot).await? else { return Ok(()) };

    // A placeholder until the first complete lease is read.
    let mut lease = Lease::requested_at(0, since_boot(), UNSTATED_LENGTH);
    let mut guests = Guests::default();
    let mut idle_ticks = 0;
    let mut was_expired = false;
    for tick in 0_u64.. {
        guests = match Guests::read(&files) {
            Err(error) if error.kind() == ErrorKind::NotFound => break,
            // Keep the previous lists: a read error must not spare any guest.
            found => found.unwrap_or(guests),
        };

        // The clock is read first, so that a delay in between cannot expire a renewed lease.
        let now = since_boot();
        lease = files.lease().unwrap_or(lease);
        let is_expired = !lease.holds(now);
        if is_expired {
            fence(&files, &guests, lease, host_reset).await;
        }

        // Not at once: the daemon starts both watchdogs together.
        let is_slow_check = tick > 0 && tick % SLOW_CHECK_TICKS == 0;
        if is_slow_check && !guests.is_empty() {
            remove_exited(&files, &guests);
            SLOTS.into_iter().filter(|other| *other != slot).for_each(|other| {
                start_if_missing(&files, other, start);
            });
        }
        if is_expired && (is_slow_check || !was_expired) && !guests.to_freeze.is_empty() {
            start_if_missing(&files, CLAIM_WATCHER_SLOT, start);
        }
        was_expired = is_expired;

        idle_ticks = if guests.is_empty() { idle_ticks + 1 } else { 0 };
        if idle_ticks > IDLE_TICKS {
            // A daemon that adds a guest now either finds the slot free, or the guest is seen here.
            drop(slot_lock);
            if Guests::read(&files).is_ok_and(|guests| guests.is_empty()) {
                break;
            }
            let Some(new_lock) = lock_slot(&files, slot).await? else { break };
            slot_lock = new_lock;
            idle_ticks = 0;
        }

        let left = lease.fence_deadline().saturating_sub(since_boot());
        sleep(if is_expired { POLL_INTERVAL } else { left.min(POLL_INTERVAL) }).await;
    }
    Ok(())
}

async fn lock_slot(files: &Files, slot: u8) -> io::Result<Option<fs::File>> {
    for _ in 0..TRIES {
        if let Some(slot_lock) = files.lock_slot(slot)? {
            return Ok(Some(slot_lock));
        }
        sleep(Duration::from_millis(20)).await;
    }
    Ok(None)
}

fn start_if_missing(files: &Files, slot: u8, start: Start<'_>) {
    let is_free = files.lock_slot(slot).is_ok_and(|slot| slot.is_some());
    if is_free && let Err(error) = start(slot) {
        log(&format!("the process for slot {slot} cannot be started: {error}"));
    }
}

/// Unregisters guests that have exited.
fn remove_exited(files: &Files, guests: &Guests) {
    for (list, guests) in [(List::Kill, &guests.to_kill), (List::Freeze, &guests.to_freeze)] {
        for guest in guests.iter().filter(|guest| has_exited(**guest)) {
            if let Err(error) = files.remove(list, *guest) {
                log(&format!("cannot unregister guest {}: {error}", guest.uid));
            }
        }
    }
}

fn has_exited(guest: GuestProcess) -> bool {
    freezer::is_alive(guest).is_ok_and(|is_alive| !is_alive)
}

/// Stops the guests, and resets the host unless they have all stopped by the end of the lease. Even
/// a late watchdog gives them at least the fence margin.
async fn fence(files: &Files, guests: &Guests, lease: Lease, host_reset: &dyn HostReset) {
    let deadline = lease.until.max(since_boot() + FENCE_MARGIN);
    let mut dying = kill_all(&guests.to_kill);
    let mut running = guests.to_freeze.clone();
    freeze_all(files, &mut running);

    while !running.is_empty() && since_boot() < deadline {
        sleep(CONFIRM_INTERVAL).await;
        // Under a new lease, the daemon may be thawing them.
        if files.lease().is_some_and(|lease| lease.holds(since_boot())) {
            running.clear();
        }
        freeze_all(files, &mut running);
    }
    let unfrozen = kill_all(&running);

    // Writes come after all signals, because the disk or the reader of the log may be stalled.
    record_kills(files, &dying, "");
    record_kills(files, &unfrozen, "it could not be frozen");

    dying.retain(|guest| !has_exited(*guest));
    while !dying.is_empty() && since_boot() < deadline {
        sleep(CONFIRM_INTERVAL).await;
        dying.retain(|guest| !has_exited(*guest));
    }
    if !dying.is_empty() || !unfrozen.is_empty() {
        host_reset.reset();
        log("a guest has not stopped in time: it may still run while it is started elsewhere");
    }
}

/// Removes the guests that are certainly frozen from the list.
fn freeze_all(files: &Files, running: &mut Vec<GuestProcess>) {
    // A thaw that began under the lease may still undo this freeze. A later one finds it expired.
    let may_be_thawed = files.is_thawing().unwrap_or(true);
    running.retain(|guest| !matches!(freezer::freeze(*guest), Ok(true)) || may_be_thawed);
}

/// Returns the guests that had not exited yet.
fn kill_all(guests: &[GuestProcess]) -> Vec<GuestProcess> {
    let alive: Vec<GuestProcess> =
        guests.iter().copied().filter(|guest| !has_exited(*guest)).collect();
    let errors: Vec<_> =
        alive.iter().map(|guest| (guest.uid, freezer::kill(*guest).err())).collect();

    // Logging may block, so it follows the last signal.
    for (uid, error) in errors {
        if let Some(error) = error {
            log(&format!("guest {uid} cannot be killed: {error}"));
        }
    }
    alive
}

fn record_kills(files: &Files, guests: &[GuestProcess], reason: &str) {
    for guest in guests {
        if let Err(error) = files.record_kill(*guest, reason) {
            log(&format!("cannot record that guest {} was killed: {error}", guest.uid));
        }
        log(&format!("the lease has expired; killed guest {}", guest.uid));
    }
}

/// Logs to the stderr inherited from the daemon. Ignores errors, because the reader may be gone.
pub(super) fn log(text: &str) {
    let _ = writeln!(io::stderr(), "novacron keeper: {text}");
}

#[cfg(test)]
mod tests;
