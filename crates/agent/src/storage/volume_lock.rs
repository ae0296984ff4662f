//! Per-volume locks. They serialise guest starts, snapshot work and resizes, so that no file
//! changes while a guest is starting on it.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use novacron_model::{Error, Result};
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;
use tokio::time::timeout;
use uuid::Uuid;

/// Long enough for a resize or a guest start to finish.
const BRIEF_TIMEOUT: Duration = Duration::from_secs(3);

type VolumeMutex = Arc<tokio::sync::Mutex<()>>;

#[derive(Debug, Clone, Default)]
pub(crate) struct VolumeLocks {
    locks: Arc<Mutex<HashMap<Uuid, VolumeMutex>>>,
}

/// Held volume locks; released on drop.
pub(crate) type VolumeLockGuard = Vec<OwnedMutexGuard<()>>;

impl VolumeLocks {
    /// Locks all these volumes, in a global order that prevents deadlocks.
    pub async fn lock(&self, mut volumes: Vec<Uuid>) -> VolumeLockGuard {
        volumes.sort_unstable();
        volumes.dedup();
        let mut guards = Vec::with_capacity(volumes.len());
        for uid in volumes {
            let mutex = self.mutex(uid);
            guards.push(mutex.lock_owned().await);
        }
        guards
    }

    /// Like [`VolumeLocks::lock`], for callers that must stay responsive: fails if a lock is held
    /// for long, as by a copy or an export.
    pub async fn try_lock_briefly(&self, volumes: Vec<Uuid>) -> Result<VolumeLockGuard> {
        timeout(BRIEF_TIMEOUT, self.lock(volumes)).await.map_err(|_| {
            Error::unavailable("a disk is being copied or exported").hint("wait until that is done")
        })
    }

    pub fn is_locked(&self, volume: Uuid) -> bool {
        self.mutex(volume).try_lock().is_err()
    }

    /// Removes the lock of a deleted volume.
    pub fn forget(&self, volume: Uuid) {
        self.locks.lock().remove(&volume);
    }

    fn mutex(&self, volume: Uuid) -> VolumeMutex {
        let mut locks = self.locks.lock();
        locks.entry(volume).or_default().clone()
    }
}
