//! Opens this machine's pools, and adapts directory pools to the agent's interface.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use async_trait::async_trait;
use futures::StreamExt;
use novacron_base::task::spawn_blocking;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::encryption::VolumeKey;
use novacron_model::storage::image::{ImageContent, Uploaded};
use novacron_model::storage::pool::{PoolKind, PoolUsage};
use novacron_model::storage::volume::DiskFormat;
use novacron_model::{Bytes, Error, Result};
use novacron_storage::catalogue::Catalogue;
use novacron_storage::dir::marker;
use novacron_storage::drbd::DrbdPool;
use novacron_storage::image::{self, ImageFiles as HostFiles, Importer, Limits};
use novacron_storage::san::{SanConfig, SanPool};
use novacron_storage::{DirPool, Exported, QemuImg, ReceiveMode, SharedPoolMember, io_error};
use tokio_util::io::ReaderStream;
use uuid::Uuid;

use super::san::SanPools;
use super::{
    ByteStream, Claim, Content, CopySource, ImageFiles, ImageRequest, ImageStore, Opening, Part,
    Pool, PoolExportRequest, PoolImageSource, PoolVolumeRequest, Pools, Progress, VolumeClones,
    VolumeExports, VolumeStore, VolumeTransfers,
};

/// Read size in bytes. Each read is handed to another thread, so few large reads are faster.
const READ: usize = 1 << 20;

/// Opens this machine's pools. A directory pool without its own path is stored under
/// `<data>/pools`, and the local files of other kinds under `<data>/block-pools`.
pub struct HostPools {
    data: PathBuf,
    qemu_img: QemuImg,
    /// Limits for image imports.
    limits: Limits,
    catalogue: Catalogue,
    san_pools: SanPools,
}

impl HostPools {
    /// `data`: the data directory.
    pub fn new(data: impl Into<PathBuf>, qemu_img: QemuImg, limits: Limits) -> Self {
        let catalogue = Catalogue::default();
        Self { data: data.into(), qemu_img, limits, catalogue, san_pools: SanPools::default() }
    }

    /// Replaces the built-in image catalogue.
    #[must_use]
    pub fn with_catalogue(self, catalogue: Catalogue) -> Self {
        Self { catalogue, ..self }
    }

    /// Opens a replicated, LVM-thin or RBD pool.
    async fn open_block_pool(&self, pool: &Opening<'_>) -> Result<Arc<dyn Pool>> {
        let state_dir = self.state_dir(pool);
        let qemu_img = self.qemu_img.clone();
        if pool.spec.kind == PoolKind::Drbd
            && let Some(lvm) = &pool.spec.lvm
        {
            let directories = [self.data.join(novacron_storage::drbd::DIRECTORY), state_dir];
            let opened = DrbdPool::open(lvm, pool.uid, directories, qemu_img).await?;
            return Ok(Arc::new(super::replicated::Replicated(opened)));
        }

        let opened = super::block::Block::open(pool, state_dir, qemu_img).await?;
        Ok(Arc::new(opened))
    }

    /// Opens a directory pool. One that was open before must have its marker, so that a bare mount
    /// point is not taken for an empty pool.
    async fn open_directory(&self, pool: &Opening<'_>) -> Result<DirPool> {
        let path = self.path(pool);
        let qemu_img = self.qemu_img.clone();
        if pool.spec.shared {
            return DirPool::open_shared(path, qemu_img, shared_member(pool)).await;
        }

        if pool.spec.path.is_some() {
            check_own_path(pool, &path).await?;
            let opened = DirPool::open_own(path, qemu_img, Some(pool.node.to_owned())).await?;
            return opened.identify(pool.uid).await;
        }

        // A pool in the data directory is absent after a state restore on a new machine.
        if pool.was_opened && path.exists() {
            DirPool::check_marked(path.clone()).await?;
        }
        DirPool::open(path, qemu_img).await
    }

    fn state_dir(&self, pool: &Opening<'_>) -> PathBuf {
        self.data.join("block-pools").join(pool.uid.to_string())
    }

    fn san_config(&self, pool: &Opening<'_>) -> Result<SanConfig> {
        super::san::config(pool, self.state_dir(pool), self.qemu_img.clone())
    }

    fn path(&self, pool: &Opening<'_>) -> PathBuf {
        match &pool.spec.path {
            Some(path) => PathBuf::from(path),
            None => self.data.join("pools").join(pool.name),
        }
    }
}

#[async_trait]
impl Pools for HostPools {
    async fn open(&self, pool: &Opening<'_>) -> Result<Arc<dyn Pool>> {
        if pool.spec.kind == PoolKind::San {
            return Ok(self.san_pools.open(self.san_config(pool)?, pool.all_pools).await?);
        }
        if pool.spec.kind.is_block() {
            return self.open_block_pool(pool).await;
        }

        let pool = Arc::new(self.open_directory(pool).await?);
        let importer = Importer::new(pool.clone(), self.qemu_img.clone(), self.limits);
        Ok(Arc::new(Dir { pool, importer, catalogue: self.catalogue.clone() }))
    }

    async fn check_vacant(&self, pool: &Opening<'_>) -> Result<()> {
        if pool.spec.kind == PoolKind::San {
            return SanPool::check_vacant(self.san_config(pool)?, pool.all_pools).await;
        }
        DirPool::check_vacant(self.path(pool), shared_member(pool)).await
    }

    async fn mark(&self, pool: &Opening<'_>) -> Result<()> {
        if pool.spec.kind == PoolKind::San {
            return SanPool::open(self.san_config(pool)?).await.map(drop);
        }
        DirPool::mark(self.path(pool), shared_member(pool)).await
    }
}

/// Checks the directory of a node-local pool. A new pool may take over that of a deleted one.
async fn check_own_path(pool: &Opening<'_>, path: &Path) -> Result<()> {
    if pool.was_opened {
        DirPool::check_marked(path.to_owned()).await?;
    }

    let other = DirPool::read_uid(path.to_owned()).await?.filter(|uid| *uid != pool.uid);
    if other.is_some_and(|other| pool.was_opened || pool.all_pools.contains(&other)) {
        return Err(marker::has_other_uid(path));
    }
    Ok(())
}

fn shared_member(pool: &Opening<'_>) -> SharedPoolMember {
    SharedPoolMember { pool: pool.uid, node: pool.node.to_owned() }
}

struct Dir {
    pool: Arc<DirPool>,
    importer: Importer,
    catalogue: Catalogue,
}

#[async_trait]
impl Pool for Dir {
    async fn usage(&self) -> Result<PoolUsage> {
        let usage = self.pool.usage().await?;
        let path = self.pool.path().display().to_string();

        let directory = self.pool.path().to_owned();
        let mount = spawn_blocking(move || novacron_host::mounts::containing(&directory));
        let mount = mount.await.ok().flatten();

        Ok(PoolUsage { path, total: usage.total, free: usage.free, mount, ..PoolUsage::default() })
    }

    async fn test_write(&self) -> Result<()> {
        self.pool.test_write().await
    }

    fn volumes(&self) -> &dyn VolumeStore {
        self
    }

    fn images(&self) -> Option<&dyn ImageStore> {
        Some(self)
    }

    async fn release_pool(&self) -> Result<()> {
        self.pool.release_pool().await
    }
}

#[async_trait]
impl VolumeStore for Dir {
    async fn ensure_volume(&self, volume: &PoolVolumeRequest) -> Result<()> {
        self.pool.ensure_volume(&volume.into()).await.map(drop)
    }

    async fn source(&self, uid: Uuid, format: DiskFormat) -> Result<DiskSource> {
        self.pool.volume(uid, format).await.map(DiskSource::File)
    }

    async fn exists(&self, uid: Uuid, format: DiskFormat) -> Result<bool> {
        self.pool.has_volume(uid, format).await
    }

    async fn grow_volume(
        &self,
        uid: Uuid,
        format: DiskFormat,
        size: Bytes,
        key: Option<&VolumeKey>,
    ) -> Result<Bytes> {
        self.pool.grow_volume(uid, format, size, key).await
    }

    async fn claim(&self, uid: Uuid, claim: &Claim) -> Result<()> {
        self.pool.claim(uid, claim).await
    }

    async fn check_claim(&self, uid: Uuid, claim: &Claim) -> Result<()> {
        self.pool.check_claim(uid, claim).await
    }

    /// A frozen guest keeps its locks, and is killed once another node replaces its claim.
    async fn prepare_freeze(
        &self,
        uid: Uuid,
        format: DiskFormat,
        claim: Option<Claim>,
    ) -> Result<bool> {
        let Some(path) = self.pool.shared_path().map(Path::to_owned) else { return Ok(true) };
        if let Some(claim) = claim {
            self.pool.claim_for_freeze(uid, format, claim).await?;
        }

        let mount = spawn_blocking(move || novacron_host::mounts::containing(&path));
        Ok(mount.await.ok().flatten().is_some_and(|mount| mount.has_known_locks()))
    }

    async fn volume_used(&self, uid: Uuid) -> Result<Bytes> {
        self.pool.volume_usage(uid).await
    }

    async fn delete_volume(&self, uid: Uuid) -> Result<()> {
        self.pool.delete_volume(uid).await
    }

    async fn read_record(&self, uid: Uuid) -> Result<Option<String>> {
        self.pool.read_record(uid).await
    }

    async fn write_record(&self, uid: Uuid, text: Option<String>) -> Result<()> {
        self.pool.write_record(uid, text).await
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
impl VolumeClones for Dir {
    async fn ensure_copy(
        &self,
        volume: &PoolVolumeRequest,
        original: &CopySource,
        progress: Progress,
    ) -> Result<()> {
        let mut report = volume.copy_progress(progress);
        self.pool.ensure_copy(&volume.into(), original, &mut report).await.map(drop)
    }
}

#[async_trait]
impl VolumeExports for Dir {
    async fn export_volume(&self, export: &PoolExportRequest) -> Result<Content> {
        self.pool.export_volume(&export.into()).await.map(Content::from)
    }
}

#[async_trait]
impl VolumeTransfers for Dir {
    async fn send_volume(&self, uid: Uuid, format: DiskFormat) -> Result<ByteStream> {
        self.pool.send_volume(uid, format).await
    }

    async fn receive_volume(
        &self,
        volume: &PoolVolumeRequest,
        file: ByteStream,
        keep: ReceiveMode,
    ) -> Result<()> {
        self.pool.receive_volume(&volume.into(), file, keep).await.map(drop)
    }

    async fn prepare_incoming(&self, uid: Uuid, migration: Uuid) -> Result<()> {
        self.pool.prepare_incoming(uid, migration).await
    }

    async fn discard_incoming(&self, uid: Uuid, migration: Uuid) -> Result<()> {
        self.pool.discard_incoming(uid, migration).await
    }
}

#[async_trait]
impl ImageStore for Dir {
    async fn receive(
        &self,
        image: &ImageRequest,
        source: PoolImageSource,
        progress: Progress,
    ) -> Result<()> {
        let source = match source {
            PoolImageSource::Url(url) => image::ImageInput::Url(url),
            PoolImageSource::Catalogue(name) => {
                image::ImageInput::Published(self.catalogue.resolve(&name).await?)
            }
            PoolImageSource::Upload { length, content } => {
                image::ImageInput::Upload { length, content }
            }
            PoolImageSource::File(file) => image::ImageInput::File(file),
        };

        let sha256 = image.sha256.as_deref();
        self.importer.receive(image.uid, source, sha256, &*progress).await.map(drop)
    }

    async fn receive_part(
        &self,
        image: &ImageRequest,
        part: Part,
        progress: Progress,
    ) -> Result<Uploaded> {
        let sha256 = image.sha256.as_deref();
        self.importer.receive_part(image.uid, part, sha256, &*progress).await
    }

    async fn uploaded(&self, uid: Uuid) -> Result<Uploaded> {
        self.importer.uploaded(uid)
    }

    async fn drop_stale(&self, uid: Uuid) -> Result<()> {
        self.importer.drop_stale(uid)
    }

    async fn arrived(&self, uid: Uuid) -> Result<bool> {
        let published = self.pool.image(uid).is_some();
        Ok(published || self.importer.received_source(uid)?.is_some())
    }

    async fn finish(&self, image: &ImageRequest, progress: Progress) -> Result<ImageContent> {
        let files = self.importer.finish_as(image.uid, image.format, &*progress).await?;
        Ok(ImageContent {
            kind: files.kind,
            format: files.format,
            ready: None,
            sha256: files.sha256,
            size: files.size,
            virtual_size: files.virtual_size,
            stored: Some(files.stored),
            machine: files.machine,
            error: None,
        })
    }

    async fn checksum(&self, uid: Uuid) -> Result<String> {
        self.importer.sum(uid).await
    }

    async fn delete_image(&self, uid: Uuid) -> Result<()> {
        self.importer.forget_upload(uid);
        self.pool.delete_image(uid).await
    }

    async fn link_image(&self, uid: Uuid, original: Uuid) -> Result<()> {
        self.importer.link_image(uid, original).await
    }

    async fn send_image(&self, uid: Uuid) -> Result<ByteStream> {
        self.importer.send_image(uid)
    }

    async fn receive_image(
        &self,
        image: &ImageRequest,
        stored: Bytes,
        files: ByteStream,
        progress: Progress,
    ) -> Result<()> {
        let known = (image.sha256.as_deref(), stored);
        self.importer.receive_image(image.uid, known, files, &*progress).await
    }

    async fn image(&self, uid: Uuid) -> Result<ImageFiles> {
        let files = HostFiles::open(&self.pool, uid)?;
        let files = files.ok_or_else(|| {
            Error::unavailable(format!("the files of image {uid} are missing"))
                .hint("import the image again")
        })?;
        let HostFiles { disk, disks, iso, archive, firmware, boot, .. } = files;
        Ok(ImageFiles { disk, disks, iso, archive, firmware, boot })
    }

    async fn read(&self, file: &Path) -> Result<Content> {
        let path = file.to_owned();
        let open = move || {
            let file = File::open(&path).map_err(io_error::at(&path, "read"))?;
            let size = file.metadata().map_err(io_error::at(&path, "read"))?.len();
            Ok(Content { size: Bytes(size), bytes: stream_file(file) })
        };

        let aborted = |error| Error::internal(format!("a pool operation was aborted: {error}"));
        spawn_blocking(open).await.map_err(aborted)?
    }
}

impl From<Exported> for Content {
    fn from(Exported { file, size }: Exported) -> Self {
        Self { size, bytes: stream_file(file) }
    }
}

fn stream_file(file: File) -> ByteStream {
    let chunks = ReaderStream::with_capacity(tokio::fs::File::from_std(file), READ);
    let broken = |error| Error::internal(format!("the pool cannot be read: {error}"));
    chunks.map(move |chunk| chunk.map_err(broken)).boxed()
}
