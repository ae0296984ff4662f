//! The second line of defence against running a VM twice. For each volume, a shared pool records
//! the latest epoch with which its VM opened it. A node with an older epoch has lost the VM to
//! another node.
//!
//! ```text
//!  PATH/epochs/VOLUME/VM.EPOCH    an empty file for each claim
//! ```
//!
//! A node writes its claim *before* it checks for later ones. If two nodes race, the one with the
//! older epoch therefore sees the other's claim; creating the file also makes a network file system
//! reread the directory. There is no lock, because a failed node would never release it.
//!
//! A later claim also tells the previous node to kill its frozen guest, which still has the locks.

use std::fs::{self, File};
use std::io::ErrorKind;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use novacron_model::storage::disk_source::claims_dir;
use novacron_model::{Error, Result};
use uuid::Uuid;

use super::files::{remove_any, sync_dir};
use crate::{Claim, io_error};

const FOLDER: &str = "epochs";

/// The directory that holds a volume's claims.
pub fn folder(pool: &Path, volume: Uuid) -> PathBuf {
    pool.join(FOLDER).join(volume.to_string())
}

/// Records a VM's claim on a volume of a shared pool, so that two nodes do not run the VM at once.
/// A claim is an empty file named after the VM and its epoch, a fencing token that increases
/// whenever the VM moves to another node. Older claims and those of other VMs are removed.
///
/// Fails if the VM has a claim with a later epoch, which means that another node has taken it over.
/// On a full pool, it may succeed without a record. The VM then relies on the fencing of its
/// previous node, which claims only back up.
///
/// Epochs are compared only within one VM, so a claim does not keep other VMs off the volume.
pub fn claim(pool: &Path, volume: Uuid, claim: &Claim) -> Result<()> {
    let folder = folder(pool, volume);
    let own = folder.join(name(claim));
    let mut written = write(&folder, &own);

    // On a full pool, renaming an older claim's file records this one without new space.
    if written.as_ref().is_err_and(is_full) && replace_older(&folder, &own, claim)? {
        written = Ok(());
    }

    // The check follows the write, so that the older of two racing claims sees the later one. It
    // also runs after a failed write, so that a full pool lets no outdated claim pass.
    if let Err(error) = check(pool, volume, claim) {
        remove_any(&own)?;
        return Err(error);
    }

    match written {
        // Succeed on a full disk: the guest must be able to start in order to free space.
        Err(error) if is_full(&error) => {
            tracing::debug!(%volume, vm = %claim.vm, "the pool has no space to record a claim");
            return Ok(());
        }
        written => written.map_err(io_error::at(&own, "write"))?,
    }

    superseded_claims(&folder, claim)?.iter().try_for_each(|path| remove_any(path))
}

/// Fails unless the claim is where the claim watcher looks for it.
pub fn require_recorded(volume_file: &Path, claim: &Claim) -> Result<()> {
    let file = volume_file.canonicalize().map_err(io_error::at(volume_file, "find"))?;
    if claims_dir(&file).is_some_and(|dir| dir.join(name(claim)).exists()) {
        return Ok(());
    }

    Err(Error::unavailable(format!(
        "cannot record a claim for {}: its pool is full, or the file is outside the pool",
        file.display()
    )))
}

fn is_full(error: &std::io::Error) -> bool {
    matches!(error.kind(), ErrorKind::StorageFull | ErrorKind::QuotaExceeded)
}

/// Claims a volume without new space: renames an older claim, or else removes them all. Returns
/// whether the claim exists.
fn replace_older(folder: &Path, own: &Path, claim: &Claim) -> Result<bool> {
    let older = superseded_claims(folder, claim)?;
    if older.first().is_some_and(|first| fs::rename(first, own).is_ok()) {
        return Ok(true);
    }

    older.iter().try_for_each(|path| remove_any(path))?;
    Ok(false)
}

/// Creates a claim's file durably.
fn write(folder: &Path, own: &Path) -> std::io::Result<()> {
    if !folder.exists() {
        fs::DirBuilder::new().mode(0o711).recursive(true).create(folder)?;

        // `epochs` may be new too, so both it and the pool's directory are synced.
        for parent in folder.ancestors().skip(1).take(2) {
            File::open(parent)?.sync_all()?;
        }
    }

    File::create(own)?;
    File::open(folder)?.sync_all()
}

/// Fails if the same VM has a claim with a later epoch.
pub fn check(pool: &Path, volume: Uuid, claim: &Claim) -> Result<()> {
    let folder = folder(pool, volume);
    let claims = entries(&folder)?.into_iter().filter_map(|path| parse(&path));
    let latest = claims.filter(|other| other.vm == claim.vm).map(|other| other.epoch).max();
    if latest.is_none_or(|latest| latest <= claim.epoch) {
        return Ok(());
    }

    let message =
        "the VM has been started elsewhere since: its disk was opened under a later epoch";
    Err(Error::conflict(message).hint(format!(
        "if that was in another cluster or in a discarded cluster state, make sure that no host \
         runs the VM, then remove {}",
        folder.display()
    )))
}

/// Removes the claims of a deleted volume.
pub fn forget(pool: &Path, volume: Uuid) -> Result<()> {
    let folder = folder(pool, volume);
    if folder.exists() {
        remove_any(&folder)?;
        sync_dir(&pool.join(FOLDER))?;
    }
    Ok(())
}

/// Removes all claims of a deleted pool.
pub fn clear(pool: &Path) -> Result<()> {
    remove_any(&pool.join(FOLDER))
}

/// The files that `claim` replaces: all but its own and the later claims of its VM.
fn superseded_claims(folder: &Path, claim: &Claim) -> Result<Vec<PathBuf>> {
    let mut others = entries(folder)?;
    // Never remove a later claim that has appeared in the meantime.
    others.retain(|path| {
        parse(path).is_none_or(|other| other.vm != claim.vm || other.epoch < claim.epoch)
    });
    Ok(others)
}

fn entries(folder: &Path) -> Result<Vec<PathBuf>> {
    let entries = match fs::read_dir(folder) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(io_error::at(folder, "read"))?,
    };
    let paths = entries.map(|entry| entry.map(|entry| entry.path()));
    paths.collect::<std::io::Result<_>>().map_err(io_error::at(folder, "read"))
}

fn name(claim: &Claim) -> String {
    format!("{}.{}", claim.vm, claim.epoch)
}

fn parse(path: &Path) -> Option<Claim> {
    let (vm, epoch) = path.file_name()?.to_str()?.split_once('.')?;
    Some(Claim { vm: vm.parse().ok()?, epoch: epoch.parse().ok()? })
}
