//! Generates, decrypts and rotates the key of an encrypted volume. The node keeps no key after the
//! work that needs it.

use std::time::Duration;

use novacron_model::storage::encryption::{
    KEYS, REPORT, StoredKeys, VolumeEncryption, VolumeKey, prefix,
};
use novacron_model::{Error, Object, Result, Secret, Vm, Volume, key};
use novacron_storage::keys;
use novacron_store::{Key, Snapshot, Txn, object};
use tokio::time::{Instant, sleep};
use tracing::info;
use uuid::Uuid;

use crate::node::{Node, project_of};
use crate::report;

/// How long a worker's view may take to show its own commit.
const VIEW_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The key of a volume, if it is encrypted. `key` is that of any object in the volume's project.
pub(crate) async fn open(
    node: &Node,
    key: &Key,
    volume: &Object<Volume>,
) -> Result<Option<VolumeKey>> {
    if !volume.spec.is_encrypted() {
        return Ok(None);
    }

    let key = Key::from(key::object::<Volume>(Some(project_of(key)?), volume.name()));
    let keys = Keys::read(node, &key, volume.meta.uid)?;
    keys.decrypt(&keys.stored()?.current).await.map(Some)
}

/// Like [`open`], but first stores a key if the volume has none. Call it only before its file is
/// created.
pub(super) async fn ensure(
    node: &Node,
    key: &Key,
    volume: &Object<Volume>,
) -> Result<Option<VolumeKey>> {
    if volume.spec.is_encrypted() && node.store.snapshot().get(&section(key, KEYS)).is_none() {
        let keys = Keys::read(node, key, volume.meta.uid)?;
        let stored = StoredKeys { current: keys.generate().await?, next: None, previous: None };

        let mut txn = report::section(&keys.state, key, KEYS, &stored)?;
        let created = VolumeEncryption { key_created_at: node.now(), rotation: None, error: None };
        object::put_section(&mut txn, &keys.state, key.as_str(), REPORT, &created, Vec::new())?;
        keys.commit(txn).await?;
    }

    open(node, key, volume).await
}

/// Fails if a volume's stored key does not open its file, as after the restore of an older state.
pub(crate) async fn verify(node: &Node, key: &Key, volume: &Object<Volume>) -> Result<()> {
    let Some(stored) = open(node, key, volume).await? else { return Ok(()) };
    let pool = node.pool(&node.store.snapshot(), volume.spec.pool.as_str()).await?;
    let disk = pool.volumes().source(volume.meta.uid, volume.spec.format).await?;
    pool.volumes().check_key(&disk, stored).await.map_err(|error| {
        Error::conflict(format!(
            "volume \"{}\": {}; restore a newer state, or a backup as a copy",
            volume.name(),
            error.message
        ))
    })
}

/// Takes the remaining steps of the rotation that `task` has requested. Returns `false` if they
/// must wait.
pub(super) async fn rotate(node: &Node, key: &Key, uid: Uuid, task: Uuid) -> Result<bool> {
    let _locks = node.volume_locks.lock(vec![uid]).await;
    loop {
        let keys = Keys::read(node, key, uid)?;
        if keys.volume.status.pending_key_rotation() != Some(task) {
            return Ok(true);
        }
        if !keys.can_change() {
            return Ok(false);
        }

        if let Err(error) = keys.advance_rotation(task).await {
            // Only the first error is reported. A step that has lost a race is simply repeated.
            if let Some(last) = &keys.volume.status.encryption
                && last.error.is_none()
                && keys.is_current()
            {
                let failed = VolumeEncryption { error: Some(error.clone()), ..last.clone() };
                keys.commit(report::section(&keys.state, key, REPORT, &failed)?).await?;
            }
            return Err(error);
        }
    }
}

fn section(key: &Key, name: &str) -> String {
    key::section(key.as_str(), name)
}

/// A volume's keys in one state.
struct Keys<'a> {
    node: &'a Node,
    state: Snapshot,
    key: &'a Key,
    volume: Object<Volume>,
}

impl<'a> Keys<'a> {
    fn read(node: &'a Node, key: &'a Key, uid: Uuid) -> Result<Self> {
        let state = node.store.snapshot();
        let volume = object::by_key::<Volume>(&state, key.as_str())?;
        let volume = volume.filter(|volume| volume.meta.uid == uid);
        let volume =
            volume.ok_or_else(|| Error::unavailable("the volume was renamed or deleted"))?;
        Ok(Self { node, state, key, volume })
    }

    fn stored(&self) -> Result<StoredKeys> {
        self.state.read(&section(self.key, KEYS))?.ok_or_else(|| {
            Error::unavailable(format!("volume \"{}\" has no key", self.volume.name()))
        })
    }

    async fn generate(&self) -> Result<Secret> {
        let plain = prefix(self.volume.meta.uid) + keys::generate()?.expose();
        let sealed = self.node.config.secrets.seal(&self.state, self.key, plain).await?;
        sealed.ok_or_else(|| Error::unavailable("the cluster cannot store a volume's key yet"))
    }

    async fn decrypt(&self, secret: &Secret) -> Result<VolumeKey> {
        let plain = self.node.config.secrets.open(self.key, secret).await?;
        let text = plain.strip_prefix(&prefix(self.volume.meta.uid)).ok_or_else(|| {
            Error::internal(format!("the key of volume \"{}\" is damaged", self.volume.name()))
        })?;
        Ok(VolumeKey::new(text.to_owned()))
    }

    /// The section that exists while the volume's VM migrates.
    fn migration(&self) -> Option<String> {
        let vm = self.volume.status.attachment.as_ref()?.vm.as_str();
        Some(key::section(&key::object::<Vm>(project_of(self.key).ok(), vm), "migration"))
    }

    /// Whether the key may change now. The target of a migration or a move, and a stale copy, would
    /// lack the new key.
    fn can_change(&self) -> bool {
        let status = &self.volume.status;
        status.location.as_ref().is_some_and(|location| location.node == self.node.config.node)
            && status.moving.is_none()
            && status.degradation().is_none()
            && self.migration().is_none_or(|migration| self.state.get(&migration).is_none())
    }

    /// The records that [`Self::can_change`] and the steps rely on.
    fn precondition_keys(&self) -> impl Iterator<Item = String> {
        let sections = [KEYS, REPORT, "location", "attachment", "moving", "replica_set"];
        let own = sections.map(|name| section(self.key, name));
        own.into_iter().chain([self.key.to_string()]).chain(self.migration())
    }

    /// Whether the [`Self::precondition_keys`] are still unchanged in this node's view.
    fn is_current(&self) -> bool {
        let now = self.node.store.snapshot();
        let revision = |state: &Snapshot, key: &str| state.get(key).map(|record| record.revision);
        self.precondition_keys().all(|key| revision(&now, &key) == revision(&self.state, &key))
    }

    /// Commits if this state is still current, and waits until this node's view shows the change.
    async fn commit(&self, mut txn: Txn) -> Result<()> {
        txn.preconditions
            .extend(self.precondition_keys().map(|key| report::unchanged(&self.state, &key)));
        self.node.commit(txn).await.map_err(|error| Error::unavailable(error.to_string()))?;

        let deadline = Instant::now() + VIEW_TIMEOUT;
        while self.is_current() {
            if Instant::now() > deadline {
                return Err(Error::unavailable("this node lags behind the cluster's state"));
            }
            sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Takes one of a rotation's three steps: store the new key, add it to the LUKS header, and
    /// erase the old one. Wherever a crash interrupts them, the stored current key opens the disk.
    ///
    /// The stored keys say which step is due: `next` is set after step 1, and `previous` after step
    /// 2.
    ///
    /// The caller holds the volume's lock, so no guest starts while a key is being erased.
    async fn advance_rotation(&self, task: Uuid) -> Result<()> {
        let node = self.node;
        let spec = &self.volume.spec;
        let stored = self.stored()?;
        let pool = node.pool(&self.state, spec.pool.as_str()).await?;
        let disk = pool.volumes().source(self.volume.meta.uid, spec.format).await?;
        let current = self.decrypt(&stored.current).await?;

        let mut txn = Txn::new();
        let stored = if let Some(next) = stored.next {
            // Step 2: the new key becomes the current one only after the header has it.
            pool.volumes().add_key(&disk, current, self.decrypt(&next).await?).await?;
            info!("added a new key to the volume");
            StoredKeys { current: next, next: None, previous: Some(stored.current) }
        } else if let Some(previous) = &stored.previous {
            // Step 3: a running guest gets the new key before the one that it has stops working.
            if let Some(attachment) = &self.volume.status.attachment
                && let Some(guest) = node.drivers.find(attachment.vm_uid).await?
                && let Some(hotplug) = node.drivers.of_handle(&guest).hotplug()
            {
                hotplug.replace_key(&guest, &disk, &current).await?;
            }
            pool.volumes().erase_key(&disk, self.decrypt(previous).await?, current).await?;
            info!("erased the volume's old key");

            let done =
                VolumeEncryption { key_created_at: node.now(), rotation: Some(task), error: None };
            txn = report::section(&self.state, self.key, REPORT, &done)?;
            StoredKeys { previous: None, ..stored }
        } else {
            // Step 1: the store has the new key first, so that the header never has an unknown one.
            StoredKeys { next: Some(self.generate().await?), ..stored }
        };

        object::put_section(&mut txn, &self.state, self.key.as_str(), KEYS, &stored, Vec::new())?;
        self.commit(txn).await
    }
}
