//! Adoption and release: NovaCron starts or stops managing a VM, which itself does not change.

use novacron_model::compute::hypervisor::discovered::{self, object_name};
use novacron_model::compute::hypervisor::inventory::VmInfo;
use novacron_model::compute::hypervisor::{AdoptRequest, ReleaseRequest, to_label};
use novacron_model::compute::vm::remote::{RemoteSpec, RemoteStatus};
use novacron_model::compute::vm::{VmSpec, VmState, VmStatus};
use novacron_model::request::DraftMeta;
use novacron_model::text::excerpt;
use novacron_model::{Error, Hypervisor, Name, Object, Result, Snapshot, Vm, key};
use novacron_store::{Precondition, Txn, object};

use super::super::PLACEMENT;
use super::create::{copy_devices, put_placed, require_ready};
use super::decide::run_state;
use super::hypervisor_of;
use crate::admission::{Admitted, Request, require_unchanged, require_unchanged_record, rewrite};
use crate::compute::capacity;
use crate::compute::hypervisor::{self, COUNTERPART_INDEX, REMOTE, VMS_INDEX, inventory};
use crate::index::{self, row};

/// Creates a VM for a discovered one in the request's project. It is protected against deletion.
pub fn adopt(request: &mut Request<'_>, name: &str, body: &AdoptRequest) -> Result<Admitted> {
    let state = request.state;
    let hypervisor = object::expect::<Hypervisor>(state, None, name)?;
    require_ready(&hypervisor)?;
    let vms = inventory::stored_vms(state, name);
    let found = discovered::find(&vms, name, &body.vm).map_err(|error| error.at("vm"))?;
    let refused = |reason: &str| {
        let vm = excerpt(&found.name);
        Error::conflict(format!("VM \"{vm}\" of hypervisor \"{name}\" {reason}")).at("vm")
    };
    if found.template {
        return Err(refused("is a template")
            .hint(format!("give it as the image of a new VM with --hypervisor {name}")));
    }
    // This includes a VM that the gateway has created but not yet recorded.
    let is_linked = |vm: &&Object<Vm>| {
        let remote = vm.status.remote.as_ref();
        remote
            .is_some_and(|it| it.vm.as_ref().map_or(it.name == found.name, |vm| vm.id == found.id))
    };
    if let Some(vm) = object::indexed::<Vm>(state, VMS_INDEX, name).iter().find(is_linked) {
        return Err(refused(&format!("is managed already, as VM \"{}\"", vm.name())));
    }
    if let Some((other, vm)) = managed_elsewhere(request, name, found) {
        let reason = format!("is managed already, as VM \"{vm}\" of hypervisor \"{other}\"");
        return Err(refused(&reason).hint("release it there first"));
    }
    let host = hypervisor::hosts(state, name).into_iter().find(|(_, it)| it.host.id == found.host);
    let (Some(run), Some((host, _))) = (run_state(found), host) else {
        return Err(refused("is in an unknown state").hint("check its host and its files"));
    };
    let mut spec = VmSpec {
        driver: hypervisor.spec.kind,
        run,
        cpus: found.cpus,
        memory: found.memory,
        nics: Some(Vec::new()),
        protected: true,
        ..VmSpec::default()
    };
    let mut remote = RemoteSpec { hypervisor: Some(Name::new(name)?), ..RemoteSpec::default() };
    copy_devices(found, &mut spec, &mut remote);
    spec.remote = Some(remote);
    let counterpart = row(COUNTERPART_INDEX, &object_name(name, &found.id));
    let mut txn =
        Txn::new().require(Precondition::NoIndex(counterpart.0.clone(), counterpart.1.clone()));
    serialize_adoptions(request, &mut txn, &hypervisor)?;
    let new_name = body.name.as_ref().map_or_else(|| to_label(&found.name), Name::to_string);
    let meta = request
        .new_meta::<Vm>(&mut txn, DraftMeta { name: new_name, ..DraftMeta::default() })
        .map_err(|error| error.at("name").hint("give it another name"))?;
    let vm = Object::<Vm> { meta, spec, status: VmStatus::default() };
    let vm_key = put_placed(request, &mut txn, &hypervisor, &host, &vm)?;
    let status = RemoteStatus {
        name: found.name.clone(),
        source: None,
        adopted: true,
        vm: Some(found.clone()),
    };
    object::put_section(&mut txn, state, &vm_key, REMOTE, &status, vec![counterpart])?;
    Ok(Admitted::done(txn))
}

/// Makes concurrent adoptions through different hypervisors conflict, so that the later one is
/// admitted again and sees the earlier one in [`managed_elsewhere`].
fn serialize_adoptions(
    request: &Request<'_>,
    txn: &mut Txn,
    own: &Object<Hypervisor>,
) -> Result<()> {
    for hypervisor in object::list::<Hypervisor>(request.state, None) {
        require_unchanged(txn, None, &hypervisor);
    }
    rewrite(txn, request.state, None, own, own, None)
}

/// The names of another hypervisor and of its VM that manages `found`. A VM is discovered twice if
/// a server is registered twice, or both a vCenter server and its host. A replica of a VM may have
/// the same UUID, but has other disks.
fn managed_elsewhere(request: &Request<'_>, own: &str, found: &VmInfo) -> Option<(String, String)> {
    let is_same = |info: &VmInfo| {
        // One inventory may not yet show a disk that was added or removed.
        let shares_disk =
            info.disks.iter().any(|disk| found.disks.iter().any(|other| other.path == disk.path));
        info.uuid == found.uuid
            && (shares_disk || (info.disks.is_empty() && found.disks.is_empty()))
    };
    let manages = |vm: &&Object<Vm>| {
        let info = vm.status.remote.as_ref().and_then(|remote| remote.vm.as_ref());
        vm.status.state != VmState::Failed && info.is_some_and(is_same)
    };
    let all = object::list::<Hypervisor>(request.state, None);
    all.iter().filter(|other| other.name() != own).find_map(|other| {
        let vms = object::indexed::<Vm>(request.state, VMS_INDEX, other.name());
        vms.iter().find(manages).map(|vm| (other.name().to_owned(), vm.name().to_owned()))
    })
}

/// Removes a VM and its snapshots from the request's project. It also works while the hypervisor
/// is unreachable, and for a VM whose deletion cannot complete.
pub fn release(request: &Request<'_>, hypervisor: &str, body: &ReleaseRequest) -> Result<Admitted> {
    let (state, scope) = (request.state, Some(request.project_ref()?.uid));
    let vm = object::expect::<Vm>(state, scope, body.vm.as_str())?;
    if hypervisor_of(&vm).map(Name::as_str) != Some(hypervisor) {
        let message = format!("VM \"{}\" is not on hypervisor \"{hypervisor}\"", body.vm);
        return Err(Error::invalid("vm", message));
    }
    let mut txn = Txn::new().freeing();
    let vm_key = key::object::<Vm>(scope, vm.name());
    require_unchanged_record(&mut txn, state, &key::section(&vm_key, PLACEMENT));
    object::remove(&mut txn, state, scope, &vm);
    for snapshot in object::indexed::<Snapshot>(state, index::VM, &vm.meta.uid.to_string()) {
        object::remove(&mut txn, state, scope, &snapshot);
    }
    txn.counters.extend(vm.status.placement.iter().flat_map(capacity::release));
    let text = format!("VM \"{}\" was released and stays on its hypervisor", vm.name());
    request.record_event(&mut txn, "vm.released", &vm.reference(), text)?;
    Ok(Admitted::done(txn))
}
