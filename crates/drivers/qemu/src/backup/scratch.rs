//! Shares a directory's free space among the scratch files of running backups.
//!
//! The files are sparse, so each backup claims the size that they may grow to. It gets at most half
//! of the space that is neither used nor claimed. The rest stays for the guests' own disks, which
//! may be on the same file system.
//!
//! Disks cannot share a file, because they may be in different I/O threads. Each starts with a small
//! part of the claim as its window, and the windows that fill up get the rest.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{self, Path};
use std::sync::Arc;
use std::time::Duration;

use novacron_base::task::spawn;
use novacron_driver::backup::{Capture, CaptureDisk, CapturePurpose};
use novacron_model::storage::encryption::VolumeKey;
use novacron_model::{Bytes, Code, Error, Result};
use novacron_storage::{keys, qcow2};
use serde_json::{Value, json};
use tokio_util::sync::{CancellationToken, DropGuard};

use super::live::{helper, prefix};
use crate::QemuHypervisor;
use crate::disk_keys::encrypt_option;
use crate::guest::Guest;
use crate::qmp::items;
use crate::run_dir::io_failed;

const WINDOW_MIN_MIB: u64 = 4;
/// Below the file size limit of ext4.
const WINDOW_MAX_MIB: u64 = 15 << 20;
/// The windows start with this part of a claim that is too small for all of them.
const INITIAL_DIVISOR: u64 = 4;
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// Dropping it frees the space for other backups, and stops the growth of the windows.
pub(crate) struct ScratchClaim {
    mib: u64,
    _growth: DropGuard,
}

/// The part of a disk's scratch file that QEMU may write.
struct Window {
    purpose: CapturePurpose,
    /// The disk's block node.
    disk: String,
    mib: u64,
    max_mib: u64,
}

impl Window {
    /// A window for a copy of the whole disk with qcow2's tables, unless that exceeds `limit`.
    fn new(purpose: CapturePurpose, disk: &str, disk_size: Bytes, limit: Option<Bytes>) -> Self {
        let whole = disk_size.0 + disk_size.0 / 1000 + Bytes::mib(64).0;
        let bytes = limit.map_or(whole, |limit| limit.0.min(whole));
        let mib = (bytes / Bytes::MIB).clamp(WINDOW_MIN_MIB, WINDOW_MAX_MIB);
        Self { purpose, disk: disk.to_owned(), mib, max_mib: mib }
    }

    fn node(&self, role: &str) -> String {
        helper(self.purpose, role, &self.disk)
    }

    fn options(&self) -> Value {
        json!({
            "driver": "raw", "node-name": self.node("window"),
            "file": self.node("file"), "size": self.mib * Bytes::MIB,
        })
    }
}

fn total_mib(windows: &[Window]) -> u64 {
    windows.iter().map(|window| window.mib).sum()
}

/// Returns the MiB to claim of those that are `available`, and shrinks the windows to fit in them.
fn fit_windows(windows: &mut [Window], available: u64) -> Result<u64> {
    let claim = available / 2;
    if total_mib(windows) <= claim {
        return Ok(total_mib(windows));
    }

    let count = windows.len() as u64;
    if claim < count * WINDOW_MIN_MIB {
        let message = "the node has no space for the backup's scratch files";
        return Err(Error::new(Code::StorageFull, message).hint(
            "free space on it, set [qemu] backup_scratch_dir, or run fewer backups at once",
        ));
    }

    let share = if count == 1 { claim } else { claim / count / INITIAL_DIVISOR };
    for window in windows {
        window.mib = share.clamp(WINDOW_MIN_MIB, window.max_mib);
    }
    Ok(claim)
}

impl QemuHypervisor {
    /// Adds a scratch image for each disk, which takes the old data that the guest overwrites
    /// during a backup. `disks` has each disk with the name of its block node.
    ///
    /// The files are sparse, so the backup claims the space that they may grow to, and other
    /// backups do not count it as free. The claim lasts until `release_capture`, also after an
    /// error.
    pub(super) async fn add_scratch_images(
        &self,
        guest: &Arc<Guest>,
        capture: &Capture,
        disks: &[(String, &CaptureDisk)],
    ) -> Result<()> {
        let purpose = capture.purpose;
        let directory =
            self.shared.config.backup_scratch_dir.as_deref().unwrap_or(guest.run.path());
        let failed = |error| io_failed("use the scratch directory", directory, &error);
        let stats = rustix::fs::statvfs(directory).map_err(|error| failed(error.into()))?;
        let free_mib = stats.f_bavail.saturating_mul(stats.f_frsize) / Bytes::MIB;

        // A window is the part of a scratch file that QEMU may write. There is one for each of
        // `disks`, in the same order.
        let mut windows = Vec::new();
        for (node, disk) in disks {
            windows.push(Window::new(purpose, node, disk.size, capture.scratch_limit));
        }

        // `claim_scratch_space` shrinks the windows to fit the claim, and stores the claim in
        // `guest`. Dropping it cancels `released`, which ends the task below.
        let released = self.shared.stop.child_token();
        let claim_mib =
            self.claim_scratch_space(guest, purpose, &mut windows, free_mib, &released)?;
        tracing::debug!(uid = %guest.handle.uid, claim_mib, free_mib, "claimed scratch space");

        // All disks use the same path, because each file is unlinked once QEMU has opened it.
        let file_name = format!("{}{}.scratch", prefix(purpose), guest.handle.uid);
        let path = path::absolute(directory.join(file_name)).map_err(failed)?;
        for (window, (_, disk)) in windows.iter_mut().zip(disks) {
            window.max_mib = window.max_mib.min(claim_mib);
            // The scratch image of an encrypted disk has a key that only QEMU keeps.
            let key = if disk.layers.key.is_some() { Some(keys::generate()?) } else { None };
            guest.add_scratch_image(&path, window, key.as_ref()).await?;
        }

        spawn(Arc::clone(guest).keep_growing_windows(windows, claim_mib, released));
        Ok(())
    }

    /// Claims a part of the free space that other backups have not claimed, and shrinks the windows
    /// to fit in it. Returns its size in MiB. `released` is cancelled when the claim is dropped.
    fn claim_scratch_space(
        &self,
        guest: &Guest,
        purpose: CapturePurpose,
        windows: &mut [Window],
        free_mib: u64,
        released: &CancellationToken,
    ) -> Result<u64> {
        // The lock orders the claims of backups that start together.
        let guests = self.shared.guests.lock();
        guest.scratch_claims.lock().remove(&purpose);
        let mut claimed_mib = 0;
        for other in guests.values() {
            claimed_mib += other.scratch_claims.lock().values().map(|claim| claim.mib).sum::<u64>();
        }

        let mib = fit_windows(windows, free_mib.saturating_sub(claimed_mib))?;
        let claim = ScratchClaim { mib, _growth: released.clone().drop_guard() };
        guest.scratch_claims.lock().insert(purpose, claim);
        Ok(mib)
    }
}

impl Guest {
    /// Grows the windows until they use the whole claim, the claim is released or the guest exits.
    async fn keep_growing_windows(
        self: Arc<Self>,
        mut windows: Vec<Window>,
        claim_mib: u64,
        released: CancellationToken,
    ) {
        while total_mib(&windows) < claim_mib
            && !released.is_cancelled()
            && !self.exited.is_cancelled()
        {
            if let Err(error) = self.grow_windows(&mut windows, claim_mib).await {
                tracing::debug!(uid = %self.handle.uid, %error, "cannot grow the scratch space");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Creates an empty qcow2 image of a disk's size at `path`, and opens it as a stack of three
    /// block nodes: `file`, then `window`, which limits how much of the file QEMU may write, then
    /// `scratch`, the qcow2 image. After an error, the capture's release deletes the nodes.
    ///
    /// Any file at `path` is replaced, and the new one is unlinked once QEMU has opened it.
    async fn add_scratch_image(
        &self,
        path: &Path,
        window: &Window,
        key: Option<&VolumeKey>,
    ) -> Result<()> {
        let node = &window.disk;
        let nodes = self.block_nodes().await?;
        let info = nodes.iter().find(|info| info["node-name"] == *node);
        let size = info.and_then(|info| info["image"]["virtual-size"].as_u64());
        let size =
            size.ok_or_else(|| Error::internal(format!("QEMU reports no size of {node}")))?;

        let create = || {
            // A daemon that crashed in this function may have left a file that QEMU still has open,
            // so it is not reused. If it cannot be removed, `create_new` fails.
            let _ = fs::remove_file(path);
            let file = File::options().write(true).create_new(true).mode(0o600).open(path)?;
            let backing = None;
            qcow2::create_with_key(&file, qcow2::Geometry::new(Bytes(size)), backing, key)?;
            file.set_len(window.max_mib * Bytes::MIB)
        };
        create().map_err(|error| io_failed("create", path, &error))?;

        // Such a crash may also have left QEMU a descriptor of that old file.
        self.remove_fdset(path).await?;

        // The file is a separate node, so that QEMU does not open it again when the window grows.
        // It needs no flushes, because its data does not outlive QEMU.
        let file = json!({"driver": "file", "filename": path, "cache": {"no-flush": true}});
        let file_node = json!({"driver": "raw", "node-name": window.node("file"), "file": file});
        let added = self.add_block(file_node).await;

        // Unlinked, the file frees its space when QEMU closes it, and its path for the next disk.
        fs::remove_file(path).map_err(|error| io_failed("remove", path, &error))?;
        added?;

        self.call("blockdev-add", window.options()).await?;

        // The `discard` option is left out so that the image ignores the backup's trims. They would
        // make it allocate qcow2 tables for the whole disk.
        let name = window.node("scratch");
        let mut image = json!({
            "driver": "qcow2", "node-name": name, "file": window.node("window"), "backing": null,
        });
        if let Some(key) = key {
            self.set_key(&name, key).await?;
            image["encrypt"] = encrypt_option(&name);
        }
        self.call("blockdev-add", image).await.map(drop)
    }

    /// Doubles each window (the part of a scratch file that QEMU may write) that is half full, up
    /// to its own maximum, and as long as all windows together fit into `claim_mib`.
    ///
    /// `claim_mib` is the space reserved for the whole backup. Growing on demand gives it to the
    /// disks that the guest overwrites most. A window must grow before it is full, or the backup
    /// fails.
    async fn grow_windows(&self, windows: &mut [Window], claim_mib: u64) -> Result<()> {
        let mut spare_mib = claim_mib - total_mib(windows);
        let nodes = self.call("query-blockstats", json!({"query-nodes": true})).await?;
        for window in windows {
            let name = window.node("window");
            let node = items(&nodes).find(|node| node["node-name"] == name);
            let used_bytes = node.and_then(|node| node["stats"]["wr_highest_offset"].as_u64());

            // `None` is less than any `Some`, so a window without statistics does not grow.
            let is_half_full = used_bytes >= Some(window.mib * Bytes::MIB / 2);
            let extra_mib = window.mib.min(window.max_mib - window.mib).min(spare_mib);
            if is_half_full && extra_mib > 0 {
                // Counted first, because a command that times out may still complete.
                window.mib += extra_mib;
                spare_mib -= extra_mib;
                self.call("blockdev-reopen", json!({"options": [window.options()]})).await?;
                tracing::debug!(
                    uid = %self.handle.uid,
                    block_node = %window.disk,
                    mib = window.mib,
                    "grew a scratch window"
                );
            }
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_backups_cannot_fill_the_file_system() {
        let mut available = 1024;
        loop {
            let mut windows = ["a", "b"]
                .map(|disk| Window::new(CapturePurpose::Backup, disk, Bytes::gib(4), None));
            let Ok(claim) = fit_windows(&mut windows, available) else { break };
            assert!(total_mib(&windows) <= claim);
            available -= claim;
        }
        assert_eq!(available, 8);
    }
}
