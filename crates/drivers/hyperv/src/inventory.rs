//! The host and its VMs as `operations.ps1` reports them, and their translation into the model.

use novacron_driver::remote::{Changes, Usage};
use novacron_model::compute::hypervisor::inventory::{
    DiskInfo, HostInfo, HostState, NicInfo, PowerState, VmInfo,
};
use novacron_model::compute::vm::Firmware;
use novacron_model::{Bytes, MilliCpu};
use serde::Deserialize;

/// A connection reaches one host. A constant ID survives a change of the host's name.
const HOST_ID: &str = "host";

#[derive(Deserialize)]
pub struct Inventory {
    product: String,
    name: String,
    cpus: u32,
    cpu_model: String,
    memory: u64,
    vms: Vec<HypervVm>,
}

#[derive(Deserialize)]
pub struct HypervVm {
    id: String,
    name: String,
    /// A name from the `VMState` enumeration, which is not translated.
    state: String,
    cpus: u32,
    memory: u64,
    generation: u8,
    secure_boot: bool,
    disks: Vec<HardDisk>,
    nics: Vec<NetworkAdapter>,
}

#[derive(Deserialize)]
struct HardDisk {
    path: String,
    size: u64,
    controller: String,
}

#[derive(Deserialize)]
struct NetworkAdapter {
    switch: String,
    /// Twelve hexadecimal digits.
    mac: String,
    addresses: Vec<String>,
}

#[derive(Deserialize)]
pub struct HostUsage {
    cpus: u32,
    memory: u64,
    vms: Vec<VmUsage>,
}

#[derive(Deserialize)]
struct VmUsage {
    id: String,
    /// The share of all of the host's CPUs.
    cpu_percent: u32,
    memory: u64,
}

impl From<Inventory> for Changes {
    fn from(inventory: Inventory) -> Self {
        let host = HostInfo {
            id: HOST_ID.to_owned(),
            name: inventory.name,
            state: HostState::Connected,
            cpus: inventory.cpus,
            cpu_model: inventory.cpu_model,
            memory: Bytes(inventory.memory),
        };
        Self {
            product: inventory.product,
            complete: true,
            hosts: vec![host],
            vms: inventory.vms.into_iter().map(VmInfo::from).collect(),
            ..Self::default()
        }
    }
}

impl From<HypervVm> for VmInfo {
    fn from(vm: HypervVm) -> Self {
        let disk = |disk: HardDisk| DiskInfo {
            path: disk.path,
            size: Bytes(disk.size),
            controller: disk.controller.to_lowercase(),
        };
        let nic = |nic: &NetworkAdapter| NicInfo {
            network: nic.switch.clone(),
            mac: format_mac(&nic.mac),
            model: String::new(),
        };

        Self {
            uuid: vm.id.clone(),
            id: vm.id,
            name: vm.name,
            host: HOST_ID.to_owned(),
            power: power_state(&vm.state),
            cpus: vm.cpus,
            memory: Bytes(vm.memory),
            firmware: match (vm.generation, vm.secure_boot) {
                (1, _) => Firmware::Bios,
                (_, false) => Firmware::Uefi,
                (_, true) => Firmware::UefiSecure,
            },
            disks: vm.disks.into_iter().map(disk).collect(),
            nics: vm.nics.iter().map(nic).collect(),
            addresses: vm.nics.into_iter().flat_map(|nic| nic.addresses).collect(),
            ..Self::default()
        }
    }
}

impl HostUsage {
    /// The usage of the host and of these VMs.
    pub fn select(self, ids: &[String]) -> Vec<Usage> {
        let host = Usage { id: HOST_ID.to_owned(), cpu: None, memory: Some(Bytes(self.memory)) };
        let cpus = u64::from(self.cpus);
        let vms = self.vms.into_iter().filter(|vm| ids.contains(&vm.id)).map(|vm| Usage {
            id: vm.id,
            cpu: Some(MilliCpu(u64::from(vm.cpu_percent).saturating_mul(cpus * 10))),
            memory: Some(Bytes(vm.memory)),
        });
        vms.chain([host]).collect()
    }
}

fn power_state(state: &str) -> PowerState {
    match state {
        // `Stopping` lasts until the guest has shut down, which it may never do.
        "Running" | "Stopping" => PowerState::Running,
        "Off" => PowerState::Stopped,
        "Paused" | "Saved" | "FastSaved" | "Hibernated" => PowerState::Paused,
        // Transitions, and the `Critical` states, in which the VM's files are unreachable.
        _ => PowerState::Unknown,
    }
}

fn format_mac(digits: &str) -> String {
    let digits: Vec<char> = digits.to_lowercase().chars().collect();
    digits.chunks(2).map(String::from_iter).collect::<Vec<_>>().join(":")
}
