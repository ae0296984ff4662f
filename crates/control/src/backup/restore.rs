//! Restores. Each volume that a restore writes has a `#restoring` section, whose index row keeps
//! the backup from being deleted. The volume's planner removes the section when it is complete.

use novacron_model::backup::restore::{
    BackupAttachRequest, BackupRestoreRequest, RestoreMode, RestorePhase, VolumeRestore,
};
use novacron_model::backup::{BackupData, BackupDisk};
use novacron_model::compute::driver::Capability;
use novacron_model::compute::vm::Run;
use novacron_model::request::DraftMeta;
use novacron_model::storage::pool;
use novacron_model::storage::snapshot::SnapshotState;
use novacron_model::storage::volume::{DiskFormat, VolumeSpec, VolumeStatus};
use novacron_model::task::{Action, TaskSpec};
use novacron_model::{Backup, Error, Name, Object, Pool, Result, Task, Vm, Volume, key};
use novacron_store::{Key, Snapshot, Txn, object};
use uuid::Uuid;

use super::{check_bandwidth, require_no_running_backup};
use crate::admission::{
    Admitted, ProjectRef, Request, check_not_deleting, require_unchanged, require_unchanged_record,
};
use crate::compute::vm;
use crate::index::{self, Row, row};
use crate::storage::{unused_volume, volume, volume_copy};
use crate::task::{self, Verdict};

const RESTORING: &str = "restoring";

/// A complete backup, and the request that restores it.
pub(crate) struct RestoreSource<'a> {
    pub backup: &'a Object<Backup>,
    pub data: &'a BackupData,
    pub body: &'a BackupRestoreRequest,
    pub mode: RestoreMode,
}

/// Restores a backup as a new VM or volume, or over the disks of a stopped VM.
pub fn restore(
    request: &mut Request<'_>,
    backup: &Object<Backup>,
    body: &BackupRestoreRequest,
) -> Result<Admitted> {
    check_options(body)?;
    let mode = match (body.in_place, body.instant) {
        (true, _) => RestoreMode::InPlace,
        (_, true) => RestoreMode::Instant,
        _ => RestoreMode::Copy,
    };
    let source = RestoreSource { backup, data: complete_data(backup)?, body, mode };
    let mut txn = Txn::new();
    require_unchanged(&mut txn, Some(request.project_ref()?.uid), backup);
    let task = match &body.disk {
        _ if body.in_place => restore_in_place(request, &mut txn, &source)?,
        Some(disk) => restore_disk(request, &mut txn, &source, source.disk(disk)?)?,
        None => vm::create_from_backup(request, &mut txn, &source)?,
    };
    Ok(Admitted::task(txn, task))
}

/// Attaches a disk of a backup to a VM, as a new read-only volume.
pub fn attach(
    request: &mut Request<'_>,
    backup: &Object<Backup>,
    body: &BackupAttachRequest,
) -> Result<Admitted> {
    let (data, scope) = (complete_data(backup)?, Some(request.project_ref()?.uid));
    let vm_name = body.vm.as_ref().unwrap_or(&backup.spec.vm);
    let target = object::expect::<Vm>(request.state, scope, vm_name.as_str())?;
    // The pool of the VM's own disks is one that its node can use, also after a failover.
    let first = target.spec.disks.first().and_then(|disk| disk.volume.as_ref());
    let first = first.map(|name| object::get::<Volume>(request.state, scope, name.as_str()));
    let mut pool = first.transpose()?.flatten().map(|volume| volume.spec.pool);
    let found = pool.as_ref().map(|name| object::get::<Pool>(request.state, None, name.as_str()));
    if found.transpose()?.flatten().is_some_and(|found| found.spec.kind.is_block()) {
        // The view is a qcow2 file.
        pool = Some(Name::new(pool::DEFAULT)?);
    }
    let options = BackupRestoreRequest { pool, ..BackupRestoreRequest::default() };
    let source = RestoreSource { backup, data, body: &options, mode: RestoreMode::ReadOnly };
    let no_disks = || Error::conflict(format!("backup \"{}\" has no disks", backup.name()));
    let disk = match &body.disk {
        Some(name) => source.disk(name)?,
        None => data.disks.first().ok_or_else(no_disks)?,
    };
    let mut txn = Txn::new();
    require_unchanged(&mut txn, scope, backup);
    let task = vm::attach_backup(request, &mut txn, &target, (&source, disk), body.name.as_ref())?;
    Ok(Admitted::task(txn, task))
}

fn complete_data(backup: &Object<Backup>) -> Result<&BackupData> {
    check_not_deleting(backup)?;
    let incomplete = || Error::conflict(format!("backup \"{}\" is not complete", backup.name()));
    backup.status.data.as_ref().ok_or_else(incomplete)
}

fn check_options(body: &BackupRestoreRequest) -> Result<()> {
    check_bandwidth(body.bandwidth).map_err(|error| error.at("bandwidth"))?;
    let creates_vm = !body.in_place && body.disk.is_none();
    let options = [
        ("run", body.run != Run::Stopped && !creates_vm),
        ("networks", !body.networks.is_empty() && !creates_vm),
        ("disconnected", body.disconnected && !creates_vm),
        ("instant", body.instant && !creates_vm),
        ("pool", body.pool.is_some() && body.in_place),
    ];
    match options.iter().find(|(_, is_misplaced)| *is_misplaced) {
        Some((field, _)) => {
            let message = format!("\"{field}\" applies only to a restore as a new VM");
            Err(Error::invalid(*field, message))
        }
        None if body.run == Run::Paused => {
            Err(Error::invalid("run", "a new VM must be running or stopped"))
        }
        None => Ok(()),
    }
}

impl RestoreSource<'_> {
    pub fn disk(&self, name: &Name) -> Result<&BackupDisk> {
        self.data.disks.iter().find(|disk| disk.name == *name).ok_or_else(|| {
            let names: Vec<_> = self.data.disks.iter().map(|disk| disk.name.as_str()).collect();
            let message = format!("backup \"{}\" has no disk \"{name}\"", self.backup.name());
            Error::invalid("disk", message).hint(format!("its disks are: {}", names.join(", ")))
        })
    }

    /// Builds a new volume for one disk, and its index rows.
    pub fn new_volume(
        &self,
        request: &mut Request<'_>,
        txn: &mut Txn,
        disk: &BackupDisk,
        name: String,
    ) -> Result<(Object<Volume>, Vec<Row>)> {
        let pool = match &self.body.pool {
            Some(pool) => pool.clone(),
            None if object::get::<Pool>(request.state, None, disk.pool.as_str())?.is_some() => {
                disk.pool.clone()
            }
            None => Name::new(pool::DEFAULT)?,
        };
        let mut spec = VolumeSpec {
            size: disk.size,
            pool,
            // Only qcow2 can be backed by another disk.
            format: if self.mode == RestoreMode::Copy { disk.format } else { DiskFormat::Qcow2 },
            image: None,
            image_disk: None,
            source: None,
            limits: disk.limits,
        };
        let rows = volume::resolve_spec(request, txn, &request.project_ref()?, &mut spec, "spec")
            .map_err(|error| error.at("pool"))?;
        if self.mode != RestoreMode::Copy && spec.format != DiskFormat::Qcow2 {
            let message =
                format!("pool \"{}\" cannot hold a disk that is read from a backup", spec.pool);
            return Err(Error::invalid("pool", message)
                .hint("choose a directory pool, and move the volume when it is complete"));
        }
        let draft = DraftMeta { name, ..DraftMeta::default() };
        let meta = request.new_meta::<Volume>(txn, draft).map_err(|error| error.at("name"))?;
        Ok((Object { meta, spec, status: VolumeStatus::default() }, rows))
    }

    /// Marks volumes as being restored. `targets` pairs each disk's name with its volume's.
    pub fn start_restore(
        &self,
        request: &Request<'_>,
        txn: &mut Txn,
        id: Uuid,
        targets: &[(Name, Name)],
    ) -> Result<()> {
        let Some((_, first_volume)) = targets.first() else { return Ok(()) };
        let (backup, project) = (self.backup, request.project_ref()?.uid);
        for (disk, volume) in targets {
            let restore = VolumeRestore {
                request: id,
                mode: self.mode,
                backup: Name::new(backup.name())?,
                backup_uid: backup.meta.uid,
                id: self.data.id,
                repository: backup.spec.repository.clone(),
                key: backup.spec.key.clone(),
                disk: disk.clone(),
                first_volume: first_volume.clone(),
                machine_state: self.body.disk.is_none() && self.mode != RestoreMode::ReadOnly,
                bandwidth: self.body.bandwidth,
            };
            let volume_key = key::object::<Volume>(Some(project), volume.as_str());
            let marker = key::section(&volume_key, unused_volume::UNUSED);
            if request.state.get(&marker).is_some() {
                txn.deletes.push(Key::from(marker));
            }
            let rows = vec![row(index::COPIES, &backup.meta.uid)];
            object::put_section(txn, request.state, &volume_key, RESTORING, &restore, rows)?;
        }
        Ok(())
    }
}

fn restore_disk(
    request: &mut Request<'_>,
    txn: &mut Txn,
    source: &RestoreSource<'_>,
    disk: &BackupDisk,
) -> Result<Uuid> {
    let default_name = || format!("{}-{}", source.backup.spec.vm, disk.name);
    let name = source.body.name.as_ref().map_or_else(default_name, Name::to_string);
    let (volume, rows) = source.new_volume(request, txn, disk, name)?;
    request.put_new(txn, &volume, rows)?;
    let task = task::start(request, txn, Action::Create, &volume, 0)?;
    source.start_restore(request, txn, task, &[(disk.name.clone(), Name::new(volume.name())?)])?;
    Ok(task)
}

fn restore_in_place(
    request: &mut Request<'_>,
    txn: &mut Txn,
    source: &RestoreSource<'_>,
) -> Result<Uuid> {
    let (state, project, backup) = (request.state, request.project_ref()?, source.backup);
    let name = source.body.name.as_ref().unwrap_or(&backup.spec.vm);
    let target = object::expect::<Vm>(state, Some(project.uid), name.as_str())?;
    target.spec.driver.require(Capability::Backups)?;
    vm::check_not_deleting_or_migrating(&target)?;
    if !vm::is_stopped(&target) {
        return Err(Error::conflict(format!("VM \"{name}\" is not stopped")).hint("stop it first"));
    }
    check_no_snapshot_work(state, &target)?;
    require_no_running_backup(state, txn, &target)?;
    volume_copy::require_no_disk_copies(state, txn, &project, &target)?;
    // Requests that were admitted on the VM's earlier state must be admitted again.
    vm::put_spec(txn, state, &target, target.clone(), None)?;
    let disks = match &source.body.disk {
        Some(disk) => vec![source.disk(disk)?],
        None => source.data.disks.iter().collect(),
    };
    let mut targets = Vec::new();
    for disk in disks {
        targets.push((disk.name.clone(), overwritten_volume(state, txn, &project, &target, disk)?));
    }
    let (action, generation) = (Action::Restore, backup.meta.generation);
    let spec = TaskSpec { action, target: backup.reference(), generation, order: 0, cancel: false };
    let volume_key =
        |(_, name): &(Name, Name)| key::object::<Volume>(Some(project.uid), name.as_str());
    let task = task::create(request, txn, spec, targets.iter().map(volume_key))?;
    source.start_restore(request, txn, task, &targets)?;
    let text = format!("VM \"{name}\" is restored in place from backup \"{}\"", backup.name());
    request.record_event(txn, "vm.restoring", &target.reference(), text)?;
    Ok(task)
}

/// The node would order a pending snapshot or rollback after the restore.
fn check_no_snapshot_work(state: &Snapshot, vm: &Object<Vm>) -> Result<()> {
    let snapshots =
        object::indexed::<novacron_model::Snapshot>(state, index::VM, &vm.meta.uid.to_string());
    let rolled_back = vm.status.runtime.as_ref().map_or(0, |runtime| runtime.done.restore);
    let work = if rolled_back < vm.status.orders.restore {
        "restored to a snapshot"
    } else if snapshots.iter().any(|snapshot| snapshot.status.state == SnapshotState::Creating) {
        "snapshotted"
    } else {
        return Ok(());
    };
    let message = format!("VM \"{}\" is being {work}", vm.name());
    Err(Error::conflict(message).hint("wait until that is done"))
}

/// The name of the VM's volume that receives a disk.
fn overwritten_volume(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    target: &Object<Vm>,
    disk: &BackupDisk,
) -> Result<Name> {
    let found = target.spec.disks.iter().find(|it| it.name == disk.name);
    let name = found.and_then(|it| it.volume.clone()).ok_or_else(|| {
        Error::conflict(format!("VM \"{}\" has no disk \"{}\"", target.name(), disk.name))
            .hint("restore single disks with --disk, or restore the VM as a copy")
    })?;
    let volume = object::expect::<Volume>(state, Some(project.uid), name.as_str())?;
    let data = volume.status.data.as_ref().filter(|data| data.ready.is_some());
    if data.is_none_or(|data| data.size.unwrap_or(volume.spec.size) < disk.size) {
        let message = format!("volume \"{name}\" is not ready, or smaller than {}", disk.size);
        return Err(Error::conflict(message).hint("resize it, or restore the VM as a copy"));
    }
    // Another backup may replace a restore that keeps failing.
    let is_failing = |restore: &VolumeRestore| {
        let progress = volume.status.restore_progress(restore.request);
        restore.mode == RestoreMode::InPlace && progress.is_some_and(|it| it.error.is_some())
    };
    if !volume.status.restoring.as_ref().is_some_and(is_failing) {
        check_complete(&volume)?;
    }
    require_unchanged(txn, Some(project.uid), &volume);
    Ok(name)
}

/// Rejects a volume whose content is incomplete because it is being restored or moved.
pub(crate) fn check_complete(volume: &Object<Volume>) -> Result<()> {
    crate::storage::volume_move::check_not_moving(volume)?;
    crate::storage::archive::check_present(volume)?;
    let Some(restore) = volume.status.unfinished_restore() else { return Ok(()) };
    let (name, backup) = (volume.name(), &restore.backup);
    if volume.status.is_read_only() {
        let message = format!("volume \"{name}\" is a read-only view of backup \"{backup}\"");
        let hint = format!("remove it with `novacron backup detach {name}`");
        return Err(Error::conflict(message).hint(hint));
    }
    let source = volume.status.describe_source(restore);
    Err(Error::conflict(format!("volume \"{name}\" is being restored from {source}"))
        .hint("wait until the restore is done"))
}

/// Like [`check_complete`], but allows a read-only view of a backup and an archived volume.
pub(crate) fn check_not_being_written(volume: &Object<Volume>) -> Result<()> {
    let status = &volume.status;
    if status.is_read_only() || status.blocking_archive().is_some() {
        Ok(())
    } else {
        check_complete(volume)
    }
}

/// Applies [`check_complete`] to all disks of a VM.
pub(crate) fn check_disks_complete(
    state: &Snapshot,
    project: &ProjectRef,
    vm: &Object<Vm>,
) -> Result<()> {
    check_disks(state, project, vm, check_complete)
}

/// Applies [`check_not_being_written`] to all disks of a VM.
pub(crate) fn check_disks_not_being_written(
    state: &Snapshot,
    project: &ProjectRef,
    vm: &Object<Vm>,
) -> Result<()> {
    check_disks(state, project, vm, check_not_being_written)
}

pub(super) fn check_disks(
    state: &Snapshot,
    project: &ProjectRef,
    vm: &Object<Vm>,
    check: fn(&Object<Volume>) -> Result<()>,
) -> Result<()> {
    for name in vm.spec.disks.iter().filter_map(|disk| disk.volume.as_ref()) {
        let volume = object::get::<Volume>(state, Some(project.uid), name.as_str())?;
        volume.as_ref().map_or(Ok(()), check)?;
    }
    Ok(())
}

/// Releases the backup once the volume no longer needs it.
pub(crate) fn finish(state: &Snapshot, volume_key: &str, volume: &Object<Volume>) -> Option<Txn> {
    if volume.status.restoring.is_none() || volume.status.unfinished_restore().is_some() {
        return None;
    }
    let section = key::section(volume_key, RESTORING);
    let mut txn = Txn::new().delete(Key::new(&section));
    require_unchanged_record(&mut txn, state, &section);
    Some(txn)
}

/// The node that is overwriting volumes from this backup, if any.
pub(crate) fn in_place_node(state: &Snapshot, backup: &Object<Backup>) -> Option<Name> {
    let volumes = object::indexed::<Volume>(state, index::COPIES, &backup.meta.uid.to_string());
    let is_in_place = |volume: &Object<Volume>| {
        volume.status.restoring.as_ref().is_some_and(|it| it.mode == RestoreMode::InPlace)
    };
    Some(volumes.into_iter().find(is_in_place)?.status.location?.node)
}

/// Evaluates the task of an in-place restore from the volumes that it watches.
pub(super) fn in_place_goal(
    state: &Snapshot,
    project: &ProjectRef,
    task: &Object<Task>,
) -> Result<Verdict> {
    let open = key::section(&key::object::<Task>(Some(project.uid), task.name()), index::OPEN);
    let rows = state.get(&open).into_iter().flat_map(|record| record.index.iter());
    let mut verdict = Verdict::Done;
    for (_, volume_key) in rows.filter(|(name, _)| name == index::WAITS_ON) {
        let status = object::by_key::<Volume>(state, volume_key)?.map(|it| it.status);
        let status = status.unwrap_or_default();
        let progress = status.restore_progress(task.meta.uid);
        if let Some(error) = progress.and_then(|progress| progress.error.clone()) {
            return Ok(Verdict::Failed(error));
        }
        if status.restoring.as_ref().is_some_and(|restore| restore.request == task.meta.uid) {
            verdict = Verdict::Wait;
        } else if progress.is_none_or(|progress| progress.phase != RestorePhase::Done) {
            return Ok(Verdict::Failed(Error::conflict("a volume of the restore was deleted")));
        }
    }
    Ok(verdict)
}
