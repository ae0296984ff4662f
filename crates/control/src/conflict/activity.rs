//! The columns of the conflict table: how each activity shows in the state, and what a refusal
//! says about it.

use novacron_model::backup::restore::RestoreMode;
use novacron_model::compute::bulk_import::ImportLock;
use novacron_model::compute::vm::VmState;
use novacron_model::site::replicated_vm::{self, ReplicatedVmRole, VmReplication};
use novacron_model::storage::archive::ARCHIVE;
use novacron_model::storage::encryption::ROTATION;
use novacron_model::storage::snapshot::SnapshotState;
use novacron_model::storage::volume_move::{MOVING, VolumeMove};
use novacron_model::storage::volume_search::REQUESTED_AT;
use novacron_model::{Error, Object, Result, Snapshot as VmSnapshot, Vm, Volume};
use novacron_store::version::RENAME;
use novacron_store::{Snapshot, Txn, object};
use uuid::Uuid;

use crate::admission::{check_not_deleting, display_keys};
use crate::backup::restore::RESTORING;
use crate::cluster::member::version;
use crate::compute::migration::MIGRATION;
use crate::compute::vm::{self, ORDERS};
use crate::index;
use crate::storage::volume::ATTACHMENT;
use crate::storage::volume_copy::check_no_copies;

/// Status section of a VM with the UID of its newest snapshot. A transaction cannot require that an
/// index has gained no row, so it requires that this is unchanged.
const LAST_SNAPSHOT: &str = "last_snapshot";

super::described_enum! {
    /// Work in progress on a VM or volume, or a lasting use of it. A refusal names the first of
    /// these that applies.
    Activity {
        Import => "import",
        VmDeletion => "VM deletion",
        HypervisorOutage => "hypervisor outage",
        Standby => "standby",
        StandbyWrites => "standby that receives changes",
        Handover => "planned failover",
        Divergence => "takeover by another site",
        Migration => "migration",
        VolumeDeletion => "volume deletion",
        Search => "volume search",
        VolumeMove => "volume move",
        Archive => "archive",
        BackupView => "attached backup",
        BackupRestore => "backup restore",
        FailingRestore => "failing restore",
        Attachment => "attachment",
        MemoryTransfer => "saving or loading of memory",
        SavedState => "suspension to disk",
        Guest => "running guest",
        Backup => "backup",
        TemplateCopy => "template copy",
        VolumeCopy => "clone",
        SnapshotRestore => "snapshot restore",
        SnapshotCreation => "snapshot",
        SnapshotDeletion => "snapshot deletion",
        KeyRotation => "key rotation",
        Replication => "replication",
    }
}

/// How an activity is recognized: a check that fails while an object has it, and what changes in
/// the store when it begins.
pub(super) enum Detection {
    Vm(fn(&Snapshot, &Object<Vm>) -> Result<()>, Marker),
    Volume(fn(&Snapshot, &Object<Volume>) -> Result<()>, Marker),
}

/// What the transaction that begins an activity writes.
#[derive(Clone, Copy)]
pub(super) enum Marker {
    /// The object's spec record.
    Spec,
    /// This status section of the object.
    Section(&'static str),
    /// A row in this index, with the object's UID as its value.
    Index(&'static str),
    /// The spec record of one of the VM's snapshots.
    SnapshotSpec,
    /// No request begins it, so it may begin at any time during an operation.
    None,
}

impl Activity {
    /// Returns how the activity is recognized on a VM or a volume: a check that fails while it is
    /// in progress, and its marker.
    ///
    /// The marker is what is written when the activity begins: the object's `Spec`, a `Section` of
    /// its status, an `Index` row or a snapshot's spec. A precondition on it catches an activity
    /// that begins between the check and the commit.
    pub(super) fn detection(self) -> Detection {
        use Detection::{Vm, Volume};
        use Marker::{Index, Section, SnapshotSpec, Spec};

        match self {
            Self::Import => Vm(check_no_import, Section(ImportLock::SECTION)),
            Self::VmDeletion => Vm(|_, vm| check_not_deleting(vm), Spec),
            // An outage is not a request that could be refused. It can begin at any time during an
            // operation, so a precondition at the commit would protect nothing.
            Self::HypervisorOutage => Vm(check_state_is_known, Marker::None),
            Self::Migration => Vm(check_no_migration, Section(MIGRATION)),
            Self::Standby => Vm(check_no_standby, Section(replicated_vm::SECTION)),
            Self::StandbyWrites => Vm(check_no_standby_writes, Section(replicated_vm::SECTION)),
            Self::Handover => Vm(check_no_handover, Section(replicated_vm::SECTION)),
            Self::Divergence => Vm(check_not_diverged, Section(replicated_vm::SECTION)),
            Self::Replication => Vm(check_no_replication, Section(replicated_vm::SECTION)),
            // A running guest begins with a change of `spec.run`.
            Self::Guest => Vm(check_stopped, Spec),
            // The loading of memory begins with a change of `spec.run`, as does its saving.
            Self::MemoryTransfer => Vm(check_no_memory_transfer, Spec),
            Self::SavedState => Vm(check_not_suspended, Spec),
            Self::Backup => Vm(check_no_backup, Index(index::BACKING_UP)),
            Self::TemplateCopy => Vm(check_no_copies, Index(index::COPIES)),
            Self::SnapshotRestore => Vm(check_no_snapshot_restore, Section(ORDERS)),
            Self::SnapshotCreation => Vm(check_no_snapshot_creation, Section(LAST_SNAPSHOT)),
            Self::SnapshotDeletion => Vm(check_no_snapshot_deletion, SnapshotSpec),

            Self::VolumeDeletion => Volume(|_, volume| check_not_deleting(volume), Spec),
            // After a restore of the cluster's state, the nodes search for each volume's data.
            Self::Search => Volume(check_found, Section(REQUESTED_AT)),
            Self::VolumeMove => Volume(check_no_move, Section(MOVING)),
            Self::Archive => Volume(check_no_archive, Section(ARCHIVE)),
            // The volume is a read-only view of a backup, which is stored as an unfinished restore.
            Self::BackupView => Volume(check_no_backup_view, Section(RESTORING)),
            Self::BackupRestore => Volume(check_no_restore, Section(RESTORING)),
            Self::FailingRestore => Volume(check_no_failing_restore, Section(RESTORING)),
            Self::Attachment => Volume(check_detached, Section(ATTACHMENT)),
            Self::VolumeCopy => Volume(check_no_copies, Index(index::COPIES)),
            Self::KeyRotation => Volume(check_no_key_rotation, Section(ROTATION)),
        }
    }
}

/// Writes the marker of [`Activity::SnapshotCreation`].
pub(crate) fn record_snapshot(
    txn: &mut Txn,
    state: &Snapshot,
    vm_key: &str,
    snapshot: Uuid,
) -> Result<()> {
    if version::require(state, RENAME, "").is_err() {
        return Ok(());
    }
    object::put_section(txn, state, vm_key, LAST_SNAPSHOT, &snapshot, Vec::new())
}

fn check_no_import(_: &Snapshot, vm: &Object<Vm>) -> Result<()> {
    let Some(ImportLock { plan, .. }) = &vm.status.import else { return Ok(()) };
    Err(Error::conflict(format!("VM \"{}\" is being imported by plan \"{plan}\"", vm.name()))
        .hint(format!("it can be used after its cutover; see `novacron import-plan show {plan}`")))
}

fn check_state_is_known(_: &Snapshot, vm: &Object<Vm>) -> Result<()> {
    if vm.status.state != VmState::Unknown {
        return Ok(());
    }

    let reason = vm.status.reason.as_deref().unwrap_or_default();
    Err(Error::unavailable(format!("the state of VM \"{}\" is unknown: {reason}", vm.name()))
        .hint("try again when it is reachable; see `novacron hypervisor list`"))
}

fn check_no_migration(_: &Snapshot, vm: &Object<Vm>) -> Result<()> {
    let name = vm.name();
    if vm.status.relocation.is_some() {
        return Err(Error::conflict(format!("VM \"{name}\" is being migrated")));
    }

    let Some(migration) = &vm.status.migration else { return Ok(()) };
    let task = migration.task;
    Err(Error::conflict(format!("VM \"{name}\" is migrating to node \"{}\"", migration.to))
        .hint(format!("wait for the migration to finish, or run `novacron task cancel {task}`")))
}

fn check_no_standby(_: &Snapshot, vm: &Object<Vm>) -> Result<()> {
    let Some(section) = vm.status.replication.as_ref().filter(|_| vm.status.is_standby()) else {
        return Ok(());
    };

    let VmReplication { replication, site, orphaned, .. } = section;
    let name = vm.name();
    if *orphaned {
        let message = format!(
            "VM \"{name}\" is a standby whose source has left replication \"{replication}\""
        );
        return Err(Error::conflict(message)
            .hint(format!("`novacron clone {name} NAME` gives an ordinary VM with its data")));
    }

    let message = format!("VM \"{name}\" is the standby of one at site \"{site}\"");
    Err(Error::conflict(message).hint(format!(
        "`novacron dr test {replication}` runs a copy of it, and `novacron dr failover \
         {replication}` takes it over"
    )))
}

fn check_no_standby_writes(state: &Snapshot, vm: &Object<Vm>) -> Result<()> {
    if vm.status.has_changing_disks() { check_no_standby(state, vm) } else { Ok(()) }
}

fn check_no_handover(_: &Snapshot, vm: &Object<Vm>) -> Result<()> {
    let Some(VmReplication { site, role: ReplicatedVmRole::Finishing, .. }) =
        &vm.status.replication
    else {
        return Ok(());
    };
    Err(Error::conflict(format!("VM \"{}\" is failing over to site \"{site}\"", vm.name()))
        .hint("wait for the failover, or cancel its task at that site"))
}

fn check_not_diverged(_: &Snapshot, vm: &Object<Vm>) -> Result<()> {
    let Some(VmReplication { replication, site, role: ReplicatedVmRole::Diverged, .. }) =
        &vm.status.replication
    else {
        return Ok(());
    };
    Err(Error::conflict(format!("site \"{site}\" has taken VM \"{}\" over", vm.name())).hint(
        format!("clone it to keep its data, then run `novacron replication discard {replication}`"),
    ))
}

fn check_no_replication(_: &Snapshot, vm: &Object<Vm>) -> Result<()> {
    let Some(VmReplication { replication, .. }) = &vm.status.replication else { return Ok(()) };
    Err(Error::conflict(format!("VM \"{}\" belongs to replication \"{replication}\"", vm.name()))
        .hint("take it out of the replication first"))
}

fn check_stopped(_: &Snapshot, vm: &Object<Vm>) -> Result<()> {
    if vm::is_stopped(vm) {
        return Ok(());
    }

    let state = match vm.status.state {
        VmState::Running => "running",
        VmState::Paused => "paused",
        _ => "not stopped",
    };
    Err(Error::conflict(format!("VM \"{}\" is {state}", vm.name())).hint("stop it first"))
}

fn check_no_memory_transfer(_: &Snapshot, vm: &Object<Vm>) -> Result<()> {
    if vm.status.orders.suspend.is_none() || !vm::is_live(vm) {
        return Ok(());
    }
    Err(Error::conflict(format!("the memory of VM \"{}\" is being saved or loaded", vm.name()))
        .hint("wait until that is done"))
}

fn check_not_suspended(_: &Snapshot, vm: &Object<Vm>) -> Result<()> {
    if vm.status.orders.suspend.is_none() {
        return Ok(());
    }
    Err(Error::conflict(format!("VM \"{}\" is suspended", vm.name()))
        .hint("start it first, or discard its saved state"))
}

fn check_no_backup(state: &Snapshot, vm: &Object<Vm>) -> Result<()> {
    let backups = state.indexed(index::BACKING_UP, &vm.meta.uid.to_string(), "");
    if backups.is_empty() {
        return Ok(());
    }

    let message = format!("VM \"{}\" is being backed up: {}", vm.name(), display_keys(&backups));
    Err(Error::conflict(message).hint("wait for the backup, or cancel its task"))
}

fn check_no_snapshot_restore(_: &Snapshot, vm: &Object<Vm>) -> Result<()> {
    let done = vm.status.runtime.as_ref().map_or(0, |runtime| runtime.done.restore);
    if done >= vm.status.orders.restore {
        return Ok(());
    }

    Err(Error::conflict(format!("VM \"{}\" is being restored to a snapshot", vm.name()))
        .hint("wait until that is done"))
}

fn check_no_snapshot_creation(state: &Snapshot, vm: &Object<Vm>) -> Result<()> {
    check_no_snapshot_is(state, vm, SnapshotState::Creating, "taken")
}

fn check_no_snapshot_deletion(state: &Snapshot, vm: &Object<Vm>) -> Result<()> {
    check_no_snapshot_is(state, vm, SnapshotState::Deleting, "deleted")
}

fn check_no_snapshot_is(
    state: &Snapshot,
    vm: &Object<Vm>,
    unfinished: SnapshotState,
    participle: &str,
) -> Result<()> {
    let snapshots = object::try_indexed::<VmSnapshot>(state, index::VM, &vm.meta.uid.to_string())?;
    let found = snapshots.iter().find(|snapshot| snapshot.status.state == unfinished);
    let Some(snapshot) = found else { return Ok(()) };

    Err(Error::conflict(format!("snapshot \"{}\" is being {participle}", snapshot.name()))
        .hint("wait until that is done"))
}

/// After a state restore, a volume's object may not describe its data.
fn check_found(_: &Snapshot, volume: &Object<Volume>) -> Result<()> {
    if !volume.status.is_being_searched() {
        return match volume.status.search_error() {
            Some(error) => Err(error.clone()),
            None => Ok(()),
        };
    }

    let name = volume.name();
    let message = format!("volume \"{name}\" has not been found since the state was restored");
    Err(Error::conflict(message)
        .hint(format!("try again shortly, or see `novacron volume show {name}`")))
}

fn check_no_move(_: &Snapshot, volume: &Object<Volume>) -> Result<()> {
    let Some(VolumeMove { to, task, .. }) = &volume.status.moving else { return Ok(()) };
    Err(Error::conflict(format!("volume \"{}\" is moving to pool \"{to}\"", volume.name()))
        .hint(format!("wait for the move to finish, or run `novacron task cancel {task}`")))
}

fn check_no_archive(_: &Snapshot, volume: &Object<Volume>) -> Result<()> {
    let Some(archive) = volume.status.blocking_archive() else { return Ok(()) };

    let name = volume.name();
    let state = if volume.status.is_archived() { "archived" } else { "being archived" };
    let message = format!("volume \"{name}\" is {state} in repository \"{}\"", archive.repository);
    Err(Error::conflict(message).hint(format!("recall it with `novacron volume recall {name}`")))
}

fn check_no_backup_view(_: &Snapshot, volume: &Object<Volume>) -> Result<()> {
    let Some(view) = volume.status.unfinished_restore() else { return Ok(()) };
    if !volume.status.is_read_only() {
        return Ok(());
    }

    let name = volume.name();
    let message = format!("volume \"{name}\" is a read-only view of backup \"{}\"", view.backup);
    Err(Error::conflict(message).hint(format!("remove it with `novacron backup detach {name}`")))
}

fn check_no_restore(_: &Snapshot, volume: &Object<Volume>) -> Result<()> {
    let status = &volume.status;
    let Some(restore) = status.unfinished_restore() else { return Ok(()) };
    // These two are activities of their own: `BackupView` and `FailingRestore`.
    if status.is_read_only() || in_place_restore_error(volume).is_some() {
        return Ok(());
    }

    let source = status.describe_source(restore);
    Err(Error::conflict(format!("volume \"{}\" is being restored from {source}", volume.name()))
        .hint("wait until the restore is done"))
}

fn check_no_failing_restore(_: &Snapshot, volume: &Object<Volume>) -> Result<()> {
    let Some(error) = in_place_restore_error(volume) else { return Ok(()) };

    let message =
        format!("volume \"{}\" is being restored, which fails: {}", volume.name(), error.message);
    Err(Error::conflict(message).hint("fix the cause, or restore another backup in place"))
}

fn in_place_restore_error(volume: &Object<Volume>) -> Option<&Error> {
    let status = &volume.status;
    let restore = status.unfinished_restore()?;
    if restore.mode != RestoreMode::InPlace {
        return None;
    }
    status.restore_progress(restore.request)?.error.as_ref()
}

fn check_detached(_: &Snapshot, volume: &Object<Volume>) -> Result<()> {
    let Some(attachment) = &volume.status.attachment else { return Ok(()) };

    let (state, hint) = if attachment.leaving {
        ("still being detached from", "wait until the guest has released it, or stop the VM")
    } else {
        ("attached to", "detach it first")
    };
    let message = format!("volume \"{}\" is {state} VM \"{}\"", volume.name(), attachment.vm);
    Err(Error::conflict(message).hint(hint))
}

fn check_no_key_rotation(_: &Snapshot, volume: &Object<Volume>) -> Result<()> {
    let Some(task) = volume.status.pending_key_rotation() else { return Ok(()) };
    Err(Error::conflict(format!("the key of volume \"{}\" is being rotated", volume.name()))
        .hint(format!("see `novacron task show {task}`")))
}
