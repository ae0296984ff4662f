//! Replicated pools on this machine.

use async_trait::async_trait;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::encryption::VolumeKey;
use novacron_model::storage::pool::PoolUsage;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::{Bytes, Error, Result};
use novacron_storage::drbd::DrbdPool;
use novacron_storage::replica::{Action, LocalCopy};
use novacron_storage::{ReceiveMode, io_error};
use tokio::sync::watch;
use uuid::Uuid;

use super::{
    ByteStream, Claim, Content, CopySource, ImageStore, Pool, PoolExportRequest, PoolVolumeRequest,
    Progress, ReplicaStore, VolumeClones, VolumeExports, VolumeStore, VolumeTransfers,
};

pub(super) struct Replicated(pub DrbdPool);

#[async_trait]
impl Pool for Replicated {
    async fn usage(&self) -> Result<PoolUsage> {
        let usage = self.0.usage().await?;
        let path = self.0.location();
        let geometry = self.0.geometry().await?;
        Ok(PoolUsage {
            path,
            total: usage.total,
            free: usage.free,
            geometry,
            ..PoolUsage::default()
        })
    }

    fn volumes(&self) -> &dyn VolumeStore {
        self
    }

    fn images(&self) -> Option<&dyn ImageStore> {
        None
    }

    fn replicas(&self) -> Option<&dyn ReplicaStore> {
        Some(self)
    }

    async fn release_pool(&self) -> Result<()> {
        let state_dir = self.0.state_dir();
        tokio::fs::remove_dir_all(state_dir).await.map_err(io_error::at(state_dir, "remove"))
    }
}

#[async_trait]
impl ReplicaStore for Replicated {
    async fn observe(&self, uid: Uuid) -> Result<LocalCopy> {
        self.0.observe(uid).await
    }

    async fn apply(&self, uid: Uuid, action: &Action) -> Result<()> {
        self.0.apply(uid, action).await
    }

    fn watch(&self, uid: Uuid) -> watch::Receiver<()> {
        self.0.watch(uid)
    }

    async fn image_end(&self, uid: Uuid) -> Result<Bytes> {
        self.0.image_end(uid).await
    }

    async fn wait_for_capacity(&self, uid: Uuid, size: Bytes) -> Result<()> {
        self.0.wait_for_device(uid, size).await.map(drop)
    }
}

#[async_trait]
impl VolumeStore for Replicated {
    async fn ensure_volume(&self, volume: &PoolVolumeRequest) -> Result<()> {
        self.0.ensure_volume(&volume.into()).await
    }

    async fn source(&self, uid: Uuid, _format: DiskFormat) -> Result<DiskSource> {
        self.0.device(uid).map(DiskSource::Block)
    }

    async fn exists(&self, uid: Uuid, _format: DiskFormat) -> Result<bool> {
        self.0.exists(uid).await
    }

    async fn grow_volume(
        &self,
        uid: Uuid,
        _format: DiskFormat,
        size: Bytes,
        key: Option<&VolumeKey>,
    ) -> Result<Bytes> {
        self.0.grow_volume(uid, size, key).await
    }

    /// Only the primary can open the device, and a deposed one cannot complete a write.
    async fn claim(&self, _uid: Uuid, _claim: &Claim) -> Result<()> {
        Ok(())
    }

    async fn check_claim(&self, _uid: Uuid, _claim: &Claim) -> Result<()> {
        Ok(())
    }

    /// A deposed primary stays disconnected until it is demoted, for which its guest must be gone.
    async fn prepare_freeze(&self, _uid: Uuid, _: DiskFormat, _: Option<Claim>) -> Result<bool> {
        Ok(true)
    }

    async fn volume_used(&self, uid: Uuid) -> Result<Bytes> {
        self.0.volume_used(uid).await
    }

    /// The volume's planner has both copies deleted once the volume no longer needs them.
    async fn delete_volume(&self, _uid: Uuid) -> Result<()> {
        Ok(())
    }

    async fn read_record(&self, uid: Uuid) -> Result<Option<String>> {
        self.0.read_record(uid)
    }

    async fn write_record(&self, uid: Uuid, text: Option<String>) -> Result<()> {
        self.0.write_record(uid, text.as_deref())
    }

    fn clones(&self) -> Option<&dyn VolumeClones> {
        Some(self)
    }

    fn exports(&self) -> Option<&dyn VolumeExports> {
        Some(self)
    }

    fn transfers(&self) -> Option<&dyn VolumeTransfers> {
        Some(self)
    }
}

#[async_trait]
impl VolumeClones for Replicated {
    async fn ensure_copy(
        &self,
        volume: &PoolVolumeRequest,
        original: &CopySource,
        progress: Progress,
    ) -> Result<()> {
        let mut report = volume.copy_progress(progress);
        self.0.ensure_copy(&volume.into(), original, &mut report).await
    }
}

#[async_trait]
impl VolumeExports for Replicated {
    async fn export_volume(&self, export: &PoolExportRequest) -> Result<Content> {
        self.0.export_volume(&export.into()).await.map(Content::from)
    }
}

fn not_a_file() -> Error {
    Error::unsupported("a replicated volume cannot be transferred as a file")
}

/// Only moves between pools use it; a migration copies no replicated volume.
#[async_trait]
impl VolumeTransfers for Replicated {
    async fn send_volume(&self, _uid: Uuid, _format: DiskFormat) -> Result<ByteStream> {
        Err(not_a_file())
    }

    async fn receive_volume(
        &self,
        _volume: &PoolVolumeRequest,
        _file: ByteStream,
        _keep: ReceiveMode,
    ) -> Result<()> {
        Err(not_a_file())
    }

    async fn prepare_incoming(&self, uid: Uuid, migration: Uuid) -> Result<()> {
        self.0.prepare_incoming(uid, migration).await
    }

    async fn discard_incoming(&self, uid: Uuid, _migration: Uuid) -> Result<()> {
        self.delete_volume(uid).await
    }
}
