//! Creates the standby of a VM that another site reports, and keeps its definition and disks in step.

use novacron_model::compute::vm::{Disk, VmSpec};
use novacron_model::meta::check_labels;
use novacron_model::request::{AddDiskRequest, Draft, DraftMeta};
use novacron_model::site::replicated_vm::{JOURNAL_DISK, ReplicatedVmRole, VmReplication};
use novacron_model::site::replication::ReplicationSpec;
use novacron_model::site::report::{ReportedDisk, ReportedVm, shorten};
use novacron_model::storage::volume::VolumeState;
use novacron_model::{
    Bytes, Error, Name, Object, Replication, Result, Snapshot as VmSnapshot, Vm, Volume,
};
use novacron_store::version::{REPLICATION_SELECTION, SITE_READINESS};
use novacron_store::{Snapshot, Txn, object};

use super::definition::{self, Mappings, SharedDefinition};
use super::replication::{ReplicatedVm, new_section, put_vm_section};
use super::report::disks_of;
use crate::admission::Resource;
use crate::cluster::member::version;
use crate::compute::vm;
use crate::controller::Controller;
use crate::index;
use crate::kind::storage::JOURNAL_OWNER;
use crate::storage::volume::SIZE_MAX;

/// The owner of standbys. It has a space, so no user has this name.
pub(super) const OWNER: &str = "site replication";
/// Begins the name of a disk that only kept points have.
const REMOVED_PREFIX: &str = "removed-";
const DROPPED_SETTINGS_MAX: usize = 16;

pub(super) fn create(
    controller: &mut Controller<'_>,
    replication: &Object<Replication>,
    source: &ReportedVm,
    mappings: &Mappings,
) -> Result<()> {
    check_disk_names(source)?;
    if controller.get::<Vm>(&source.name)?.is_some() {
        return Err(Error::conflict("the standby site has another VM of this name"));
    }

    let local = mappings.to_local(&source.definition);
    let new_disk = |disk: &ReportedDisk| Disk {
        name: disk.name.clone(),
        volume: None,
        size: Some(disk.size),
        pool: mappings.pool.clone(),
        image: None,
        encrypted: disk.is_encrypted.then_some(true),
        owned: true,
        bus: disk.bus,
    };
    let spec = VmSpec {
        smbios_uuid: Some(source.id),
        disks: source.disks.iter().map(new_disk).collect(),
        nics: Some(definition::nic_list(local.nics)),
        ..local.settings
    };
    let meta =
        DraftMeta { name: source.name.to_string(), labels: local.labels, ..DraftMeta::default() };

    let project = controller.scope();
    controller.submit_as(OWNER, |request| {
        let mut txn = vm::create_standby(request, Draft { meta, spec }, source.uid)?;
        let mut section = new_section(replication, source.id, ReplicatedVmRole::Standby)?;
        section.was_running = source.is_running;
        section.excluded_disks = excluded_disks(request.state, source, |_| true);
        put_vm_section(&mut txn, request.state, replication, source.name.as_str(), &section)?;

        let shared = SharedDefinition { shared: source.definition.clone(), promoted: None };
        definition::store(&mut txn, request.state, project, source.name.as_str(), &shared)?;
        Ok((txn, ()))
    })
}

/// The disks that the source excludes, and that the standby may leave as they are.
fn excluded_disks(
    state: &Snapshot,
    source: &ReportedVm,
    has_no_copy: impl Fn(&Name) -> bool,
) -> Vec<Name> {
    let is_supported = version::is_active(state, REPLICATION_SELECTION);
    let excluded = source.disks.iter().filter(|disk| {
        is_supported
            && disk.is_excluded
            && disk.name.as_str() != JOURNAL_DISK
            && has_no_copy(&disk.name)
    });
    excluded.take(ReplicationSpec::EXCLUDED_DISKS_MAX).map(|disk| disk.name.clone()).collect()
}

fn check_disk_names(source: &ReportedVm) -> Result<()> {
    if source.disks.iter().any(|disk| disk.name.as_str() == JOURNAL_DISK) {
        return Err(Error::conflict(format!("the disk name \"{JOURNAL_DISK}\" is reserved")));
    }
    Ok(())
}

/// Makes the next change that the standby lacks.
pub(super) fn update(
    controller: &mut Controller<'_>,
    replication: &Object<Replication>,
    member: &ReplicatedVm,
    source: &ReportedVm,
    mappings: &Mappings,
) -> Result<()> {
    let ReplicatedVm { vm, section } = member;
    let mut new = VmReplication { was_running: source.is_running, ..section.clone() };
    if version::is_active(controller.state, SITE_READINESS) {
        new.source_services = source.services;
        let dropped = source.dropped_settings.iter().take(DROPPED_SETTINGS_MAX);
        new.dropped_settings = dropped.map(|setting| shorten(setting)).collect();
    }

    // A disk that has received data is not blank. It is first removed, like one that the source has
    // removed, and then added again.
    new.excluded_disks = excluded_disks(controller.state, source, |name| {
        section.excluded_disks.contains(name) || vm.spec.disks.iter().all(|own| own.name != *name)
    });
    if new != *section {
        return put_vm_section(&mut controller.txn, controller.state, replication, vm.name(), &new);
    }

    // The boot order may name a new disk, so the disks come first.
    check_disk_names(source)?;
    update_disks(controller, vm, source, mappings)?;
    if controller.txn.is_empty() {
        update_definition(controller, vm, source, mappings)?;
    }
    if controller.txn.is_empty() {
        update_volumes(controller, vm, source)?;
    }
    Ok(())
}

fn update_disks(
    controller: &mut Controller<'_>,
    vm: &Object<Vm>,
    source: &ReportedVm,
    mappings: &Mappings,
) -> Result<()> {
    let own_disks = disks_of(controller.state, controller.scope(), vm)?;
    for disk in &source.disks {
        let own = own_disks.iter().find(|own| own.name == disk.name);
        let Some(own) = own else {
            let body = AddDiskRequest {
                size: disk.size,
                name: Some(disk.name.clone()),
                pool: mappings.pool.clone(),
                encrypted: disk.is_encrypted.then_some(true),
                bus: disk.bus,
            };
            return submit(controller, OWNER, |request| vm::add_standby_disk(request, vm, &body));
        };

        if disk.is_encrypted && !own.is_encrypted {
            return Err(newly_encrypted());
        }
        if own.size < disk.size {
            return submit(controller, OWNER, |request| {
                vm::grow_standby_disk(request, vm, &disk.name, disk.size)
            });
        }
    }

    // A disk that the source has removed stays for as long as the recovery point needs it.
    let point = vm.status.current_replication_report().map(|report| report.point.as_ref());
    let can_exclude = version::is_active(controller.state, REPLICATION_SELECTION);
    let is_stale = |disk: &ReportedDisk| {
        can_exclude && disk.is_excluded && !vm.status.excludes_disk(&disk.name)
    };
    let is_obsolete = |name: &str| {
        name != JOURNAL_DISK
            && source.disks.iter().all(|disk| disk.name.as_str() != name || is_stale(disk))
            && point.is_some_and(|point| point.is_none_or(|point| !point.disks.contains_key(name)))
    };
    for disk in vm.spec.disks.iter().filter(|disk| is_obsolete(disk.name.as_str())) {
        if !is_in_kept_point(controller.state, vm, disk)? {
            let is_dropped = |name: &str| name == disk.name.as_str();
            return submit(controller, OWNER, |request| vm::drop_disks(request, vm, is_dropped));
        }
        if !disk.name.as_str().starts_with(REMOVED_PREFIX) {
            return set_aside(controller, vm, disk);
        }
    }

    // The order of the disks is the boot order.
    let mut disks = vm.spec.disks.clone();
    let position = |own: &Disk| source.disks.iter().position(|disk| disk.name == own.name);
    disks.sort_by_key(|own| position(own).unwrap_or(usize::MAX));
    for (own, disk) in disks.iter_mut().zip(&source.disks) {
        own.bus = disk.bus;
        // The source can save a volume from being deleted with its VM, but not the reverse.
        own.owned &= disk.volume.as_ref().is_none_or(|volume| volume.is_owned);
    }
    if disks == vm.spec.disks {
        return Ok(());
    }
    submit(controller, OWNER, |request| vm::arrange_standby_disks(request, vm, disks))
}

/// Gives the next volume the labels and the I/O limits of its source.
fn update_volumes(
    controller: &mut Controller<'_>,
    vm: &Object<Vm>,
    source: &ReportedVm,
) -> Result<()> {
    for disk in &source.disks {
        let Some(wanted) = &disk.volume else { continue };
        let own = vm.spec.disks.iter().find(|own| own.name == disk.name);
        let Some(name) = own.and_then(|own| own.volume.as_ref()) else { continue };
        let old =
            object::expect::<Volume>(controller.state, Some(controller.scope()), name.as_str())?;

        let mut new = old.clone();
        new.meta.labels.clone_from(&wanted.labels);
        new.spec.limits = wanted.limits;
        if new != old {
            check_labels(&new.meta.labels)?;
            return submit(
                controller,
                OWNER,
                |request| Ok(Volume::update(request, &old, new)?.txn),
            );
        }
    }
    Ok(())
}

fn is_in_kept_point(state: &Snapshot, vm: &Object<Vm>, disk: &Disk) -> Result<bool> {
    let snapshots = object::try_indexed::<VmSnapshot>(state, index::VM, &vm.meta.uid.to_string())?;
    let has_disk = |snapshot: &Object<VmSnapshot>| {
        // One that is still being taken has not listed its volumes yet.
        snapshot.status.data.as_ref().is_none_or(|data| {
            data.point.is_some() && disk.volume.iter().any(|volume| data.volumes.contains(volume))
        })
    };
    Ok(snapshots.iter().any(has_disk))
}

/// Renames a removed disk that kept points still need. A later disk of its name gets a new volume.
fn set_aside(controller: &mut Controller<'_>, vm: &Object<Vm>, removed: &Disk) -> Result<()> {
    let is_taken = |name: &str| vm.spec.disks.iter().any(|disk| disk.name.as_str() == name);
    let mut number = 1;
    while is_taken(&format!("{REMOVED_PREFIX}{number}")) {
        number += 1;
    }

    let mut disks = vm.spec.disks.clone();
    for disk in disks.iter_mut().filter(|disk| disk.name == removed.name) {
        disk.name = Name::new(format!("{REMOVED_PREFIX}{number}"))?;
    }
    submit(controller, OWNER, |request| vm::arrange_standby_disks(request, vm, disks))
}

fn update_definition(
    controller: &mut Controller<'_>,
    vm: &Object<Vm>,
    source: &ReportedVm,
    mappings: &Mappings,
) -> Result<()> {
    let before = definition::stored(controller.state, vm)?.map(|stored| stored.shared);
    let before = before.ok_or_else(|| Error::internal("the standby has no shared definition"))?;
    if before == source.definition {
        return Ok(());
    }

    let after = mappings.to_local(&source.definition);
    let new = definition::apply_changes(vm, &mappings.to_local(&before), &after)?;
    let project = controller.scope();
    submit(controller, OWNER, |request| {
        let mut txn = vm::update_standby(request, vm, new, source.uid)?;
        let shared = SharedDefinition { shared: source.definition.clone(), promoted: None };
        definition::store(&mut txn, request.state, project, vm.name(), &shared)?;
        Ok(txn)
    })
}

/// Gives a standby a journal that can hold a change of every block.
pub(super) fn update_journal(controller: &mut Controller<'_>, vm: &Object<Vm>) -> Result<()> {
    let disks = disks_of(controller.state, controller.scope(), vm)?;
    let size = journal_size(disks.iter().map(|disk| disk.size.0).sum());
    let is_encrypted = disks.iter().any(|disk| disk.is_encrypted);
    let name = Name::new(JOURNAL_DISK)?;

    let Some(journal) = journal_volume(controller, vm)? else {
        // By default, the journal is in the first disk's pool, and encrypted if any disk is.
        let body =
            AddDiskRequest { size, name: Some(name), pool: None, encrypted: None, bus: None };
        return submit(controller, JOURNAL_OWNER, |request| {
            vm::add_standby_disk(request, vm, &body)
        });
    };

    if is_encrypted && !journal.spec.is_encrypted() {
        return Err(newly_encrypted());
    }
    if journal.spec.size < size {
        return submit(controller, OWNER, |request| {
            vm::grow_standby_disk(request, vm, &name, size)
        });
    }
    Ok(())
}

/// Encrypted data is never stored in plain text, and only a person may give a recovery point up.
fn newly_encrypted() -> Error {
    Error::conflict("a disk is now encrypted; delete the standby VM to have it copied again")
}

fn journal_size(disk_bytes: u64) -> Bytes {
    let with_headers = disk_bytes + disk_bytes / 64 + Bytes::mib(64).0;
    Bytes(with_headers.next_multiple_of(Bytes::mib(4).0)).min(SIZE_MAX)
}

fn journal_volume(controller: &Controller<'_>, vm: &Object<Vm>) -> Result<Option<Object<Volume>>> {
    let Some(name) = vm.spec.journal_disk().and_then(|disk| disk.volume.as_ref()) else {
        return Ok(None);
    };
    object::get::<Volume>(controller.state, Some(controller.scope()), name.as_str())
}

pub(super) fn is_journal_lost(controller: &Controller<'_>, vm: &Object<Vm>) -> Result<bool> {
    let journal = journal_volume(controller, vm)?;
    Ok(journal.is_none_or(|volume| volume.status.state == VolumeState::Failed))
}

fn submit(
    controller: &mut Controller<'_>,
    owner: &'static str,
    admit: impl FnOnce(&mut crate::Request<'_>) -> Result<Txn>,
) -> Result<()> {
    controller.submit_as(owner, |request| Ok((admit(request)?, ())))
}
