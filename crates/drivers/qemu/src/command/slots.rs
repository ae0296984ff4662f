//! The virtual hardware of a guest with hot-plug slots. Every device that can come or go has an
//! address that depends only on the guest's layout, and the same options whether it is present at
//! start or hot-plugged, so a migration target can reproduce the guest.
//!
//! | slot of the hot-plug bridge | device |
//! |---|---|
//! | 1 to 8 | NICs 0 to 7, by device index |
//! | 9 to 19 | virtio-blk disks 1 to 11; disk 0 is on the root bus |
//! | 20 and 21 | NICs 8 and 9 |
//! | 30 | the SCSI controller, with disks 12 to 63 |
//! | 31 | the cloud-init disk, so that guests enumerate it last |
//!
//! The spare `PCIe` root ports stay free for devices that need `PCIe`.

use novacron_driver::{Drive, HotplugSlots, Machine};
use novacron_model::compute::vm::layout::DIMM_SLOTS;
use novacron_model::{Bytes, Error, Result};
use novacron_network::Tap;
use serde_json::{Value, json};

use super::drives::BLK_DISKS;
use super::{Args, backend, tuning};
use crate::disk_io::DiskIo;
use crate::workarounds::Workarounds;

pub(crate) const BRIDGE: &str = "hotplug";
/// The bridge's slot on the root bus, below those of the root ports.
const BRIDGE_ADDRESS: &str = "0x1c";
const FIRST_NIC_SLOT: usize = 1;
const LAST_NIC_SLOT: usize = 8;
const EXTRA_NIC_SLOT: usize = 20;
const SCSI_SLOT: usize = 30;
const CIDATA_SLOT: usize = 31;
/// The bridge's 32-bit window, which has space for ten e1000e NICs.
const BRIDGE_WINDOW: Bytes = Bytes::mib(4);

/// The options of a hot-plugged device.
pub(crate) struct DeviceOptions {
    /// The block node, network or memory backend.
    pub backend: Value,
    pub device: Value,
}

impl Args {
    /// For a guest with hot-plug slots, adds the CPU and memory slots, the PCI bridge for disks and
    /// NICs, the SCSI controller and the balloon. Call it before adding disks and NICs, whose
    /// addresses depend on the slots.
    pub(super) fn hotplug_slots(&mut self, machine: &Machine) {
        let Some(slots) = &machine.slots else { return };
        self.slots = Some(slots.clone());
        self.index_disks_by_slot(&machine.drives, slots);
        self.cpu_and_memory_slots(machine, slots);

        // Without its own hot-plug controller the bridge uses ACPI, which is immediate.
        let bridge = json!({
            "driver": "pci-bridge", "id": BRIDGE, "addr": BRIDGE_ADDRESS, "chassis_nr": 1,
            "shpc": false, "mem-reserve": BRIDGE_WINDOW.0,
        });
        self.json("-device", bridge);

        // By default, the controller has a queue for each CPU that QEMU starts with. After a CPU
        // hot-plug, a migration target would get a different number, so it is set explicitly.
        let queues = slots.layout.boot_cpus;
        let mut scsi = json!({"driver": "virtio-scsi-pci", "id": "scsi", "num_queues": queues});
        put_on_bridge(&mut scsi, SCSI_SLOT);
        // I/O threads are assigned by disk number, and `BLK_DISKS` is that of the first SCSI disk.
        self.use_io_thread(BLK_DISKS, &mut scsi);
        self.json("-device", scsi);

        // Free page reporting returns the guest's free memory to the host. It is off with huge
        // pages, which would only return to the huge page pool, not to the host's general memory.
        let reporting = machine.tuning.is_none_or(|options| !options.huge_pages);
        let balloon = json!({
            "driver": "virtio-balloon-pci", "id": "balloon", "free-page-reporting": reporting,
        });
        self.json("-device", balloon);
    }

    /// Reorders the drives' I/O modes, because drives are numbered by their slots from here on.
    fn index_disks_by_slot(&mut self, drives: &[Drive], slots: &HotplugSlots) {
        let in_order = std::mem::take(&mut self.backends.disks);
        for (drive, io) in drives.iter().zip(in_order) {
            let slot = slots.layout.slot_of(&drive.serial).unwrap_or_default();
            let disks = &mut self.backends.disks;
            disks.resize(disks.len().max(slot + 1), DiskIo::default());
            disks[slot] = io;
        }
    }

    /// Adds the limits up to which CPUs and memory can be plugged, and the present memory modules.
    fn cpu_and_memory_slots(&mut self, machine: &Machine, slots: &HotplugSlots) {
        let HotplugSlots { cpus, max_cpus, max_memory, layout } = slots;
        let sockets =
            layout.numa_nodes.filter(|nodes| max_cpus.is_multiple_of(*nodes)).unwrap_or(1);

        // QEMU merges repeated `-smp` and `-m` options.
        self.option("-smp", format!("cpus={cpus},maxcpus={max_cpus},sockets={sockets},threads=1"));
        if *max_memory > machine.memory {
            self.option("-m", format!("slots={DIMM_SLOTS},maxmem={}k", max_memory.0 / 1024));
        }

        for (slot, size) in layout.dimms.iter().enumerate() {
            let dimm = dimm_options(machine, slot, *size);
            self.json("-object", dimm.backend);
            self.json("-device", dimm.device);
        }
    }

    /// The number of a drive in its block node's name and its address. Without slots, it is the
    /// drive's `index`.
    pub(super) fn disk_slot(&self, index: usize, drive: &Drive) -> Result<usize> {
        let Some(slots) = &self.slots else { return Ok(index) };
        let missing = || Error::internal(format!("disk \"{}\" has no slot", drive.serial));
        slots.layout.slot_of(&drive.serial).ok_or_else(missing)
    }

    /// Sets the driver and the address of a virtio disk.
    pub(super) fn place_disk(&self, slot: usize, device: &mut Value) {
        if slot >= BLK_DISKS {
            device["driver"] = json!("scsi-hd");
            device["bus"] = json!("scsi.0");
            device["scsi-id"] = json!(slot);
            device["lun"] = json!(0);
            return;
        }

        device["driver"] = json!("virtio-blk-pci");
        // The default is the CPU count at start, which differs on a migration target.
        let queues = self.slots.as_ref().map_or(1, |slots| slots.layout.boot_cpus);
        device["num-queues"] = json!(queues);
        if slot > 0 {
            put_on_bridge(device, LAST_NIC_SLOT + slot);
        }
    }

    pub(super) fn place_nic(&self, index: usize, device_index: usize, device: &mut Value) {
        if self.slots.is_some() {
            device["id"] = json!(nic_id(index));
            let slot = match device_index.checked_sub(LAST_NIC_SLOT) {
                None => FIRST_NIC_SLOT + device_index,
                Some(extra) => EXTRA_NIC_SLOT + extra,
            };
            put_on_bridge(device, slot);
        }
    }

    /// The JSON value of the last `option` with this name.
    fn last_json(&self, option: &str) -> Value {
        let pair = self.items.windows(2).rfind(|pair| pair[0] == option);
        pair.and_then(|pair| serde_json::from_str(pair[1].to_str()?).ok()).unwrap_or_default()
    }

    /// Empty arguments that describe devices as the command line of `machine` does.
    fn for_hotplug(machine: &Machine) -> Self {
        Self {
            slots: machine.slots.clone(),
            io_threads: tuning::io_threads(machine),
            ..Self::default()
        }
    }
}

pub(super) fn place_cidata(device: &mut Value) {
    device["num-queues"] = json!(1);
    put_on_bridge(device, CIDATA_SLOT);
}

fn put_on_bridge(device: &mut Value, slot: usize) {
    device["bus"] = json!(BRIDGE);
    device["addr"] = json!(format!("{slot:#x}"));
}

pub(crate) fn nic_id(index: usize) -> String {
    format!("nic{index}")
}

/// The ids of a memory module and of its backend.
pub(crate) fn dimm_ids(slot: usize) -> (String, String) {
    (format!("dimm{slot}"), format!("dimm{slot}-memory"))
}

/// A memory module, bound to the same host cells as the boot memory.
pub(crate) fn dimm_options(machine: &Machine, slot: usize, size: Bytes) -> DeviceOptions {
    let (id, memory) = dimm_ids(slot);
    let mut options = match &machine.cells[..] {
        [only] => backend(&memory, only),
        _ => json!({"qom-type": "memory-backend-ram", "id": memory}),
    };
    options["size"] = json!(size.0);

    let device = json!({"driver": "pc-dimm", "id": id, "memdev": memory, "slot": slot});
    DeviceOptions { backend: tuning::page_size(machine, options), device }
}

pub(crate) fn disk_options(
    machine: &Machine,
    drive: &Drive,
    workarounds: Workarounds,
) -> Result<DeviceOptions> {
    let mut args = Args::for_hotplug(machine);
    let slot = args.disk_slot(0, drive)?;
    let io = DiskIo::for_drive(drive, machine.tuning.as_ref()).with_workarounds(drive, workarounds);
    args.backends.disks = vec![io; slot + 1];
    args.drive(slot, drive)?;

    let mut device = args.last_json("-device");
    // A drive that was there at start may have the same place in the boot order.
    if let Some(options) = device.as_object_mut() {
        options.remove("bootindex");
    }
    Ok(DeviceOptions { backend: args.last_json("-blockdev"), device })
}

pub(crate) fn nic_options(
    machine: &Machine,
    index: usize,
    tap: Option<&Tap>,
) -> Result<DeviceOptions> {
    let mut args = Args::for_hotplug(machine);
    args.nic(index, &machine.nics[index], tap)?;
    Ok(DeviceOptions { backend: args.last_json("-netdev"), device: args.last_json("-device") })
}
