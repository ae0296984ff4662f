//! The Raft state machine: applies committed entries to `novacron_store`'s [`State`] and publishes
//! the changes to watches.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use novacron_base::task::spawn_blocking;
use novacron_store::hub::AppliedTxn;
use novacron_store::{Hub, State, version};
use openraft::storage::RaftStateMachine;
use openraft::{EntryPayload, OptionalSend, RaftSnapshotBuilder, Snapshot};
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};

use crate::Options;
use crate::disk::{Disk, is_full};
use crate::log::{Durable, entry_size_hint};
use crate::snapshot::{self, Loaded, SNAPSHOT, StoredSnapshot};
use crate::space::Space;
use crate::types::{
    Batch, Entry, LogId, Membership, Outcomes, SnapshotMeta, StorageError, StorageIOError,
    TypeConfig,
};

/// Entries up to this size change the published state in place, which copies only the tree nodes
/// that a reader's snapshot shares. Readers wait meanwhile, so larger ones change a copy.
const IN_PLACE_BYTES_MAX: usize = 128 << 10;

/// State shared by the state machine and the store's readers.
pub struct Shared {
    pub disk: Arc<dyn Disk>,
    pub space: Arc<Space>,
    pub hub: Arc<Hub>,
    state: Mutex<Arc<State>>,
    /// The last applied entry.
    applied: Mutex<Option<LogId>>,
    snapshot: Mutex<Option<SnapshotMeta>>,
    snapshot_bytes: AtomicU64,
    /// Notified when a snapshot is due.
    pub due: Arc<Notify>,
    /// Held while a snapshot file is written.
    building: tokio::sync::Mutex<()>,
    stopping: AtomicBool,
}

impl Shared {
    pub fn state(&self) -> Arc<State> {
        self.state.lock().clone()
    }

    /// The last applied entry; it may lag behind the state.
    pub fn applied(&self) -> Option<LogId> {
        *self.applied.lock()
    }

    /// Prevents new snapshots and waits for one that is being written.
    pub async fn stop(&self) {
        self.stopping.store(true, Ordering::Relaxed);
        drop(self.building.lock().await);
    }

    fn is_stopping(&self) -> bool {
        self.stopping.load(Ordering::Relaxed)
    }
}

pub struct Machine {
    shared: Arc<Shared>,
    log: Durable,
    applied: Option<LogId>,
    /// Closed when the machine has failed.
    purge_limit: watch::Sender<Option<LogId>>,
    membership: Membership,
    /// Entries and bytes since the last snapshot began.
    entries: u64,
    bytes: u64,
    max_entries: u64,
    max_bytes: u64,
}

impl Machine {
    /// Creates a state machine from the `loaded` snapshot, or an empty one. Also returns the part
    /// that it shares with the store's readers.
    pub fn new(
        disk: Arc<dyn Disk>,
        space: Arc<Space>,
        options: &Options,
        loaded: Option<Loaded>,
        log: Durable,
    ) -> (Self, Arc<Shared>) {
        let (meta, state, bytes) = match loaded {
            None => (None, State::default(), 0),
            Some(Loaded { meta, state, bytes }) => (Some(meta), state, bytes),
        };
        let applied = meta.as_ref().and_then(|meta| meta.last_log_id);
        let membership = meta.as_ref().map(|meta| meta.last_membership.clone());

        let shared = Arc::new(Shared {
            disk,
            space,
            // The hub delivers the changes after this revision to watches.
            hub: Hub::new(state.revision()),
            state: Mutex::new(Arc::new(state)),
            applied: Mutex::new(applied),
            snapshot: Mutex::new(meta),
            snapshot_bytes: AtomicU64::new(bytes),
            // `due` signals that a snapshot is due, and `building` is held while one is written.
            due: Arc::default(),
            building: tokio::sync::Mutex::default(),
            stopping: AtomicBool::new(false),
        });

        let machine = Self {
            shared: shared.clone(),
            log,
            applied,
            // The log may drop only the entries that a snapshot covers.
            purge_limit: watch::Sender::new(applied),
            membership: membership.unwrap_or_default(),
            // These count what is applied after a snapshot, to tell when the next one is due.
            entries: 0,
            bytes: 0,
            max_entries: options.snapshot_entries,
            max_bytes: options.snapshot_bytes,
        };
        (machine, shared)
    }

    /// The last entry of the newest snapshot: a local one once it is started, or the leader's once
    /// it is installed.
    pub fn purge_limit(&self) -> watch::Receiver<Option<LogId>> {
        self.purge_limit.subscribe()
    }

    fn apply_batch(
        state: &mut State,
        batch: &Batch,
        applied_txns: &mut Vec<AppliedTxn>,
    ) -> Outcomes {
        let apply = |txn| {
            applied_txns.push(state.apply(txn)?);
            Ok(state.revision())
        };
        Outcomes(batch.txns.iter().map(|proposal| &proposal.txn).map(apply).collect())
    }

    /// Applies entries to `state`, and returns their outcomes in order. Also updates this machine's
    /// last applied log id, its membership, and the counters that trigger a snapshot.
    ///
    /// The transactions that succeed are added to `applied_txns`, for the watches. A refused
    /// transaction is an outcome, whereas an error stops Raft.
    #[expect(clippy::result_large_err, reason = "openraft defines the error")]
    fn apply_entries(
        &mut self,
        state: &mut State,
        entries: Vec<Entry>,
        applied_txns: &mut Vec<AppliedTxn>,
    ) -> Result<Vec<Outcomes>, StorageError> {
        let mut outcomes = Vec::new();
        for entry in entries {
            self.applied = Some(entry.log_id);
            self.entries += 1;

            let outcome = match entry.payload {
                EntryPayload::Blank => Outcomes::default(),
                EntryPayload::Membership(membership) => {
                    self.membership = Membership::new(Some(entry.log_id), membership);
                    Outcomes::default()
                }
                EntryPayload::Normal(batch) => {
                    // An earlier entry may have activated a cluster version that this binary does
                    // not know, and whose entries it could misinterpret.
                    check_version(state)
                        .map_err(|error| StorageIOError::apply(entry.log_id, &error))?;
                    self.bytes += batch.bytes();
                    Self::apply_batch(state, &batch, applied_txns)
                }
            };
            outcomes.push(outcome);
        }
        Ok(outcomes)
    }

    fn request_snapshot_if_due(&self) {
        let max_bytes = self.max_bytes.max(self.shared.snapshot_bytes.load(Ordering::Relaxed));
        if self.entries >= self.max_entries || self.bytes >= max_bytes {
            self.shared.due.notify_one();
        }
    }
}

impl RaftStateMachine<TypeConfig> for Machine {
    type SnapshotBuilder = Builder;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, Membership), StorageError> {
        Ok((self.applied, self.membership.clone()))
    }

    /// Applies committed entries, and publishes the new state to readers and then to watches.
    #[expect(clippy::result_large_err, reason = "openraft defines the error")]
    async fn apply<I>(&mut self, entries: I) -> Result<Vec<Outcomes>, StorageError>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let entries: Vec<Entry> = entries.into_iter().collect();

        // A leader's log reports entries to openraft as written before they are on its disk. Wait
        // until they are, so that a crash cannot undo a change that a reader has seen.
        if let Some(last) = entries.last() {
            let durable = self.log.wait_durable(last.log_id.index).await;
            durable.map_err(|error| StorageIOError::write_logs(&error))?;
        }

        // Small entries are applied in place, under the lock that readers need. Large ones would
        // block the readers for too long, so they are applied to a copy that is then swapped in.
        let shared = self.shared.clone();
        let bytes: usize = entries.iter().map(entry_size_hint).sum();
        let mut applied_txns = Vec::new();
        let outcomes;
        let mut published;
        if bytes <= IN_PLACE_BYTES_MAX {
            published = shared.state.lock();
            let apply =
                || self.apply_entries(Arc::make_mut(&mut published), entries, &mut applied_txns);
            // A panic aborts the process, or readers would see half of a transaction.
            outcomes =
                catch_unwind(AssertUnwindSafe(apply)).unwrap_or_else(|_| std::process::abort())?;
        } else {
            let mut state = State::clone(&shared.state());
            outcomes = self.apply_entries(&mut state, entries, &mut applied_txns)?;
            published = shared.state.lock();
            *published = Arc::new(state);
        }
        *shared.applied.lock() = self.applied;
        drop(published);

        // This comes after the state, so that a notified watcher can read the change.
        shared.hub.publish(applied_txns);
        self.request_snapshot_if_due();
        Ok(outcomes)
    }

    async fn get_snapshot_builder(&mut self) -> Builder {
        self.purge_limit.send_replace(self.applied);
        self.entries = 0;
        self.bytes = 0;

        let id = self.applied.map_or_else(String::new, |applied| applied.to_string());
        let meta = SnapshotMeta {
            last_log_id: self.applied,
            last_membership: self.membership.clone(),
            snapshot_id: id,
        };
        Builder { shared: self.shared.clone(), state: self.shared.state(), meta }
    }

    async fn begin_receiving_snapshot(&mut self) -> Result<Box<StoredSnapshot>, StorageError> {
        Ok(Box::new(StoredSnapshot::received(self.shared.disk.clone())))
    }

    /// Replaces the snapshot file and then the whole state with a snapshot from the leader.
    /// `install_file` verifies the received file first, and makes the replacement durable.
    async fn install_snapshot(
        &mut self,
        meta: &SnapshotMeta,
        snapshot: Box<StoredSnapshot>,
    ) -> Result<(), StorageError> {
        // The lock waits for a local snapshot that is being written. That one is older, and must
        // not replace the leader's file afterwards.
        let _building = self.shared.building.lock().await;
        let announced = meta.clone();
        let installed = spawn_blocking(move || install_file(&snapshot, &announced)).await;
        let installed = installed.map_err(std::io::Error::other).flatten();
        let failed = |error| StorageIOError::read_snapshot(Some(meta.signature()), &error);
        let Loaded { state, bytes, .. } = installed.map_err(failed)?;

        self.applied = meta.last_log_id;
        self.membership = meta.last_membership.clone();

        let revision = state.revision();
        *self.shared.state.lock() = Arc::new(state);
        *self.shared.applied.lock() = meta.last_log_id;
        *self.shared.snapshot.lock() = Some(meta.clone());
        self.shared.snapshot_bytes.store(bytes, Ordering::Relaxed);
        // The changes that led to this state are unknown, so watches cannot continue across it.
        self.shared.hub.reset(revision);

        // Only now may the log drop the entries that the snapshot replaces.
        self.purge_limit.send_replace(self.applied);
        tracing::info!(revision, bytes, "installed the leader's snapshot of the store");
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<TypeConfig>>, StorageError> {
        let meta = self.shared.snapshot.lock().clone();
        Ok(meta.map(|meta| {
            let snapshot = Box::new(StoredSnapshot::current(self.shared.disk.clone()));
            Snapshot { meta, snapshot }
        }))
    }
}

/// Loads a received file and makes it the store's snapshot. It is verified first, so that a bad
/// file never replaces a good one.
fn install_file(received: &StoredSnapshot, announced: &SnapshotMeta) -> std::io::Result<Loaded> {
    let disk = &*received.disk;
    let loaded = snapshot::read(disk, &received.name).map_err(std::io::Error::other)?;
    let loaded = loaded.ok_or(std::io::ErrorKind::NotFound)?;
    if loaded.meta != *announced {
        return Err(std::io::Error::other("the snapshot is not the one that was announced"));
    }

    if received.name != SNAPSHOT {
        snapshot::put_in_place(disk, &received.name)?;
    }
    Ok(loaded)
}

/// Writes one snapshot concurrently with the state machine.
pub struct Builder {
    shared: Arc<Shared>,
    state: Arc<State>,
    meta: SnapshotMeta,
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    /// Writes the snapshot file. A full disk is retried, because an error would stop Raft.
    async fn build_snapshot(&mut self) -> Result<Snapshot<TypeConfig>, StorageError> {
        const RETRY_DELAY: Duration = Duration::from_secs(1);

        loop {
            let building = self.shared.building.lock().await;
            if self.shared.is_stopping() {
                let error = std::io::Error::other("the store is shutting down");
                return Err(StorageIOError::write_snapshot(None, &error).into());
            }

            // The leader may have sent a newer snapshot meanwhile. It is then returned instead of
            // being overwritten.
            let existing = self.shared.snapshot.lock().clone();
            if let Some(existing) = existing
                && existing.last_log_id > self.meta.last_log_id
            {
                self.meta = existing;
                break;
            }

            match self.write().await {
                Ok(()) => break,
                // The log keeps growing until there is space for the snapshot.
                Err(error) if is_full(&error) => {
                    tracing::warn!(%error, "no space for a snapshot of the store");
                }
                Err(error) => {
                    return Err(StorageIOError::write_snapshot(None, &error).into());
                }
            }

            // A shutdown and a snapshot from the leader both need this lock.
            drop(building);
            tokio::time::sleep(RETRY_DELAY).await;
        }

        let snapshot = Box::new(StoredSnapshot::current(self.shared.disk.clone()));
        Ok(Snapshot { meta: self.meta.clone(), snapshot })
    }
}

impl Builder {
    /// Writes the file, taking space from the reserve while any is left.
    async fn write(&self) -> std::io::Result<()> {
        let shared = self.shared.clone();
        let state = self.state.clone();
        let meta = self.meta.clone();
        let write = move || {
            loop {
                match snapshot::write(&*shared.disk, &meta, &state) {
                    Err(error) if is_full(&error) && shared.space.release_for_snapshot() => {}
                    other => return other,
                }
            }
        };
        let bytes = spawn_blocking(write).await.map_err(std::io::Error::other)??;
        tracing::debug!(revision = self.state.revision(), bytes, "wrote a snapshot of the store");

        self.shared.snapshot_bytes.store(bytes, Ordering::Relaxed);
        *self.shared.snapshot.lock() = Some(self.meta.clone());
        Ok(())
    }
}

/// Refuses to apply entries under a cluster version that this binary does not know, because it
/// could misinterpret them.
fn check_version(state: &State) -> std::io::Result<()> {
    let active = version::active(state);
    let known = version::KNOWN;
    if active <= known {
        return Ok(());
    }

    Err(std::io::Error::other(format!(
        "cluster version {active} is active, but this binary supports only {known}; install the \
         release that the other nodes run"
    )))
}
