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

/// Starts to manage a VM that was discovered on the hypervisor `name`, by creating a VM object for
/// it in the request's project. Nothing changes on the hypervisor. The new object is protected
/// against deletion, which would destroy the VM and its disks on the hypervisor.
pub fn adopt(request: &mut Request<'_>, name: &str, body: &AdoptRequest) -> Result<Admitted> {
    let state = request.state;
    let hypervisor = object::expect::<Hypervisor>(state, None, name)?;
    require_ready(&hypervisor)?;

    let vms = inventory::stored_vms(state, name);
    let candidate = discovered::find(&vms, name, &body.vm).map_err(|error| error.at("vm"))?;
    check_adoptable(request, name, candidate)?;

    let unknown_state =
        || refused(name, candidate, "is in an unknown state").hint("check its host and its files");
    let run = run_state(candidate).ok_or_else(unknown_state)?;
    let (host, _) = hypervisor::hosts(state, name)
        .into_iter()
        .find(|(_, remote)| remote.host.id == candidate.host)
        .ok_or_else(unknown_state)?;

    let mut spec = VmSpec {
        driver: hypervisor.spec.kind,
        run,
        cpus: candidate.cpus,
        memory: candidate.memory,
        // The NICs of a remote VM are in `spec.remote`, which `copy_devices` fills.
        nics: Some(Vec::new()),
        protected: true,
        ..VmSpec::default()
    };
    let mut remote = RemoteSpec { hypervisor: Some(Name::new(name)?), ..RemoteSpec::default() };
    copy_devices(candidate, &mut spec, &mut remote);
    spec.remote = Some(remote);

    // Of two concurrent adoptions of this VM, only one may commit. The `counterpart` index row
    // links an object to the VM on this hypervisor, so it must not exist yet. `serialize_adoptions`
    // covers a VM that another hypervisor lists too.
    let counterpart = row(COUNTERPART_INDEX, &object_name(name, &candidate.id));
    let (index, value) = counterpart.clone();
    let mut txn = Txn::new().require(Precondition::NoIndex(index, value));
    serialize_adoptions(request, &mut txn, &hypervisor)?;

    let new_name = match &body.name {
        Some(name) => name.to_string(),
        None => to_label(&candidate.name),
    };
    let meta = request
        .new_meta::<Vm>(&mut txn, DraftMeta { name: new_name, ..DraftMeta::default() })
        .map_err(|error| error.at("name").hint("give it another name"))?;
    let vm = Object::<Vm> { meta, spec, status: VmStatus::default() };
    let vm_key = put_placed(request, &mut txn, &hypervisor, &host, &vm)?;

    let status = RemoteStatus {
        name: candidate.name.clone(),
        source: None,
        adopted: true,
        vm: Some(candidate.clone()),
    };
    object::put_section(&mut txn, state, &vm_key, REMOTE, &status, vec![counterpart])?;
    Ok(Admitted::done(txn))
}

/// Refuses a template, and a VM that is already managed through this or another hypervisor.
fn check_adoptable(request: &Request<'_>, hypervisor: &str, candidate: &VmInfo) -> Result<()> {
    if candidate.template {
        let hint = format!(
            "give it as the image of a new VM on that hypervisor (CLI: --hypervisor {hypervisor})"
        );
        return Err(refused(hypervisor, candidate, "is a template").hint(hint));
    }

    for vm in object::try_indexed::<Vm>(request.state, VMS_INDEX, hypervisor)? {
        let Some(remote) = &vm.status.remote else { continue };
        let is_linked = match &remote.vm {
            Some(info) => info.id == candidate.id,
            // NovaCron may have created the VM on the hypervisor without having recorded its ID
            // yet. Until then, only the generated name identifies it.
            None => remote.name == candidate.name,
        };
        if is_linked {
            let reason = format!("is managed already, as VM \"{}\"", vm.name());
            return Err(refused(hypervisor, candidate, &reason));
        }
    }

    if let Some((other, vm)) = managed_elsewhere(request, hypervisor, candidate)? {
        let reason = format!("is managed already, as VM \"{vm}\" of hypervisor \"{other}\"");
        return Err(refused(hypervisor, candidate, &reason).hint("release it there first"));
    }
    Ok(())
}

fn refused(hypervisor: &str, candidate: &VmInfo, reason: &str) -> Error {
    let vm = excerpt(&candidate.name);
    Error::conflict(format!("VM \"{vm}\" of hypervisor \"{hypervisor}\" {reason}")).at("vm")
}

/// Makes concurrent adoptions through different hypervisors conflict, so that the later one is
/// admitted again and sees the earlier one in [`managed_elsewhere`].
fn serialize_adoptions(
    request: &Request<'_>,
    txn: &mut Txn,
    own: &Object<Hypervisor>,
) -> Result<()> {
    for hypervisor in object::try_list::<Hypervisor>(request.state, None)? {
        require_unchanged(txn, None, &hypervisor);
    }
    rewrite(txn, request.state, None, own, own, None)
}

/// Finds a VM object that manages `candidate` through a hypervisor other than `own`. Returns the
/// names of that hypervisor and of the VM.
///
/// A VM is discovered twice if a server is registered twice, or if both a vCenter server and its
/// host are.
fn managed_elsewhere(
    request: &Request<'_>,
    own: &str,
    candidate: &VmInfo,
) -> Result<Option<(String, String)>> {
    // The UUID alone is not enough: a replica of a VM may have the same one, but has other disks.
    let is_same = |info: &VmInfo| {
        // One common disk suffices, because one inventory may not yet show a disk that was added or
        // removed.
        let shares_disk = info
            .disks
            .iter()
            .any(|disk| candidate.disks.iter().any(|other| other.path == disk.path));
        let both_diskless = info.disks.is_empty() && candidate.disks.is_empty();
        info.uuid == candidate.uuid && (shares_disk || both_diskless)
    };
    let manages = |vm: &&Object<Vm>| {
        let info = vm.status.remote.as_ref().and_then(|remote| remote.vm.as_ref());
        // A failed VM is one that its hypervisor no longer has, so its recorded state is stale.
        vm.status.state != VmState::Failed && info.is_some_and(is_same)
    };

    for other in object::try_list::<Hypervisor>(request.state, None)? {
        if other.name() == own {
            continue;
        }
        let vms = object::try_indexed::<Vm>(request.state, VMS_INDEX, other.name())?;
        if let Some(vm) = vms.iter().find(manages) {
            return Ok(Some((other.name().to_owned(), vm.name().to_owned())));
        }
    }
    Ok(None)
}

/// Removes a VM and its snapshots from the request's project. It also works while the hypervisor
/// is unreachable, and for a VM whose deletion cannot complete.
pub fn release(request: &Request<'_>, hypervisor: &str, body: &ReleaseRequest) -> Result<Admitted> {
    let state = request.state;
    let scope = Some(request.project_ref()?.uid);
    let vm = object::expect::<Vm>(state, scope, body.vm.as_str())?;
    if hypervisor_of(&vm).map(Name::as_str) != Some(hypervisor) {
        let message = format!("VM \"{}\" is not on hypervisor \"{hypervisor}\"", body.vm);
        return Err(Error::invalid("vm", message));
    }

    let mut txn = Txn::new().allow_when_store_full();
    let vm_key = key::object::<Vm>(scope, vm.name());
    require_unchanged_record(&mut txn, state, &key::section(&vm_key, PLACEMENT));
    object::remove(&mut txn, state, scope, &vm);
    for snapshot in object::try_indexed::<Snapshot>(state, index::VM, &vm.meta.uid.to_string())? {
        object::remove(&mut txn, state, scope, &snapshot);
    }
    if let Some(placement) = &vm.status.placement {
        txn.counters.extend(capacity::release(placement));
    }

    let text = format!("VM \"{}\" was released and stays on its hypervisor", vm.name());
    request.record_event(&mut txn, "vm.released", &vm.reference(), text)?;
    Ok(Admitted::done(txn))
}
