//! Translates another hypervisor's definition into a spec, and maps its networks.

use std::collections::BTreeSet;

use novacron_import as source;
use novacron_model::compute::import::{
    ImportAction, ImportChange, ImportDisk, ImportFormat, ImportPlan, ImportRequest,
};
use novacron_model::compute::vm::{
    Cdrom, CpuModel, Disk, DiskBus, Firmware, Nic, NicModel, Preset, VmSpec,
};
use novacron_model::storage::image::ImageFormat;
use novacron_model::text::excerpt;
use novacron_model::{Bytes, Error, Name, Network, Object, Project, Result, network};
use novacron_store::{Snapshot, object, version};
use uuid::Uuid;

const MAPPINGS_MAX: usize = 16;

/// Translates another hypervisor's definition into the spec of a VM in this project, with a list of
/// the settings that change. It does not check whether the VM could be created, so `refusal` and
/// `warnings` are left empty for the caller.
pub fn translate(
    state: &Snapshot,
    project: &Object<Project>,
    request: &ImportRequest,
) -> Result<ImportPlan> {
    let vm = source::read(&request.definition, &reader_options(request)).map_err(|error| {
        Error { hint: error.hint, ..Error::invalid("definition", error.message) }
    })?;
    let name = match &request.name {
        Some(name) => name.clone(),
        None => derive_name(&vm.name)?,
    };

    let mut changes: Vec<_> = vm.changes.iter().map(translate_change).collect();
    let nics = translate_nics(state, project, request, &vm.nics, &mut changes)?;
    let mut spec = VmSpec { nics: Some(nics), ..machine_spec(&vm) };
    keep_identity(state, request, &vm, &mut spec, &mut changes);

    // Callers rely on `disks` and `spec.disks` having the same order.
    let mut disks = Vec::new();
    for disk in &vm.disks {
        let imported = describe_disk(disk)?;
        spec.disks.push(disk_spec(&imported, disk.bus, request));
        disks.push(imported);
    }
    // The drives are kept, but their media are not imported.
    for drive in &vm.cdroms {
        spec.cdroms.push(Cdrom { name: Name::new(drive.name.as_str())?, image: None });
    }

    let format = match vm.format {
        source::Format::Ovf => ImportFormat::Ovf,
        source::Format::Vmx => ImportFormat::Vmx,
        source::Format::Libvirt => ImportFormat::Libvirt,
        source::Format::Proxmox => ImportFormat::Proxmox,
    };
    let networks: BTreeSet<_> = vm.nics.iter().filter_map(|nic| nic.network.clone()).collect();
    Ok(ImportPlan {
        format,
        name,
        spec,
        disks,
        source_networks: networks.into_iter().collect(),
        changes,
        warnings: Vec::new(),
        refusal: None,
    })
}

fn derive_name(source_name: &str) -> Result<Name> {
    let Some(name) = source::valid_name(source_name) else {
        let message = format!("no name can be derived from \"{}\"", excerpt(source_name));
        return Err(Error::invalid("name", message).hint("name the VM"));
    };
    Name::new(name)
}

/// Describes where a disk's data comes from. A declared format wins over the file's extension.
fn describe_disk(disk: &source::Disk) -> Result<ImportDisk> {
    let file = disk.file_name();
    let declared_format = disk.format.as_deref().and_then(ImageFormat::of_disk);
    Ok(ImportDisk {
        name: Name::new(disk.name.as_str())?,
        slot: disk.slot.clone(),
        source: disk.source.clone(),
        file: file.map(str::to_owned),
        size: disk.size.map(Bytes),
        format: declared_format.or_else(|| ImageFormat::of_file_name(file?)),
    })
}

/// The disk in the new VM's spec. Only an empty disk takes its size from the definition.
fn disk_spec(disk: &ImportDisk, bus: source::Bus, request: &ImportRequest) -> Disk {
    Disk {
        name: disk.name.clone(),
        volume: None,
        size: if disk.source.is_none() { disk.size } else { None },
        pool: request.pool.clone(),
        image: None,
        owned: true,
        bus: Some(if bus == source::Bus::Virtio { DiskBus::Virtio } else { DiskBus::Sata }),
        encrypted: None,
    }
}

/// Copies the source's SMBIOS UUID and the PCI slots of its NICs to `spec`, if the cluster version
/// allows that. `request.new_uuid` leaves the UUID out. What is not kept is noted in `changes`.
fn keep_identity(
    state: &Snapshot,
    request: &ImportRequest,
    vm: &source::Definition,
    spec: &mut VmSpec,
    changes: &mut Vec<ImportChange>,
) {
    let is_supported = version::active(state.state()) >= version::BULK_IMPORTS;
    let mut note = |setting: &str, detail: String| {
        let action = ImportAction::Changed;
        changes.push(ImportChange { setting: setting.to_owned(), action, detail });
    };

    let uuid = vm.uuid.map(Uuid::from_u128);
    if is_supported && !request.new_uuid {
        spec.smbios_uuid = uuid;
    } else if let Some(uuid) = uuid {
        note("UUID", format!("{uuid} → a new one, which may affect licences and activation"));
    }

    // Linux names an interface after its slot, and the guest's network settings use that name.
    // `translate_nics` has made one NIC for each of the source's, in the same order.
    for (nic, imported) in spec.nics.iter_mut().flatten().zip(&vm.nics) {
        let Some(slot) = imported.pci_slot else { continue };
        if is_supported {
            nic.pci_slot = Some(slot);
        } else {
            note(&imported.slot, format!("Linux will not name the interface ens{slot}"));
        }
    }
}

fn reader_options(request: &ImportRequest) -> source::Options {
    source::Options {
        system: request.system.clone(),
        configuration: request.configuration.clone(),
        bus: request.disk_bus.map(|bus| match bus {
            DiskBus::Virtio => source::Bus::Virtio,
            DiskBus::Sata => source::Bus::Sata,
        }),
        nic_model: request.nic_model.map(|model| match model {
            NicModel::Virtio => source::NicModel::Virtio,
            NicModel::E1000e => source::NicModel::E1000e,
        }),
    }
}

/// The spec without its drives and NICs.
fn machine_spec(vm: &source::Definition) -> VmSpec {
    VmSpec {
        cpus: vm.cpus,
        max_cpus: vm.max_cpus,
        memory: Bytes(vm.memory),
        max_memory: vm.max_memory.map(Bytes),
        cpu_model: if vm.host_cpu { CpuModel::Host } else { CpuModel::default() },
        preset: if vm.windows { Preset::Windows } else { Preset::Linux },
        firmware: match vm.firmware {
            source::Firmware::Bios => Firmware::Bios,
            source::Firmware::Uefi => Firmware::Uefi,
            source::Firmware::UefiSecure => Firmware::UefiSecure,
        },
        tpm: vm.tpm,
        boot: vm.boot.clone(),
        notes: vm.notes.clone(),
        ..VmSpec::default()
    }
}

fn translate_change(change: &source::Change) -> ImportChange {
    let action = match change.kind {
        source::ChangeKind::Changed => ImportAction::Changed,
        source::ChangeKind::Dropped => ImportAction::Dropped,
    };
    ImportChange { setting: change.setting.clone(), action, detail: change.detail.clone() }
}

/// Connects each NIC to a network of the project, and adds to `changes` what differs from the
/// source. Returns one NIC for each of `imported`, in the same order.
fn translate_nics(
    state: &Snapshot,
    project: &Object<Project>,
    request: &ImportRequest,
    imported: &[source::Nic],
    changes: &mut Vec<ImportChange>,
) -> Result<Vec<Nic>> {
    check_mappings(request, imported)?;

    let mut nics = Vec::new();
    for nic in imported {
        let mut note = |detail: String| {
            changes.push(ImportChange {
                setting: nic.slot.clone(),
                action: ImportAction::Changed,
                detail,
            });
        };

        let name = choose_network(state, project, request, nic)?;
        if let Some(from) = &nic.network
            && *from != name
        {
            note(format!("network \"{from}\" → \"{name}\""));
        }

        // A network that blocks spoofing refuses a MAC address set in the spec, because a user
        // could pose as another machine with it. A missing network is not an error here, because
        // admission checks the finished spec.
        let blocks_spoofing = find_network(state, project, &name)?
            .is_some_and(|network| network.spec.filter && !network.spec.allow_mac_addresses);
        let needs_new_mac = request.new_macs || blocks_spoofing;
        let mac = if needs_new_mac { None } else { nic.mac.as_deref() };
        if needs_new_mac && let Some(old) = &nic.mac {
            let reason =
                if request.new_macs { "" } else { ", because the network blocks spoofing" };
            note(format!("MAC address {old} → a new one{reason}"));
        }

        let is_virtio = nic.model == source::NicModel::Virtio;
        nics.push(Nic {
            network: Some(Name::new(name)?),
            model: Some(if is_virtio { NicModel::Virtio } else { NicModel::E1000e }),
            mac: mac.map(str::parse).transpose()?,
            ..Nic::default()
        });
    }
    Ok(nics)
}

/// The network for a NIC. In order of precedence: the mapping of its source network, the mapping
/// for all others, a network of the same name, and the project's default.
fn choose_network(
    state: &Snapshot,
    project: &Object<Project>,
    request: &ImportRequest,
    nic: &source::Nic,
) -> Result<String> {
    let mapping_from = |from: Option<&String>| {
        request.networks.iter().find(|mapping| mapping.from.as_ref() == from)
    };
    if let Some(mapping) = mapping_from(nic.network.as_ref()).or_else(|| mapping_from(None)) {
        return Ok(mapping.to.to_string());
    }

    if let Some(name) = nic.network.as_deref().and_then(source::valid_name)
        && find_network(state, project, &name)?.is_some()
    {
        return Ok(name);
    }

    Ok(project.spec.default_network.as_ref().map_or(network::DEFAULT, Name::as_str).to_owned())
}

fn find_network(
    state: &Snapshot,
    project: &Object<Project>,
    name: &str,
) -> Result<Option<Object<Network>>> {
    object::get(state, Some(project.meta.uid), name)
}

/// Refuses too many mappings, and one that matches no NIC, which is probably misspelled.
fn check_mappings(request: &ImportRequest, nics: &[source::Nic]) -> Result<()> {
    if request.networks.len() > MAPPINGS_MAX {
        return Err(Error::invalid(
            "networks",
            format!("at most {MAPPINGS_MAX} networks are mapped"),
        ));
    }

    let used: Vec<&str> = nics.iter().filter_map(|nic| nic.network.as_deref()).collect();
    let mut named = request.networks.iter().filter_map(|mapping| mapping.from.as_deref());
    let Some(unknown) = named.find(|from| !used.contains(from)) else { return Ok(()) };
    let message = format!("the definition has no network \"{}\"", excerpt(unknown));
    Err(Error::invalid("networks", message).hint(format!("its networks are: {}", used.join(", "))))
}
