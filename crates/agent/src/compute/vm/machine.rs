//! Builds the `Machine` that a driver runs from a VM's objects. All references are resolved here,
//! so the driver has nothing left to decide.

use std::path::PathBuf;

use novacron_driver::{Boot, CdromDrive, Drive, Forward, NicPort, PRIVILEGED_PORTS};
use novacron_driver::{HotplugSlots, Machine, TestBoot};
use novacron_model::compute::bulk_import::ImportBoot;
use novacron_model::compute::host_device;
use novacron_model::compute::vm::{
    Cdrom, Cpu, Disk, Hardware, MigrationStep, Nic, PortForward, Runtime, VmSpec,
};
use novacron_model::compute::vm::{DiskBus, NicModel};
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::image::ImageKind;
use novacron_model::{Error, Image, Name, Network, Object, Result, Vm, Volume, network};
use novacron_store::{Key, ReadExt, Snapshot, object};

use super::view::{Disks, Unready};
use super::{guest_network, storage_migration};
use crate::compute::affinity;
use crate::config::CidataRequest;
use crate::node::{Node, project_of};
use crate::storage::image::replicate;
use crate::storage::volume::backing;
use crate::storage::volume_move::check_settled;
use crate::storage::{replica, volume_clone};

/// Linux reserves 64 MiB for 32-bit DMA if memory can appear above 4 GiB. Virtual devices do not
/// use it, so a directly booted kernel is configured to reserve 4 MiB.
const SMALL_BOUNCE_BUFFER: &str = "swiotlb=2048";
/// The length of a virtio or ATA disk's serial number.
const SERIAL_LENGTH_MAX: usize = 20;

/// The disks of a VM that are not ready here, in their order.
pub(crate) fn unready(node: &Node, state: &Snapshot, key: &Key, vm: &Object<Vm>) -> Vec<Unready> {
    let mut unready = Vec::new();
    for disk in &vm.spec.disks {
        let disk_state = match volume_of(state, key, disk) {
            Err(error) => Disks::Failed(error.message),
            Ok(volume) => readiness(node, state, key, vm, &volume),
        };
        if disk_state != Disks::Ready {
            unready.push(Unready { disk: disk.name.clone(), state: disk_state });
        }
    }
    unready
}

/// The replicated disks that the target of a migration does not have yet. For a running guest the
/// node must be a second primary.
pub(crate) fn unready_copies(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
) -> Vec<Unready> {
    let is_live = vm.status.migration.as_ref().is_some_and(|migration| !migration.still);
    let unready = |disk: &Disk| {
        let volume = match find_volume(state, key, disk) {
            Ok(volume) => volume?,
            Err(error) => {
                return Some(Unready {
                    disk: disk.name.clone(),
                    state: Disks::Failed(error.message),
                });
            }
        };
        let (_, replica_set) = volume.status.replication()?;
        let reason = replica::readiness::blocker(node, &volume)?;

        // Without a guest, a current copy is enough.
        if !is_live && replica_set.contains(&node.config.node) {
            return None;
        }
        Some(Unready { disk: disk.name.clone(), state: Disks::Waiting(reason) })
    };
    vm.spec.disks.iter().filter_map(unready).collect()
}

/// Whether a migration waits for a current copy of a replicated disk on its target.
pub(crate) fn awaits_copy(state: &Snapshot, key: &Key, vm: &Object<Vm>) -> bool {
    let migration = vm.status.migration.as_ref();
    let preparing = migration.filter(|migration| migration.step == MigrationStep::Prepare);
    let Some(migration) = preparing else { return false };
    let volumes =
        vm.spec.disks.iter().filter_map(|disk| find_volume(state, key, disk).for_display());
    volumes.filter_map(|volume| volume.status.replica_set).any(|set| !set.contains(&migration.to))
}

/// The readiness entry for a drive or VM whose image is not on this node.
pub(crate) fn without_image(vm: &Object<Vm>, missing: replicate::Missing) -> Result<Unready> {
    let disk = missing.drive.map_or_else(|| Name::new(vm.name()), Ok)?;
    Ok(Unready { disk, state: Disks::Waiting(missing.reason) })
}

/// Whether the VM's guest can open a volume on this node, or else the first reason against it.
fn readiness(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
    volume: &Object<Volume>,
) -> Disks {
    let name = volume.name();
    let status = &volume.status;

    if status.attachment.as_ref().is_none_or(|attachment| attachment.vm_uid != vm.meta.uid) {
        return Disks::Failed(format!("volume \"{name}\" is not attached to this VM"));
    }
    if let Some(reason) = replica::readiness::blocker(node, volume) {
        return Disks::Waiting(reason);
    }

    // After a restore of the cluster's state, the volume's recorded location may be outdated, so
    // its data is searched for.
    if let Some(error) = status.search_error() {
        return Disks::Failed(format!("volume \"{name}\": {error}"));
    }
    if status.is_being_searched() {
        return Disks::Waiting(format!("looking for volume \"{name}\" after a state restore"));
    }

    if let Some(archive) = status.blocking_archive() {
        let reason = format!("volume \"{name}\" must be recalled from the archive");
        // A volume that was archived with this VM stays `Archived` until the VM's start recalls it.
        // Any other is only waited for, because attaching it has already started its recall.
        let is_own = archive.vm_uid == Some(vm.meta.uid);
        return if is_own { Disks::Archived(reason) } else { Disks::Waiting(reason) };
    }

    let Some(data) = &status.data else {
        // The volume has not been created yet. A missing base image only improves the message, so a
        // failure to look for one is ignored.
        let missing = replicate::missing_base(node, state, key, &volume.spec).skip_undecodable();
        let waiting = || format!("waiting for volume \"{name}\"");
        return Disks::Waiting(missing.map_or_else(waiting, |missing| missing.reason));
    };
    if let Some(error) = &data.error {
        return Disks::Failed(format!("volume \"{name}\": {error}"));
    }
    // Shared pools need no exception: their volumes are reassigned to the node of their VM.
    if status.location.as_ref().is_none_or(|location| location.node != node.config.node) {
        return Disks::Failed(format!("volume \"{name}\" is stored on another node"));
    }

    // A guest must not write while a restore, a move or a clone depends on the volume's content.
    // Instant and read-only restores are exempt: they serve the backup to the guest, which reads
    // from it what the volume lacks.
    if status.unfinished_restore().is_some() && status.served_restore().is_none() {
        return Disks::Waiting(format!("volume \"{name}\" is being restored from a backup"));
    }
    if let Err(error) = check_settled(volume) {
        return Disks::Waiting(error.message);
    }
    match volume_clone::in_progress(state, volume) {
        Ok(None) => Disks::Ready,
        Ok(Some(copy)) => {
            Disks::Waiting(format!("volume \"{name}\" is being copied into \"{copy}\""))
        }
        Err(error) => Disks::Waiting(error.message),
    }
}

pub(crate) fn volume_of(state: &Snapshot, key: &Key, disk: &Disk) -> Result<Object<Volume>> {
    let volume = disk.volume.as_ref();
    let volume =
        volume.ok_or_else(|| Error::internal(format!("disk \"{}\" has no volume", disk.name)))?;
    object::expect::<Volume>(state, Some(project_of(key)?), volume.as_str())
}

/// Like [`volume_of`], but a missing volume is no error.
pub(crate) fn find_volume(
    state: &Snapshot,
    key: &Key,
    disk: &Disk,
) -> Result<Option<Object<Volume>>> {
    let Some(name) = &disk.volume else { return Ok(None) };
    object::get(state, Some(project_of(key)?), name.as_str())
}

/// The volumes of a VM's disks, in their order.
pub(crate) fn volumes(state: &Snapshot, key: &Key, disks: &[Disk]) -> Result<Vec<Object<Volume>>> {
    disks.iter().map(|disk| volume_of(state, key, disk)).collect()
}

/// The CPU that a guest has, or is about to be started with.
pub(super) fn cpu(runtime: &Runtime) -> Option<Cpu> {
    runtime.hardware.as_ref()?.cpu.clone()
}

/// Builds the machine of a VM whose disks are ready. The caller sets the CPU model from the guest's
/// runtime.
pub(crate) async fn build(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
    paused: bool,
) -> Result<Machine> {
    Ok(Machine {
        boot: boot(node, state, key, vm).await?,
        drives: drives(node, state, key, vm, &vm.spec.disks).await?,
        cdroms: cdroms(node, state, key, vm).await?,
        cidata: cidata(node, state, key, vm).await?,
        container: Box::pin(super::container::build(node, state, key, vm)).await?,
        generation_id: super::generation_id::current(state, key, vm)?,
        paused,
        ..without_storage(node, state, key, vm)?
    })
}

/// The part of a machine that does not depend on files. [`build`] adds the drives and the boot
/// source, and its callers add what belongs to one start, such as the CPU model and hot-plug slots.
pub(super) fn without_storage(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
) -> Result<Machine> {
    let placement = vm.status.placement.clone().unwrap_or_default();
    Ok(Machine {
        uid: vm.meta.uid,
        name: vm.meta.name.clone(),
        epoch: placement.epoch,
        cpus: vm.spec.cpus,
        cpu: None,
        platform: None,
        tuning: vm.spec.tuning,
        huge_pages: placement.huge_pages,
        devices: host_device::still_requested(&placement.devices, &vm.spec.devices),
        memory: vm.spec.memory,
        cells: affinity::cells(&node.config.host.cells, vm),
        affinity: affinity::for_new_guest(node, state, vm),
        boot: Boot::Firmware,
        drives: Vec::new(),
        cdroms: Vec::new(),
        cidata: None,
        container: None,
        nics: nics(state, key, vm, vm.spec.nics.as_deref().unwrap_or_default())?,
        preset: vm.spec.preset,
        firmware: vm.spec.firmware,
        tpm: vm.spec.tpm,
        paused: false,
        incoming: false,
        smbios_uuid: vm.spec.smbios_uuid,
        slots: None,
        test_boot: None,
        uefi_loader: None,
        enroll_certificates: vm.spec.enroll_certificates,
        generation_id: None,
        hardware_version: vm.spec.hardware_version,
    })
}

/// Restricts the machine of a VM that an import plan controls. It fails while the plan forbids a
/// start. A boot test gets throwaway overlays on its disks, no network and no host devices.
pub(super) fn for_import(
    mut machine: Machine,
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
) -> Result<Machine> {
    let Some(lock) = &vm.status.import else { return Ok(machine) };

    match lock.boot {
        ImportBoot::Normal => return Ok(machine),
        ImportBoot::Never => {
            let name = vm.name();
            let plan = &lock.plan;
            return Err(Error::conflict(format!("VM \"{name}\" is being imported by \"{plan}\"")));
        }
        ImportBoot::Test => {}
        // Before its conversion, the guest may lack virtio drivers.
        ImportBoot::TestUnconverted => {
            machine.drives.iter_mut().for_each(|drive| drive.bus = DiskBus::Sata);
            machine.nics.iter_mut().for_each(|nic| nic.model = NicModel::E1000e);
        }
    }

    // The source may still run with the same addresses, so a test is on no network.
    for nic in &mut machine.nics {
        nic.bridge = None;
        nic.namespace = None;
        nic.forwards = Vec::new();
    }

    let disk_sizes =
        volumes(state, key, &vm.spec.disks)?.iter().map(|volume| volume.spec.size).collect();
    Ok(Machine { test_boot: Some(TestBoot { disk_sizes }), devices: Vec::new(), ..machine })
}

/// Adds the hot-plug slot layout that is recorded in `hardware` to a machine, and sets the
/// machine's size, NUMA nodes (`cells`) and kernel command line to match. Without a layout, it
/// changes nothing.
pub(super) fn with_slots(mut machine: Machine, hardware: Option<&Hardware>) -> Machine {
    let Some(hardware) = hardware else { return machine };
    let Some(layout) = hardware.layout.clone() else { return machine };

    // The machine keeps the size that the guest booted with. What was hot-plugged since is in
    // `slots`.
    machine.cpus = layout.boot_cpus;
    machine.memory = layout.boot_memory;
    if let [only] = &mut machine.cells[..] {
        only.cpus = layout.boot_cpus;
        only.memory = layout.boot_memory;
    }
    // A guest keeps its NUMA nodes even where they are not bound to the host's cells.
    if let Some(count) = layout.numa_nodes
        && machine.cells.len() < 2
    {
        machine.cells = affinity::unbound_cells(count, layout.boot_cpus, layout.boot_memory);
    }

    let mut max_cpus = machine.cpus;
    let mut max_memory = machine.memory;
    // A guest with several NUMA nodes has a fixed size: it cannot hot-plug CPUs or memory.
    if !layout.fixed_size {
        max_cpus = hardware.max_cpus.unwrap_or(max_cpus);
        max_memory = hardware.max_memory.unwrap_or(max_memory);
    }
    if let Boot::Kernel { cmdline, .. } = &mut machine.boot
        && max_memory > machine.memory
    {
        // Linux reserves 64 MiB for 32-bit DMA if memory can appear above 4 GiB. Virtual devices do
        // not use that buffer, so this option shrinks it. The option goes first, so that the
        // image's own setting overrides it.
        *cmdline = format!("{SMALL_BOUNCE_BUFFER} {cmdline}");
    }

    machine.slots = Some(HotplugSlots { cpus: hardware.cpus, max_cpus, max_memory, layout });
    machine
}

/// A drive's place in the boot order, from 1: those that the spec names, then disks, then CD-ROMs.
fn boot_index(spec: &VmSpec, name: &str) -> u32 {
    let disks = spec.disks.iter().map(|disk| disk.name.as_str());
    let all = disks.chain(spec.cdroms.iter().map(|cdrom| cdrom.name.as_str()));
    let rest = all.filter(|drive| !spec.boot.iter().any(|named| named == drive));
    let mut order = spec.boot.iter().map(String::as_str).chain(rest);
    let position = order.position(|item| item == name).unwrap_or(spec.disks.len());
    u32::try_from(position + 1).unwrap_or(u32::MAX)
}

async fn cdroms(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
) -> Result<Vec<CdromDrive>> {
    let mut drives = Vec::with_capacity(vm.spec.cdroms.len());
    for drive in &vm.spec.cdroms {
        drives.push(cdrom(node, state, key, &vm.spec, drive).await?);
    }
    Ok(drives)
}

pub(super) async fn cdrom(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    spec: &VmSpec,
    cdrom: &Cdrom,
) -> Result<CdromDrive> {
    let medium = match &cdrom.image {
        Some(name) => Some(iso(node, state, key, name.as_str()).await?),
        None => None,
    };
    let name = cdrom.name.as_str();
    Ok(CdromDrive { name: name.to_owned(), medium, boot_index: boot_index(spec, name) })
}

async fn iso(node: &Node, state: &Snapshot, key: &Key, name: &str) -> Result<PathBuf> {
    let image = object::expect::<Image>(state, Some(project_of(key)?), name)?;
    let pool = node.pool(state, image.spec.pool.as_str()).await?;
    let files = pool.require_images()?.image(image.meta.uid).await?;
    files.iso.ok_or_else(|| Error::conflict(format!("image \"{name}\" is not an ISO image")))
}

/// The drives for the given disks of a VM, in order.
pub(crate) async fn drives(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
    disks: &[Disk],
) -> Result<Vec<Drive>> {
    let mut drives = Vec::with_capacity(disks.len());
    for disk in disks {
        drives.push(drive(node, state, key, vm, disk).await?);
    }
    Ok(drives)
}

/// Resolves a disk to its file or device on this node, with its backing image and its encryption
/// key. For a volume that reads from a backup, it starts the backup's NBD server. Fails while a
/// move may be about to change the volume's pool.
pub(super) async fn drive(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
    disk: &Disk,
) -> Result<Drive> {
    let mut volume = volume_of(state, key, disk)?;
    check_settled(&volume)?;

    // The target of a migration may keep the volume in another pool than the spec names.
    volume.spec.pool = storage_migration::pool_here(node, vm, &volume);
    let pool = node.pool(state, volume.spec.pool.as_str()).await?;

    let format = volume.spec.format;
    let backing = match backing(node, state, key, &volume.spec).await? {
        Some(image) => Some((DiskSource::File(image.path), image.format)),
        // An instant restore or an attached backup has the backup as its backing image.
        None => crate::backup::served::backing(node, key, &volume).await?,
    };
    let stored_pool = object::get::<novacron_model::Pool>(state, None, volume.spec.pool.as_str())?;
    let shared = stored_pool.is_some_and(|pool| pool.spec.shared);

    Ok(Drive {
        serial: disk.name.as_str().chars().take(SERIAL_LENGTH_MAX).collect(),
        bus: disk.bus.unwrap_or_else(|| vm.spec.preset.disk_bus()),
        boot_index: boot_index(&vm.spec, disk.name.as_str()),
        source: pool.volumes().source(volume.meta.uid, format).await?,
        format,
        backing,
        key: crate::storage::volume_key::open(node, key, &volume).await?,
        read_only: volume.status.is_read_only(),
        limits: volume.spec.limits.unwrap_or_default(),
        shared,
    })
}

pub(super) async fn disk_source(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    disk: &Disk,
) -> Result<DiskSource> {
    let volume = volume_of(state, key, disk)?;
    let pool = node.pool(state, volume.spec.pool.as_str()).await?;
    pool.volumes().source(volume.meta.uid, volume.spec.format).await
}

/// Whether the VM boots through its firmware, or the kernel of its image.
pub(crate) async fn boot(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
) -> Result<Boot> {
    let Some(name) = &vm.spec.image else { return Ok(Boot::Firmware) };
    let Some(image) = object::get::<Image>(state, Some(project_of(key)?), name.as_str())? else {
        // A disk's image may be gone once its volume no longer needs it.
        return Ok(Boot::Firmware);
    };
    if image.status.content.as_ref().is_none_or(|content| content.kind != ImageKind::Bundle) {
        return Ok(Boot::Firmware);
    }

    let pool = node.pool(state, image.spec.pool.as_str()).await?;
    Ok(pool.require_images()?.image(image.meta.uid).await?.boot)
}

/// Writes the VM's cloud-init disk and returns its path; `None` if the VM does not use cloud-init.
async fn cidata(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
) -> Result<Option<PathBuf>> {
    let Some(mut cloud_init) = vm.spec.cloud_init.clone() else { return Ok(None) };

    // The default enables DHCP on the first NIC and on those of managed networks. Another network
    // may have no DHCP server, and the boot would wait for one.
    if cloud_init.network_config.is_none() {
        let specs = vm.spec.nics.as_deref().unwrap_or_default();
        let project = Some(project_of(key)?);
        let is_managed = |index: usize| {
            let name = specs[index].network.as_ref().map_or(network::DEFAULT, Name::as_str);
            // No read error is lost: `nics` has read the same network before this closure runs.
            let found = object::get::<Network>(state, project, name).skip_undecodable();
            found.is_some_and(|network| network.spec.subnet.is_some())
        };
        cloud_init.network_config =
            guest_network::config(&nics(state, key, vm, specs)?, specs, is_managed);
    }

    let password = match &cloud_init.password {
        Some(secret) => Some(node.config.secrets.open(key, secret).await?),
        None => None,
    };

    let uid = vm.meta.uid;
    let name = vm.meta.name.clone();
    // cloud-init recognizes a first boot by a new instance ID. The ID is the guest's system UUID,
    // which never changes.
    let instance_id = vm.spec.smbios_uuid.unwrap_or(uid);
    let reapplies_network = vm.spec.nics.iter().flatten().any(|nic| nic.ip_config.is_some());
    let request = CidataRequest { uid, instance_id, name, cloud_init, password, reapplies_network };
    node.config.cidata.build(&request).await.map(Some)
}

/// Resolves NICs, from the VM's spec or its live guest, to ports with their bridges.
pub(super) fn nics(
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
    nics: &[Nic],
) -> Result<Vec<NicPort>> {
    let port = |(index, nic): (usize, &Nic)| {
        let name = nic.network.as_ref().map_or(network::DEFAULT, Name::as_str);
        let network = object::expect::<Network>(state, Some(project_of(key)?), name)?;
        let namespace = network.spec.has_ports().then_some(network.meta.uid);
        Ok(NicPort {
            mac: nic.mac_address(vm.meta.uid, index).octets(),
            device_index: nic.device_index,
            model: nic.model.unwrap_or_else(|| vm.spec.preset.nic_model()),
            pci_slot: nic.pci_slot,
            bridge: network.spec.host_link().filter(|_| namespace.is_none()),
            namespace,
            // A NIC's port has its forwards.
            forwards: if namespace.is_some() { Vec::new() } else { forwards(&nic.ports) },
        })
    };
    nics.iter().enumerate().map(port).collect()
}

pub(super) fn forwards(ports: &[PortForward]) -> Vec<Forward> {
    let forward = |port: &PortForward| Forward {
        address: port.address,
        host: port.host,
        guest: port.guest,
        protocol: port.protocol,
    };
    ports.iter().map(forward).collect()
}

/// Keeps only the forwards of privileged host ports, which an incoming guest gets at once. The
/// others are added once this node owns the VM.
pub(super) fn keep_early_ports(nic: &mut Nic) {
    nic.ports.retain(|port| PRIVILEGED_PORTS.contains(&port.host));
}

#[cfg(test)]
mod tests {
    use novacron_model::network::addressing::mac;
    use uuid::Uuid;

    use super::*;

    #[test]
    fn drives_boot_in_spec_order_by_default() {
        let spec = |boot: &[&str]| -> VmSpec {
            serde_json::from_value(serde_json::json!({
                "disks": [{"name": "root"}, {"name": "data"}], "cdroms": [{"name": "cd"}],
                "boot": boot,
            }))
            .unwrap()
        };
        let order =
            |boot: &[&str]| ["root", "data", "cd"].map(|name| boot_index(&spec(boot), name));
        assert_eq!(order(&[]), [1, 2, 3]);
        assert_eq!(order(&["cd"]), [2, 3, 1]);
        assert_eq!(order(&["data", "cd"]), [3, 1, 2]);
    }

    #[test]
    fn macs_are_local_unicast_and_differ() {
        let uid = Uuid::from_u128(0x0195_0000_0000_7000_8000_1234_5678_9aff);
        let macs: Vec<[u8; 6]> = (0..8).map(|index| mac(uid, index)).collect();
        for mac in &macs {
            assert_eq!(mac[0] & 0b11, 0b10, "locally administered, not multicast");
        }
        let distinct: std::collections::BTreeSet<_> = macs.iter().collect();
        assert_eq!(distinct.len(), macs.len());
        assert_eq!(mac(uid, 0), mac(uid, 0));
    }
}
