//! The copies that a replicated pool has on this node.

use async_trait::async_trait;
use novacron_model::{Bytes, Result};
use novacron_storage::replica::{Action, LocalCopy};
use tokio::sync::watch;
use uuid::Uuid;

/// Observes and changes copies, by the uid of their volume.
#[async_trait]
pub trait ReplicaStore: Send + Sync {
    /// Returns at once, also while the volume's I/O is held.
    async fn observe(&self, uid: Uuid) -> Result<LocalCopy>;

    async fn apply(&self, uid: Uuid, action: &Action) -> Result<()>;

    /// Signals that [`Self::observe`] may return something new.
    fn watch(&self, uid: Uuid) -> watch::Receiver<()>;

    /// On the primary: how much of the device the volume's image uses. It waits while I/O is held.
    async fn image_end(&self, uid: Uuid) -> Result<Bytes>;

    /// On the primary: waits until the device can hold a disk of `size`.
    async fn wait_for_capacity(&self, uid: Uuid, size: Bytes) -> Result<()>;
}
