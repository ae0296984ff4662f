//! Removing and syncing files and trees.

use std::fs::{self, File, Permissions};
use std::io::ErrorKind;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use novacron_model::Result;

use super::super::io_error;

/// Attempts to remove a tree that another process is still writing to.
const REMOVALS: u32 = 5;

/// Unlike [`Path::exists`], this fails if it cannot tell.
pub fn exists(path: &Path) -> Result<bool> {
    path.try_exists().map_err(io_error::at(path, "find"))
}

/// Removes a file or a tree; succeeds if it does not exist.
pub fn remove_any(path: &Path) -> Result<()> {
    let is_tree = fs::symlink_metadata(path).is_ok_and(|meta| meta.is_dir());
    let remove = || if is_tree { fs::remove_dir_all(path) } else { fs::remove_file(path) };

    let mut removed = remove();
    for _ in 1..REMOVALS {
        // A killed `qemu-img` may have created a file after the tree was listed.
        if removed.as_ref().is_err_and(|error| error.kind() == ErrorKind::DirectoryNotEmpty) {
            removed = remove();
        }
    }

    match removed {
        Err(error) if error.kind() != ErrorKind::NotFound => {
            Err(io_error::from_io(path, "remove", &error))
        }
        _ => Ok(()),
    }
}

/// Removes a flat directory immediately and frees its space in the background. Freeing a large file
/// takes about 100 ms, which the caller need not wait for.
pub fn remove_large(path: &Path) -> Result<()> {
    // The kernel frees a removed file's blocks only when its last descriptor is closed.
    let mut open_files = Vec::new();
    if let Ok(entries) = fs::read_dir(path) {
        open_files.extend(entries.flatten().filter_map(|entry| File::open(entry.path()).ok()));
    }

    let removed = remove_any(path);
    std::thread::spawn(move || drop(open_files));
    removed
}

/// Gives a complete file its final name, unless that name exists. If two nodes create the same
/// volume, the first wins, because a guest may already be writing to it.
pub fn link_once(from: &Path, to: &Path) -> Result<()> {
    let named = match fs::hard_link(from, to) {
        Err(error) if error.kind() == ErrorKind::AlreadyExists => Ok(()),
        // The file system does not support hard links.
        Err(_) if !exists(to)? => fs::rename(from, to),
        linked => linked,
    };
    named.map_err(io_error::at(to, "create"))?;
    sync_dir(to.parent().unwrap_or(to))
}

pub fn sync_dir(path: &Path) -> Result<()> {
    File::open(path).and_then(|dir| dir.sync_all()).map_err(io_error::at(path, "sync"))
}

/// Syncs the files of a flat folder and the folder.
pub fn sync_tree(path: &Path) -> Result<()> {
    for entry in fs::read_dir(path).map_err(io_error::at(path, "read"))? {
        let file = entry.map_err(io_error::at(path, "read"))?.path();
        File::open(&file).and_then(|file| file.sync_all()).map_err(io_error::at(&file, "sync"))?;
    }
    sync_dir(path)
}

/// Makes the files of a flat directory read-only.
pub fn make_read_only(path: &Path) -> Result<()> {
    for entry in fs::read_dir(path).map_err(io_error::at(path, "read"))? {
        let file = entry.map_err(io_error::at(path, "read"))?.path();
        let done = fs::set_permissions(&file, Permissions::from_mode(0o444));
        done.map_err(io_error::at(&file, "change"))?;
    }

    let done = fs::set_permissions(path, Permissions::from_mode(0o755));
    done.map_err(io_error::at(path, "change"))
}
