//! Adds a new, empty disk to a VM: creates its volume and attaches it in one transaction.

use novacron_model::compute::driver::Capability;
use novacron_model::compute::vm::Disk;
use novacron_model::request::AddDiskRequest;
use novacron_model::storage::volume::Location;
use novacron_model::task::Action;
use novacron_model::{Error, Name, Object, Pool, Result, Vm, Volume, key};
use novacron_store::{Snapshot, Txn, object};

use super::attach::start_volume_task;
use super::{PLACEMENT, disks, ha, hardware, put_spec};
use crate::admission::{Admitted, ProjectRef, Request, require_unchanged_record};
use crate::conflict::{self, Operation};
use crate::events::display_ref;
use crate::index::{self, row};
use crate::storage::storage_placement::LOCATION;
use crate::storage::{encryption, volume};

/// Adds an empty disk to a VM. Its volume is on the VM's node, by default in the pool of the VM's
/// first disk, and is deleted with the VM.
pub fn add_disk(
    request: &mut Request<'_>,
    vm: &Object<Vm>,
    body: &AddDiskRequest,
) -> Result<Admitted> {
    vm.spec.driver.require(Capability::AttachVolumes)?;
    let txn = conflict::admit_vm(request.state, Operation::AddDisk, vm)?;
    add_admitted(request, txn, vm, vm.name(), body)
}

/// `txn` has the preconditions of the conflict table. The volume is named `PREFIX-DISK`.
pub(super) fn add_admitted(
    request: &mut Request<'_>,
    mut txn: Txn,
    vm: &Object<Vm>,
    prefix: &str,
    body: &AddDiskRequest,
) -> Result<Admitted> {
    let state = request.state;
    let project = request.project_ref()?;

    let name = match &body.name {
        Some(name) => name.clone(),
        None => free_name(state, &project, vm)?,
    };
    // By default, a VM with an encrypted disk does not get an unencrypted one.
    let is_encrypted = encryption::encrypted_volume(state, project.uid, vm)?.is_some();
    let default_encryption = is_encrypted.then_some(true);
    let mut disk = Disk {
        name,
        volume: None,
        size: Some(body.size),
        pool: body.pool.clone().or(first_pool(state, &project, vm)?),
        image: None,
        encrypted: body.encrypted.or(default_encryption),
        owned: true,
        bus: body.bus,
    };

    // The disk's name is checked before the volume's name is derived from it. The disk is in the
    // spec only for this check, and is added for good once `create_empty` has given it its volume.
    let mut new = vm.clone();
    new.spec.disks.push(disk.clone());
    hardware::check(&new.spec).map_err(|error| error.at("name"))?;
    new.spec.disks.pop();

    let created = disks::create_empty(request, &mut txn, &project, prefix, &mut disk)
        .map_err(at_body_field)?;
    new.spec.disks.push(disk);
    // The new volume is not in `state` yet, so the checks get it as an argument.
    let created = [created];
    ha::check(state, &project, &new.spec, &created).map_err(|error| error.at("pool"))?;
    super::xen::check_disks(state, &project, &new.spec, &created)?;

    let [(volume, rows)] = created;
    let volume_key = key::object::<Volume>(Some(project.uid), volume.name());
    object::create(&mut txn, Some(project.uid), &volume, rows)?;
    volume::attach(&mut txn, state, &volume_key, vm)?;

    // A VM that has no node yet takes its volumes along when it is placed. A concurrent placement
    // would miss the new volume, so it must make this commit fail.
    let vm_key = key::object::<Vm>(Some(project.uid), vm.name());
    require_unchanged_record(&mut txn, state, &key::section(&vm_key, PLACEMENT));
    if let Some(node) = super::node(vm) {
        check_pool_on_node(state, &volume.spec.pool, vm, node)?;
        let location = Location { node: node.clone() };
        let rows = vec![row(index::NODE, node)];
        object::put_section(&mut txn, state, &volume_key, LOCATION, &location, rows)?;
    }

    let new = put_spec(&mut txn, state, vm, new, None)?;
    let text =
        format!("volume \"{}\" was added to {}", volume.name(), display_ref(&vm.reference()));
    request.record_event(&mut txn, "volume.attached", &vm.reference(), text)?;
    start_volume_task(request, txn, Action::Attach, &volume, &new)
}

/// The first of `disk1`, `disk2` … that names neither a drive of the VM nor, with the VM's name, a
/// volume.
fn free_name(state: &Snapshot, project: &ProjectRef, vm: &Object<Vm>) -> Result<Name> {
    let is_taken = |name: &str| {
        let volume_key = key::object::<Volume>(Some(project.uid), &format!("{}-{name}", vm.name()));
        vm.spec.disks.iter().any(|disk| disk.name.as_str() == name)
            || vm.spec.cdroms.iter().any(|cdrom| cdrom.name.as_str() == name)
            || state.get(&volume_key).is_some()
    };

    let mut number = 1;
    while is_taken(&format!("disk{number}")) {
        number += 1;
    }
    Name::new(format!("disk{number}"))
}

/// The pool of the VM's first disk.
fn first_pool(state: &Snapshot, project: &ProjectRef, vm: &Object<Vm>) -> Result<Option<Name>> {
    let Some(name) = vm.spec.disks.first().and_then(|disk| disk.volume.as_ref()) else {
        return Ok(None);
    };
    let volume = object::get::<Volume>(state, Some(project.uid), name.as_str())?;
    Ok(volume.map(|volume| volume.spec.pool))
}

fn check_pool_on_node(state: &Snapshot, pool: &Name, vm: &Object<Vm>, node: &Name) -> Result<()> {
    if volume::can_use_pool(&object::expect::<Pool>(state, None, pool.as_str())?, node) {
        return Ok(());
    }
    let message = format!("node \"{node}\" of VM \"{}\" cannot use pool \"{pool}\"", vm.name());
    Err(Error::conflict(message).at("pool").hint("choose another pool"))
}

/// The fields of a disk and of the request have the same names.
fn at_body_field(mut error: Error) -> Error {
    error.field = error.field.and_then(|path| path.rsplit('.').next().map(str::to_owned));
    error
}
