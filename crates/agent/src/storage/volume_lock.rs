//! Per-volume locks. They serialise guest starts, snapshot work and resizes, so that no file
//! changes while a guest is starting on it.
//!
//! Replication uses a volume nearly all the time, so it has a lock of its own, which it gives up as
//! soon as anything else wants the volume.

use std::collections::HashMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::{pending, select_all};
use novacron_model::{Error, Result};
use parking_lot::Mutex;
use tokio::sync::{OwnedMutexGuard, watch};
use tokio::time::timeout;
use uuid::Uuid;

/// Long enough for a resize or a guest start to finish.
const BRIEF_TIMEOUT: Duration = Duration::from_secs(3);

type SharedMutex = Arc<tokio::sync::Mutex<()>>;

#[derive(Debug, Default)]
struct VolumeLock {
    exclusive: SharedMutex,
    replication: SharedMutex,
    /// How many callers wait for `replication`.
    waiters: watch::Sender<usize>,
    /// Counts the holders that may have changed the volume.
    writers: AtomicU64,
}

impl VolumeLock {
    async fn preempt_replication(&self) -> OwnedMutexGuard<()> {
        struct Waiter<'a>(&'a watch::Sender<usize>);
        impl Drop for Waiter<'_> {
            fn drop(&mut self) {
                self.0.send_modify(|waiters| *waiters -= 1);
            }
        }

        self.waiters.send_modify(|waiters| *waiters += 1);
        let _waiter = Waiter(&self.waiters);
        self.replication.clone().lock_owned().await
    }
}

#[derive(Debug, Clone, Default)]
pub(crate) struct VolumeLocks {
    locks: Arc<Mutex<HashMap<Uuid, Arc<VolumeLock>>>>,
}

/// Held volume locks; released on drop.
#[derive(Debug, Default)]
pub(crate) struct VolumeLockGuard {
    volumes: Vec<Arc<VolumeLock>>,
    guards: Vec<OwnedMutexGuard<()>>,
}

impl VolumeLockGuard {
    /// Completes a lock from [`VolumeLocks::lock_beside_replication`].
    pub async fn exclude_replication(&mut self) {
        for volume in &self.volumes {
            self.guards.push(volume.preempt_replication().await);
        }
    }

    /// For a lock of replication: returns when its holder must release it.
    pub async fn preempted(&self) {
        let is_wanted = |volume: &Arc<VolumeLock>| {
            let mut waiters = volume.waiters.subscribe();
            Box::pin(async move { drop(waiters.wait_for(|waiters| *waiters > 0).await) })
        };
        if self.volumes.is_empty() {
            pending::<()>().await;
        }
        select_all(self.volumes.iter().map(is_wanted)).await;
    }
}

impl VolumeLocks {
    /// Locks all these volumes, in a global order that prevents deadlocks.
    pub async fn lock(&self, volumes: Vec<Uuid>) -> VolumeLockGuard {
        let guard = self.lock_for_reading(volumes).await;
        for volume in &guard.volumes {
            volume.writers.fetch_add(1, Ordering::SeqCst);
        }
        guard
    }

    /// Like [`Self::lock`], for a caller that leaves the volumes' data as it is.
    pub async fn lock_for_reading(&self, volumes: Vec<Uuid>) -> VolumeLockGuard {
        let mut guard = self.lock_beside_replication(volumes).await;
        guard.exclude_replication().await;
        guard
    }

    /// For the backup of a running guest, whose process serves both captures.
    pub async fn lock_beside_replication(&self, mut volumes: Vec<Uuid>) -> VolumeLockGuard {
        volumes.sort_unstable();
        volumes.dedup();

        let mut guard = VolumeLockGuard::default();
        for uid in volumes {
            let volume = self.get(uid);
            guard.guards.push(volume.exclusive.clone().lock_owned().await);
            guard.volumes.push(volume);
        }
        guard
    }

    /// Like [`VolumeLocks::lock`], for callers that must stay responsive: fails if a lock is held
    /// for long, as by a copy or an export.
    pub async fn try_lock_briefly(&self, volumes: Vec<Uuid>) -> Result<VolumeLockGuard> {
        timeout(BRIEF_TIMEOUT, self.lock(volumes)).await.map_err(|_| {
            Error::unavailable("a disk is being copied or exported").hint("wait until that is done")
        })
    }

    /// Returns `None` if something else has or wants one of the volumes. The holder must watch
    /// [`VolumeLockGuard::preempted`].
    pub fn try_lock_for_replication(&self, volumes: &[Uuid]) -> Option<VolumeLockGuard> {
        let mut guard = VolumeLockGuard::default();
        for uid in volumes {
            let volume = self.get(*uid);
            guard.guards.push(volume.replication.clone().try_lock_owned().ok()?);
            guard.volumes.push(volume);
        }
        Some(guard)
    }

    /// Returns once replication has let go of the volumes.
    pub async fn interrupt_replication(&self, volumes: &[Uuid]) {
        for uid in volumes {
            drop(self.get(*uid).preempt_replication().await);
        }
    }

    /// A number that rises before anything but a guest or replication changes the volumes, and
    /// before a guest starts on them.
    pub fn generation(&self, volumes: &[Uuid]) -> u64 {
        volumes.iter().map(|uid| self.get(*uid).writers.load(Ordering::SeqCst)).sum()
    }

    pub fn is_locked(&self, volume: Uuid) -> bool {
        let volume = self.get(volume);
        volume.exclusive.try_lock().is_err() || volume.replication.try_lock().is_err()
    }

    /// Whether something other than replication has the volume.
    pub fn is_locked_exclusively(&self, volume: Uuid) -> bool {
        self.get(volume).exclusive.try_lock().is_err()
    }

    /// Removes the lock of a deleted volume.
    pub fn forget(&self, volume: Uuid) {
        self.locks.lock().remove(&volume);
    }

    fn get(&self, volume: Uuid) -> Arc<VolumeLock> {
        self.locks.lock().entry(volume).or_default().clone()
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt;

    use super::*;

    #[tokio::test]
    async fn replication_yields_to_everything_but_a_live_backup() {
        let locks = VolumeLocks::default();
        let volumes = vec![Uuid::from_u128(1), Uuid::from_u128(2)];
        let replication = locks.try_lock_for_replication(&volumes).unwrap();

        let backup = locks.lock_beside_replication(volumes.clone()).now_or_never().unwrap();
        assert!(replication.preempted().now_or_never().is_none());
        drop(backup);

        let mut snapshot = Box::pin(locks.lock(vec![volumes[1]]));
        assert!((&mut snapshot).now_or_never().is_none());
        replication.preempted().await;
        drop(replication);

        let snapshot = snapshot.await;
        assert!(locks.try_lock_for_replication(&volumes).is_none());
        assert_eq!(locks.generation(&volumes), 1);
        drop(snapshot);
        let replication = locks.try_lock_for_replication(&volumes).unwrap();
        assert!(replication.preempted().now_or_never().is_none());
    }
}
