//! Creates a VM from a backup. Like a clone, it gets a new uid, and by default a new identity.
//!
//! The definition comes from a repository, so it is validated like a user's request. References
//! that the project cannot resolve are dropped if the VM works without them.

use novacron_model::backup::dr_plan::RestorePurpose;
use novacron_model::backup::restore::BackupRestoreRequest;
use novacron_model::backup::{DEFINITION, VmDefinition};
use novacron_model::compute::driver::{Capability, Driver};
use novacron_model::compute::vm::{CopyKind, Disk, Ha, VmNodeSelector, VmSpec, VmStatus};
use novacron_model::request::DraftMeta;
use novacron_model::task::{Action, LogLine};
use novacron_model::{
    Backup, DeviceClass, Error, Group, Image, Kind, Name, Network, Node, Object, Result, Task, Vm,
    Volume, key, network,
};
use novacron_store::{Snapshot, Txn, object};
use uuid::Uuid;

use super::create::attach_all;
use super::ports::Claimant;
use super::{check, copy_identity, disks, ha, hardware, ports, snapshot_schedule};
use crate::admission::{ProjectRef, Request};
use crate::backup::boot_test;
use crate::backup::restore::{RESTORED_FROM, RestoreSource};
use crate::events::display_ref;
use crate::index::Row;
use crate::network::port::address_row;
use crate::reference::recorded::{self, RecordedTargets};
use crate::{reference, task};

/// The upper bound of the numeric suffix for a volume whose name is taken.
const SUFFIX_MAX: u32 = 1000;

/// Adds to `txn` a new VM with the definition in a backup, and the volumes that its disks are
/// restored to. Returns the UID of its task.
///
/// Settings that are unavailable here are dropped if the VM works without them, and the task's log
/// reports these changes.
pub(crate) fn create_from_backup(
    request: &mut Request<'_>,
    txn: &mut Txn,
    source: &RestoreSource<'_>,
) -> Result<Uuid> {
    let state = request.state;
    let project = request.project_ref()?;
    let backup = source.backup;
    let backup_project = source.other_project.unwrap_or(project.uid);
    let backup_key = key::object::<Backup>(Some(backup_project), backup.name());
    let VmDefinition { spec, mut labels } = read_definition(state, &backup_key, backup.name())?;

    let is_test = source.body.purpose == Some(RestorePurpose::Test);
    let copy = spec.copy_for(if is_test { CopyKind::Test } else { CopyKind::Restore });
    let mut log = copy_identity::choose_labels(state, &project, &mut labels, source.body.no_labels);
    log.extend(copy.summary());
    for disk in &backup.spec.exclude_disks {
        log.push(format!("disk \"{disk}\" was excluded from the backup"));
    }

    let mut spec = copy.spec;
    // This changes the definition only for a boot test or a disaster recovery failover.
    boot_test::adapt_definition(source.body.purpose, backup.name(), &mut spec, &mut labels);

    let name = source.body.name.as_ref().unwrap_or(&backup.spec.vm);
    let annotations = [(RESTORED_FROM.to_owned(), source.data.vm_uid.to_string())].into();
    let draft = DraftMeta { name: name.to_string(), labels, annotations };
    let meta = request
        .new_meta::<Vm>(txn, draft)
        .map_err(|error| error.at("name").hint("choose another name (CLI: --name)"))?;

    spec.run = source.body.run;
    if let Some(cloud_init) = &mut spec.cloud_init {
        // A copy under another name does not keep the original's host name.
        if *name != backup.spec.vm {
            cloud_init.hostname = None;
        }

        // This also normalizes the settings and encrypts a plain-text password.
        let no_stored_settings = None;
        check::cloud_init(request, cloud_init, no_stored_settings)?;
    }

    // The later steps look up images and networks by name, so they need the current names. Another
    // project has its own.
    if source.other_project.is_none() {
        log.extend(follow_renames(state, &project, &backup_key, &mut spec, source.body)?);
    }
    require_boot_image(state, txn, &project, &spec)?;
    connect_nics(&mut spec, source.body)?;

    // Addresses and ports are checked only now that the NICs are on their final networks.
    let mut rows = choose_identity(state, txn, &project, source, &mut spec, &mut log)?;
    log.extend(drop_missing_references(state, &project, &mut spec)?);
    log.extend(drop_unavailable_addresses(state, &project, &mut spec)?);
    log.extend(drop_unavailable_ports(state, &project, &mut spec, claimant_of(source)));
    rows.extend(hardware::resolve_references(
        state,
        txn,
        &project,
        &mut spec,
        claimant_of(source),
    )?);

    let (disks, volumes_by_disk) = create_volumes(request, txn, source, name, &mut spec)?;
    // A VM that cannot fail over here, for example from a local pool, is restored without HA.
    // `ha::check` also validates other settings. Their errors are not lost, because `check_spec`
    // below runs it again.
    if spec.ha != Ha::None
        && let Err(error) = ha::check(state, &project, &spec, &disks.created)
    {
        spec.ha = Ha::None;
        log.push(format!("high availability is off: {}", error.message));
    }

    log.extend(super::hardware_version::lower_to_supported(state, &mut spec));
    log.extend(super::machine_type::replace_unavailable(state, &mut spec));
    super::max_size::for_new_vm(state, &mut spec)?;
    check_spec(state, &project, &spec, &disks)?;

    let vm = Object::<Vm> { meta, spec, status: VmStatus::default() };
    request.put_new(txn, &vm, rows)?;
    crate::network::port::sync(state, txn, &project, &vm)?;
    attach_all(request, txn, &project, &vm, disks)?;

    // Unlike a restart or a reset, a creation is not a numbered request that the task waits for.
    let no_request_number = 0;
    let task = task::start(request, txn, Action::Create, &vm, no_request_number)?;
    source.start_restore(request, txn, task, &volumes_by_disk)?;

    let log: Vec<_> = log.into_iter().map(|text| LogLine { time: request.now, text }).collect();
    let task_key = key::object::<Task>(Some(project.uid), &task.to_string());
    object::put_section(txn, state, &task_key, "log", &log, Vec::new())?;
    Ok(task)
}

fn read_definition(state: &Snapshot, backup_key: &str, backup_name: &str) -> Result<VmDefinition> {
    let Some(definition) = object::section::<VmDefinition>(state, backup_key, DEFINITION)? else {
        return Err(Error::internal(format!("backup \"{backup_name}\" has no definition")));
    };
    definition.spec.driver.require(Capability::Backups)?;
    Ok(definition)
}

/// Chooses the SMBIOS UUID and MAC addresses in a restored VM's `spec`. With `keep_identity`, they
/// are the original's. Otherwise the VM gets a new UUID, and keeps explicitly set MAC addresses
/// only if all are available.
///
/// For a kept UUID, returns the index row that claims it, and makes `txn` require that no other VM
/// has that row. For a new UUID, returns no rows.
///
/// If an identity that should be kept is in use, a user's restore fails. A disaster recovery
/// failover must bring the VM up in any case, so it takes a new one and says so in `log`.
fn choose_identity(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    source: &RestoreSource<'_>,
    spec: &mut VmSpec,
    log: &mut Vec<String>,
) -> Result<Vec<Row>> {
    let mut uuid_claim = None;
    if source.body.keep_identity {
        let kept = copy_identity::keep(state, txn, project, spec, source.data.vm_uid);
        if source.body.purpose != Some(RestorePurpose::Failover) {
            // The MAC addresses stay too. The caller's `hardware::resolve_references` refuses one
            // that is in use.
            return Ok(vec![kept?]);
        }
        match kept {
            Ok(row) => uuid_claim = Some(row),
            Err(error) => log.push(format!("the VM has a new identity: {}", error.message)),
        }
    }

    let mac_warning = drop_unavailable_macs(state, project, spec, claimant_of(source));
    let has_new_macs = mac_warning.is_some();
    log.extend(mac_warning);

    // cloud-init configures the network for new MAC addresses only if the UUID is new too.
    let needs_new_uuid = has_new_macs && spec.cloud_init.is_some();
    match uuid_claim {
        Some(row) if !needs_new_uuid => Ok(vec![row]),
        _ => {
            // The guest then sees the new VM's own UID.
            spec.smbios_uuid = None;
            Ok(Vec::new())
        }
    }
}

fn claimant_of(source: &RestoreSource<'_>) -> Claimant<'static> {
    Claimant::copy_of(source.body.keep_identity.then_some(source.data.vm_uid))
}

/// Builds a new volume for each disk of the VM named `vm`, and points the disk at it. Returns the
/// volumes, which the caller stores, and each disk's name with its volume's name.
fn create_volumes(
    request: &mut Request<'_>,
    txn: &mut Txn,
    source: &RestoreSource<'_>,
    vm: &Name,
    spec: &mut VmSpec,
) -> Result<(disks::Disks, Vec<(Name, Name)>)> {
    let state = request.state;
    let scope = request.scope::<Volume>();

    let mut disks = disks::Disks::default();
    let mut volumes_by_disk: Vec<(Name, Name)> = Vec::new();
    for disk in &mut spec.disks {
        // The volumes of the earlier disks are not in `state` yet.
        let is_taken = |name: &str| {
            state.get(&key::object::<Volume>(scope, name)).is_some()
                || volumes_by_disk.iter().any(|(_, volume)| volume.as_str() == name)
        };
        let name = free_name(format!("{vm}-{}", disk.name), is_taken);
        let name = Name::new(name).map_err(|error| error.at("name"))?;

        let backup_disk = source.disk(&disk.name)?;
        disks.created.push(source.new_volume(request, txn, backup_disk, name.to_string())?);
        volumes_by_disk.push((disk.name.clone(), name.clone()));

        // An owned volume is deleted with the VM. Each disk keeps the original's setting, except in
        // a test restore, which must leave no volumes behind.
        let owned = disk.owned || source.body.purpose == Some(RestorePurpose::Test);
        // In a stored spec, only the volume has the size, pool and image.
        *disk =
            Disk { volume: Some(name), owned, size: None, pool: None, image: None, ..disk.clone() };
    }
    Ok((disks, volumes_by_disk))
}

/// The first of `stem`, `stem-2` and so on that is not taken, or `stem` if all are.
fn free_name(stem: String, is_taken: impl Fn(&str) -> bool) -> String {
    if !is_taken(&stem) {
        return stem;
    }

    for number in 2..SUFFIX_MAX {
        let name = format!("{stem}-{number}");
        if !is_taken(&name) {
            return name;
        }
    }
    stem
}

fn check_spec(
    state: &Snapshot,
    project: &ProjectRef,
    spec: &VmSpec,
    disks: &disks::Disks,
) -> Result<()> {
    super::version_gate::check(state, spec)?;
    spec.check_timeouts()?;
    check::size(state, spec)?;
    hardware::check(spec)?;
    snapshot_schedule::check(spec)?;
    ha::check(state, project, spec, &disks.created)?;
    check::node_selector(spec)
}

/// Follows renames. Returns a log line for each object that has the name of a deleted one: after an
/// accident, that is how the VM gets its network back.
fn follow_renames(
    state: &Snapshot,
    project: &ProjectRef,
    backup_key: &str,
    spec: &mut VmSpec,
    body: &BackupRestoreRequest,
) -> Result<Vec<String>> {
    let mut saved = RecordedTargets::read(state, project.uid, backup_key, recorded::SECTION)?;

    // A mapping names a network as the backup does.
    let is_mapped = |name: &str| body.networks.iter().any(|mapping| mapping.from.as_str() == name);
    saved.targets.retain(|target| target.kind != Network::KIND || !is_mapped(&target.name));
    saved.update_spec(spec)?;

    let replaced = saved.replacements.iter().map(display_ref);
    Ok(replaced.map(|name| format!("{name} was replaced after the backup")).collect())
}

pub(super) fn require_boot_image(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    spec: &VmSpec,
) -> Result<()> {
    let Some(image) = &spec.image else { return Ok(()) };
    let found = reference::image(state, txn, project, &Name::new(image.as_str())?, "spec.image");
    found.map(drop).map_err(|error| {
        error.hint(
            "import the image, then restore again; unless the VM boots the image's kernel, any \
             disk image of that name will do",
        )
    })
}

/// Moves each NIC whose network the request maps to another one, and leaves the other NICs on their
/// networks. For a disconnected restore, removes all NICs; the mappings must be valid even then.
fn connect_nics(spec: &mut VmSpec, body: &BackupRestoreRequest) -> Result<()> {
    let nics = spec.nics.get_or_insert_default();
    // This has one name for each NIC, in the order of the NICs.
    let original_networks: Vec<String> = nics
        .iter()
        .map(|nic| nic.network.as_ref().map_or(network::DEFAULT, Name::as_str).to_owned())
        .collect();

    for (n, mapping) in body.networks.iter().enumerate() {
        if body.networks[..n].iter().any(|earlier| earlier.from == mapping.from) {
            let message = format!("network \"{}\" is mapped twice", mapping.from);
            return Err(Error::invalid(format!("networks[{n}].from"), message));
        }
        // A mistyped name would otherwise leave the copy on the production network.
        if !original_networks.iter().any(|original| original == mapping.from.as_str()) {
            let message = format!("the VM has no NIC on network \"{}\"", mapping.from);
            return Err(Error::invalid(format!("networks[{n}].from"), message));
        }
    }

    for (nic, original) in nics.iter_mut().zip(&original_networks) {
        let mapping = body.networks.iter().find(|mapping| mapping.from.as_str() == original);
        if let Some(mapping) = mapping {
            nic.network = Some(mapping.to.clone());
        }
    }

    if body.disconnected {
        nics.clear();
    }
    Ok(())
}

/// Drops the groups, device classes and CD-ROM images that do not exist, and relaxes a node
/// selector that no node matches. Returns a log line for each change.
fn drop_missing_references(
    state: &Snapshot,
    project: &ProjectRef,
    spec: &mut VmSpec,
) -> Result<Vec<String>> {
    let mut log = Vec::new();
    for name in std::mem::take(&mut spec.groups) {
        match object::get::<Group>(state, Some(project.uid), name.as_str())? {
            Some(_) => spec.groups.push(name),
            None => log.push(format!("group \"{name}\" does not exist; the VM does not join it")),
        }
    }

    for request in std::mem::take(&mut spec.devices) {
        let class = &request.class;
        if object::get::<DeviceClass>(state, None, class.as_str())?.is_some() {
            spec.devices.push(request);
        } else {
            log.push(format!("device class \"{class}\" does not exist; its devices are left out"));
        }
    }

    if let Some(selector) = &mut spec.on
        && !selector.preferred
        && !matches_any_node(state, selector)
    {
        selector.preferred = true;
        log.push("no node has the VM's zone and node labels; they are now only preferred".into());
    }

    for cdrom in &mut spec.cdroms {
        let Some(name) = cdrom.image.take() else { continue };
        match object::get::<Image>(state, Some(project.uid), name.as_str())? {
            Some(_) => cdrom.image = Some(name),
            None => log.push(format!("image \"{name}\" does not exist; its drive is empty")),
        }
    }
    Ok(log)
}

/// Drops the fixed addresses that another VM has, or that do not fit the NIC's network.
pub(super) fn drop_unavailable_addresses(
    state: &Snapshot,
    project: &ProjectRef,
    spec: &mut VmSpec,
) -> Result<Vec<String>> {
    let mut rows = Vec::new();
    let mut log = Vec::new();
    for nic in spec.nics.iter_mut().flatten() {
        let Some(name) = &nic.network else { continue };
        let Some(network) = object::get::<Network>(state, Some(project.uid), name.as_str())? else {
            continue;
        };

        // This is a trial: the claims are made later, with those of the whole VM.
        let trial = &mut Txn::new();
        let claim =
            super::static_address::claim(state, trial, project, &network, nic, &mut rows, None);
        if let Err(error) = claim {
            log.push(format!("{}; the static IP configuration is not restored", error.message));
            nic.ip_config = None;
        }

        let port_address = if network.spec.is_filtered() { nic.requested_ipv4() } else { nic.ip };
        let Some(ip) = port_address else { continue };
        let fits_network = network.spec.is_filtered()
            && network.spec.subnet.is_none_or(|subnet| subnet.contains(ip));
        let (index, value) = address_row(network.meta.uid, ip);
        let is_available = fits_network && state.indexed(&index, &value, "").is_empty();
        if !is_available {
            log.push(format!("{ip} is not available on network \"{name}\"; the NIC gets another"));
            nic.ip = None;
            nic.ip_config = None;
        }
    }
    Ok(log)
}

fn matches_any_node(state: &Snapshot, selector: &VmNodeSelector) -> bool {
    object::list::<Node>(state, None).iter().any(|node| {
        (selector.zone.is_none() || selector.zone == node.spec.zone)
            && selector.labels.iter().all(|(key, value)| node.meta.labels.get(key) == Some(value))
    })
}

/// Drops all forwarded ports if any cannot be used, as when the original VM still has it.
fn drop_unavailable_ports(
    state: &Snapshot,
    project: &ProjectRef,
    spec: &mut VmSpec,
    claimant: Claimant<'_>,
) -> Option<String> {
    let nics = spec.nics.as_mut()?;
    if nics.iter().all(|nic| nic.ports.is_empty()) {
        return None;
    }

    // This is a dry run, so its transaction is discarded.
    let error = ports::resolve_ports(state, &mut Txn::new(), project, Driver::Qemu, nics, claimant)
        .err()?;

    for nic in nics {
        nic.ports.clear();
    }
    Some(format!("no ports are forwarded: {error}"))
}

/// Clears the MAC addresses of all NICs if any of them cannot be used, as when the original VM
/// still has it. The NICs then get default addresses. Returns a log line if it has cleared them.
pub(super) fn drop_unavailable_macs(
    state: &Snapshot,
    project: &ProjectRef,
    spec: &mut VmSpec,
    claimant: Claimant<'_>,
) -> Option<String> {
    let nics = spec.nics.as_mut()?;
    if nics.iter().all(|nic| nic.mac.is_none()) {
        return None;
    }

    // A dry run of the NICs' validation, as for a new VM, finds such an address. It stops at the
    // first error, so other errors could hide one about an address. It therefore runs without the
    // forwarded ports, and with the QEMU driver, which supports every kind of network.
    let mut probe = nics.clone();
    for nic in &mut probe {
        nic.ports.clear();
    }
    let dry_run =
        ports::resolve_ports(state, &mut Txn::new(), project, Driver::Qemu, &mut probe, claimant);
    // The addresses stay if the dry run succeeds or fails for another reason. The NICs are
    // validated again before the VM is stored.
    let error = dry_run.err()?;
    let is_about_mac = error.field.as_ref().is_some_and(|field| field.ends_with("].mac"));
    if !is_about_mac {
        return None;
    }

    for nic in nics {
        nic.mac = None;
    }
    Some(format!("the NICs have new MAC addresses: {error}"))
}
