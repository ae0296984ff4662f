//! The daemon's side of fencing: writes the watchdogs' state and keeps them running.

use std::collections::BTreeSet;
use std::io;
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use novacron_model::cluster::lease::Lease;
use novacron_model::{Error, Result};

use super::FencingWatchdog;
use super::files::{Files, Guest};
use super::watch::SLOTS;
use crate::hardware::{boot_id, since_boot};
use novacron_model::compute::guest::Handle;

/// After starting a watchdog, lease renewals start no other for this long. On a loaded host, one
/// takes seconds to lock its slot, and duplicates would delay the guest that it is to guard.
const STARTUP_TIME: Duration = Duration::from_secs(3);

type Start = dyn Fn(u8) -> io::Result<()> + Send + Sync;

/// Fencing watchdogs that run as separate processes.
pub struct ProcessWatchdog(Arc<Shared>);

struct Shared {
    files: Files,
    /// The guests to kill when the lease expires.
    guests: Mutex<BTreeSet<Guest>>,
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
        let guests = files.prepare().and_then(|()| files.guests());
        let guests = Mutex::new(guests.map_err(|error| failed(&error))?.into_iter().collect());
        let started_at = Mutex::default();
        Ok(Self(Arc::new(Shared { files, guests, start: Box::new(start), started_at })))
    }

    /// Runs file I/O on a blocking thread, so that a slow disk does not stall other tasks.
    async fn write(
        &self,
        work: impl FnOnce(&Shared) -> io::Result<()> + Send + 'static,
    ) -> Result<()> {
        let shared = self.0.clone();
        let done = tokio::task::spawn_blocking(move || work(&shared)).await;
        done.map_err(io::Error::other).flatten().map_err(|error| failed(&error))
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
        self.write(move |shared| {
            shared.files.set_lease(lease)?;
            if shared.guests().is_empty() || shared.is_starting() {
                return Ok(());
            }
            shared.start_missing()
        })
        .await
    }

    async fn guard(&self, guest: &Handle) -> Result<()> {
        let guest = Guest::of(guest);
        self.write(move |shared| {
            shared.files.add(&guest)?;
            shared.guests().insert(guest);
            shared.start_missing()
        })
        .await
    }

    async fn release(&self, guest: &Handle) -> Result<()> {
        let guest = Guest::of(guest);
        self.write(move |shared| {
            shared.files.remove(&guest)?;
            shared.guests().remove(&guest);
            Ok(())
        })
        .await
    }

    fn guards(&self, guest: &Handle) -> bool {
        self.0.guests().contains(&Guest::of(guest))
    }

    fn is_needed(&self) -> bool {
        !self.0.guests().is_empty()
    }

    fn was_fenced(&self, guest: &Handle) -> bool {
        self.0.files.was_fenced(&Guest::of(guest))
    }
}

impl Shared {
    fn guests(&self) -> MutexGuard<'_, BTreeSet<Guest>> {
        self.guests.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn started_at(&self) -> MutexGuard<'_, Option<Duration>> {
        self.started_at.lock().unwrap_or_else(PoisonError::into_inner)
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
        watchdog.0.guests().insert(Guest { uid: Uuid::from_u128(1), pid: 1, start_ticks: 1 });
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
