//! The slot layout of a guest that supports CPU, memory and NIC hot-plug, and the steps that resize
//! it.
//!
//! A migration target must have every device at the source's address, so addresses are chosen here
//! and recorded in the runtime status before the hypervisor is asked. Guests of VMs without
//! `max_cpus` and `max_memory` have no layout.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::hardware::Hardware;
use super::live::{LiveChange, same_nic};
use super::{Disk, Nic, VmSpec};
use crate::units::Bytes;

/// Memory is hot-plugged in multiples of Linux's memory block size.
pub const MEMORY_STEP: Bytes = Bytes::mib(128);
/// The number of slots for hot-plugged memory.
pub const DIMM_SLOTS: usize = 16;
/// The largest default for `max_cpus`. More vCPUs need interrupt remapping.
const DEFAULT_CPUS_MAX: u32 = 255;
/// The largest default for `max_memory`; it fits the 39 address bits of desktop CPUs.
const DEFAULT_MEMORY_MAX: Bytes = Bytes::gib(256);

/// The `device` of a refused change of the CPU count. No disk can have such a name.
pub const CPUS: &str = "CPUs";
/// The same for the memory size.
pub const MEMORY: &str = "RAM";
/// The same for the number of NICs.
pub const NICS: &str = "NICs";
/// The same for host devices.
pub const HOST_DEVICES: &str = "host devices";
/// The same for CPUs and memory together, which drivers without hot-plug change in one step.
pub const SIZE: &str = "CPUs and RAM";

/// Where the hot-pluggable devices of a running guest are.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[schema(as = HardwareLayout)]
pub struct Layout {
    /// The CPU count at boot, which fixes the number of queues of each device.
    pub boot_cpus: u32,
    /// The memory size at boot. It cannot be unplugged.
    pub boot_memory: Bytes,
    /// The guest has several NUMA nodes, so its CPUs and memory cannot change.
    #[serde(default)]
    pub fixed_size: bool,
    /// The number of those nodes. Each is a socket if they divide the CPUs evenly. Absent before
    /// hardware version 2.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub numa_nodes: Option<u32>,
    /// The sizes of the hot-plugged memory modules, by slot.
    #[serde(default)]
    pub dimms: Vec<Bytes>,
    /// The slot of each disk, including one that is being attached.
    #[serde(default)]
    pub disks: Vec<DiskSlot>,
    /// `CPUs`, `RAM`, `NICs` or `host devices` while a change to them was started and is not known
    /// to be complete.
    #[serde(default)]
    pub changing: Vec<String>,
}

/// The address of a disk.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DiskSlot {
    /// The disk's name in the VM.
    pub disk: String,
    /// Slot 0 is not hot-pluggable. Virtio disks from slot 12 on are on the SCSI controller.
    pub slot: usize,
}

impl Layout {
    /// The layout of a guest that starts now, if its VM supports hot-plug.
    pub fn at_boot(spec: &VmSpec, fixed_size: bool) -> Option<Self> {
        let slot = |(slot, disk): (usize, &Disk)| DiskSlot { disk: disk.name.to_string(), slot };
        spec.supports_hotplug().then(|| Self {
            boot_cpus: spec.cpus,
            boot_memory: spec.memory,
            fixed_size,
            disks: spec.disks.iter().enumerate().map(slot).collect(),
            ..Self::default()
        })
    }

    pub fn slot_of(&self, disk: &str) -> Option<usize> {
        self.disks.iter().find(|taken| taken.disk == disk).map(|taken| taken.slot)
    }

    /// Gives a disk the first free hot-pluggable slot, unless it has one.
    pub fn reserve_slot(&mut self, disk: &str) {
        if self.slot_of(disk).is_some() {
            return;
        }
        let mut slot = 1;
        while self.disks.iter().any(|taken| taken.slot == slot) {
            slot += 1;
        }
        self.disks.push(DiskSlot { disk: disk.to_owned(), slot });
    }

    pub fn release_slot(&mut self, disk: &str) {
        self.disks.retain(|taken| taken.disk != disk);
    }

    /// Records that a change is about to be made.
    pub fn start_change(&mut self, change: &LiveChange) {
        match change {
            LiveChange::Attach(disk) => self.reserve_slot(disk.name.as_str()),
            LiveChange::Cpus(_)
            | LiveChange::Memory(_)
            | LiveChange::Nics(_)
            | LiveChange::HostDevices(_) => {
                if !self.changing.contains(&change.device()) {
                    self.changing.push(change.device());
                }
            }
            LiveChange::Detach(_)
            | LiveChange::Size { .. }
            | LiveChange::Medium(_)
            | LiveChange::Ports { .. }
            | LiveChange::Link { .. }
            | LiveChange::PortSettings { .. } => {}
        }
    }

    /// Records a completed change.
    pub(super) fn complete(&mut self, change: &LiveChange) {
        self.changing.retain(|device| *device != change.device());
        match change {
            LiveChange::Attach(disk) => self.reserve_slot(disk.name.as_str()),
            LiveChange::Detach(disk) => self.release_slot(disk.name.as_str()),
            LiveChange::Memory(dimms) => self.dimms.clone_from(dimms),
            _ => {}
        }
    }

    /// The boot memory and all modules.
    pub fn memory(&self) -> Bytes {
        Bytes(self.boot_memory.0 + self.dimms.iter().map(|dimm| dimm.0).sum::<u64>())
    }
}

impl VmSpec {
    /// Whether guests of this VM start with a [`Layout`].
    pub fn supports_hotplug(&self) -> bool {
        self.max_cpus.is_some() || self.max_memory.is_some()
    }

    /// Four times the CPU count, and at least 8.
    pub fn default_max_cpus(&self) -> u32 {
        self.cpus.saturating_mul(4).clamp(8, DEFAULT_CPUS_MAX).max(self.cpus)
    }

    /// Four times the memory size, and at least 16 GiB.
    pub fn default_max_memory(&self) -> Bytes {
        let wanted = Bytes(self.memory.0.saturating_mul(4));
        wanted.clamp(Bytes::gib(16), DEFAULT_MEMORY_MAX).max(self.memory)
    }
}

impl Hardware {
    /// Whether the guest may have more or fewer CPUs, memory or NICs than recorded.
    pub fn is_changing(&self) -> bool {
        self.layout.as_ref().is_some_and(|layout| !layout.changing.is_empty())
    }

    /// The next step towards the wanted CPUs, memory and NICs, one for each. Devices are removed
    /// one at a time, so the record is exact if the guest refuses one. A change that was
    /// interrupted and is no longer wanted is undone.
    pub(super) fn resize_steps(&self, wanted: &Self) -> Vec<LiveChange> {
        let Some(layout) = &self.layout else { return Vec::new() };
        let was_interrupted =
            |device: &str| layout.changing.iter().any(|changing| changing == device);

        let cpus =
            self.next_cpus(wanted.cpus).or_else(|| was_interrupted(CPUS).then_some(self.cpus));
        let dimms = self.next_dimms(wanted.memory);
        let dimms = dimms.or_else(|| was_interrupted(MEMORY).then(|| layout.dimms.clone()));

        let common_nics_match =
            self.nics.iter().zip(&wanted.nics).all(|(old, new)| same_nic(old, new));
        // The root port of a NIC with a slot cannot come or go.
        let is_pluggable = |nic: Option<&Nic>| nic.is_some_and(|nic| nic.pci_slot.is_none());
        let nics = match self.nics.len() {
            count if common_nics_match && is_pluggable(wanted.nics.get(count)) => {
                Some([&self.nics[..], &wanted.nics[count..=count]].concat())
            }
            count
                if common_nics_match
                    && count > wanted.nics.len()
                    && is_pluggable(self.nics.last()) =>
            {
                Some(self.nics[..count - 1].to_vec())
            }
            _ => was_interrupted(NICS).then(|| self.nics.clone()),
        };

        let devices = (self.devices != wanted.devices || was_interrupted(HOST_DEVICES))
            .then(|| LiveChange::HostDevices(wanted.devices.clone()));

        let steps = [
            cpus.map(LiveChange::Cpus),
            dimms.map(LiveChange::Memory),
            nics.map(LiveChange::Nics),
            devices,
        ];
        steps.into_iter().flatten().collect()
    }

    fn next_cpus(&self, wanted: u32) -> Option<u32> {
        let possible = wanted != self.cpus && self.cpus_obstacle(wanted).is_none();
        possible.then(|| wanted.max(self.cpus.saturating_sub(1)))
    }

    /// Adds one module, or removes the newest.
    fn next_dimms(&self, wanted: Bytes) -> Option<Vec<Bytes>> {
        if wanted == self.memory || self.memory_obstacle(wanted).is_some() {
            return None;
        }
        let mut dimms = self.layout.as_ref()?.dimms.clone();
        if wanted > self.memory {
            dimms.push(Bytes(wanted.0 - self.memory.0));
        } else {
            dimms.pop();
        }
        Some(dimms)
    }

    /// Why a guest with a layout cannot get this CPU count while it runs.
    pub(super) fn cpus_obstacle(&self, wanted: u32) -> Option<String> {
        let layout = self.layout.as_ref()?;
        let max = self.max_cpus.unwrap_or(self.cpus);
        if layout.fixed_size {
            return Some(SEVERAL_NODES.to_owned());
        }
        (wanted > max).then(|| format!("the guest was started with max_cpus {max}"))
    }

    /// Why a guest with a layout cannot get this memory size while it runs.
    pub(super) fn memory_obstacle(&self, wanted: Bytes) -> Option<String> {
        let layout = self.layout.as_ref()?;
        let max = self.max_memory.unwrap_or(self.memory);
        let boot = layout.boot_memory;

        Some(if layout.fixed_size {
            SEVERAL_NODES.to_owned()
        } else if wanted > max {
            format!("the guest was started with max_memory {max}")
        } else if wanted < boot {
            format!("memory shrinks only to its boot size, {boot}")
        } else if !(wanted.0 - boot.0).is_multiple_of(MEMORY_STEP.0) {
            format!("memory changes in steps of {MEMORY_STEP} from its boot size, {boot}")
        } else if wanted > self.memory && layout.dimms.len() >= DIMM_SLOTS {
            format!("all {DIMM_SLOTS} memory slots are in use")
        } else {
            return None;
        })
    }
}

const SEVERAL_NODES: &str = "the guest has several NUMA nodes";

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    fn wanted(mut json: Value) -> VmSpec {
        (json["max_cpus"], json["max_memory"]) = (json!(8), json!(Bytes::gib(8)));
        serde_json::from_value(json).unwrap()
    }

    fn booted(json: Value) -> Hardware {
        let spec = wanted(json);
        Hardware { layout: Layout::at_boot(&spec, false), ..spec.hardware() }
    }

    fn converge(guest: &mut Hardware, json: Value) -> Vec<LiveChange> {
        let (wanted, mut steps) = (wanted(json).hardware(), Vec::new());
        while let Some(change) = guest.live_changes(&wanted).into_iter().next() {
            guest.apply_change(&change);
            steps.push(change);
            assert!(steps.len() < 10, "{steps:?} do not converge");
        }
        steps
    }

    #[test]
    fn cpus_are_added_at_once_and_removed_one_by_one() {
        let mut guest = booted(json!({"cpus": 2}));
        assert_eq!(converge(&mut guest, json!({"cpus": 4})), [LiveChange::Cpus(4)]);
        assert_eq!(converge(&mut guest, json!({"cpus": 1})), [3, 2, 1].map(LiveChange::Cpus));
        assert_eq!(converge(&mut guest, json!({"cpus": 9})), []);
    }

    #[test]
    fn memory_shrinks_by_whole_modules_down_to_its_boot_size() {
        let mut guest = booted(json!({}));
        let mut resize = |mib| converge(&mut guest, json!({"memory": Bytes::mib(mib)}));
        let dimms = |gib: &[u64]| LiveChange::Memory(gib.iter().copied().map(Bytes::gib).collect());
        assert_eq!(resize(3072), [dimms(&[1])]);
        assert_eq!(resize(5120), [dimms(&[1, 2])]);
        assert_eq!(resize(4096), [dimms(&[1]), dimms(&[1, 1])]);
        for impossible in [1024, 4100, 9216] {
            assert_eq!(resize(impossible), []);
        }
        assert_eq!(resize(2048), [dimms(&[1]), dimms(&[])]);
    }

    #[test]
    fn only_the_last_nic_is_added_or_removed() {
        let nics = |names: &[&str]| {
            let nic = |name| json!({"network": name});
            json!({"nics": names.iter().map(nic).collect::<Vec<_>>()})
        };
        let mut guest = booted(nics(&["a"]));
        assert_eq!(converge(&mut guest, nics(&["a", "b", "c"])).len(), 2);
        assert_eq!(converge(&mut guest, nics(&["a", "c"])), []);
        assert_eq!(converge(&mut guest, nics(&["a"])).len(), 2);
    }

    #[test]
    fn an_interrupted_change_is_undone_if_the_spec_was_reverted() {
        let mut guest = booted(json!({"cpus": 2}));
        guest.layout.as_mut().unwrap().start_change(&LiveChange::Cpus(4));
        assert!(guest.is_changing());
        assert_eq!(converge(&mut guest, json!({"cpus": 2})), [LiveChange::Cpus(2)]);
        assert!(!guest.is_changing());
    }

    #[test]
    fn disks_keep_their_slots() {
        let disks = |names: &[&str]| {
            let disk = |name| json!({"name": name, "volume": name});
            json!({"disks": names.iter().map(disk).collect::<Vec<_>>()})
        };
        let mut guest = booted(disks(&["root", "a", "b"]));
        converge(&mut guest, disks(&["root", "b", "c", "d"]));
        let layout = guest.layout.unwrap();
        let slots = ["root", "a", "b", "c", "d"].map(|disk| layout.slot_of(disk));
        assert_eq!(slots, [Some(0), None, Some(2), Some(1), Some(3)]);
    }
}
