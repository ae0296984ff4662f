//! Writes a backup's disk to a volume. The volume's actor calls it, and repeats it after a crash.
//!
//! An in-place restore first verifies the whole backup, so that damage is found while all disks
//! are still unchanged. The first volume's actor does that; the others wait for its report.

use std::ops::Range;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use novacron_backup::nbd::serve;
use novacron_backup::{BlockSource, DiskReader, Namespace, Throttle};
use novacron_model::backup::restore::{RestoreMode, RestorePhase, RestoreProgress, VolumeRestore};
use novacron_model::task::step;
use novacron_model::{Bytes, Code, Error, Object, Result, Vm, Volume, key};
use novacron_store::{Key, Snapshot, object};
use tokio::sync::Mutex;
use tracing::{info, warn};
use uuid::Uuid;

use super::damage::{self, read_error};
use super::metadata::FIRMWARE;
use super::{
    POLL_INTERVAL, commit, current, disks, driver, engine_error, repository, restore_pin,
    restore_space, run_while, salvage, transfer, with_progress, with_transfer_progress,
};
use crate::node::{Node, project_of};
use crate::storage::volume::grow;
use crate::storage::volume_key;
use crate::storage::volume_record::{self, Content};
use crate::{assignments, report};

/// The `field` of the stored error that ends a volume's retries: the restore must be replaced.
const ABANDONED_FIELD: &str = "status.restoring";

struct Restore<'a> {
    node: &'a Arc<Node>,
    key: &'a Key,
    volume: &'a Object<Volume>,
    source: &'a VolumeRestore,
}

/// The in-place restore that the volume is waiting for, if any.
pub(crate) fn pending_in_place(volume: &Object<Volume>) -> Option<&VolumeRestore> {
    volume.status.unfinished_restore().filter(|restore| restore.mode == RestoreMode::InPlace)
}

/// Records that a volume comes from a backup before its file exists, so that the empty file is
/// never taken for its data.
pub(crate) async fn announce(node: &Arc<Node>, key: &Key, volume: &Object<Volume>) -> Result<()> {
    let Some(source) = &volume.status.restoring else { return Ok(()) };
    Restore { node, key, volume, source }.record_start().await
}

/// Fills a new volume's file if the volume comes from a backup. Returns `false` if the volume was
/// deleted meanwhile or the agent is shutting down.
pub(crate) async fn fill_new(node: &Arc<Node>, key: &Key, volume: &Object<Volume>) -> Result<bool> {
    let Some(source) = &volume.status.restoring else { return Ok(true) };
    let restore = Restore { node, key, volume, source };
    let write = Box::pin(async {
        restore.record_start().await?;
        match source.mode {
            RestoreMode::Instant | RestoreMode::ReadOnly => restore.prepare_served().await,
            _ => restore.write(volume.meta.uid, step::COPY_DISK).await,
        }
    });

    let written = run_while(node, |state| restore.is_wanted(state), write).await;
    node.progress.pause(volume.meta.uid);

    // A server may be running for a volume of another mode, whose file is still empty.
    if source.mode == RestoreMode::Copy && matches!(written, Some(Err(_))) {
        restore_space::free_failed(node, key, volume).await;
    }
    Ok(written.transpose()?.is_some())
}

/// Overwrites a volume. After an error, the caller must try again.
pub(crate) async fn in_place(
    node: &Arc<Node>,
    key: &Key,
    volume: &Object<Volume>,
    source: &VolumeRestore,
) -> Result<()> {
    let restore = Restore { node, key, volume, source };
    let overwrite = Box::pin(restore.overwrite());
    let result = run_while(node, |state| restore.is_wanted(state), overwrite).await;
    node.progress.clear(source.backup_uid);
    result.unwrap_or(Ok(()))
}

impl Restore<'_> {
    fn is_wanted(&self, state: &Snapshot) -> bool {
        let volume = current::<Volume>(self.node, state, self.key, self.volume.meta.uid);
        let restore = volume.and_then(|volume| volume.status.restoring);
        restore.is_some_and(|restore| restore.request == self.source.request)
    }

    fn is_first(&self) -> bool {
        self.source.first_volume.as_str() == self.volume.name()
    }

    /// Opens the repository, and pins the backup.
    async fn namespace(&self) -> Result<Namespace> {
        restore_pin::open_pinned(self.node, self.key, self.volume, self.source).await
    }

    /// Restores the volume in place. After an error, the caller tries again. The VM cannot start
    /// while the restore is unfinished, even between attempts.
    ///
    /// Each volume of the VM runs this separately, and none changes until the whole backup is
    /// verified. The one that the restore names as `first_volume` verifies it, and the others wait
    /// for its report. An attempt that finds a report of its own volume skips the verification.
    async fn overwrite(&self) -> Result<()> {
        let progress = self.volume.status.restore_progress(self.source.request);
        if progress.is_none() {
            let verified = if self.is_first() {
                self.verify().await
            } else {
                self.wait_for_verification().await
            };
            if let Err(error) = verified {
                return self.report_failed_verification(error).await;
            }

            // After this report the disk may have changed, so the restore is never abandoned.
            self.report(RestorePhase::Writing, None).await?;
        } else if let Some(last_error) = progress.and_then(|progress| progress.error.as_ref()) {
            // This fails if another volume has abandoned the restore, or still can, because the VM
            // would then get disks from different times.
            Box::pin(self.check_retry(last_error)).await?;
        }

        let _locks = self.node.volume_locks.lock(vec![self.volume.meta.uid]).await;
        if let Err(error) = self.write(self.source.backup_uid, step::RESTORE).await {
            let hint = "the restore is retried, and the VM cannot start until it is complete";
            self.report(RestorePhase::Writing, Some(error.clone().hint(hint))).await?;
            return Err(error);
        }
        self.report(RestorePhase::Done, None).await
    }

    /// Fails if another volume has abandoned this restore, or can still abandon it.
    ///
    /// A volume that has abandoned the restore keeps its content, so completing this one would let
    /// the VM start with disks from different times. It stays incomplete until another restore.
    async fn check_retry(&self, last_error: &Error) -> Result<()> {
        // The refusal is final, because a later restore of the other volume replaces its report.
        if last_error.field.as_deref() == Some(ABANDONED_FIELD) {
            return Err(last_error.clone());
        }
        // A waiting volume may still abandon the restore.
        if self.has_waiting_volumes()? {
            return Err(last_error.clone());
        }
        let Some(abandoned) = self.abandoned_volume()? else { return Ok(()) };

        let message = format!(
            "{}; volume \"{}\" was not restored, so the disks would be from different times",
            last_error.message,
            abandoned.name()
        );
        let error = Error::conflict(message)
            .at(ABANDONED_FIELD)
            .hint("restore a backup in place again; the VM cannot start until then");
        self.report(RestorePhase::Writing, Some(error.clone())).await?;
        Err(error)
    }

    /// A volume that has abandoned this restore, if any.
    fn abandoned_volume(&self) -> Result<Option<Object<Volume>>> {
        let project = Some(project_of(self.key)?);
        let volumes = object::try_list::<Volume>(&self.node.store.snapshot(), project)?;
        Ok(volumes.into_iter().find(|volume| {
            let progress = volume.status.restore_progress(self.source.request);
            progress.is_some_and(|progress| progress.phase == RestorePhase::Abandoned)
        }))
    }

    /// Abandons the restore if the volume is intact, and otherwise reports it as incomplete.
    async fn report_failed_verification(&self, error: Error) -> Result<()> {
        // A volume that an earlier restore left incomplete must stay unusable.
        let earlier = self.volume.status.restored.as_ref();
        if earlier.is_some_and(|earlier| earlier.phase == RestorePhase::Writing) {
            let error = error.hint("the VM cannot start until a restore is complete");
            self.report(RestorePhase::Writing, Some(error.clone())).await?;
            return Err(error);
        }

        warn!(%error, "abandoning the restore; the disks are unchanged");
        restore_pin::give_up(self.node, self.key, self.volume).await;
        let is_full = error.code == Code::StorageFull;
        let error = error.hint(if is_full {
            "the disks are unchanged; free space in the pool, and restore again"
        } else {
            "the disks are unchanged"
        });
        self.report(RestorePhase::Abandoned, Some(error)).await
    }

    /// The volumes that still take part in this restore.
    fn volumes(&self) -> Result<Vec<Object<Volume>>> {
        let project = Some(project_of(self.key)?);
        let mut volumes = object::list::<Volume>(&self.node.store.snapshot(), project);
        volumes.retain(|volume| {
            let restore = volume.status.restoring.as_ref();
            restore.is_some_and(|restore| restore.request == self.source.request)
        });
        Ok(volumes)
    }

    /// Whether any volume has neither begun nor abandoned this restore.
    fn has_waiting_volumes(&self) -> Result<bool> {
        let request = self.source.request;
        Ok(self.volumes()?.iter().any(|volume| volume.status.restore_progress(request).is_none()))
    }

    /// Checks that all volumes of the restore can be written.
    async fn verify_keys(&self) -> Result<()> {
        for volume in self.volumes()? {
            volume_key::verify(self.node, self.key, &volume).await?;
        }
        Ok(())
    }

    /// Fails unless the pool of `volume` has room for the restore.
    async fn check_fit(&self, namespace: &Namespace, volume: &Object<Volume>) -> Result<()> {
        let manifest = namespace.manifest(&self.source.id.to_string()).await;
        let manifest = manifest.map_err(read_error)?;
        restore_space::check_fit(self.node, volume, &self.volumes()?, &manifest).await
    }

    /// Fails unless each volume can be opened with its key and has room, and the whole backup can be
    /// read.
    async fn verify(&self) -> Result<()> {
        self.verify_keys().await?;
        let namespace = self.namespace().await?;
        for volume in self.volumes()? {
            self.check_fit(&namespace, &volume).await?;
        }

        info!(backup = %self.source.backup, "verifying the backup before any disk is overwritten");
        let id = self.source.id.to_string();
        let transfer = transfer(None);
        let work = namespace.verify(&id, &transfer);
        let uid = self.source.backup_uid;
        let report = with_transfer_progress(self.node, uid, step::VERIFY, &transfer, work).await;

        if report.map_err(engine_error)?.affected_backups.contains(&id) {
            return Err(damage::error(self.source));
        }
        Ok(())
    }

    /// Waits for the result of the first volume's verification, and repeats it if that is unclear.
    async fn wait_for_verification(&self) -> Result<()> {
        let project = Some(project_of(self.key)?);
        let name = self.source.first_volume.as_str();

        loop {
            let first = object::expect::<Volume>(&self.node.store.snapshot(), project, name)?;
            match first.status.restore_progress(self.source.request) {
                Some(RestoreProgress {
                    phase: RestorePhase::Abandoned,
                    error: Some(error),
                    ..
                }) => {
                    return Err(error.clone());
                }
                // A volume that was already incomplete cannot abandon the restore, so it reports a
                // failed verification like a failed write.
                Some(RestoreProgress { error: Some(_), .. }) => {
                    return Box::pin(self.verify()).await;
                }
                Some(_) => return Ok(()),
                None => tokio::time::sleep(POLL_INTERVAL).await,
            }
        }
    }

    async fn report(&self, phase: RestorePhase, error: Option<Error>) -> Result<()> {
        let progress = RestoreProgress { request: self.source.request, phase, error };
        if self.volume.status.restored.as_ref() == Some(&progress) {
            return Ok(());
        }

        let state = self.node.store.snapshot();
        let txn = report::section(&state, self.key, "restored", &progress)?;
        commit(self.node, &state, self.key, txn).await
    }

    /// Copies the backup's disk into the volume, and its firmware state into the VM. The progress
    /// is published as `step` of the object `progress_uid`.
    ///
    /// It grows a volume that is too small, and finally marks it as complete in its pool. The data
    /// is durable by then, because `writer.done` completes only when it is.
    async fn write(&self, progress_uid: Uuid, step: &str) -> Result<()> {
        let Self { node, key, volume, source } = *self;
        let id = source.id.to_string();
        let namespace = self.namespace().await?;
        if source.mode == RestoreMode::Copy {
            self.check_fit(&namespace, volume).await?;
        }

        // With `skip_damaged`, these damaged ranges read as zeros. Otherwise there are none.
        let lost = salvage::find_lost(node, key, volume, &namespace, source).await?;
        let reader = namespace.open_disk_without(&id, source.disk.as_str(), &lost).await;
        let reader = reader.map_err(read_error)?;
        let total = reader.used_bytes();

        let size = self.grow_to(Bytes(reader.size())).await?;
        let disk = Arc::new(PaddedDisk::new(reader, size, source.bandwidth));
        let layers = disks::layers_of(node, &node.store.snapshot(), key, volume).await?;
        let pool = node.pool(&node.store.snapshot(), volume.spec.pool.as_str()).await?;
        // If an error skips the release below, the pool frees the space once the volume is idle.
        pool.volumes().reserve(volume.meta.uid, Bytes(total)).await?;

        // The writer skips zeros in an empty volume. That is safe for a new volume even on a second
        // attempt, which writes the same blocks. An existing volume is marked as incomplete in its
        // pool before its first block changes.
        let is_empty = source.mode == RestoreMode::Copy;
        if !is_empty {
            self.record_start().await?;
        }

        // The driver's writer reads the backup from this process over NBD.
        info!(
            backup = %source.backup,
            disk = %source.disk,
            mode = ?source.mode,
            bytes = total,
            "restoring the volume"
        );
        let writer = driver(node)?.write_disk(&layers, is_empty).await?;
        let copy = async {
            // Only the writer's result counts. It sees a failed read as a plain I/O error, which
            // `root_cause` replaces with the repository's error. "" is NBD's default export.
            let (written, _) = tokio::join!(writer.done, serve(writer.stream, "", disk.clone()));
            written
        };
        let measure = || (disk.done.load(Ordering::Relaxed).min(total), total);
        let written = with_progress(node, progress_uid, step, measure, copy).await;
        written.map_err(|error| restore_space::mark_overflow(disk.root_cause(error)))?;

        pool.volumes().release_reservation(volume.meta.uid).await?;
        self.write_firmware(&namespace, &id).await?;
        volume_record::write(node, volume, Content::Complete).await?;
        restore_pin::remove(&namespace, volume, source).await;
        info!(backup = %source.backup, bytes = total, "restored the volume");
        Ok(())
    }

    /// Makes room for the backup's disk, and returns the volume's real size. After a state restore,
    /// the spec may be smaller than either.
    async fn grow_to(&self, size: Bytes) -> Result<Bytes> {
        grow(self.node, &self.node.store.snapshot(), self.volume, None, size).await
    }

    /// Records in the pool that the volume is incomplete, and where its data comes from.
    async fn record_start(&self) -> Result<()> {
        let archive = self.volume.status.needed_archive().cloned();
        let content = Content::Restoring(Box::new(self.source.clone()), archive);
        volume_record::write(self.node, self.volume, content).await
    }

    /// Prepares a volume that stays empty and reads from the backup. Starting its server shows that
    /// the backup can be opened.
    async fn prepare_served(&self) -> Result<()> {
        let namespace = repository::open_for_restore(self.node, self.key, self.source).await?;
        if self.source.boot_test {
            restore_space::check_boot_test(self.node, self.volume).await?;
        } else if self.source.mode == RestoreMode::Instant {
            self.check_fit(&namespace, self.volume).await?;
        }
        super::served::backing(self.node, self.key, self.volume).await?;

        // The server's start has pinned the backup. Reading it now shows that no deletion was first.
        let id = self.source.id.to_string();
        let manifest = namespace.manifest(&id).await.map_err(read_error)?;
        if let Some(disk) =
            manifest.disks.iter().find(|disk| disk.name == self.source.disk.as_str())
        {
            self.grow_to(Bytes(disk.size)).await?;
        }
        self.write_firmware(&namespace, &id).await
    }

    /// Restores the VM's UEFI variables and TPM state, if the restore and the backup include them.
    /// Each volume of a restore calls this, but only the first one acts, and only while it is
    /// attached to a VM.
    async fn write_firmware(&self, namespace: &Namespace, id: &str) -> Result<()> {
        let node = self.node;
        if !self.source.machine_state || !self.is_first() {
            return Ok(());
        }
        let Some(attachment) = &self.volume.status.attachment else { return Ok(()) };
        let Some(driver) = node.config.hypervisor.firmware_state() else { return Ok(()) };

        let manifest = namespace.manifest(id).await.map_err(engine_error)?;
        if manifest.attachments.iter().all(|attachment| attachment.name != FIRMWARE) {
            return Ok(());
        }

        let archive = match namespace.attachment(id, FIRMWARE).await {
            Err(novacron_backup::Error::Damaged(_)) if self.source.skip_damaged => {
                return salvage::report_lost_firmware(node, self.key, self.volume, self.source)
                    .await;
            }
            other => other.map_err(read_error)?,
        };
        driver.write(attachment.vm_uid, &archive).await?;
        info!(vm = %attachment.vm, "restored the UEFI variables and TPM state");

        // The VM's actor copies the new state to the store.
        let vm_key = key::object::<Vm>(Some(project_of(self.key)?), attachment.vm.as_str());
        assignments::wake(node, &Key::from(vm_key));
        Ok(())
    }
}

/// A backup's disk, extended with zeros to the size of a volume that has grown since.
struct PaddedDisk {
    reader: DiskReader,
    size: u64,
    throttle: Mutex<Throttle>,
    done: AtomicU64,
    /// The first failure, which the writer sees only as an I/O error.
    error: OnceLock<novacron_backup::Error>,
}

impl PaddedDisk {
    fn new(reader: DiskReader, size: Bytes, bandwidth: Option<Bytes>) -> Self {
        let throttle = Mutex::new(Throttle::new(transfer(bandwidth).bandwidth_limit));
        Self { reader, size: size.0, throttle, done: AtomicU64::new(0), error: OnceLock::new() }
    }

    fn keep_first_error(&self, error: &novacron_backup::Error) {
        self.error.get_or_init(|| error.clone());
    }

    /// Why the writer has failed: the repository's error if there was one, or else its own.
    fn root_cause(&self, write_error: Error) -> Error {
        match self.error.get() {
            Some(error) => read_error(error.clone()),
            None => write_error,
        }
    }
}

#[async_trait]
impl BlockSource for PaddedDisk {
    fn size(&self) -> u64 {
        self.size
    }

    async fn read_at(&self, offset: u64, length: usize) -> novacron_backup::Result<bytes::Bytes> {
        Ok(self.read_parts(offset, length).await?.concat().into())
    }

    async fn read_parts(
        &self,
        offset: u64,
        length: usize,
    ) -> novacron_backup::Result<Vec<bytes::Bytes>> {
        let left = self.reader.size().saturating_sub(offset);
        let stored = usize::try_from(left).map_or(length, |left| left.min(length));

        let mut parts = Vec::new();
        if stored > 0 {
            self.throttle.lock().await.admit(stored as u64).await;
            let read = self.reader.read_uncached(offset, stored).await;
            parts = read.inspect_err(|error| self.keep_first_error(error))?;
        }
        self.done.fetch_add(stored as u64, Ordering::Relaxed);

        if stored < length {
            parts.push(vec![0; length - stored].into());
        }
        Ok(parts)
    }

    async fn allocated(&self, range: Range<u64>) -> novacron_backup::Result<Vec<Range<u64>>> {
        let stored = range.start..range.end.min(self.reader.size());
        if stored.is_empty() {
            return Ok(Vec::new());
        }
        self.reader.allocated(stored).await.inspect_err(|error| self.keep_first_error(error))
    }
}
