//! Exports a volume or one of its snapshots as a standalone file.
//!
//! The file is created in its own directory in the pool's staging area and is unlinked before
//! anyone reads it, so it disappears with its last reader. Crash leftovers are removed when the
//! pool is opened.

use std::fs::File;

use novacron_model::storage::volume::DiskFormat;
use novacron_model::units::Bytes;
use uuid::Uuid;

use super::BackingImage;

/// The parameters of an export.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ExportRequest {
    pub volume: Uuid,
    /// The volume's format.
    pub format: DiskFormat,
    /// The backing image of a qcow2 volume.
    pub backing: Option<BackingImage>,
    /// The tag of the snapshot to export. Without one, the volume must not be written meanwhile.
    pub snapshot: Option<Uuid>,
    /// The format of the exported file.
    pub into: DiskFormat,
}

/// An exported file, open and already unlinked.
#[derive(Debug)]
pub struct Exported {
    pub file: File,
    /// The file's size.
    pub size: Bytes,
}
