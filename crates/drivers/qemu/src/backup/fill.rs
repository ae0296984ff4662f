//! Copies the data of a disk's backing image into the disk.
//!
//! QEMU does the copying, so a guest's writes always win. It is told what to copy over NBD, because
//! its own `block-stream` and `qemu-img rebase` also visit every block of a hole. The disk records
//! what has been copied, so the work can be dropped at any time.

use std::num::NonZeroU64;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use novacron_backup::nbd::NbdClient;
use novacron_backup::{BlockSink, BlockSource, Throttle};
use novacron_driver::backup::{CapturePurpose, DiskLayers, NbdExport};
use novacron_model::storage::cluster_size;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::{Bytes, Error, Result};
use novacron_storage::{io_error, layers};
use serde_json::{Value, json};

use super::live::helper;
use super::offline;
use crate::guest::Guest;
use crate::qmp::items;
use crate::run_dir::RunDir;

/// The part of a disk that is copied, checked and flushed at a time.
const WINDOW_BYTES: usize = 1 << 30;
/// Requests are aligned to this size. Before 8.1, QEMU can abort at one that starts inside a cluster.
const REQUEST_BYTES: u64 = cluster_size::MAX.0;
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// The start of the IDs of the exports and jobs that fill disks.
const FILL_PREFIX: &str = "fill-";

impl Guest {
    /// Exports a block node for [`copy_backing`].
    pub(super) async fn export_for_fill(self: &Arc<Self>, node: &str) -> Result<NbdExport> {
        let id = fill_id(node);
        if self.export_ids().await?.contains(&id) {
            return Ok(self.existing_export(id));
        }
        self.export_node(node, id, json!({"allocation-depth": true})).await
    }

    /// Ends an instant restore, in which the guest runs on a disk while it is filled from its
    /// backing image, the backup. Removes the NBD export and the backing image of block node
    /// `node`.
    ///
    /// Only a `block-stream` job can drop that image: `blockdev-reopen` would make QEMU open the
    /// disk's file again, which is not permitted after it has dropped its privileges.
    ///
    /// [`copy_backing`] must have succeeded first. The job sees only one sector of the backing
    /// image, so any other data that the disk still lacks would read as zeros.
    pub(super) async fn finish_fill(&self, node: &str) -> Result<()> {
        let id = fill_id(node);
        self.call("block-export-del", json!({"id": id, "mode": "hard"})).await?;

        // The job would visit every block of the backing image, although nothing is left to copy.
        // So before the job starts, the image's format node (`served`, above the `nbd` client node)
        // is shrunk to one sector. A guest that an older daemon has started lacks a node of this
        // name, and its job is running already.
        let backing_node = helper(CapturePurpose::Backup, "served", node);
        let can_shrink = self.node_names().await?.contains(&backing_node);
        if can_shrink && self.fill_job(&id).await?.is_none() {
            let one_sector = json!({
                "node-name": backing_node, "driver": "raw", "file": helper(CapturePurpose::Backup, "nbd", node),
                "size": 512, "read-only": true,
            });
            self.call("blockdev-reopen", json!({"options": [one_sector]})).await?;
        }

        loop {
            match self.fill_job(&id).await? {
                Some(job) if job["status"] == "paused" && job["io-status"] != "ok" => {
                    // An I/O error has paused the job. This call fails, but resumes the job first,
                    // so that the next attempt can wait for it.
                    self.call("job-resume", json!({"id": id})).await?;
                    return Err(copy_error(&"a read or write failed"));
                }
                Some(_) => {}
                None if self.has_backing(node).await? => {
                    // With `on-error: stop`, a failed job stays visible as paused. Disabling
                    // `auto-dismiss` is no alternative: a finished job that is not dismissed
                    // crashes QEMU 10.0 in `query-named-block-nodes`.
                    let job = json!({"job-id": id, "device": node, "on-error": "stop"});
                    self.call("block-stream", job).await?;
                    tracing::debug!(
                        uid = %self.handle.uid,
                        job = %id,
                        "started the stream job that drops the backing image"
                    );
                }
                None => return Ok(()),
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    async fn has_backing(&self, node: &str) -> Result<bool> {
        let nodes = self.block_nodes().await?;
        Ok(nodes.iter().any(|info| info["node-name"] == node && info["backing_file_depth"] != 0))
    }

    async fn fill_job(&self, id: &str) -> Result<Option<Value>> {
        let jobs = self.call("query-block-jobs", Value::Null).await?;
        Ok(items(&jobs).find(|job| job["device"] == id).cloned())
    }
}

fn fill_id(node: &str) -> String {
    format!("{FILL_PREFIX}{node}")
}

/// Fills a disk that no guest has open.
pub(super) async fn fill_stopped(qemu_img: &Path, disk: &DiskLayers) -> Result<()> {
    let Some((DiskSource::Nbd(backup), _)) = &disk.backing else {
        return Err(Error::internal(format!("{} is not backed by a backup", disk.source)));
    };

    // The tool needs the backup's socket in its working directory.
    let directory = RunDir::at(backup.with_file_name(""));
    let socket = format!("fill-{}", backup.file_name().unwrap_or_default().display());
    let options = ["--allocation-depth", "--cache=writeback"].map(str::to_owned);
    // QEMU serializes its own copying with other writes to a cluster, so it needs no filter.
    let image = layers::checked_options(disk)?;
    let (child, stream) =
        offline::start_server(qemu_img, &directory, &socket, disk, &image, &options).await?;

    let export = NbdExport::Stream(Box::new(stream));
    copy_backing(export, &disk.source, None).await?;
    offline::wait(child, &disk.source).await
}

/// Returns when the disk durably has all data of its backing image.
pub(super) async fn copy_backing(
    export: NbdExport,
    disk: &DiskSource,
    bandwidth: Option<Bytes>,
) -> Result<()> {
    let throttle = Throttle::new(bandwidth.and_then(|limit| NonZeroU64::new(limit.0)));
    let dirty_bitmap = None;
    let client = export.open(|stream, name| async move {
        NbdClient::connect(stream, &name, dirty_bitmap).await.map_err(|error| copy_error(&error))
    });
    let client = client.await?;

    copy_windows(&client, throttle).await.map_err(|error| match (error, disk.path()) {
        (novacron_backup::Error::Full(_), Some(path)) => io_error::full(path),
        (error, _) => copy_error(&error),
    })
}

fn copy_error(reason: &dyn std::fmt::Display) -> Error {
    Error::unavailable(format!("cannot copy the backup into the disk: {reason}"))
        .hint("check that the repository is reachable, and run `novacron backup verify`")
}

/// Makes QEMU copy into the exported disk the data that only its backing image has. Each window of
/// [`WINDOW_BYTES`] is checked and flushed before the next one starts. Data that the disk already
/// has is skipped, so an interrupted copy resumes where it stopped.
async fn copy_windows(client: &NbdClient, mut throttle: Throttle) -> novacron_backup::Result<()> {
    for start in (0..client.size()).step_by(WINDOW_BYTES) {
        let window = start..client.size().min(start + WINDOW_BYTES as u64);
        let missing = client.backing_ranges(window.clone()).await?;
        if missing.is_empty() {
            continue;
        }

        // Requests are aligned, because QEMU before 8.1 can abort at one that starts inside a
        // cluster. Several ranges may lie in one request, which is sent only once. The throttle
        // counts only the missing bytes.
        let mut requested_until = 0;
        for range in missing {
            let mut offset = range.start;
            while offset < range.end {
                let request_start = offset - offset % REQUEST_BYTES;
                let request_end = window.end.min(request_start + REQUEST_BYTES);
                let missing_bytes = request_end.min(range.end) - offset;
                throttle.admit(missing_bytes).await;

                if request_end > requested_until {
                    // QEMU serves NBD's cache command by copying the range from the backing image.
                    client.cache(request_start..request_end).await?;
                    requested_until = request_end;
                }
                offset = request_end;
            }
        }

        // NBD allows a server to ignore the cache command.
        if let Some(range) = client.backing_ranges(window).await?.first() {
            return Err(novacron_backup::Error::Disk(format!("QEMU did not copy bytes {range:?}")));
        }
        client.flush().await?;
    }

    // A skipped window may hold data that an interrupted copy has not flushed.
    client.flush().await
}
