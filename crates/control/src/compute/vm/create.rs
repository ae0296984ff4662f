//! Creation of a VM: its volumes, its attachments and its task, all in one transaction.

use novacron_model::compute::driver::Capability;
use novacron_model::compute::vm::{CloudInit, Nic, Run, VmSpec, VmStatus};
use novacron_model::request::Draft;
use novacron_model::task::Action;
use novacron_model::{Error, Image, Object, Result, Vm, Volume, key};
use novacron_store::{Txn, object};

use super::ports::Claimant;
use super::{check, container, disks, driver, ha, hardware, snapshot_schedule};
use crate::admission::{Admitted, ProjectRef, Request};
use crate::events::display_ref;
use crate::index::{self, row};
use crate::storage::{catalogue, volume, volume_copy};
use crate::{reference, task};

pub(super) fn create(request: &mut Request<'_>, mut draft: Draft<Vm>) -> Result<Admitted> {
    super::hardware_version::fill_new(request.state, &mut draft.spec);
    super::machine_type::resolve(request.state, None, &mut draft.spec)?;
    create_with_secrets(request, draft, None)
}

/// Admits a new VM: builds one transaction with the VM, its volumes, the network ports of its NICs,
/// and its task. The scheduler places the VM after the commit.
///
/// `template` is the spec of the template that the draft comes from, if any. A draft must give its
/// secrets in plain text, except that it may repeat the encrypted ones of that template.
pub(crate) fn create_with_secrets(
    request: &mut Request<'_>,
    draft: Draft<Vm>,
    template: Option<&VmSpec>,
) -> Result<Admitted> {
    create_as(request, draft, template, Claimant::NEW)
}

pub(super) fn create_as(
    request: &mut Request<'_>,
    mut draft: Draft<Vm>,
    template: Option<&VmSpec>,
    claimant: Claimant<'_>,
) -> Result<Admitted> {
    // A Windows answer file usually holds passwords, so it is stored encrypted.
    super::unattend::seal(request, template, &mut draft.spec)?;
    if draft.spec.driver.is_remote() {
        return super::remote::create(request, draft);
    }

    let project = request.project_ref()?;
    let mut txn = Txn::new();
    let mut spec = draft.spec;
    let meta = request.new_meta::<Vm>(&mut txn, draft.meta)?;
    if spec.run == Run::Paused {
        return Err(Error::invalid("spec.run", "a new VM must be running or stopped"));
    }
    complete_spec(request, &mut spec, template)?;

    let image = resolve_image(request, &mut txn, &project, &mut spec)?;
    if let Some(image) = &image {
        volume::refuse_iso(image, "spec.image")?;
        container::check_image(spec.driver, image)?;
        if let Some(cloud_init) = &mut spec.cloud_init {
            super::guest_agent::apply_default(request.state, image, cloud_init);
        }
    }

    let mut rows =
        hardware::resolve_references(request.state, &mut txn, &project, &mut spec, claimant)?;
    if let Some(image) = &image {
        // `hardware::resolve_references` misses an image that this transaction creates from the
        // catalogue, because that image is not in the store yet.
        let image_row = row(index::IMAGE, &image.meta.uid);
        if !rows.contains(&image_row) {
            rows.push(image_row);
        }
    }

    // The checks need the final disks: this may add a root disk, and builds the new volumes.
    let disks =
        disks::resolve_disks(request, &mut txn, &project, &meta.name, &mut spec, image.as_ref())?;
    hardware::check(&spec)?;
    snapshot_schedule::check(&spec)?;
    ha::check(request.state, &project, &spec, &disks.created)?;
    super::xen::check_disks(request.state, &project, &spec, &disks.created)?;
    check::node_selector(&spec)?;
    check::initial_node(request.state, &spec)?;

    let vm = Object::<Vm> { meta, spec, status: VmStatus::default() };
    // An imported VM must not run on the network while the VM that it was imported from may run.
    crate::compute::import::exclusive::check_start(request.state, &vm)?;
    request.put_new(&mut txn, &vm, rows)?;
    crate::network::port::sync(request.state, &mut txn, &project, &vm)?;
    attach_all(request, &mut txn, &project, &vm, disks)?;

    if ha::ports_move_on_failover(&vm.spec) {
        let reference = vm.reference();
        let text = format!(
            "{} may fail over to another node; its forwarded ports then move to that node",
            display_ref(&reference)
        );
        // The event kind is a public name, so it is kept although the text says that the ports
        // move.
        request.record_event(&mut txn, "vm.ports_stay", &reference, text)?;
    }

    // Unlike a restart or a reset, a creation is not a numbered request that the task waits for.
    let no_request_number = 0;
    let task = task::start(request, &mut txn, Action::Create, &vm, no_request_number)?;
    Ok(Admitted::task(txn, task))
}

/// Validates a new VM's driver, size, and container and cloud-init settings, encrypts its password,
/// and fills in the driver's defaults. The spec may keep the encrypted password of `template`. The
/// caller resolves images, volumes and networks.
fn complete_spec(
    request: &Request<'_>,
    spec: &mut VmSpec,
    template: Option<&VmSpec>,
) -> Result<()> {
    let driver = spec.driver;
    driver::check_available(request.state, driver)?;

    // An owned volume is deleted with the VM, so the flag is cleared on disks that name an existing
    // volume. This comes first, because `check_spec` requires the capability to attach volumes only
    // for disks without the flag.
    for disk in &mut spec.disks {
        if disk.volume.is_some() {
            disk.owned = false;
        }
    }
    driver::check_spec(spec)?;
    super::nic_identity::assign_to_new(spec)?;
    super::version_gate::check(request.state, spec)?;
    spec.check_timeouts()?;
    super::copy_identity::check_smbios_uuid(request.state, spec)?;

    // `container::check` also normalizes the container settings and encrypts the registry password.
    let password = template.and_then(VmSpec::password);
    container::check(request, spec, password)?;

    check::round_memory(spec);
    if driver.supports(Capability::Tuning) {
        crate::compute::profile::assign_to_new(request.state, spec)?;
    } else {
        spec.tuning = None;
    }
    check::size(request.state, spec)?;
    if driver.supports(Capability::Hotplug) {
        super::max_size::for_new_vm(request.state, spec)?;
    }

    // A guest created from an image always gets cloud-init data, at least its host name.
    if spec.image.is_some() && driver.supports(Capability::CloudInit) {
        spec.cloud_init.get_or_insert_default();
    }
    if let Some(cloud_init) = &mut spec.cloud_init {
        // `check::cloud_init` normalizes the settings and encrypts the password. It accepts values
        // from `stored` without validation, so `stored` has only the template's password.
        let stored = CloudInit { password: password.cloned(), ..CloudInit::default() };
        check::cloud_init(request, cloud_init, Some(&stored))?;
    }

    // Only an omitted list gets the default. An empty one asks for a VM without NICs.
    if spec.nics.is_none() {
        let has_default_nic = driver.supports(Capability::UserNetworks);
        spec.nics = Some(if has_default_nic { vec![Nic::default()] } else { Vec::new() });
    }
    Ok(())
}

/// Resolves the VM's image, and turns catalogue entries into images.
fn resolve_image(
    request: &mut Request<'_>,
    txn: &mut Txn,
    project: &ProjectRef,
    spec: &mut VmSpec,
) -> Result<Option<Object<Image>>> {
    catalogue::resolve_entry(request, txn, &mut spec.image, "spec.image")?;
    for (n, disk) in spec.disks.iter_mut().enumerate() {
        catalogue::resolve_entry(request, txn, &mut disk.image, &format!("spec.disks[{n}].image"))?;
    }

    let Some(name) = &spec.image else { return Ok(None) };
    reference::ready_or_pending_image(request, txn, project, name, "spec.image").map(Some)
}

/// Stores the new volumes of a new VM, starts their copies, and attaches all its volumes.
pub(super) fn attach_all(
    request: &Request<'_>,
    txn: &mut Txn,
    project: &ProjectRef,
    vm: &Object<Vm>,
    disks: disks::Disks,
) -> Result<()> {
    for (created, rows) in disks.created {
        object::create(txn, Some(project.uid), &created, rows)?;
        let volume_key = key::object::<Volume>(Some(project.uid), created.name());
        volume::attach(txn, request.state, &volume_key, vm)?;
        if let Some(copying) = &created.status.copying {
            volume_copy::start(txn, request.state, project, &created, copying)?;
        }
    }

    for volume_key in disks.existing {
        volume::attach(txn, request.state, &volume_key, vm)?;
    }
    Ok(())
}
