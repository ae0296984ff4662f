//! The two thin logical volumes of a copy: `NAME` has the data, and `NAME_md` has DRBD's metadata.
//! The second gets its name last, so a copy that has both is complete.

use std::fs;

use novacron_model::storage::pool::{LvmPool, ThinPoolGeometry};
use novacron_model::storage::replication::DEVICE_ALIGNMENT;
use novacron_model::{Bytes, Error, Result};
use tokio::sync::OnceCell;
use uuid::Uuid;

use super::setup;
use crate::block::{Backend, LvmThin, volume_prefix};
use crate::replica::InitialContent;
use crate::{Usage, io_error};

/// The bitmap has one bit for 4 KiB.
const BYTES_PER_BITMAP_BYTE: u64 = 8 * 4096;
/// More than the superblock and the activity log need.
const METADATA_BASE: Bytes = Bytes::mib(1);

pub(super) struct Backing {
    thin: LvmThin,
    prefix: String,
    has_checked_extents: OnceCell<()>,
}

/// The paths of a copy's logical volumes.
pub(super) struct Devices {
    pub data: String,
    pub metadata: String,
}

fn metadata_size(data: Bytes) -> Bytes {
    Bytes(METADATA_BASE.0 + data.0 / BYTES_PER_BITMAP_BYTE).round_up(Bytes::MIB)
}

impl Backing {
    pub fn new(lvm: &LvmPool, pool: Uuid) -> Self {
        let prefix = volume_prefix(pool);
        Self { thin: LvmThin::new(lvm), prefix, has_checked_extents: OnceCell::new() }
    }

    pub fn location(&self) -> String {
        self.thin.location()
    }

    pub async fn geometry(&self) -> Result<Option<ThinPoolGeometry>> {
        self.thin.geometry().await
    }

    pub async fn usage(&self) -> Result<Usage> {
        let usage = self.thin.activate_pool().await?;
        self.has_checked_extents.get_or_try_init(|| self.check_extents()).await?;
        Ok(usage)
    }

    pub async fn require_space(&self) -> Result<()> {
        if self.usage().await?.free > Bytes(0) {
            return Ok(());
        }

        let message = format!("the thin pool {} is full", self.location());
        Err(Error::unavailable(message).hint("enlarge it with `lvextend`, or delete volumes"))
    }

    /// DRBD does not connect two copies that LVM has rounded to different sizes.
    async fn check_extents(&self) -> Result<()> {
        let extent = self.thin.extent_size().await?;
        if DEVICE_ALIGNMENT.is_multiple_of(extent.0) {
            return Ok(());
        }

        let location = self.location();
        let limit = Bytes(DEVICE_ALIGNMENT);
        let message = format!("{location} has extents of {extent}, which do not divide {limit}");
        Err(Error::unsupported(message).hint("use a volume group with the default extent size"))
    }

    pub async fn used(&self, uid: Uuid) -> Result<Bytes> {
        self.thin.used(&self.name(uid)).await
    }

    pub fn name(&self, uid: Uuid) -> String {
        format!("{}_{}", self.prefix, uid.simple())
    }

    fn metadata_name(&self, uid: Uuid) -> String {
        format!("{}_md", self.name(uid))
    }

    fn partial_metadata_name(&self, uid: Uuid) -> String {
        format!("{}_md_new", self.name(uid))
    }

    async fn activate_volume(&self, name: &str) -> Result<Option<String>> {
        Ok(self.thin.activate(name).await?.map(|source| source.to_string()))
    }

    /// Activates both logical volumes. `None` if the thin pool works, but lacks the copy.
    pub async fn activate(&self, uid: Uuid) -> Result<Option<Devices>> {
        let data = self.activate_volume(&self.name(uid)).await?;
        let metadata = self.activate_volume(&self.metadata_name(uid)).await?;
        if let Some(data) = data
            && let Some(metadata) = metadata
        {
            return Ok(Some(Devices { data, metadata }));
        }

        // Missing volumes prove nothing unless the thin pool works.
        self.usage().await?;
        Ok(None)
    }

    /// Creates this node's copy of a volume unless it exists, and returns its size. A copy consists
    /// of two logical volumes: the data and DRBD's metadata. With `InitialContent::Existing`, a
    /// missing copy is an error.
    pub async fn ensure(
        &self,
        uid: Uuid,
        minor: u16,
        size: Bytes,
        content: InitialContent,
    ) -> Result<Bytes> {
        // Missing volumes prove nothing unless the thin pool works, and `usage` fails if it does
        // not.
        self.usage().await?;

        let data = self.name(uid);
        let data_size = self.thin.size(&data).await?;
        if let Some(size) = data_size
            && self.thin.size(&self.metadata_name(uid)).await?.is_some()
        {
            return Ok(size);
        }

        // The metadata volume has a temporary (partial) name until `create` finishes, so only that
        // name proves that a creation was interrupted. Without it, the data may be a guest's, and
        // must not be replaced.
        let is_unfinished = self.thin.size(&self.partial_metadata_name(uid)).await?.is_some();
        let has_lost_metadata = data_size.is_some() && !is_unfinished;
        if content == InitialContent::Existing || has_lost_metadata {
            let message = format!("{data} or its metadata is missing from {}", self.location());
            return Err(
                Error::unavailable(message).hint("check that it was not removed or renamed")
            );
        }

        if is_unfinished {
            self.remove(uid).await?;
            tracing::info!(volume = %uid, "removed a copy whose creation was interrupted");
        }
        self.create(uid, minor, size, content).await
    }

    /// Creates both logical volumes and DRBD's metadata. Returns the size, which LVM may round up.
    /// After an error, the next [`Self::ensure`] removes what is left.
    async fn create(
        &self,
        uid: Uuid,
        minor: u16,
        size: Bytes,
        content: InitialContent,
    ) -> Result<Bytes> {
        let data = self.name(uid);
        let partial = self.partial_metadata_name(uid);

        // The metadata volume comes first, because its temporary name marks the data as unfinished.
        self.thin.create(&partial, metadata_size(size)).await?;
        self.thin.create(&data, size).await?;

        let missing = || Error::unavailable(format!("{partial} was removed during its creation"));
        let metadata = self.activate_volume(&partial).await?.ok_or_else(missing)?;
        let size = self.thin.size(&data).await?.ok_or_else(missing)?;
        match content {
            // A new thin volume reads as zeros, so it is marked as consistent and skips the full
            // resync. `Zeros` is requested only if the primary has tracked every write since the
            // volume was empty, so DRBD still sends the blocks that differ.
            InitialContent::Zeros => write_initial_metadata(minor, &metadata, uid, size).await?,
            // Fresh metadata marks the disk as inconsistent, so it gets a full resync.
            _ => setup::on_metadata(minor, &metadata, &["create-md"]).await?,
        }

        // This is the commit point.
        self.thin.rename(&partial, &self.metadata_name(uid)).await?;
        Ok(size)
    }

    /// Grows the copy to at least `size`, and returns its size.
    pub async fn extend(&self, uid: Uuid, size: Bytes) -> Result<Bytes> {
        // The metadata grows first, so that its bitmap always covers the data.
        self.extend_volume(&self.metadata_name(uid), metadata_size(size)).await?;
        self.extend_volume(&self.name(uid), size).await
    }

    async fn extend_volume(&self, name: &str, size: Bytes) -> Result<Bytes> {
        let missing = || Error::unavailable(format!("{name} is missing from {}", self.location()));
        let current = self.thin.size(name).await?.ok_or_else(missing)?;
        if current >= size {
            return Ok(current);
        }

        self.thin.grow(name, size).await?;
        Ok(size)
    }

    /// The data goes first, so that an interrupted removal leaves no data without metadata.
    pub async fn remove(&self, uid: Uuid) -> Result<()> {
        for name in [self.name(uid), self.metadata_name(uid), self.partial_metadata_name(uid)] {
            self.thin.remove(&name).await?;
        }
        Ok(())
    }
}

/// Writes DRBD metadata to `device` that marks an empty copy of `size` as consistent. Its bitmap is
/// clear and its generation identifier is derived from `uid`, so DRBD takes two such copies for
/// equal without a resync.
async fn write_initial_metadata(minor: u16, device: &str, uid: Uuid, size: Bytes) -> Result<()> {
    // DRBD uses the lowest bit for the role, and small numbers for special states.
    let generation = (uid.as_u64_pair().1 | (1 << 63)) & !1;

    // The format is that of `drbdmeta dump-md`. The flags are `MDF_CONSISTENT` and
    // `MDF_WAS_UP_TO_DATE`.
    let zero = "0x0000000000000000";
    let sectors = size.0 / 512;
    let dump = format!(
        "version \"v08\";\n\
         uuid {{ 0x{generation:016X}; {zero}; {zero}; {zero}; flags 0x00000011; }}\n\
         la-size-sect {sectors};\n\
         bm-byte-per-bit 4096;\n\
         device-uuid 0x{generation:016X};\n\
         la-peer-max-bio-size 1048576;\n\
         al-stripes 1;\n\
         al-stripe-size-4k 8;\n\
         bm {{ }}\n"
    );

    // `drbdmeta` reads the dump from a path. A memfd leaves no file behind after a crash.
    let file = rustix::fs::memfd_create("drbd-metadata", rustix::fs::MemfdFlags::CLOEXEC);
    let file = file.map_err(|error| Error::internal(format!("cannot create a memfd: {error}")))?;
    let path =
        format!("/proc/{}/fd/{}", std::process::id(), std::os::fd::AsRawFd::as_raw_fd(&file));
    fs::write(&path, dump).map_err(io_error::at(path.as_ref(), "write"))?;

    setup::on_metadata(minor, device, &["restore-md", &path]).await
}
