//! Moves a stopped VM, with its volumes and snapshots, to another project in one transaction.
//!
//! As in a [rename](crate::rename), only the keys of the records change. Files and encrypted
//! secrets are tied to UIDs, and nothing is marked for deletion, so no node has work to do.
//!
//! The transaction has two halves. The first removes the records from the source project. The
//! second is planned on the result, so the VM's references are checked like those of a new VM.

mod images;
mod records;
mod report;

use novacron_model::compute::project_move::{VmMoveNetwork, VmMoveReport, VmMoveRequest};
use novacron_model::storage::volume::VolumeState;
use novacron_model::{
    Error, KindId, Name, Object, Project, Result, ScalingGroup, Snapshot as VmSnapshot, Vm, Volume,
    key,
};
use novacron_store::version::PROJECT_MOVES;
use novacron_store::{Key, Precondition, Snapshot, Txn, object};

use super::ports::Claimant;
use super::{hardware, mac};
use crate::admission::{
    Admitted, ProjectRef, Request, check_not_deleting, commit_error, finalize, require_unchanged,
};
use crate::cluster::member::version;
use crate::conflict::{self, Operation};
use crate::index::Row;
use crate::network::port;
use crate::rename;

/// The objects that move, as they are in the source project.
struct ProjectMove<'a> {
    state: &'a Snapshot,
    source: ProjectRef,
    target: ProjectRef,
    networks: &'a [VmMoveNetwork],
    vm: &'a Object<Vm>,
    volumes: Vec<Object<Volume>>,
    snapshots: Vec<Object<VmSnapshot>>,
    can_read: &'a dyn Fn(KindId, &str) -> bool,
}

/// Admits the move of a VM to another project. A dry run passes the same checks, and returns an
/// empty transaction. The caller authorizes the request in both projects.
///
/// `can_read` tells whether the report may name the objects of a kind in a project.
pub fn move_to_project(
    request: &Request<'_>,
    vm: &Object<Vm>,
    body: &VmMoveRequest,
    can_read: &dyn Fn(KindId, &str) -> bool,
) -> Result<(Admitted, VmMoveReport)> {
    let state = request.state;
    let source = request.project_ref()?;
    let (mut txn, snapshots) = require_movable(request, vm)?;
    check_request(&source, vm, body)?;

    let project = object::expect::<Project>(state, None, body.target_project.as_str())?;
    check_not_deleting(&project)?;
    require_unchanged(&mut txn, None, &project);
    let target = ProjectRef { uid: project.meta.uid, name: body.target_project.clone() };

    let volumes = require_idle_volumes(state, &mut txn, &source, vm, &snapshots)?;
    let networks = &body.networks;
    let moving = ProjectMove { state, source, target, networks, vm, volumes, snapshots, can_read };

    moving.remove_from_source(&mut txn)?;
    let (moved, rows) = moving.resolve_in_target(&mut txn)?;
    moving.write_to_target(&mut txn, &moved, &rows)?;
    mac::record_moved_vm(state, &mut txn, &moving.target, vm)?;

    // Each project has its own events, and its members may not know of the other project.
    let text = format!("VM \"{}\" was moved to another project", vm.name());
    request.record_event(&mut txn, "vm.moved_out", &vm.reference(), text)?;
    let text = format!("VM \"{}\" was moved here from another project", vm.name());
    request.record_event(&mut txn, "vm.moved_in", &moved.reference(), text)?;

    // The caller finalizes the transaction, so the trial uses a copy.
    let mut trial = txn.clone();
    finalize(state, &mut trial, request.now)?;
    let after = state.after(&trial).map_err(|error| commit_error(&error))?;
    let report = moving.report(&after, &project, &moved);

    Ok((Admitted::done(if body.dry_run { Txn::new() } else { txn }), report))
}

/// The checks of the VM that need no target project. Returns their preconditions and its snapshots.
pub(crate) fn require_movable(
    request: &Request<'_>,
    vm: &Object<Vm>,
) -> Result<(Txn, Vec<Object<VmSnapshot>>)> {
    let state = request.state;
    version::require(state, PROJECT_MOVES, "moving a VM to another project")?;
    if !vm.spec.driver.is_qemu() {
        let message = format!("driver {} cannot move a VM to another project", vm.spec.driver);
        return Err(Error::unsupported(message));
    }

    let project = request.project_ref()?.uid;
    for group in object::try_list::<ScalingGroup>(state, Some(project))? {
        if group.status.fleet.members.iter().any(|member| member.uid == vm.meta.uid) {
            let message =
                format!("VM \"{}\" belongs to scaling group \"{}\"", vm.name(), group.name());
            return Err(Error::conflict(message).hint("clone the VM, and move the clone"));
        }
    }

    let mut txn = conflict::admit_vm(state, Operation::MoveToProject, vm)?;
    let snapshots = rename::require_idle_vm(state, &mut txn, project, vm)?;
    Ok((txn, snapshots))
}

fn check_request(source: &ProjectRef, vm: &Object<Vm>, body: &VmMoveRequest) -> Result<()> {
    if body.target_project == source.name {
        let message = format!("VM \"{}\" is in project \"{}\" already", vm.name(), source.name);
        return Err(Error::invalid("target_project", message));
    }

    for (position, mapping) in body.networks.iter().enumerate() {
        let network = &mapping.source;
        let field = format!("networks[{position}].source");
        if !vm.spec.nics.iter().flatten().any(|nic| nic.network.as_ref() == Some(network)) {
            let message = format!("VM \"{}\" has no NIC on network \"{network}\"", vm.name());
            return Err(Error::invalid(field, message));
        }
        if body.networks[..position].iter().any(|earlier| earlier.source == *network) {
            return Err(Error::invalid(field, format!("network \"{network}\" is named twice")));
        }
    }
    Ok(())
}

/// Returns the VM's disks and the volumes with its snapshots' memory, unless one is busy.
fn require_idle_volumes(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    vm: &Object<Vm>,
    snapshots: &[Object<VmSnapshot>],
) -> Result<Vec<Object<Volume>>> {
    let scope = Some(project.uid);
    let disks: Vec<&Name> = vm.spec.disks.iter().filter_map(|disk| disk.volume.as_ref()).collect();
    let mut volumes = Vec::new();
    for name in &disks {
        volumes.push(object::expect::<Volume>(state, scope, name.as_str())?);
    }

    for snapshot in snapshots {
        // In the target project, the name could stand for an unrelated volume.
        let mut covered = snapshot.status.data.iter().flat_map(|data| &data.volumes);
        if let Some(detached) = covered.find(|name| !disks.contains(name)) {
            let message = format!(
                "snapshot \"{}\" includes volume \"{detached}\", which is no longer attached",
                snapshot.name()
            );
            return Err(Error::conflict(message).hint("attach the volume, or delete the snapshot"));
        }

        if let Some(uid) = snapshot.spec.memory_volume {
            let memory = object::by_uid::<Volume>(state, scope, uid)?;
            volumes.extend(memory.filter(|volume| volume.status.attachment.is_none()));
        }
    }

    for volume in &volumes {
        txn.merge(conflict::admit_volume(state, Operation::MoveToProject, volume)?);
        if volume.status.state != VolumeState::Ready || volume.status.copying.is_some() {
            let name = volume.name();
            return Err(Error::conflict(format!("volume \"{name}\" is not ready"))
                .hint(format!("see `novacron volume show {name}`")));
        }
    }
    Ok(volumes)
}

impl ProjectMove<'_> {
    /// Returns the VM as it is in the target project, with its index rows. Adds its new ports to
    /// `txn`, which has removed the VM from the source project.
    fn resolve_in_target(&self, txn: &mut Txn) -> Result<(Object<Vm>, Vec<Row>)> {
        let mut moved = self.vm.clone();
        moved.meta.project = Some(self.target.name.clone());
        // A placement group relates the VM to others, which stay.
        moved.spec.groups.clear();
        for network in moved.spec.nics.iter_mut().flatten().filter_map(|nic| nic.network.as_mut()) {
            *network = self.target_network(network);
        }
        self.map_vm_images(txn, &mut moved.spec)?;

        let in_target = |error: Error| {
            let message = format!("in project \"{}\": {}", self.target.name, error.message);
            let is_about_network = error.field.iter().any(|field| field.contains("].network"));
            let hint = if is_about_network {
                "choose a network of that project for the NIC"
            } else {
                "change that project or the VM first"
            };
            Error { message, field: None, ..error }.hint(hint)
        };
        let vacated = self.state.after(txn).map_err(|error| commit_error(&error))?;
        let mut arrival = Txn::new();
        let rows = hardware::resolve_references(
            &vacated,
            &mut arrival,
            &self.target,
            &mut moved.spec,
            Claimant::NEW,
        )
        .map_err(in_target)?;

        // Every generated MAC address is new to its network, as if the VM had had no NICs.
        let mut without_nics = moved.clone();
        let nics = without_nics.spec.nics.take().unwrap_or_default();
        mac::check_generated(&vacated, &mut arrival, &self.target, &without_nics, &nics)
            .map_err(in_target)?;
        port::sync(&vacated, &mut arrival, &self.target, &moved).map_err(in_target)?;

        // Preconditions see the state before the commit, where the old key holds the host ports.
        let old_key = Key::from(key::object::<Vm>(Some(self.source.uid), self.vm.name()));
        for precondition in &mut arrival.preconditions {
            if let Precondition::NoIndex(name, value) = precondition.clone() {
                *precondition = Precondition::NoIndexBeside(name, value, old_key.clone());
            }
        }
        txn.merge(arrival);
        Ok((moved, rows))
    }

    fn target_network(&self, source: &Name) -> Name {
        let mapping = self.networks.iter().find(|mapping| mapping.source == *source);
        mapping.map_or(source, |mapping| &mapping.target).clone()
    }
}
