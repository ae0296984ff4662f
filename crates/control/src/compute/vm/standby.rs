//! The requests with which a replication creates, changes and tests a standby VM. Users' requests for
//! the same are refused by the conflict table.

use novacron_model::backup::dr_plan::RestorePurpose;
use novacron_model::compute::vm::{
    CopyKind, Disk, Ha, Nic, RequestCounters, Run, StopOptions, VmSpec, VmStatus,
};
use novacron_model::request::{AddDiskRequest, Draft, DraftMeta};
use novacron_model::site::replicated_vm::{JOURNAL_DISK, TEST_OF};
use novacron_model::task::Action;
use novacron_model::{Bytes, Error, Name, Object, Result, Seconds, Vm, Volume, key};
use novacron_store::{Key, Txn, object};
use uuid::Uuid;

use super::clone::copy_disk;
use super::create::{attach_all, create_as};
use super::from_backup::{drop_unavailable_addresses, drop_unavailable_macs, require_boot_image};
use super::ports::Claimant;
use super::{ORDERS, add_disk, disks, hardware, put_spec, update};
use crate::admission::{Request, rewrite};
use crate::backup::boot_test;
use crate::conflict::{self, Activity, Operation, Subject};
use crate::storage::storage_placement::mark_for_deletion;
use crate::storage::volume::{ATTACHMENT, check_size};
use crate::storage::volume_copy;
use crate::task;

/// Creates a stopped VM. Settings that are unavailable here are dropped if the VM works without
/// them, and its task's log reports that. `original` is the VM's UID at the source.
pub(crate) fn create_standby(
    request: &mut Request<'_>,
    mut draft: Draft<Vm>,
    original: Option<Uuid>,
) -> Result<Txn> {
    let claimant = Claimant::copy_of(original);
    let state = request.state;
    let project = request.project_ref()?;
    let spec = &mut draft.spec;
    require_boot_image(state, &mut Txn::new(), &project, spec)?;

    let mut log = drop_unavailable_addresses(state, &project, spec)?;
    log.extend(drop_unavailable_macs(state, &project, spec, claimant));
    log.extend(super::hardware_version::lower_to_supported(state, spec));
    log.extend(super::machine_type::replace_unavailable(state, spec));

    let mut admitted = match create_as(request, draft.clone(), None, claimant) {
        Err(error) if is_about_ha(&error) => {
            log.push(format!("high availability is off: {}", error.message));
            draft.spec.ha = Ha::None;
            create_as(request, draft, None, claimant)?
        }
        result => result?,
    };
    if let Some(task) = admitted.task {
        task::start_log(request, &mut admitted.txn, task, log)?;
    }
    Ok(admitted.txn)
}

/// Changes a standby's definition, with the fallbacks of [`create_standby`].
pub(crate) fn update_standby(
    request: &mut Request<'_>,
    old: &Object<Vm>,
    mut new: Object<Vm>,
    original: Option<Uuid>,
) -> Result<Txn> {
    let state = request.state;
    let project = request.project_ref()?;

    let vm_key = key::object::<Vm>(Some(project.uid), old.name());
    let claimant = Claimant { key: Some(&vm_key), original };

    // The addresses that the VM has already would count as taken.
    let stored_nics = old.spec.nics.as_deref().unwrap_or_default();
    for nic in new.spec.nics.iter_mut().flatten() {
        let stored = stored_nics.iter().filter(|stored| stored.network == nic.network);
        let has_address =
            stored.clone().any(|stored| stored.requested_ipv4() == nic.requested_ipv4());
        let has_mac = stored.clone().any(|stored| stored.mac == nic.mac);

        let mut trial = VmSpec { nics: Some(vec![nic.clone()]), ..VmSpec::default() };
        if !has_address {
            drop_unavailable_addresses(state, &project, &mut trial)?;
        }
        if !has_mac {
            drop_unavailable_macs(state, &project, &mut trial, claimant);
        }
        if let Some(checked) = trial.nics.and_then(|mut nics| nics.pop()) {
            *nic = checked;
        }
    }
    super::hardware_version::lower_to_supported(state, &mut new.spec);
    super::machine_type::replace_unavailable(state, &mut new.spec);

    match update::update(request, old, new.clone(), original) {
        Err(error) if is_about_ha(&error) => {
            new.spec.ha = Ha::None;
            Ok(update::update(request, old, new, original)?.txn)
        }
        result => Ok(result?.txn),
    }
}

fn is_about_ha(error: &Error) -> bool {
    error.field.as_deref() == Some("spec.ha")
}

pub(crate) fn add_standby_disk(
    request: &mut Request<'_>,
    vm: &Object<Vm>,
    body: &AddDiskRequest,
) -> Result<Txn> {
    let txn = conflict::admit_vm(request.state, Operation::UpdateStandby, vm)?;

    // The volume of an earlier disk of this name is kept.
    let disk = body.name.as_ref().map_or("", Name::as_str);
    let mut prefix = vm.name().to_owned();
    for number in 2.. {
        let name = format!("{prefix}-{disk}");
        let taken = object::get::<Volume>(request.state, request.scope::<Volume>(), &name)?;
        if taken.is_none_or(|volume| volume.meta.deleting.is_some()) {
            break;
        }
        prefix = format!("{}-{number}", vm.name());
    }
    Ok(add_disk::add_admitted(request, txn, vm, &prefix, body)?.txn)
}

/// Keeps the name of a standby's journal from a user's disk, which would be overwritten.
pub(super) fn check_journal_name(old: &Object<Vm>, new: &Object<Vm>) -> Result<()> {
    let is_added = old.spec.journal_disk().is_none() && new.spec.journal_disk().is_some();
    if is_added && old.status.replication.is_some() && !old.status.is_standby() {
        let message = format!("the disk name \"{JOURNAL_DISK}\" is reserved in a replicated VM");
        return Err(Error::conflict(message));
    }
    Ok(())
}

pub(crate) fn grow_standby_disk(
    request: &mut Request<'_>,
    vm: &Object<Vm>,
    disk: &Name,
    size: Bytes,
) -> Result<Txn> {
    let mut txn = conflict::admit_vm(request.state, Operation::UpdateStandby, vm)?;
    check_size(size, "spec")?;

    let scope = request.scope::<Volume>();
    let disk = vm.spec.disks.iter().find(|own| own.name == *disk);
    let name = disk.and_then(|disk| disk.volume.as_ref()).map_or("", Name::as_str);
    let old = object::expect::<Volume>(request.state, scope, name)?;
    let mut new = old.clone();
    new.spec.size = size.round_up(512);
    rewrite(&mut txn, request.state, scope, &old, &new, None)?;
    Ok(txn)
}

/// Gives a standby the same volumes in another order, on other buses, or under other names.
pub(crate) fn arrange_standby_disks(
    request: &mut Request<'_>,
    vm: &Object<Vm>,
    disks: Vec<Disk>,
) -> Result<Txn> {
    let mut txn = conflict::admit_vm(request.state, Operation::UpdateVm, vm)?;
    let mut new = vm.clone();
    new.spec.disks = disks;

    let drives = new.spec.disks.iter().map(|disk| &disk.name);
    let drives: Vec<&Name> = drives.chain(vm.spec.cdroms.iter().map(|drive| &drive.name)).collect();
    new.spec.boot.retain(|name| drives.iter().any(|drive| drive.as_str() == name));
    put_spec(&mut txn, request.state, vm, new, None)?;
    Ok(txn)
}

/// Detaches disks from a standby, which has no guest. A journal is deleted. The other volumes are
/// kept, because only a person may delete what could be the last copy.
pub(crate) fn drop_disks(
    request: &mut Request<'_>,
    vm: &Object<Vm>,
    is_dropped: impl Fn(&str) -> bool,
) -> Result<Txn> {
    let state = request.state;
    let mut txn = conflict::admit_vm(state, Operation::UpdateVm, vm)?;
    let subject = Subject::vm(state, vm)?;
    subject.require_no(&mut txn, Activity::VolumeMove)?;

    let scope = request.scope::<Volume>();
    let mut new = vm.clone();
    for disk in new.spec.disks.extract_if(.., |disk| is_dropped(disk.name.as_str())) {
        new.spec.boot.retain(|name| name != disk.name.as_str());

        let name = disk.volume.as_ref().map_or("", Name::as_str);
        let volume = object::expect::<Volume>(state, scope, name)?;
        // A clone of the other disks may take hours, and must not hold a failover up.
        volume_copy::require_not_being_copied(state, &mut txn, &volume)?;

        let volume_key = key::object::<Volume>(scope, name);
        txn.deletes.push(Key::from(key::section(&volume_key, ATTACHMENT)));
        if disk.name.as_str() == JOURNAL_DISK {
            mark_for_deletion(request, &mut txn, &volume)?;
        } else {
            let text = format!("volume \"{name}\" was detached from VM \"{}\"", vm.name());
            request.record_event(&mut txn, "volume.detached", &vm.reference(), text)?;
        }
    }
    put_spec(&mut txn, state, vm, new, None)?;
    Ok(txn)
}

/// Stops a guest at once, whatever else is in progress: its VM runs at another site.
pub(crate) fn power_off(request: &mut Request<'_>, vm: &Object<Vm>) -> Result<Txn> {
    let mut txn = Txn::new();
    let mut new = vm.clone();
    new.spec.run = Run::Stopped;
    put_spec(&mut txn, request.state, vm, new, None)?;

    let stop = StopOptions { timeout: Seconds(0), force: true };
    let orders = RequestCounters { stop, ..vm.status.orders.clone() };
    let vm_key = key::object::<Vm>(request.scope::<Vm>(), vm.name());
    object::put_section(&mut txn, request.state, &vm_key, ORDERS, &orders, Vec::new())?;
    Ok(txn)
}

/// Creates a stopped copy of a held standby or of its snapshot, with its identity and with these NICs.
/// `vm` has the spec of that recovery point. Returns the copy's UID.
pub(crate) fn clone_for_test(
    request: &mut Request<'_>,
    vm: &Object<Vm>,
    snapshot: Option<&Name>,
    name: &Name,
    nics: Vec<Nic>,
) -> Result<(Txn, Uuid)> {
    let state = request.state;
    let project = request.project_ref()?;
    let section = vm.status.replication.as_ref();
    let section = section.ok_or_else(|| Error::conflict("it is not a standby"))?;

    let settings = vm.spec.copy_for(CopyKind::Test);
    let log = settings.summary().into_iter().collect();
    let mut spec = VmSpec { nics: Some(nics), smbios_uuid: Some(section.vm_id), ..settings.spec };
    if let Some(cloud_init) = &mut spec.cloud_init {
        cloud_init.hostname.get_or_insert_with(|| vm.name().to_owned());
    }

    let mut draft = DraftMeta { name: name.to_string(), ..DraftMeta::default() };
    draft.annotations.insert(TEST_OF.to_owned(), vm.name().to_owned());
    let replication = section.replication.as_str();
    boot_test::adapt_definition(
        Some(RestorePurpose::Test),
        replication,
        &mut spec,
        &mut draft.labels,
    );

    let mut txn = Txn::new();
    let meta = request.new_meta::<Vm>(&mut txn, draft)?;
    let rows = hardware::resolve_references(state, &mut txn, &project, &mut spec, Claimant::NEW)?;
    let mut disks = disks::Disks::default();
    for disk in &mut spec.disks {
        disks.created.push(copy_disk(request, &mut txn, &project, name, snapshot, None, disk)?);
    }

    let copy = Object::<Vm> { meta, spec, status: VmStatus::default() };
    request.put_new(&mut txn, &copy, rows)?;
    crate::network::port::sync(state, &mut txn, &project, &copy)?;
    attach_all(request, &mut txn, &project, &copy, disks)?;
    let task = task::start(request, &mut txn, Action::Create, &copy, task::NO_ORDER)?;
    task::start_log(request, &mut txn, task, log)?;
    Ok((txn, copy.meta.uid))
}
