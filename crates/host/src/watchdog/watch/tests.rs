//! Tests of the watchdog's main loop, with real processes as guests.

use std::process::{Child, Command};
use std::sync::atomic::{AtomicU32, Ordering};

use novacron_base::process::start_ticks;
use tempfile::TempDir;
use uuid::Uuid;

use super::*;
use crate::watchdog::{ExpiryAction, FencingWatchdog, ProcessWatchdog};

const EXPIRED: Lease = Lease { number: 1, until: Duration::ZERO };

/// Counts resets instead of performing them.
#[derive(Default)]
struct ResetCounter(AtomicU32);

impl HostReset for ResetCounter {
    fn reset(&self) {
        self.0.fetch_add(1, Ordering::SeqCst);
    }
}

/// A process that stands in for a guest.
struct Sleeper {
    child: Child,
    guest: GuestProcess,
}

impl Sleeper {
    fn start() -> Self {
        let child = Command::new("sleep").arg("600").spawn().unwrap();
        let pid = child.id();
        let uid = Uuid::from_u128(pid.into());
        Self {
            child,
            guest: GuestProcess { uid, pid, start_ticks: start_ticks(pid).unwrap().unwrap() },
        }
    }

    fn is_running(&self) -> bool {
        !has_exited(self.guest) && !freezer::is_frozen(self.guest).unwrap()
    }
}

impl Drop for Sleeper {
    fn drop(&mut self) {
        self.child.kill().unwrap();
        self.child.wait().unwrap();
    }
}

fn directory(lease: Lease) -> (TempDir, Files) {
    let dir = tempfile::tempdir().unwrap();
    let files = Files::new(dir.path(), boot_id());
    files.prepare().unwrap();
    files.set_lease(lease).unwrap();
    (dir, files)
}

fn valid_lease(number: u64) -> Lease {
    Lease { number, until: since_boot() + Duration::from_mins(10) }
}

#[tokio::test]
async fn an_expired_lease_kills_and_freezes_only_the_registered_guests() {
    let until = since_boot() + FENCE_MARGIN + Duration::from_millis(300);
    let (dir, files) = directory(Lease { number: 1, until });
    let [killed, frozen, spared] = [(); 3].map(|()| Sleeper::start());
    files.add_to_kill(killed.guest).unwrap();
    files.add_to_freeze(frozen.guest, 1).unwrap();

    let resets = ResetCounter::default();
    let has_claim_watcher = tokio::sync::Notify::new();
    let start = |slot| {
        if slot == CLAIM_WATCHER_SLOT {
            has_claim_watcher.notify_one();
        }
        Ok(())
    };
    tokio::select! {
        _ = watch(dir.path(), SLOTS[0], &resets, &start) => panic!("the watchdog exited"),
        () = has_claim_watcher.notified() => {}
    }

    assert!(since_boot() + FENCE_MARGIN >= until, "the guests were stopped too early");
    assert!(has_exited(killed.guest) && files.kill_reason(killed.guest).is_some());
    assert!(freezer::is_frozen(frozen.guest).unwrap() && spared.is_running());
    assert_eq!(resets.0.load(Ordering::SeqCst), 0, "the guests stopped in time");
}

#[tokio::test]
async fn a_valid_lease_stops_nothing_and_the_second_watchdog_starts() {
    let (dir, files) = directory(valid_lease(1));
    let sleeper = Sleeper::start();
    files.add_to_kill(sleeper.guest).unwrap();

    let (started, mut slots) = tokio::sync::mpsc::unbounded_channel();
    let start = |slot| started.send(slot).map_err(io::Error::other);
    tokio::select! {
        _ = watch(dir.path(), SLOTS[0], &NoReset, &start) => panic!("the watchdog exited"),
        slot = slots.recv() => assert_eq!(slot, Some(SLOTS[1])),
    }
    assert!(sleeper.is_running());
}

#[tokio::test]
async fn a_guest_is_thawed_only_under_the_lease_of_the_decision() {
    let (dir, files) = directory(EXPIRED);
    let daemon = ProcessWatchdog::open(dir.path(), |_| Ok(())).unwrap();
    let sleeper = Sleeper::start();
    daemon.guard(sleeper.guest, ExpiryAction::Freeze { epoch: 1 }).await.unwrap();
    fence(&files, &Guests::read(&files).unwrap(), EXPIRED, &NoReset).await;
    assert_eq!(daemon.frozen_guests().await.unwrap(), [sleeper.guest]);

    assert!(daemon.thaw(sleeper.guest, 1).await.is_err());
    daemon.set(valid_lease(2)).await.unwrap();
    assert!(daemon.thaw(sleeper.guest, 1).await.is_err());
    assert!(daemon.release(sleeper.guest).await.is_err() && !sleeper.is_running());

    daemon.thaw(sleeper.guest, 2).await.unwrap();
    assert!(sleeper.is_running());
}

#[test]
fn a_freeze_that_a_stalled_thaw_could_undo_counts_as_a_failed_kill() {
    let (_dir, files) = directory(EXPIRED);
    let sleeper = Sleeper::start();
    let guests = Guests { to_kill: Vec::new(), to_freeze: vec![sleeper.guest] };
    let resets = ResetCounter::default();
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build().unwrap();

    let started = since_boot();
    let stalled_thaw = || {
        runtime.block_on(fence(&files, &guests, EXPIRED, &resets));
        Ok(())
    };
    files.while_thawing(stalled_thaw).unwrap();

    assert!(since_boot() >= started + FENCE_MARGIN, "a late watchdog still waits");
    assert_eq!(resets.0.load(Ordering::SeqCst), 1);
    assert_eq!(files.kill_reason(sleeper.guest).unwrap(), "it could not be frozen");
}

#[tokio::test]
async fn a_guest_leaves_an_older_watchdog_only_once_a_new_one_runs() {
    let (dir, files) = directory(valid_lease(1));
    let daemon = ProcessWatchdog::open(dir.path(), |_| Ok(())).unwrap();
    let sleeper = Sleeper::start();
    files.add_to_kill(sleeper.guest).unwrap();
    let freeze = ExpiryAction::Freeze { epoch: 1 };

    assert!(daemon.guard(sleeper.guest, freeze.clone()).await.is_err());
    assert_eq!(files.guests(List::Kill).unwrap(), [sleeper.guest]);

    let _watchdog = files.lock_slot(SLOTS[0]).unwrap();
    daemon.guard(sleeper.guest, freeze).await.unwrap();
    assert_eq!(files.guests(List::Kill).unwrap(), []);
}
