//! The files inside a backup. Never stored.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::units::{Bytes, Time};
use crate::{Error, Result};

pub const PATH_BYTES_MAX: usize = 4096;
/// The most entries of one listing.
pub const LISTED_MAX: usize = 10_000;
/// The first entry of a directory's archive, if files were left out. It has one line for each.
pub const SKIPPED_LIST: &str = "novacron-skipped-files.txt";
/// The kind of the event that says why a download broke off.
pub const DOWNLOAD_FAILED: &str = "backup.download_failed";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = BackupFileListing)]
pub struct FileListing {
    /// What the path names.
    pub entry: FileEntry,
    /// The first 10,000 entries of a directory, by name.
    pub entries: Vec<FileEntry>,
    /// The number of all its entries.
    pub total: u64,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = BackupFile)]
pub struct FileEntry {
    /// Bytes that are not UTF-8 are replaced.
    pub name: String,
    /// The type of the entry. Disks and readable file systems are listed as directories.
    pub kind: FileKind,
    /// The entry's size, in bytes.
    pub size: Bytes,
    /// When the file was last modified, if its file system records that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub modified: Option<Time>,
    /// The target of a symbolic link.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub target: Option<String>,
    /// What a partition or a logical volume holds, such as `ext4` or `swap`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub file_system: Option<String>,
    /// Why it cannot be downloaded.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unreadable: Option<String>,
}

impl FileEntry {
    pub fn new(name: String, kind: FileKind, size: Bytes) -> Self {
        Self { name, kind, size, modified: None, target: None, file_system: None, unreadable: None }
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
#[schema(as = BackupFileKind)]
pub enum FileKind {
    File,
    /// Also a disk, and a volume whose file system can be read.
    Directory,
    Symlink,
    Other,
}

/// The names in a path such as `/root/part1/etc`.
pub fn split_path(path: &str) -> Result<Vec<String>> {
    if path.len() > PATH_BYTES_MAX {
        return Err(Error::invalid("path", format!("a path has at most {PATH_BYTES_MAX} bytes")));
    }
    let names: Vec<_> =
        path.split('/').filter(|name| !name.is_empty()).map(str::to_owned).collect();
    if names.iter().any(|name| name == "." || name == ".." || name.contains('\0')) {
        return Err(Error::invalid("path", "a path cannot contain \".\", \"..\" or NUL"));
    }
    Ok(names)
}
