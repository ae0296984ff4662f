//! One attempt at a backup: capture the disks, upload them, and clean up.

use std::collections::BTreeMap;
use std::time::Duration;

use futures::future::{BoxFuture, join_all, try_join_all};
use novacron_backup::{BackupOutcome, BackupRequest, DiskInput, Namespace};
use novacron_driver::backup::{Backups, Capture, CaptureDisk};
use novacron_driver::{Boot, Handle, while_frozen};
use novacron_model::backup::{BackupData, BackupDisk, VmDefinition};
use novacron_model::storage::snapshot::Consistency;
use novacron_model::task::step;
use novacron_model::{Backup, Bytes, Error, Name, Object, Repository, Result, Time, Vm};
use novacron_store::{Key, Snapshot, object};
use uuid::Uuid;

use super::is_settled;
use crate::backup::bitmaps::{Base, BitmapName, Bitmaps};
use crate::backup::disks::{self, SourceDisk};
use crate::backup::metadata::{DEFINITION, FIRMWARE, Metadata};
use crate::backup::{current, engine_error, run_while, transfer, with_progress};
use crate::compute::vm::{firmware, machine, snapshot};
use crate::node::Node;

/// How long after its NBD server has closed a guest's process may still exist.
const EXIT_DELAY: Duration = Duration::from_secs(1);

pub(super) enum Outcome {
    Stored(Box<BackupOutcome>),
    /// The backup was cancelled, or the guest started or exited.
    Interrupted,
    /// The changes alone do not make a backup. The rest of the view has been released.
    ParentUnusable,
}

/// The VM's volumes are locked.
pub(super) struct Attempt<'a> {
    pub node: &'a Node,
    pub driver: &'a dyn Backups,
    pub namespace: &'a Namespace,
    pub key: &'a Key,
    pub backup: &'a Object<Backup>,
    pub vm_key: &'a Key,
    pub vm: &'a Object<Vm>,
    pub handle: Option<Handle>,
    /// Why no dirty bitmap may be used.
    pub rescan_reason: Option<&'static str>,
}

/// The state of the VM, other than its disks, at the instant of the capture.
struct Captured {
    time: Time,
    consistent: Result<()>,
    firmware: Option<Vec<u8>>,
}

impl Attempt<'_> {
    pub async fn run(&self) -> Result<Outcome> {
        let (node, state) = (self.node, self.node.store.snapshot());
        let excluded = &self.backup.spec.exclude_disks;
        let disks = disks::of_vm(node, &state, self.vm_key, self.vm, excluded).await?;
        let repository = self.backup.spec.repository.as_str();
        let repository = object::expect::<Repository>(&state, None, repository)?.meta.uid;
        let new = BitmapName { repository, backup: self.backup.meta.uid, attempt: Uuid::now_v7() };
        let bitmaps = Bitmaps { driver: self.driver, handle: self.handle.as_ref(), new };
        let mut closers = Vec::new();
        let result = self.store(&bitmaps, &disks, &mut closers).await;
        join_all(closers).await;
        let clean_up = async {
            self.driver.release(self.vm.meta.uid).await?;
            let is_stored = matches!(&result, Ok(Outcome::Stored(outcome)) if outcome.created);
            for disk in &disks {
                bitmaps.remove_obsolete(disk, is_stored).await?;
            }
            Ok::<(), Error>(())
        };
        if let Err(error) = clean_up.await {
            tracing::warn!(key = %self.key, %error, "cannot clean up after a backup attempt");
        }
        match result {
            Ok(outcome) => Ok(outcome),
            Err(error) if self.handle.is_none() => Err(error),
            Err(error) => {
                tokio::time::sleep(EXIT_DELAY).await;
                let has_exited =
                    node.config.hypervisor.find(self.vm.meta.uid).await? != self.handle;
                if has_exited { Ok(Outcome::Interrupted) } else { Err(error) }
            }
        }
    }

    /// A stopped VM's actor may need the volume locks after any change of the VM.
    fn is_wanted(&self, state: &Snapshot) -> bool {
        let vm = object::by_key::<Vm>(state, self.vm_key.as_str()).ok().flatten();
        let is_undisturbed = |vm: Object<Vm>| {
            let is_same = vm.meta.generation == self.vm.meta.generation && is_settled(&vm);
            let handle = |vm: &Object<Vm>| vm.status.runtime.as_ref()?.handle.clone();
            if self.handle.is_some() { handle(&vm) == handle(self.vm) } else { is_same }
        };
        current::<Backup>(self.node, state, self.key, self.backup.meta.uid).is_some()
            && vm.is_some_and(is_undisturbed)
    }

    /// Only work on the repository is interrupted; the driver's steps run to their end.
    async fn store(
        &self,
        bitmaps: &Bitmaps<'_>,
        disks: &[SourceDisk],
        closers: &mut Vec<BoxFuture<'static, ()>>,
    ) -> Result<Outcome> {
        let is_wanted = |state: &Snapshot| self.is_wanted(state);
        let mut bases = Vec::new();
        for disk in disks {
            let base = bitmaps.choose_base(self.namespace, self.backup, disk, self.rescan_reason);
            let Some(base) = run_while(self.node, is_wanted, base).await else {
                return Ok(Outcome::Interrupted);
            };
            bases.push(base?);
        }
        let capture = self.capture_request(bitmaps.new, disks, &bases);
        let captured = self.capture(&capture).await?;
        let mut streams = Vec::new();
        for export in self.driver.export(&capture).await? {
            closers.push(export.close);
            streams.push(((export.view, export.bitmap), export.current));
        }
        let upload = async {
            // QEMU drops a client that takes over ten seconds to begin its handshake.
            let mut connections = Vec::new();
            for ((disk, base), (view, current)) in disks.iter().zip(&bases).zip(streams) {
                connections.push(disks::connect(&disk.name, *base, view, current));
            }
            let inputs =
                try_join_all(connections).await.map_err(|error| self.upload_error(error))?;
            self.upload(bitmaps.new.attempt, &captured, disks, bases, inputs).await
        };
        run_while(self.node, is_wanted, upload).await.unwrap_or(Ok(Outcome::Interrupted))
    }

    fn capture_request(&self, new: BitmapName, disks: &[SourceDisk], bases: &[Base]) -> Capture {
        let disk = |(disk, base): (&SourceDisk, &Base)| CaptureDisk {
            layers: disk.layers.clone(),
            size: disk.volume.spec.size,
            base_bitmap: match base {
                Base::Bitmap(name) => Some(name.encode()),
                Base::Rescan(_) => None,
            },
        };
        Capture {
            vm: self.vm.meta.uid,
            handle: self.handle.clone(),
            disks: disks.iter().zip(bases).map(disk).collect(),
            new_bitmap: new.encode(),
            scratch_limit: self.backup.spec.scratch_limit,
        }
    }

    async fn capture(&self, capture: &Capture) -> Result<Captured> {
        let node = self.node;
        node.progress.step(self.backup.meta.uid, step::CAPTURE_DISKS);
        self.driver.prepare(capture).await?;
        let instant = async {
            self.driver.capture(capture).await?;
            let (time, state) = (node.now(), node.store.snapshot());
            let firmware = firmware::for_export(node, &state, self.vm_key, self.vm, None);
            Ok::<_, Error>((time, firmware.await?))
        };
        let (result, consistent) = if let Some(handle) = &self.handle {
            let time_limit = self.vm.spec.effective_freeze_timeout();
            while_frozen(&*node.config.hypervisor, handle, time_limit, instant).await
        } else {
            let runtime = self.vm.status.runtime.clone().unwrap_or_default();
            (instant.await, snapshot::check_clean_shutdown(&runtime))
        };
        result.map(|(time, firmware)| Captured { time, consistent, firmware })
    }

    async fn upload(
        &self,
        attempt: Uuid,
        captured: &Captured,
        disks: &[SourceDisk],
        bases: Vec<Base>,
        inputs: Vec<DiskInput>,
    ) -> Result<Outcome> {
        let parts = disks.iter().zip(bases).zip(&inputs);
        let described = parts.map(|((disk, base), input)| describe(disk, base, input)).collect();
        let request = self.request(attempt, captured, described, inputs).await?;

        let transfer = transfer(self.backup.spec.bandwidth);
        let measure = || (transfer.progress.done(), transfer.progress.total());
        let work = self.namespace.backup(request, &transfer);
        let target = (self.backup.meta.uid, step::BACK_UP);
        match with_progress(self.node, target, measure, work).await {
            Ok(outcome) => Ok(Outcome::Stored(Box::new(outcome))),
            Err(novacron_backup::Error::ParentUnusable { .. }) => Ok(Outcome::ParentUnusable),
            Err(error) => Err(self.upload_error(error)),
        }
    }

    fn upload_error(&self, error: novacron_backup::Error) -> Error {
        if self.handle.is_some() && matches!(error, novacron_backup::Error::Disk(_)) {
            let message = format!("the scratch space is full or a disk failed: {error}");
            return Error::unavailable(message).hint(
                "the guest is unaffected; free space on its node, set [qemu] backup_scratch_dir, or \
                 raise the scratch or bandwidth limit",
            );
        }
        engine_error(error)
    }

    async fn request(
        &self,
        attempt: Uuid,
        captured: &Captured,
        described: Vec<BackupDisk>,
        disks: Vec<DiskInput>,
    ) -> Result<BackupRequest> {
        let (backup, vm) = (self.backup, self.vm);
        let definition = self.definition(&described).await;
        let crash_reason = captured.consistent.as_ref().err().map(|error| error.message.clone());
        let data = BackupData {
            id: backup.meta.uid,
            vm_uid: vm.meta.uid,
            taken: captured.time,
            consistency: crash_reason
                .as_ref()
                .map_or(Consistency::Filesystem, |_| Consistency::Crash),
            crash_reason,
            disks: described,
            read: Bytes(0),
            stored: Bytes(0),
            duration_ms: 0,
            predecessors: backup
                .status
                .source
                .iter()
                .flat_map(|source| source.predecessors.clone())
                .collect(),
            is_archive: false,
            locked_until: None,
        };
        let (name, labels) = (Name::new(backup.name())?, backup.meta.labels.clone());
        let excluded_disks = backup.spec.exclude_disks.clone();
        let metadata =
            Metadata { name, vm: backup.spec.vm.clone(), labels, excluded_disks, attempt, data };
        let unencodable = |error: serde_json::Error| Error::internal(error.to_string());
        let definition = serde_json::to_vec(&definition).map_err(unencodable)?;
        let mut attachments = BTreeMap::from([(DEFINITION.to_owned(), definition)]);
        attachments.extend(captured.firmware.clone().map(|archive| (FIRMWARE.to_owned(), archive)));
        Ok(BackupRequest {
            id: backup.meta.uid.to_string(),
            time_ms: captured.time.0.unsigned_abs(),
            source_id: vm.meta.uid.to_string(),
            source_name: vm.name().to_owned(),
            disks,
            attachments,
            metadata: serde_json::to_value(metadata).map_err(unencodable)?,
        })
    }

    async fn definition(&self, disks: &[BackupDisk]) -> VmDefinition {
        let mut spec = self.vm.spec.clone();
        // Attached backups and excluded disks are left out.
        for disk in &self.vm.spec.disks {
            if disks.iter().all(|stored| stored.name != disk.name) {
                spec.disks.retain(|other| other.name != disk.name);
                spec.boot.retain(|name| name != disk.name.as_str());
            }
        }
        if let Some(cloud_init) = &mut spec.cloud_init {
            cloud_init.password = None;
        }
        spec.unattend = None;

        // A restore needs the image only for its kernel: the disks are in the backup. The name
        // stays if the image cannot be read now, which is no reason to fail the backup.
        let boot =
            machine::boot(self.node, &self.node.store.snapshot(), self.vm_key, self.vm).await;
        if matches!(boot, Ok(Boot::Firmware)) {
            spec.image = None;
        }

        VmDefinition { spec, labels: self.vm.meta.labels.clone() }
    }
}

fn describe(disk: &SourceDisk, base: Base, input: &DiskInput) -> BackupDisk {
    let spec = &disk.volume.spec;
    BackupDisk {
        name: disk.name.clone(),
        volume_uid: disk.volume.meta.uid,
        size: Bytes(input.source.size()),
        format: spec.format,
        cluster_size: spec.cluster_size,
        pool: spec.pool.clone(),
        limits: spec.limits,
        encrypted: spec.is_encrypted(),
        rescan_reason: match base {
            Base::Bitmap(_) => None,
            Base::Rescan(reason) => Some(reason.to_owned()),
        },
    }
}
