//! Snapshots of a VM's disks. The VM's node creates and deletes them, and they are deleted with the
//! VM.

use novacron_model::compute::driver::Capability;
use novacron_model::compute::vm::CopyKind;
use novacron_model::request::Draft;
use novacron_model::storage::snapshot::{
    DESCRIPTION_MAX, POINT_SETTINGS, SnapshotSpec, SnapshotStatus,
};
use novacron_model::task::Action;
use novacron_model::{Error, Kind, Node, Object, Result, Snapshot, Time, Vm, key};
use novacron_store::version::{KEPT_POINTS, SNAPSHOT_MEMORY};
use novacron_store::{Key, Snapshot as StateSnapshot, Txn, object};

use crate::admission::{
    Admitted, DeleteOptions, Request, Resource, check_immutable, check_not_deleting, project_row,
};
use crate::cluster::member::version;
use crate::conflict::{self, Operation};
use crate::index::{self, row};
use crate::plan::Plan;
use crate::reference::recorded::{self, RecordedTargets};
use crate::storage::{storage_placement, volume_copy};
use crate::task;

pub(crate) mod memory;

impl Resource for Snapshot {
    /// Admits a snapshot, whose name must have the form `VM.SNAPSHOT`.
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        let project = request.project_ref()?;
        let owner = draft.meta.name.split_once('.').map_or("", |(owner, _)| owner);
        if owner != draft.spec.vm.as_str() {
            let message = format!("a snapshot of VM \"{}\" is named VM.SNAPSHOT", draft.spec.vm);
            return Err(Error::invalid("meta.name", message)
                .hint(format!("such as {}.before", draft.spec.vm)));
        }
        let vm = object::get::<Vm>(request.state, Some(project.uid), draft.spec.vm.as_str())?;
        let vm = vm.ok_or_else(|| Error::not_found("vm", draft.spec.vm.as_str()).at("spec.vm"))?;

        if draft.spec.parent.is_some() {
            return Err(Error::invalid("spec.parent", "a snapshot's parent is set automatically")
                .hint("leave it out"));
        }
        if draft.spec.memory_volume.is_some() {
            let message = "the volume for the memory is created automatically";
            return Err(Error::invalid("spec.memory_volume", message).hint("leave it out"));
        }
        check_description(request.state, &draft.spec)?;

        let mut txn = Txn::new();
        let snapshot = take(request, &mut txn, &vm, draft)?;
        let task = task::start(request, &mut txn, Action::Snapshot, &snapshot, task::NO_ORDER)?;
        Ok(Admitted::task(txn, task))
    }

    fn check_change(old: &Object<Self>, new: &Object<Self>) -> Result<()> {
        check_not_deleting(old)?;
        check_immutable(old, new)?;
        Ok(())
    }

    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        new: Object<Self>,
    ) -> Result<Admitted> {
        Self::check_change(old, &new)?;
        check_description(request.state, &new.spec)?;
        let mut txn = Txn::new();
        request.put_changed(&mut txn, old, &new, None)?;
        Ok(Admitted::done(txn))
    }

    fn delete(
        request: &mut Request<'_>,
        old: &Object<Self>,
        _options: DeleteOptions,
    ) -> Result<Admitted> {
        if old.meta.deleting.is_some() {
            return task::find_or_start(request, old, Action::Delete);
        }
        let mut txn = Txn::new();
        volume_copy::require_not_being_copied(request.state, &mut txn, old)?;
        let task = storage_placement::start_deletion(request, &mut txn, old)?;
        Ok(Admitted::task(txn, task))
    }
}

fn check_description(state: &StateSnapshot, spec: &SnapshotSpec) -> Result<()> {
    let field = "spec.description";
    if spec.description.chars().count() > DESCRIPTION_MAX {
        let message = format!("a description has at most {DESCRIPTION_MAX} characters");
        return Err(Error::invalid(field, message));
    }
    if spec.description.is_empty() {
        return Ok(());
    }
    version::require(state, SNAPSHOT_MEMORY, "a description").map_err(|error| error.at(field))
}

/// Adds a snapshot object to `txn`, with a volume for the guest's memory if that is to be saved.
/// The VM's node then takes the snapshot. Fails if the VM does not support such a snapshot, or a
/// conflicting operation is under way.
pub(crate) fn take(
    request: &mut Request<'_>,
    txn: &mut Txn,
    vm: &Object<Vm>,
    draft: Draft<Snapshot>,
) -> Result<Object<Snapshot>> {
    txn.merge(conflict::admit_vm(request.state, Operation::Snapshot, vm)?);
    check_snapshot_support(request.state, vm)?;
    if vm.status.is_standby() {
        // An older node would not wait until the disks hold a whole recovery point.
        version::require(request.state, KEPT_POINTS, "a snapshot of a standby")?;
    }

    let project = request.project_ref()?;
    let meta = request.new_meta::<Snapshot>(txn, draft.meta)?;
    let mut spec = SnapshotSpec { parent: parent(request.state, vm), ..draft.spec };
    if spec.memory {
        spec.memory_volume = Some(memory::create_volume(request, txn, vm, meta.uid)?);
    }
    let snapshot = Object::<Snapshot> { meta, spec, status: SnapshotStatus::default() };
    let rows = vec![project_row(&project), row(index::VM, &vm.meta.uid)];
    request.put_new(txn, &snapshot, rows)?;

    // Record which objects the VM's spec names now, because they may be renamed or replaced before
    // the snapshot is restored.
    let snapshot_key = key::object::<Snapshot>(Some(project.uid), snapshot.name());
    let targets = RecordedTargets::of_vm(request.state, project.uid, vm)?;
    targets.write(txn, &snapshot_key, recorded::SECTION)?;
    if vm.status.is_standby() {
        let settings = vm.spec.copy_for(CopyKind::Standby).spec;
        object::put_section(txn, request.state, &snapshot_key, POINT_SETTINGS, &settings, vec![])?;
    }

    // This marker makes concurrent operations that conflict with a snapshot fail to commit.
    let vm_key = key::object::<Vm>(Some(project.uid), vm.name());
    conflict::record_snapshot(txn, request.state, &vm_key, snapshot.meta.uid)?;
    Ok(snapshot)
}

/// The parent for a new snapshot: the VM's newest snapshot, or the one it was restored to since.
fn parent(state: &StateSnapshot, vm: &Object<Vm>) -> Option<String> {
    let all = object::indexed::<Snapshot>(state, index::VM, &vm.meta.uid.to_string());
    let usable = all.iter().filter(|snapshot| snapshot.meta.deleting.is_none());
    let newest = usable.max_by_key(|snapshot| (snapshot.meta.created, snapshot.meta.uid));

    let orders = &vm.status.orders;
    if let Some(newest) = newest
        && orders.restore_at.is_none_or(|restored_at| restored_at < newest.meta.created)
    {
        return Some(newest.meta.name.clone());
    }
    orders.restore_from.clone()
}

/// The VM must have a node whose driver can take snapshots.
fn check_snapshot_support(state: &StateSnapshot, vm: &Object<Vm>) -> Result<()> {
    vm.spec.driver.require(Capability::Snapshots)?;
    if vm.spec.driver.is_remote() {
        return Ok(());
    }

    let name = vm.name();
    let node = vm.status.placement.as_ref().and_then(|placement| placement.node.as_ref());
    let Some(node) = node else {
        return Err(Error::conflict(format!(
            "VM \"{name}\" has no disks yet: it waits for a node"
        )));
    };

    let report = object::expect::<Node>(state, None, node.as_str())?.status.report;
    let mut drivers = report.iter().flat_map(|report| &report.hypervisors);
    if drivers.any(|driver| driver.powers.iter().any(|capability| capability == "snapshots")) {
        return Ok(());
    }
    let message = format!("node \"{node}\" of VM \"{name}\" cannot take snapshots");
    Err(Error::unsupported(message))
}

/// Derives the VM's object key from a snapshot's object key.
pub(crate) fn vm_of(object_key: &str) -> Option<Key> {
    let (prefix, name) = object_key.rsplit_once('/')?;
    let (vm, _) = name.split_once('.')?;
    let (_, project) = prefix.split_once('/')?;
    Some(Key::from(format!("{}/{project}/{vm}", Vm::KIND)))
}

/// Removes a deleted snapshot and deletes its memory volume, once the snapshot is gone from the
/// disks or its VM is gone. Marks a clone's temporary snapshot for deletion once no volume is being
/// copied from it.
pub(crate) fn plan(state: &StateSnapshot, object_key: &str, now: Time) -> Result<Plan> {
    let Some(snapshot) = object::by_key::<Snapshot>(state, object_key)? else {
        return Ok(Plan::default());
    };
    let project = crate::admission::ProjectRef::of(state, &snapshot)?;
    if snapshot.meta.deleting.is_none() {
        let cleanup = volume_copy::delete_if_unused(state, &project, &snapshot, now)?;
        return Ok(cleanup.map_or_default(Plan::commit));
    }

    // A later VM may have the same name, so the VM's UID must match the one under which the
    // snapshot is indexed. Without a VM, the nil UID matches no index row.
    let vm = object::get::<Vm>(state, Some(project.uid), snapshot.spec.vm.as_str())?;
    let vm_row = row(index::VM, &vm.as_ref().map_or_default(|vm| vm.meta.uid));
    let vm_exists = state.get(object_key).is_some_and(|record| record.index.contains(&vm_row));
    let node = vm.as_ref().and_then(crate::compute::vm::node);
    // The VM's node writes the `CLEANED` section once the snapshot is gone from the disks. A
    // removed node never will, so it is not waited for. A VM on a remote hypervisor has no node,
    // and its controller writes the section.
    let cleaned = match node {
        Some(node) => storage_placement::is_cleaned_or_node_removed(state, object_key, node),
        None => state.get(&key::section(object_key, key::CLEANED)).is_some(),
    };
    if vm_exists && !cleaned {
        return Ok(Plan::default());
    }

    let mut txn = Txn::new().allow_when_store_full();
    memory::delete_volume(state, &mut txn, &project, snapshot.spec.memory_volume, now)?;
    object::remove(&mut txn, state, Some(project.uid), &snapshot);
    Ok(Plan::commit(txn))
}
