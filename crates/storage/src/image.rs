//! Imports images: turns data from a URL or a client into backing files for volumes.
//!
//! ```text
//!  receive ─▶ arrived (durable) ─▶ decompress, unpack ─▶ inspect ─▶ convert ─▶ publish (durable)
//! ```
//!
//! Images are untrusted. Our own code detects the format; QEMU never probes it. An image that
//! references files outside the import, claims absurd sizes or is inconsistent is rejected before
//! any external program reads it. An import can be cancelled at any time and leaves nothing behind,
//! except a fully received source, from which [`Importer::finish`] resumes.
//!
//! Raw disks and ordinary qcow2 disks are used as received: they are hard-linked, not rewritten.
//! Either can back a volume.

mod archive;
mod boot;
mod build;
mod bundle;
mod checksum;
mod compression;
mod detect;
mod extents;
mod extract;
mod fetch;
mod file_set;
mod foreign;
#[cfg(test)]
mod fuzz;
mod iso;
mod link;
mod local_file;
mod lock;
mod ova;
mod ovf;
pub mod pack;
mod receive;
mod record;
mod sink;
mod sparse;
mod tables;
pub(crate) mod transfer;
mod upload;
mod vhdx;
mod vma;
mod vmdk;
mod vmfs_sparse;
mod writeback;

use std::collections::BTreeMap;
use std::fs::File;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes as Chunk;
use futures::stream::BoxStream;
use novacron_model::storage::image::{ImageFormat, Uploaded};
use novacron_model::task::{Live, step as steps};
use novacron_model::units::Bytes;
use novacron_model::{Error, Result};
use parking_lot::Mutex;
use uuid::Uuid;

use self::lock::{ImageLock, ImageLocks};
use self::sink::{Sink, Written};
use self::upload::UploadError;
use crate::{DirPool, QemuImg, io_error};

pub use self::bundle::machine_in;
pub(crate) use self::fetch::{TextFetchError, text as fetch_text};
pub use self::receive::ReceivedSource;
pub use self::record::ImageFiles;
pub(crate) use self::upload::is_stale;
pub use self::upload::{Part, UPLOAD_RETENTION};
pub use checksum::hex;

/// The subdirectory of the staging directory in which the image's files are built.
pub(crate) const WORK: &str = "work";
/// The subdirectory of the staging directory for decompressed and unpacked files.
pub(crate) const UNPACKED: &str = "unpacked";
/// The name of the received source file in the staging directory.
pub(crate) const SOURCE: &str = "source";
const CD: &str = "cd.iso";
const CONTAINER: &str = "container.tar";

/// Where an image comes from.
pub enum ImageInput {
    /// `http` or `https`.
    Url(String),
    Published(Published),
    Upload {
        /// In bytes, if the client declared it.
        length: Option<u64>,
        content: BoxStream<'static, Result<Chunk>>,
    },
    /// A file opened by a client on this host.
    File(File),
}

/// A catalogue image with its publisher's checksum.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Published {
    /// The name of the catalogue entry.
    pub name: String,
    pub url: String,
    pub sum: Checksum,
    /// Used if the download from `url` fails.
    pub fallback: Option<Fallback>,
}

/// The second location of a catalogue image.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Fallback {
    pub url: String,
    /// The URL of its checksum file; `None` if the entry has a fixed checksum.
    pub sums: Option<String>,
}

/// A checksum in lower-case hex.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Checksum {
    Sha256(String),
    Sha512(String),
}

/// Size limits for an image.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Limits {
    /// The maximum size of the source file.
    pub size: Bytes,
    /// The maximum virtual disk size.
    pub virtual_size: Bytes,
}

impl Default for Limits {
    fn default() -> Self {
        Self { size: Bytes::gib(8 << 10), virtual_size: Bytes::gib(8 << 10) }
    }
}

/// A progress callback. It is called often and must be fast.
pub type Progress<'a> = &'a (dyn Fn(Live) + Send + Sync);

/// Imports images into one pool.
pub struct Importer {
    pool: Arc<DirPool>,
    qemu_img: QemuImg,
    limits: Limits,
    locks: Arc<ImageLocks>,
    /// The size and hash state of interrupted uploads that their clients may resume.
    paused_uploads: Arc<Mutex<BTreeMap<Uuid, Written>>>,
}

impl Importer {
    pub fn new(pool: Arc<DirPool>, qemu_img: QemuImg, limits: Limits) -> Self {
        Self { pool, qemu_img, limits, locks: Arc::default(), paused_uploads: Arc::default() }
    }

    /// Imports an image. An existing image is returned unchanged, and a fully received source is
    /// not fetched again. `sha256` is lower-case hex.
    pub async fn import(
        &self,
        image: Uuid,
        source: ImageInput,
        sha256: Option<&str>,
        progress: Progress<'_>,
    ) -> Result<ImageFiles> {
        if let Some(files) = ImageFiles::open(&self.pool, image)? {
            return Ok(files);
        }

        self.receive(image, source, sha256, progress).await?;
        self.finish(image, progress).await
    }

    /// Receives the source and returns once it is durable. For an [`ImageInput::File`] it returns
    /// once the data is copied; the copy becomes durable with the image. Fails if the checksum is
    /// not `sha256`.
    pub async fn receive(
        &self,
        image: Uuid,
        source: ImageInput,
        sha256: Option<&str>,
        progress: Progress<'_>,
    ) -> Result<ReceivedSource> {
        let _lock = self.locks.lock_image(image)?;
        if let Some(received) = self.received_source(image)? {
            tracing::debug!(%image, bytes = received.size.0, "the source is already received");
            return Ok(received);
        }

        let staging = Staging::fresh(self.pool.staging(image))?;
        let received =
            receive::receive(&staging.path, source, sha256, self.limits.size, progress).await?;
        staging.keep();
        Ok(received)
    }

    /// Receives one part of a resumable upload, and returns the upload's progress. A part at offset
    /// 0 restarts an unfinished upload. Any other part is refused, without a loss of data, unless
    /// it starts where the previous one ended. Once a part is accepted, a broken connection keeps
    /// the received data, and any other error discards the whole upload.
    pub async fn receive_part(
        &self,
        image: Uuid,
        mut part: Part,
        sha256: Option<&str>,
        progress: Progress<'_>,
    ) -> Result<Uploaded> {
        // A complete upload is reported without the lock, which its slow import may hold.
        if let Some(completed) = self.completed_upload(image)? {
            return Ok(completed);
        }

        // Wait a limited time for the previous part, which may complete the upload. The lock is
        // shared with the sink's writer thread, which outlives a cancelled request.
        let lock = Arc::new(self.locks.lock_image_soon(image).await?);
        if let Some(completed) = self.completed_upload(image)? {
            return Ok(completed);
        }

        let staging = self.pool.staging(image);
        if part.offset == 0 {
            // Start with an empty directory, and keep it after this call for the later parts.
            Staging::fresh(staging.clone())?.keep();
        }
        let mut sink = self.open_part(image, &staging, &part, &lock).inspect_err(|_| {
            // A refused first part leaves nothing to resume. If a later part is refused, the data
            // stays, so that the client can resume at the right offset.
            if part.offset == 0 {
                self.discard_upload(image, &staging);
            }
        })?;
        tracing::debug!(%image, offset = part.offset, total = part.total, "receiving a part");

        let discard = |_: &Error| self.discard_upload(image, &staging);
        match upload::write_part(&mut part, &mut sink, progress).await {
            Ok(()) if sink.size == part.total => {
                upload::finish(&staging, sink, sha256).await.inspect_err(discard)
            }
            Ok(()) => {
                let offset = sink.pause().await.inspect_err(discard)?;
                Ok(Uploaded { offset: Bytes(offset), complete: false })
            }
            Err(UploadError::Broken(error)) => {
                let offset = sink.pause().await.inspect_err(discard)?;
                tracing::debug!(%image, offset, %error, "keeping an interrupted upload");
                Err(error)
            }
            Err(UploadError::Final(error)) => {
                // The writer thread must stop before its directory is removed. Its own result no
                // longer matters.
                let _ = sink.pause().await;
                self.discard_upload(image, &staging);
                Err(error)
            }
        }
    }

    /// Returns the status of an upload if it is already complete.
    fn completed_upload(&self, image: Uuid) -> Result<Option<Uploaded>> {
        if let Some(received) = self.received_source(image)?.filter(ReceivedSource::is_durable) {
            return Ok(Some(Uploaded { offset: received.size, complete: true }));
        }

        let files = ImageFiles::open(&self.pool, image)?;
        Ok(files.map(|files| Uploaded { offset: files.size, complete: true }))
    }

    /// Opens the sink for a part. Its writer thread shares the image's lock, because it outlives a
    /// cancelled request.
    fn open_part(
        &self,
        image: Uuid,
        staging: &Path,
        part: &Part,
        lock: &Arc<ImageLock>,
    ) -> Result<Sink> {
        // Check first, so that a refused part does not use up the cached hash state.
        upload::check(staging, part)?;
        let cached = self.paused_uploads.lock().remove(&image);

        let paused_uploads = Arc::clone(&self.paused_uploads);
        let lock = Arc::clone(lock);
        upload::open(staging, part, cached, self.limits.size, move |written| {
            paused_uploads.lock().insert(image, written);
            drop(lock);
        })
    }

    /// Returns the progress of an upload.
    pub fn uploaded(&self, image: Uuid) -> Result<Uploaded> {
        match self.received_source(image)?.filter(ReceivedSource::is_durable) {
            Some(received) => Ok(Uploaded { offset: received.size, complete: true }),
            None => upload::uploaded(&self.pool.staging(image)),
        }
    }

    /// Removes an upload that has not been resumed for a day.
    pub fn drop_stale(&self, image: Uuid) -> Result<()> {
        let staging = self.pool.staging(image);

        // The lock would refuse a first upload that arrives at the same moment.
        if !staging.exists() {
            return Ok(());
        }
        let Ok(_lock) = self.locks.lock_image(image) else { return Ok(()) };

        if self.received_source(image)?.is_none() && staging.exists() && is_stale(&staging)? {
            tracing::info!(%image, "removing an abandoned upload");
            self.discard_upload(image, &staging);
        }
        Ok(())
    }

    /// Drops the in-memory state of an upload. Call it when the image's files are removed.
    pub fn forget_upload(&self, image: Uuid) {
        self.paused_uploads.lock().remove(&image);
    }

    /// Discards an upload. Files that cannot be removed now are cleaned up when the pool is opened.
    fn discard_upload(&self, image: Uuid, staging: &Path) {
        tracing::debug!(%image, "discarding an upload");
        self.paused_uploads.lock().remove(&image);
        if let Err(error) = std::fs::remove_dir_all(staging) {
            tracing::warn!(%image, %error, "cannot remove an upload's directory yet");
        }
    }

    /// Returns the fully received source of an unpublished image, including one from before a
    /// crash.
    pub fn received_source(&self, image: Uuid) -> Result<Option<ReceivedSource>> {
        receive::received_source(&self.pool.staging(image))
    }

    /// Builds the image from its received source. An error leaves nothing behind; if the future is
    /// dropped, the call can be repeated.
    pub async fn finish(&self, image: Uuid, progress: Progress<'_>) -> Result<ImageFiles> {
        self.finish_as(image, None, progress).await
    }

    /// Like [`Self::finish`], for a source that must have `format`. A raw one is not inspected.
    pub async fn finish_as(
        &self,
        image: Uuid,
        format: Option<ImageFormat>,
        progress: Progress<'_>,
    ) -> Result<ImageFiles> {
        let _lock = self.locks.lock_image(image)?;
        if let Some(files) = ImageFiles::open(&self.pool, image)? {
            return Ok(files);
        }

        let staging = self.pool.staging(image);
        let Some(received) = receive::received_source(&staging)? else {
            return Err(Error::conflict("the image's content has not been received yet"));
        };

        if let Err(error) = self.build_image(image, &staging, &received, format, progress).await {
            self.pool.delete_image(image).await?;
            return Err(error);
        }

        let missing = || Error::internal("the image is missing right after its import");
        ImageFiles::open(&self.pool, image)?.ok_or_else(missing)
    }

    /// Streams the files of a ready image, for [`Importer::receive_image`] on another node.
    pub fn send_image(&self, image: Uuid) -> Result<BoxStream<'static, Result<Chunk>>> {
        let missing = || Error::unavailable(format!("the files of image {image} are missing"));
        self.pool.image(image).map(transfer::send).ok_or_else(missing)
    }

    /// Receives the files of an image that another node imported, unless this pool has the image.
    /// Cancellation or an error leaves nothing behind. `sha256` is the checksum of the file that
    /// the image was imported from, if known. `stored` is the disk space of the files, for progress
    /// reports.
    pub async fn receive_image(
        &self,
        image: Uuid,
        (sha256, stored): (Option<&str>, Bytes),
        files: BoxStream<'static, Result<Chunk>>,
        progress: Progress<'_>,
    ) -> Result<()> {
        let _lock = self.locks.lock_image(image)?;
        if self.pool.image(image).is_some() {
            return Ok(());
        }

        // Both directories are removed on drop. On success, `publish_image` has synced `work` and
        // renamed it to the image's directory before that.
        let staging = Staging::fresh(self.pool.staging(image))?;
        let work = Staging::fresh(staging.path.join(WORK))?;
        transfer::take(&work.path, stored, files, progress).await?;

        // The stream's own checksum does not show damage to the sender's files. The source's
        // checksum does, but it applies only to a file that was not converted.
        step(progress, steps::CHECK);
        let received = ImageFiles::read(&work.path)?;
        if received.unconverted
            && let Some(wanted) = sha256
        {
            let found = hash_source(&received).await?;
            if found != wanted {
                let message = format!("the received files have SHA-256 {found}, not {wanted}");
                return Err(Error::unavailable(message));
            }
        }

        self.pool.publish_image(image, &work.path).await
    }

    /// SHA-256 of the source of an image that is ready.
    pub async fn sum(&self, image: Uuid) -> Result<String> {
        let missing = || Error::unavailable(format!("the files of image {image} are missing"));
        let files = ImageFiles::open(&self.pool, image)?.ok_or_else(missing)?;

        if !files.sha256.is_empty() {
            return Ok(files.sha256);
        }
        hash_source(&files).await
    }
}

/// SHA-256 of the source file that was kept unchanged.
async fn hash_source(files: &ImageFiles) -> Result<String> {
    let disk = files.disk.as_ref().map(|disk| &disk.path);
    let missing = || Error::internal("an image without a disk has no source");
    let source = files.iso.as_ref().or(disk).ok_or_else(missing)?;

    // Hash only the original size: a raw disk was padded to a whole sector.
    checksum::begin(source, files.size)?.end().await
}

/// A directory that is removed on drop unless it is kept.
struct Staging {
    path: PathBuf,
    keep: bool,
}

impl Staging {
    /// Creates an empty directory, replacing any existing one.
    fn fresh(path: PathBuf) -> Result<Self> {
        if path.exists() {
            std::fs::remove_dir_all(&path).map_err(io_error::at(&path, "remove"))?;
        }

        let made = std::fs::DirBuilder::new().mode(0o700).create(&path);
        made.map_err(io_error::at(&path, "create"))?;
        Ok(Self { path, keep: false })
    }

    fn keep(mut self) {
        self.keep = true;
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        if !self.keep {
            let _ = std::fs::remove_dir_all(&self.path);
        }
    }
}

fn step(progress: Progress<'_>, step: &str) {
    report(progress, step, 0, 0);
}

fn report(progress: Progress<'_>, step: &str, done: u64, total: u64) {
    progress(Live::at(step, done, total));
}
