//! Decides which dirty bitmap a backup can continue from.
//!
//! A bitmap is named `novacron/REPOSITORY/BACKUP/ATTEMPT`, by uids, and records all writes since
//! that attempt's instant. It is trusted only if the repository holds that very attempt, with the
//! same VM, disk and volume. The old bitmap keeps recording until the new backup is complete, so a
//! crash at any step loses nothing, and leaves at most a bitmap that matches no backup.

use novacron_backup::Namespace;
use novacron_driver::Handle;
use novacron_driver::backup::Backups;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::{Backup, Object, Result};
use uuid::Uuid;

use super::disks::SourceDisk;
use super::engine_error;
use super::metadata::Metadata;

pub(crate) const PREFIX: &str = "novacron/";
/// Bitmaps kept per disk for other repositories, including deleted ones.
const OTHERS_MAX: usize = 7;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) struct BitmapName {
    pub repository: Uuid,
    pub backup: Uuid,
    pub attempt: Uuid,
}

impl BitmapName {
    fn parse(name: &str) -> Option<Self> {
        let mut parts = name.strip_prefix(PREFIX)?.split('/').map(|part| part.parse().ok());
        Some(Self { repository: parts.next()??, backup: parts.next()??, attempt: parts.next()?? })
    }

    pub fn encode(self) -> String {
        format!("{PREFIX}{}/{}/{}", self.repository, self.backup, self.attempt)
    }
}

#[derive(Debug, Clone, Copy)]
pub(super) enum Base {
    Bitmap(BitmapName),
    /// All data is read, for this reason.
    Rescan(&'static str),
}

pub(super) struct Bitmaps<'a> {
    pub driver: &'a dyn Backups,
    pub handle: Option<&'a Handle>,
    /// The bitmap of this attempt.
    pub new: BitmapName,
}

impl Bitmaps<'_> {
    /// The disk's own bitmaps, newest first, and whether each is consistent.
    async fn list(&self, disk: &SourceDisk) -> Result<Vec<(BitmapName, bool)>> {
        let mut own = Vec::new();
        for bitmap in self.driver.bitmaps(self.handle, &disk.layers).await? {
            if let Some(name) = BitmapName::parse(&bitmap.name) {
                own.push((name, bitmap.consistent));
            }
        }

        // The ID of an attempt begins with its time.
        own.sort_by_key(|(name, _)| std::cmp::Reverse(name.attempt));
        Ok(own)
    }

    /// Chooses the base of an incremental backup: the disk's newest dirty bitmap that has recorded
    /// all writes since a backup in this repository. Without one, or with a `rescan_reason`, it
    /// returns `Base::Rescan`, and the whole disk is read.
    pub async fn choose_base(
        &self,
        namespace: &Namespace,
        backup: &Object<Backup>,
        disk: &SourceDisk,
        rescan_reason: Option<&'static str>,
    ) -> Result<Base> {
        if let Some(reason) = rescan_reason {
            return Ok(Base::Rescan(reason));
        }

        // `reason` tells users why the whole disk is read. The bitmaps are tried newest first, and
        // each unusable one for this repository replaces it with a more specific reason.
        let mut reason = match disk.layers.format {
            DiskFormat::Raw => "a raw disk keeps its dirty bitmap only while its guest runs",
            DiskFormat::Qcow2 => {
                "the disk has no dirty bitmap: it is new, was rolled back, or its guest crashed"
            }
        };
        for (name, is_consistent) in self.list(disk).await? {
            if name.repository != self.new.repository {
                continue;
            }
            if !is_consistent {
                reason = "the dirty bitmap is inconsistent after a crash";
            } else if is_stored(namespace, name, disk).await? {
                return Ok(Base::Bitmap(name));
            } else {
                reason = "the repository has no backup that the dirty bitmap continues from";
            }
        }

        if backup.status.source.as_ref().is_some_and(|source| source.first) {
            reason = "it is the first backup in this repository";
        }
        Ok(Base::Rescan(reason))
    }

    /// Removes the bitmaps that the outcome of the attempt has made useless.
    pub async fn remove_obsolete(&self, disk: &SourceDisk, is_stored: bool) -> Result<()> {
        let mut others = 0;
        for (name, is_consistent) in self.list(disk).await? {
            let is_obsolete = if name == self.new {
                !is_stored
            } else if name.repository == self.new.repository {
                // Until the new backup is stored, the next attempt needs the old bitmap.
                is_stored
            } else {
                others += 1;
                others > OTHERS_MAX || !is_consistent
            };

            if is_obsolete {
                self.driver.remove_bitmap(self.handle, &disk.layers, &name.encode()).await?;
            }
        }
        Ok(())
    }
}

/// Whether the repository has this disk from the very attempt that created the bitmap. Another
/// attempt at the same backup has captured another instant.
async fn is_stored(namespace: &Namespace, name: BitmapName, disk: &SourceDisk) -> Result<bool> {
    use novacron_backup::Error::{Damaged, NotFound};
    let manifest = match namespace.manifest(&name.backup.to_string()).await {
        Err(NotFound(_) | Damaged(_)) => return Ok(false),
        other => other.map_err(engine_error)?,
    };
    let Ok(Metadata { attempt, data, .. }) = Metadata::of(&manifest) else { return Ok(false) };

    let volume_uid = disk.volume.meta.uid;
    let has_disk =
        data.disks.iter().any(|stored| stored.name == disk.name && stored.volume_uid == volume_uid);
    Ok(attempt == name.attempt && data.vm_uid == disk.vm_uid && has_disk)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_own_bitmap_names_are_recognized() {
        let [repository, backup, attempt] = [1, 2, 3].map(Uuid::from_u128);
        let name = BitmapName { repository, backup, attempt };
        assert_eq!(BitmapName::parse(&name.encode()), Some(name));
        for foreign in ["novacron-export", "novacron/a/b/c", "checkpoint"] {
            assert_eq!(BitmapName::parse(foreign), None);
        }
    }
}
