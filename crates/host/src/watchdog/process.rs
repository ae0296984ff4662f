//! The daemon's side of fencing: writes the watchdogs' state and keeps them running.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_model::cluster::lease::{FENCE_MARGIN, Lease};
use novacron_model::{Error, Result};
use parking_lot::{Mutex, MutexGuard};

use super::files::{Files, List};
use super::watch::SLOTS;
use super::{ExpiryAction, FencingWatchdog, GuestProcess, freezer, locks};
use crate::hardware::{boot_id, since_boot};

/// After starting a watchdog, lease renewals start no other for this long. On a loaded host, one
/// takes seconds to lock its slot, and duplicates would delay the guest that it is to guard.
const STARTUP_TIME: Duration = Duration::from_secs(3);
const STARTUP_POLL_INTERVAL: Duration = Duration::from_millis(50);

type Start = dyn Fn(u8) -> io::Result<()> + Send + Sync;

/// Fencing watchdogs that run as separate processes.
pub struct ProcessWatchdog(Arc<Shared>);

struct Shared {
    files: Files,
    /// The guests to freeze or kill when the lease expires.
    guests: Mutex<BTreeSet<GuestProcess>>,
    start: Box<Start>,
    /// When a watchdog was last started, as the time since boot.
    started_at: Mutex<Option<Duration>>,
}

impl ProcessWatchdog {
    /// Resumes from the state that an earlier daemon left in the directory. `start` spawns the
    /// watchdog for a slot, which must call [`super::watch`].
    pub fn open(
        dir: &Path,
        start: impl Fn(u8) -> io::Result<()> + Send + Sync + 'static,
    ) -> Result<Self> {
        let files = Files::new(dir, boot_id());
        files.prepare().map_err(|error| failed(&error))?;

        let mut guests = BTreeSet::new();
        for list in [List::Kill, List::Freeze] {
            guests.extend(files.guests(list).map_err(|error| failed(&error))?);
        }

        let guests = Mutex::new(guests);
        let started_at = Mutex::default();
        Ok(Self(Arc::new(Shared { files, guests, start: Box::new(start), started_at })))
    }

    /// Runs file I/O on a blocking thread, so that a slow disk does not stall other tasks.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Shared) -> io::Result<T> + Send + 'static,
    ) -> Result<T> {
        let shared = self.0.clone();
        let result = tokio::task::spawn_blocking(move || work(&shared)).await;
        result.map_err(io::Error::other).flatten().map_err(|error| failed(&error))
    }
}

fn failed(error: &io::Error) -> Error {
    Error::unavailable(format!("cannot update the fencing watchdog: {error}"))
}

#[async_trait]
impl FencingWatchdog for ProcessWatchdog {
    fn now(&self) -> Duration {
        since_boot()
    }

    async fn set(&self, lease: Lease) -> Result<()> {
        self.blocking(move |shared| {
            shared.files.set_lease(lease)?;
            if shared.guests().is_empty() || shared.is_starting() {
                return Ok(());
            }
            shared.start_missing()
        })
        .await
    }

    async fn guard(&self, guest: GuestProcess, action: ExpiryAction) -> Result<()> {
        self.blocking(move |shared| match action {
            ExpiryAction::Kill => shared.register_to_kill(guest),
            ExpiryAction::Freeze { epoch } => shared.register_to_freeze(guest, epoch),
        })
        .await
    }

    async fn release(&self, guest: GuestProcess) -> Result<()> {
        self.blocking(move |shared| {
            if shared.may_be_frozen(guest)? {
                return Err(io::Error::other("the guest is frozen, or is about to be"));
            }

            shared.files.remove(List::Kill, guest)?;
            shared.files.remove(List::Freeze, guest)?;
            shared.guests().remove(&guest);
            Ok(())
        })
        .await
    }

    fn guards(&self, guest: GuestProcess) -> bool {
        self.0.guests().contains(&guest)
    }

    fn is_needed(&self) -> bool {
        !self.0.guests().is_empty()
    }

    async fn frozen_guests(&self) -> Result<Vec<GuestProcess>> {
        self.blocking(|shared| {
            // No actor releases a guest whose VM has left the node.
            shared.guests().retain(|guest| freezer::is_alive(*guest).unwrap_or(true));

            let mut frozen = Vec::new();
            for guest in shared.files.guests(List::Freeze)? {
                if freezer::is_frozen(guest)? {
                    frozen.push(guest);
                }
            }
            Ok(frozen)
        })
        .await
    }

    async fn has_lost_locks(&self, guest: GuestProcess) -> Result<bool> {
        self.blocking(move |_| locks::are_lost(guest)).await
    }

    async fn thaw(&self, guest: GuestProcess, lease_number: u64) -> Result<()> {
        self.blocking(move |shared| {
            // If this thread stalls between the check and the signal, a watchdog kills the guest.
            shared.files.while_thawing(|| {
                let lease = shared.files.lease().filter(|lease| lease.number == lease_number);
                if !lease.is_some_and(|lease| lease.holds(since_boot())) {
                    return Err(io::Error::other("the lease has expired"));
                }
                freezer::thaw(guest)
            })
        })
        .await
    }

    async fn kill(&self, guest: GuestProcess, reason: &'static str) -> Result<()> {
        self.blocking(move |shared| {
            // The record comes first, so that the exit does not count as a crash.
            let recorded = shared.files.record_kill(guest, reason);
            freezer::kill(guest).and(recorded)
        })
        .await
    }

    fn kill_reason(&self, guest: GuestProcess) -> Option<String> {
        self.0.files.kill_reason(guest)
    }
}

impl Shared {
    /// A guest that is on both lists is killed. One that is already frozen stays on the other list,
    /// so that it is still thawed.
    fn register_to_kill(&self, guest: GuestProcess) -> io::Result<()> {
        self.files.add_to_kill(guest)?;
        self.guests().insert(guest);
        self.start_missing()
    }

    fn register_to_freeze(&self, guest: GuestProcess, epoch: u64) -> io::Result<()> {
        self.files.add_to_freeze(guest, epoch)?;
        self.guests().insert(guest);
        self.start_missing()?;
        if !self.files.contains(List::Kill, guest)? {
            return Ok(());
        }

        // Until a watchdog of this version runs, an older one may be all that guards the guest.
        let deadline = since_boot() + STARTUP_TIME;
        while self.files.lock_slot(SLOTS[0])?.is_some() {
            if since_boot() > deadline {
                return Err(io::Error::other("it has not started"));
            }
            std::thread::sleep(STARTUP_POLL_INTERVAL);
        }
        self.files.remove(List::Kill, guest)
    }

    /// A watchdog may act on a list that it has read a moment ago.
    fn may_be_frozen(&self, guest: GuestProcess) -> io::Result<bool> {
        if !self.files.contains(List::Freeze, guest)? || !freezer::is_alive(guest)? {
            return Ok(false);
        }

        let is_safe =
            self.files.lease().is_some_and(|lease| lease.holds(since_boot() + FENCE_MARGIN));
        Ok(!is_safe || freezer::is_frozen(guest)?)
    }

    fn guests(&self) -> MutexGuard<'_, BTreeSet<GuestProcess>> {
        self.guests.lock()
    }

    fn started_at(&self) -> MutexGuard<'_, Option<Duration>> {
        self.started_at.lock()
    }

    fn is_starting(&self) -> bool {
        self.started_at().is_some_and(|time| since_boot() < time + STARTUP_TIME)
    }

    fn start_missing(&self) -> io::Result<()> {
        for slot in SLOTS {
            if self.files.lock_slot(slot)?.is_some() {
                (self.start)(slot)?;
                *self.started_at() = Some(since_boot());
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use std::sync::atomic::{AtomicU32, Ordering};

    use uuid::Uuid;

    use super::*;

    #[tokio::test]
    async fn renewals_replace_a_missing_watchdog_only_after_its_startup_time() {
        let dir = tempfile::tempdir().unwrap();
        let starts = Arc::new(AtomicU32::new(0));
        let counter = starts.clone();
        let start = move |_| {
            counter.fetch_add(1, Ordering::SeqCst);
            Ok(())
        };
        let watchdog = ProcessWatchdog::open(dir.path(), start).unwrap();
        watchdog.0.guests().insert(GuestProcess {
            uid: Uuid::from_u128(1),
            pid: 1,
            start_ticks: 1,
        });
        let lease = Lease::requested_at(1, since_boot(), novacron_model::Seconds(5));
        watchdog.set(lease).await.unwrap();
        assert_eq!(starts.load(Ordering::SeqCst), 2);

        // Independent of how fast this test runs.
        *watchdog.0.started_at() = Some(since_boot() + Duration::from_mins(10));
        watchdog.set(lease).await.unwrap();
        assert_eq!(starts.load(Ordering::SeqCst), 2);

        *watchdog.0.started_at() = since_boot().checked_sub(STARTUP_TIME);
        watchdog.set(lease).await.unwrap();
        assert_eq!(starts.load(Ordering::SeqCst), 4);
    }
}
