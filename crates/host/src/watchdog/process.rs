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

type Start = dyn Fn(u8) -> io::Result<()> + Send + Sync;

/// Fencing watchdogs that run as separate processes.
pub struct ProcessWatchdog(Arc<Shared>);

struct Shared {
    files: Files,
    /// The guests to kill when the lease expires.
    guests: Mutex<BTreeSet<Guest>>,
    start: Box<Start>,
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
        Ok(Self(Arc::new(Shared { files, guests, start: Box::new(start) })))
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
            if shared.guests().is_empty() { Ok(()) } else { shared.start_missing() }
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

    fn start_missing(&self) -> io::Result<()> {
        for slot in SLOTS {
            if self.files.lock_slot(slot)?.is_some() {
                (self.start)(slot)?;
            }
        }
        Ok(())
    }
}
