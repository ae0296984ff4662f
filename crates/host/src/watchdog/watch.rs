//! The fencing watchdog's main loop: checks the clock and kills guests at the fence deadline.

use std::fs;
use std::io::{self, ErrorKind, Write};
use std::path::Path;
use std::time::Duration;

use novacron_model::cluster::lease::{KILL_MARGIN, Lease};
use tokio::time::{sleep, timeout};

use super::files::{Files, Guest};
use crate::hardware::{boot_id, since_boot};
use crate::process::Process;

/// The maximum interval between checks.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Less urgent work runs once per this many checks: restarting the other watchdog and removing
/// exited guests.
const ROUND: u64 = 10;
/// A watchdog exits after this many checks without any guest.
const IDLE: u32 = 100;
/// The slots of the watchdogs on one node.
pub(super) const PLACES: [u8; 2] = [1, 2];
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
            say(&format!("the machine cannot be reset: {error}"));
        }
    }
}

/// Runs the watchdog for slot `place` on `dir`. Returns after a period without guests, or if
/// another watchdog holds the slot. `start` spawns the watchdog for another slot.
pub async fn watch(
    dir: &Path,
    place: u8,
    power: &dyn HostReset,
    start: &(dyn Fn(u8) -> io::Result<()> + Sync),
) -> io::Result<()> {
    let files = Files::new(dir, boot_id());
    let Some(mut own) = lock_slot(&files, place).await? else { return Ok(()) };
    // A placeholder until the first complete lease is read.
    let mut lease = Lease::asked_for(0, since_boot());
    let (mut guests, mut idle) = (Vec::new(), 0);
    for look in 0_u64.. {
        lease = files.lease().unwrap_or(lease);
        guests = match files.guests() {
            Err(error) if error.kind() == ErrorKind::NotFound => break,
            // Keep the previous list: a read error must not spare any guest.
            found => found.unwrap_or(guests),
        };
        if !lease.holds(since_boot()) && !guests.is_empty() {
            fence(&files, &guests, lease, power).await;
        }
        if look % ROUND == 0 && !guests.is_empty() {
            tidy(&files, &guests);
            start_others(&files, place, start);
        }
        idle = if guests.is_empty() { idle + 1 } else { 0 };
        if idle > IDLE {
            // A daemon that adds a guest now either finds the slot free, or the guest is seen here.
            drop(own);
            if files.guests().is_ok_and(|guests| guests.is_empty()) {
                break;
            }
            let Some(again) = lock_slot(&files, place).await? else { break };
            (own, idle) = (again, 0);
        }
        let left = lease.fence_deadline().saturating_sub(since_boot());
        sleep(left.clamp(Duration::from_millis(5), POLL_INTERVAL)).await;
    }
    Ok(())
}

async fn lock_slot(files: &Files, place: u8) -> io::Result<Option<fs::File>> {
    for _ in 0..TRIES {
        if let Some(own) = files.lock_slot(place)? {
            return Ok(Some(own));
        }
        sleep(Duration::from_millis(20)).await;
    }
    Ok(None)
}

fn start_others(files: &Files, own: u8, start: &(dyn Fn(u8) -> io::Result<()> + Sync)) {
    for place in PLACES.into_iter().filter(|place| *place != own) {
        let free = files.lock_slot(place).is_ok_and(|place| place.is_some());
        if free && let Err(error) = start(place) {
            say(&format!("the other keeper cannot be started: {error}"));
        }
    }
}

/// Unregisters guests that have exited on their own.
fn tidy(files: &Files, guests: &[Guest]) {
    for guest in guests {
        let there = Process::open(guest.pid);
        let gone =
            there.is_ok_and(|there| there.is_none_or(|it| it.start_ticks != guest.start_ticks));
        if gone && let Err(error) = files.remove(guest) {
            say(&format!("cannot unregister guest {}: {error}", guest.uid));
        }
    }
}

/// Kills the guests and waits for them to exit.
async fn fence(files: &Files, guests: &[Guest], lease: Lease, power: &dyn HostReset) {
    let mut dying = Vec::new();
    for guest in guests {
        match Process::open(guest.pid) {
            Ok(Some(process)) if process.start_ticks == guest.start_ticks => {
                say(&format!("the lease has expired; killing guest {}", guest.uid));
                if let Err(error) = process.kill() {
                    say(&format!("guest {} cannot be killed: {error}", guest.uid));
                }
                dying.push((guest, process));
            }
            // The guest has exited on its own, or the other watchdog killed it and records that.
            Ok(_) => {}
            Err(error) => say(&format!("cannot inspect guest {}: {error}", guest.uid)),
        }
    }
    let gone = async {
        for (guest, process) in &dying {
            process.ended().await;
            note(files, guest);
        }
    };
    gone_or_reset(gone, lease, power).await;
}

/// Resets the host unless the guests exit by the end of the lease. Even a late watchdog gives them
/// at least the kill margin.
async fn gone_or_reset(gone: impl Future<Output = ()>, lease: Lease, power: &dyn HostReset) {
    let left = lease.until.saturating_sub(since_boot()).max(KILL_MARGIN);
    if timeout(left, gone).await.is_err() {
        say("a killed guest has not exited: it may still run while it is started elsewhere");
        power.reset();
    }
}

fn note(files: &Files, guest: &Guest) {
    if let Err(error) = files.end(guest) {
        say(&format!("cannot record that guest {} was fenced: {error}", guest.uid));
    }
}

/// Logs to the stderr inherited from the daemon. Ignores errors, because the reader may be gone.
fn say(text: &str) {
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
    struct Button(AtomicU32);

    impl HostReset for Button {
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
    async fn guests_end_with_the_lease_and_only_those_that_are_written_down() {
        let dir = tempfile::tempdir().unwrap();
        let (files, button) = (files(dir.path()), Button::default());
        let ((mut ends, leased), (mut stays, _)) = (guest(1), guest(2));
        let until = since_boot() + KILL_MARGIN + Duration::from_millis(300);
        files.set_lease(Lease { number: 1, until }).unwrap();
        files.add(&leased).unwrap();
        let watching = watch(dir.path(), 1, &button, &|_| Ok(()));
        let seen = async {
            while !files.has_ended(&leased) {
                sleep(Duration::from_millis(5)).await;
            }
            since_boot()
        };
        let seen = tokio::select! {
            _ = watching => panic!("the keeper has left"),
            seen = seen => seen,
        };
        assert!(seen + KILL_MARGIN >= until, "not before it is time");
        // Already reaped: in this test the watchdog is its parent.
        let _ = ends.wait();
        assert!(stays.try_wait().unwrap().is_none(), "this one has no lease");
        assert_eq!(button.0.load(Ordering::SeqCst), 0, "it died in time");
        stays.kill().unwrap();
        stays.wait().unwrap();
    }

    #[tokio::test]
    async fn a_lease_that_goes_on_ends_nobody_and_the_other_keeper_is_started() {
        let dir = tempfile::tempdir().unwrap();
        let files = files(dir.path());
        let (mut child, leased) = guest(1);
        files.add(&leased).unwrap();
        let started = AtomicU32::new(0);
        let start = |place| {
            started.fetch_add(u32::from(place), Ordering::SeqCst);
            Ok(())
        };
        let renewing = async {
            for number in 0..20 {
                let until = since_boot() + KILL_MARGIN + Duration::from_millis(400);
                files.set_lease(Lease { number, until }).unwrap();
                sleep(Duration::from_millis(50)).await;
            }
        };
        tokio::select! {
            _ = watch(dir.path(), 1, &NoReset, &start) => panic!("the keeper has left"),
            () = renewing => {}
        }
        assert!(child.try_wait().unwrap().is_none());
        assert!(started.load(Ordering::SeqCst) >= 2);
        child.kill().unwrap();
        child.wait().unwrap();
    }

    #[tokio::test]
    async fn a_guest_that_does_not_die_has_had_its_time_before_the_machine_is_reset() {
        let button = Button::default();
        let late = Lease { number: 1, until: Duration::ZERO };
        let begun = since_boot();
        gone_or_reset(std::future::pending(), late, &button).await;
        assert!(since_boot() >= begun + KILL_MARGIN, "however late the keeper comes to it");
        assert_eq!(button.0.load(Ordering::SeqCst), 1);
        gone_or_reset(std::future::ready(()), late, &button).await;
        assert_eq!(button.0.load(Ordering::SeqCst), 1, "who is gone is gone");
    }
}
