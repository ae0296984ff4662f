//! LVM-thin and Ceph RBD pools on this machine.

use std::path::PathBuf;

use async_trait::async_trait;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::encryption::VolumeKey;
use novacron_model::storage::pool::PoolUsage;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::{Bytes, Error, Result, Secret};
use novacron_storage::block::{Backend, BlockPool, LvmThin, Rbd};
use novacron_storage::{DiskInfo, QemuImg, ReceiveMode, io_error};
use uuid::Uuid;

use super::{
    ByteStream, Claim, Content, CopySource, ImageStore, Opening, Pool, PoolExportRequest,
    PoolVolumeRequest, Progress, VolumeClones, VolumeExports, VolumeSnapshots, VolumeStore,
    VolumeTransfers,
};

pub(super) struct Block {
    pool: BlockPool,
    /// The pool's local files: its Ceph configuration, and staged exports.
    state_dir: PathBuf,
}

impl Block {
    pub async fn open(pool: &Opening<'_>, state_dir: PathBuf, qemu_img: QemuImg) -> Result<Self> {
        let backend: Box<dyn Backend> = match (&pool.spec.lvm, &pool.spec.rbd) {
            (Some(lvm), _) => Box::new(LvmThin::open(lvm).await?),
            (_, Some(rbd)) => {
                let key = match &rbd.key {
                    Some(Secret::Plain(key)) => Some(key.as_str()),
                    _ => None,
                };
                Box::new(Rbd::open(rbd, key, &state_dir).await?)
            }
            _ => return Err(Error::internal(format!("pool \"{}\" has no settings", pool.name))),
        };

        let pool = BlockPool::open(backend, pool.uid, state_dir.clone(), qemu_img).await?;
        Ok(Self { pool, state_dir })
    }
}

#[async_trait]
impl Pool for Block {
    async fn usage(&self) -> Result<PoolUsage> {
        let usage = self.pool.usage().await?;
        let path = self.pool.location();
        Ok(PoolUsage { path, total: usage.total, free: usage.free, ..PoolUsage::default() })
    }

    async fn test_write(&self) -> Result<()> {
        self.pool.test_write().await
    }

    fn volumes(&self) -> &dyn VolumeStore {
        self
    }

    fn images(&self) -> Option<&dyn ImageStore> {
        None
    }

    async fn release_pool(&self) -> Result<()> {
        let removed = tokio::fs::remove_dir_all(&self.state_dir).await;
        removed.map_err(io_error::at(&self.state_dir, "remove"))
    }
}

#[async_trait]
impl VolumeStore for Block {
    async fn ensure_volume(&self, volume: &PoolVolumeRequest) -> Result<()> {
        self.pool.ensure_volume(&volume.into()).await
    }

    async fn source(&self, uid: Uuid, _format: DiskFormat) -> Result<DiskSource> {
        self.pool.source(uid).await
    }

    async fn exists(&self, uid: Uuid, _format: DiskFormat) -> Result<bool> {
        self.pool.exists(uid).await
    }

    async fn inspect(&self, uid: Uuid, _: DiskFormat, _: Option<&VolumeKey>) -> Result<DiskInfo> {
        self.pool.inspect(uid).await
    }

    async fn grow_volume(
        &self,
        uid: Uuid,
        _format: DiskFormat,
        size: Bytes,
        _key: Option<&VolumeKey>,
    ) -> Result<Bytes> {
        self.pool.grow_volume(uid, size).await
    }

    async fn claim(&self, uid: Uuid, claim: &Claim) -> Result<()> {
        self.pool.claim(uid, claim).await
    }

    async fn check_claim(&self, uid: Uuid, claim: &Claim) -> Result<()> {
        self.pool.check_claim(uid, claim).await
    }

    async fn prepare_freeze(&self, uid: Uuid, _: DiskFormat, _: Option<Claim>) -> Result<bool> {
        self.pool.record_clients(uid).await?;
        Ok(true)
    }

    async fn evict_clients(&self, uid: Uuid) -> Result<()> {
        self.pool.evict_clients(uid).await
    }

    async fn volume_used(&self, uid: Uuid) -> Result<Bytes> {
        self.pool.volume_used(uid).await
    }

    async fn delete_volume(&self, uid: Uuid) -> Result<()> {
        self.pool.delete_volume(uid).await
    }

    async fn read_record(&self, uid: Uuid) -> Result<Option<String>> {
        self.pool.read_record(uid).await
    }

    async fn write_record(&self, uid: Uuid, text: Option<String>) -> Result<()> {
        self.pool.write_record(uid, text.as_deref()).await
    }

    fn snapshots(&self) -> Option<&dyn VolumeSnapshots> {
        Some(self)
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
impl VolumeSnapshots for Block {
    async fn has_snapshot(&self, uid: Uuid, tag: Uuid) -> Result<bool> {
        self.pool.has_snapshot(uid, tag).await
    }

    async fn ensure_snapshot(&self, uid: Uuid, tag: Uuid) -> Result<()> {
        self.pool.ensure_snapshot(uid, tag).await
    }

    async fn delete_snapshot(&self, uid: Uuid, tag: Uuid) -> Result<()> {
        self.pool.delete_snapshot(uid, tag).await
    }

    async fn restore_snapshot(&self, uid: Uuid, tag: Uuid) -> Result<()> {
        self.pool.restore_snapshot(uid, tag).await
    }
}

#[async_trait]
impl VolumeClones for Block {
    async fn ensure_copy(
        &self,
        volume: &PoolVolumeRequest,
        original: &CopySource,
        _progress: Progress,
    ) -> Result<()> {
        self.pool.ensure_clone(volume.uid, volume.size, original).await
    }
}

#[async_trait]
impl VolumeExports for Block {
    async fn export_volume(&self, export: &PoolExportRequest) -> Result<Content> {
        self.pool.export_volume(&export.into()).await.map(Content::from)
    }
}

#[async_trait]
impl VolumeTransfers for Block {
    async fn send_volume(&self, uid: Uuid, _format: DiskFormat) -> Result<ByteStream> {
        self.pool.send_volume(uid).await
    }

    async fn receive_volume(
        &self,
        volume: &PoolVolumeRequest,
        file: ByteStream,
        _keep: ReceiveMode,
    ) -> Result<()> {
        self.pool.receive_volume(&volume.into(), file).await
    }

    async fn prepare_incoming(&self, uid: Uuid, migration: Uuid) -> Result<()> {
        self.pool.prepare_incoming(uid, migration).await
    }

    async fn discard_incoming(&self, uid: Uuid, migration: Uuid) -> Result<()> {
        self.pool.discard_incoming(uid, migration).await
    }
}
