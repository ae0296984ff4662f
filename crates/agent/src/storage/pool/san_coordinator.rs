//! Coordinates this node's use of a SAN pool with the other nodes, through the store.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_model::storage::pool::SanLock;
use novacron_model::{Error, KindId, Name, Object, Result, Vm, Volume, key};
use novacron_storage::san::{Assignment, Coordinator, Holder};
use novacron_store::{CommitError, Key, Put, Revision, Snapshot, Store, Txn, object};
use parking_lot::Mutex;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::cluster::rejoin;
use crate::node::project_of;
use crate::report;
use crate::storage::volume_lock::VolumeLocks;

/// How long another node may keep the lock for one change.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(20);

type Assignments = HashMap<Uuid, Assignment>;

pub(super) struct StoreCoordinator {
    pub store: Arc<dyn Store>,
    pub node: Name,
    pub boot_id: String,
    pub pool: String,
    pub pool_uid: Uuid,
    pub volume_locks: VolumeLocks,
    /// A cache, and the revision that it is valid for.
    pub assignments: Mutex<(Revision, Assignments)>,
}

fn not_committed(error: &CommitError) -> Error {
    Error::unavailable(format!("the cluster cannot be reached: {error}"))
}

impl StoreCoordinator {
    fn read(&self, state: &Snapshot) -> Result<SanLock> {
        let record = state.get(&SanLock::key(&self.pool));
        let lock = record.and_then(|record| serde_json::from_str(record.value.get()).ok());
        lock.filter(|lock: &SanLock| lock.pool_uid == self.pool_uid)
            .ok_or_else(|| Error::unavailable(format!("pool \"{}\" was deleted", self.pool)))
    }

    fn is_registered(&self, lock: &SanLock) -> bool {
        lock.boot_ids.get(&self.node).and_then(Option::as_ref) == Some(&self.boot_id)
    }

    /// Writes the record with this node's boot ID. Returns `false` if it has changed since `state`.
    async fn write(&self, state: &Snapshot, mut lock: SanLock) -> Result<bool> {
        let node = self.node.as_str();
        // The pool's planner would take the lock away again.
        if let Some(reason) = rejoin::fence_blocker(node, state) {
            return Err(Error::unavailable(reason));
        }

        lock.boot_ids.insert(self.node.clone(), Some(self.boot_id.clone()));
        let lock_key = SanLock::key(&self.pool);
        let mut txn =
            Txn::new().allow_when_store_full().require(report::unchanged(state, &lock_key));
        txn.preconditions.push(rejoin::unfenced(node, state));
        txn.puts.push(Put::json(Key::from(lock_key), &lock)?);

        match self.store.commit(txn).await {
            Ok(_) => Ok(true),
            Err(CommitError::Precondition { .. }) => {
                sleep(LOCK_POLL_INTERVAL).await;
                Ok(false)
            }
            Err(error) => Err(not_committed(&error)),
        }
    }

    /// Records this boot, which tells the other nodes that this node's earlier boots have ended.
    pub async fn register(&self) -> Result<()> {
        loop {
            let state = self.store.snapshot();
            let lock = self.read(&state)?;
            if self.is_registered(&lock) || self.write(&state, lock).await? {
                return Ok(());
            }
        }
    }

    /// The volumes that this node may use: its own, the sources of its clones, and those of
    /// migrating guests.
    fn find_assignments(&self, state: &Snapshot) -> Assignments {
        let mut assignments = Assignments::new();
        let is_pool = |name: &Name| name.as_str() == self.pool;

        let volumes = object::indexed::<Volume>(state, key::NODE_INDEX, self.node.as_str());
        for volume in &volumes {
            let moving = volume.status.moving.as_ref();
            let is_moving_in_or_out =
                moving.is_some_and(|moving| is_pool(&moving.from) || is_pool(&moving.to));
            if is_pool(&volume.spec.pool) || is_moving_in_or_out {
                assignments.insert(volume.meta.uid, Assignment::Owner);
            }
            if let Some(copying) = &volume.status.copying {
                assignments.entry(copying.volume_uid).or_insert(Assignment::CopySource);
            }
        }

        // These come last, to replace `Owner` on the source of a migration.
        for object_key in state.indexed(key::NODE_INDEX, self.node.as_str(), "") {
            match self.migrating_volumes(state, &object_key) {
                Ok(migrating) => assignments.extend(migrating),
                // As their `Owner`, this node would evict the other node of the migration.
                Err(error) => {
                    tracing::warn!(%object_key, %error, "cannot read a migrating VM");
                    for volume in &volumes {
                        if may_be_attached(state, volume, &object_key) {
                            assignments.remove(&volume.meta.uid);
                        }
                    }
                }
            }
        }
        assignments
    }

    /// The volumes of a VM whose guest is migrating from or to this node; none for any other
    /// object.
    fn migrating_volumes(&self, state: &Snapshot, object_key: &Key) -> Result<Assignments> {
        let mut assignments = Assignments::new();
        let is_vm = KindId::of_key(object_key.as_str()) == Some(KindId::Vm);
        if !is_vm || state.get(&key::section(object_key.as_str(), "migration")).is_none() {
            return Ok(assignments);
        }
        let Some(vm) = object::by_key::<Vm>(state, object_key.as_str())? else {
            return Ok(assignments);
        };
        let migration = vm.status.migration.as_ref().filter(|migration| !migration.still);
        let peer = match migration.map(|migration| [&migration.from, &migration.to]) {
            Some([own, peer] | [peer, own]) if *own == self.node => peer,
            _ => return Ok(assignments),
        };

        // The guest may still have a disk that the spec no longer lists.
        let project = project_of(object_key).ok();
        let hardware = vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.as_ref());
        let disks = hardware.iter().flat_map(|hardware| &hardware.disks).chain(&vm.spec.disks);
        for name in disks.filter_map(|disk| disk.volume.as_ref()) {
            let volume_key = key::object::<Volume>(project, name.as_str());
            if let Some(uid) = object::uid(state, &volume_key)? {
                assignments.insert(uid, Assignment::Migrating { peer: peer.to_string() });
            }
        }
        Ok(assignments)
    }
}

/// Whether a volume may be attached to a VM that cannot be decoded.
fn may_be_attached(state: &Snapshot, volume: &Object<Volume>, vm_key: &Key) -> bool {
    let Some(attachment) = &volume.status.attachment else { return false };
    match object::uid(state, vm_key.as_str()) {
        Ok(uid) => uid == Some(attachment.vm_uid),
        Err(_) => vm_key.as_str().rsplit('/').next() == Some(attachment.vm.as_str()),
    }
}

#[async_trait]
impl Coordinator for StoreCoordinator {
    fn holder(&self) -> Holder {
        Holder { node: self.node.to_string(), boot_id: self.boot_id.clone() }
    }

    /// Takes the pool's metadata lock. Fails if the same other node keeps it for [`LOCK_TIMEOUT`].
    /// The lock excludes only other nodes; the caller excludes this node's tasks with a lock file.
    async fn lock(&self) -> Result<()> {
        // The owner that this call is waiting for, and since when.
        let mut waiting: Option<(Name, Instant)> = None;
        loop {
            let state = self.store.snapshot();
            // After a recovery of the cluster, a member that has not rejoined may hold the lock
            // although the recovered store does not show that.
            if let Some(reason) = rejoin::start_blocker(self.node.as_str(), &state) {
                return Err(Error::unavailable(reason));
            }

            let lock = self.read(&state)?;
            let Some(owner) = lock.owner.clone().filter(|owner| *owner != self.node) else {
                // The lock is free, or already this node's. It is written in both cases, so that a
                // delayed commit of an earlier `unlock` fails. `write` returns `false`, after a
                // short delay, if the record has changed since `state`.
                waiting = None;
                if self.write(&state, SanLock { owner: Some(self.node.clone()), ..lock }).await? {
                    return Ok(());
                }
                continue;
            };

            // The timeout starts again with each new owner. It never breaks the lock, because a
            // silent owner may still be writing.
            waiting.take_if(|(earlier, _)| *earlier != owner);
            let (_, since) = waiting.get_or_insert_with(|| (owner.clone(), Instant::now()));
            if since.elapsed() > LOCK_TIMEOUT {
                let message = format!("node \"{owner}\" holds the lock of pool \"{}\"", self.pool);
                return Err(Error::unavailable(message).hint("if that node has failed, fence it"));
            }
            sleep(LOCK_POLL_INTERVAL).await;
        }
    }

    async fn unlock(&self) -> Result<()> {
        loop {
            let state = self.store.snapshot();
            let lock = self.read(&state)?;
            if lock.owner.as_ref() != Some(&self.node)
                || self.write(&state, SanLock { owner: None, ..lock }).await?
            {
                return Ok(());
            }
        }
    }

    fn owns_lock(&self) -> bool {
        self.read(&self.store.snapshot()).is_ok_and(|lock| lock.owner.as_ref() == Some(&self.node))
    }

    async fn catch_up(&self) -> Result<()> {
        self.store.commit(Txn::new()).await.map_err(|error| not_committed(&error))?;
        self.register().await
    }

    fn is_gone(&self, holder: &Holder) -> bool {
        let lock = self.read(&self.store.snapshot());
        lock.is_ok_and(|lock| lock.has_ended(&holder.node, &holder.boot_id))
    }

    fn assignment(&self, volume: Uuid) -> Option<Assignment> {
        let mut cache = self.assignments.lock();
        let state = self.store.snapshot();
        let (revision, assignments) = &mut *cache;
        if *revision != state.revision() {
            *assignments = self.find_assignments(&state);
            *revision = state.revision();
        }
        assignments.get(&volume).cloned()
    }

    fn is_busy(&self, volume: Uuid) -> bool {
        self.volume_locks.is_locked(volume)
    }
}

#[cfg(test)]
mod tests {
    use novacron_store::MemStore;

    use super::*;

    fn node(store: &Arc<dyn Store>, name: &str, boot_id: &str) -> StoreCoordinator {
        StoreCoordinator {
            store: store.clone(),
            node: Name::new(name).unwrap(),
            boot_id: boot_id.to_owned(),
            pool: "san".to_owned(),
            pool_uid: Uuid::nil(),
            volume_locks: VolumeLocks::default(),
            assignments: Mutex::default(),
        }
    }

    async fn put(store: &Arc<dyn Store>, record: &str, value: serde_json::Value) {
        let puts = vec![Put::json(Key::new(record), &value).unwrap()];
        store.commit(Txn { puts, ..Txn::new() }).await.unwrap();
    }

    async fn store_with_pool() -> Arc<dyn Store> {
        let store: Arc<dyn Store> = Arc::new(MemStore::new());
        put(&store, "san-lock/san", serde_json::json!({"pool_uid": Uuid::nil()})).await;
        store
    }

    #[tokio::test(start_paused = true)]
    async fn the_lock_has_one_owner_for_any_length_of_time() {
        let store = store_with_pool().await;
        let first = node(&store, "a", "1");
        let second = node(&store, "b", "1");
        first.lock().await.unwrap();
        second.unlock().await.unwrap();
        let refused = second.lock().await.unwrap_err();
        assert_eq!(refused.message, "node \"a\" holds the lock of pool \"san\"");
        let (locked, unlocked) = tokio::join!(second.lock(), first.unlock());
        locked.and(unlocked).unwrap();
        assert!(second.owns_lock() && !first.owns_lock());
    }

    #[tokio::test]
    async fn a_boot_is_gone_when_its_node_has_registered_the_next() {
        let store = store_with_pool().await;
        let old = node(&store, "a", "1");
        let other = node(&store, "b", "1");
        old.catch_up().await.unwrap();
        assert!(!other.is_gone(&old.holder()));
        let new = node(&store, "a", "2");
        new.register().await.unwrap();
        assert!(other.is_gone(&old.holder()) && !other.is_gone(&new.holder()));
    }

    #[tokio::test]
    async fn a_fenced_node_and_a_recovered_cluster_get_no_lock() {
        let store = store_with_pool().await;
        put(&store, "node/-/a#fence", serde_json::json!({})).await;
        assert!(node(&store, "a", "1").register().await.is_err());
        assert!(node(&store, "a", "1").lock().await.is_err());
        put(&store, "member/-/c#awaited", serde_json::json!({})).await;
        let refused = node(&store, "b", "1").lock().await.unwrap_err();
        assert!(refused.message.contains("node \"c\" has not come back"), "{refused}");
    }
}
