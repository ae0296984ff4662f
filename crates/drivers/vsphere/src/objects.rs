//! Builds descriptions of hosts and VMs from their properties, which may arrive one at a time.

use std::collections::BTreeMap;

use novacron_model::Bytes;
use novacron_model::compute::hypervisor::inventory::{
    DiskInfo, HostInfo, HostState, NicInfo, PowerState, VmInfo,
};
use novacron_model::compute::vm::Firmware;

use crate::soap::Properties;
use crate::xml::Element;

pub(crate) const VM: &str = "VirtualMachine";
pub(crate) const HOST: &str = "HostSystem";
pub(crate) const PORT_GROUP: &str = "DistributedVirtualPortgroup";
pub(crate) const DEVICES: &str = "config.hardware.device";

pub(crate) const VM_PATHS: &[&str] = &[
    "name",
    "config.instanceUuid",
    "config.template",
    "config.guestId",
    "config.firmware",
    "config.bootOptions.efiSecureBootEnabled",
    "config.hardware.numCPU",
    "config.hardware.memoryMB",
    DEVICES,
    "runtime.powerState",
    "runtime.connectionState",
    "runtime.host",
    "guest.ipAddress",
];

pub(crate) const HOST_PATHS: &[&str] =
    &["name", "summary.hardware", "runtime.connectionState", "runtime.inMaintenanceMode"];

#[derive(Debug, Default)]
pub(crate) struct VmRecord {
    info: VmInfo,
    is_connected: bool,
    secure_boot: bool,
}

impl VmRecord {
    /// Updates the record with the properties that have changed. The others keep their values.
    pub fn apply(&mut self, changed: &Properties) {
        let info = &mut self.info;
        info.id.clone_from(&changed.id);

        for (name, value) in &changed.values {
            let text = value.text.as_str();
            match name.as_str() {
                "name" => info.name = unescape_name(text),
                "config.instanceUuid" => text.clone_into(&mut info.uuid),
                "config.template" => info.template = text == "true",
                "config.guestId" => text.clone_into(&mut info.os),
                "config.firmware" if text == "efi" => info.firmware = Firmware::Uefi,
                "config.firmware" => info.firmware = Firmware::Bios,
                "config.bootOptions.efiSecureBootEnabled" => self.secure_boot = text == "true",
                "config.hardware.numCPU" => info.cpus = text.parse().unwrap_or(0),
                "config.hardware.memoryMB" => info.memory = mebibytes(text),
                DEVICES => {
                    (info.disks, info.nics) = devices(&value.children);
                    info.other_devices = value.children.iter().filter_map(other_device).collect();
                }
                "runtime.powerState" => info.power = power_state(text),
                "runtime.connectionState" => self.is_connected = text == "connected",
                "runtime.host" => text.clone_into(&mut info.host),
                "guest.ipAddress" if text.is_empty() => info.addresses.clear(),
                "guest.ipAddress" => info.addresses = vec![text.to_owned()],
                _ => {}
            }
        }
    }

    /// A NIC has only the ID of its distributed port group, and `port_groups` has the names.
    pub fn info(&self, port_groups: &BTreeMap<String, String>) -> VmInfo {
        let mut info = self.info.clone();
        for nic in &mut info.nics {
            if let Some(name) = port_groups.get(&nic.network) {
                nic.network.clone_from(name);
            }
        }

        // A VM has no configuration while it is being created, or while its files are inaccessible.
        if !self.is_connected || info.cpus == 0 || info.uuid.is_empty() {
            info.power = PowerState::Unknown;
        }
        if self.secure_boot && info.firmware == Firmware::Uefi {
            info.firmware = Firmware::UefiSecure;
        }
        info
    }
}

#[derive(Debug, Default)]
pub(crate) struct HostRecord {
    info: HostInfo,
    is_connected: bool,
    in_maintenance: bool,
}

impl HostRecord {
    pub fn apply(&mut self, changed: &Properties) {
        let info = &mut self.info;
        info.id.clone_from(&changed.id);

        for (name, value) in &changed.values {
            match name.as_str() {
                "name" => info.name = unescape_name(&value.text),
                "summary.hardware" => {
                    info.cpus = value.text_at("numCpuThreads").parse().unwrap_or(0);
                    info.memory = Bytes(value.number_at("memorySize").unwrap_or(0));
                    value.text_at("cpuModel").trim().clone_into(&mut info.cpu_model);
                }
                "runtime.connectionState" => self.is_connected = value.text == "connected",
                "runtime.inMaintenanceMode" => self.in_maintenance = value.text == "true",
                _ => {}
            }
        }
    }

    pub fn info(&self) -> HostInfo {
        let state = match (self.is_connected, self.in_maintenance) {
            (false, _) => HostState::Disconnected,
            (true, true) => HostState::Maintenance,
            (true, false) => HostState::Connected,
        };
        HostInfo { state, ..self.info.clone() }
    }
}

/// vSphere escapes three characters in the names of inventory objects.
pub(crate) fn unescape_name(name: &str) -> String {
    let escapes = [("%2f", "/"), ("%2F", "/"), ("%5c", "\\"), ("%5C", "\\"), ("%25", "%")];
    escapes.iter().fold(name.to_owned(), |name, (escape, plain)| name.replace(escape, plain))
}

pub(crate) fn mebibytes(text: &str) -> Bytes {
    Bytes::mib(u64::from(text.parse::<u32>().unwrap_or(0)))
}

pub(crate) fn power_state(text: &str) -> PowerState {
    match text {
        "poweredOn" => PowerState::Running,
        "poweredOff" => PowerState::Stopped,
        "suspended" => PowerState::Paused,
        _ => PowerState::Unknown,
    }
}

/// The disks among a VM's devices, by controller and then by position on it.
pub(crate) fn disks(all: &[Element]) -> Vec<&Element> {
    let mut disks: Vec<_> = all.iter().filter(|device| device.class == "VirtualDisk").collect();
    disks.sort_by_key(|disk| (disk.number_at("controllerKey"), disk.number_at("unitNumber")));
    disks
}

pub(crate) fn disk_size(disk: &Element) -> Bytes {
    let kibibytes = disk.number_at("capacityInKB").unwrap_or(0).saturating_mul(Bytes::KIB);
    Bytes(disk.number_at("capacityInBytes").unwrap_or(0).max(kibibytes))
}

/// The name of a NIC's network, or the ID of its distributed port group.
pub(crate) fn nic_network(nic: &Element) -> String {
    let names = ["backing.deviceName", "backing.port.portgroupKey", "backing.opaqueNetworkId"];
    let network = names.iter().map(|path| nic.text_at(path)).find(|name| !name.is_empty());
    unescape_name(network.unwrap_or_default())
}

fn devices(all: &[Element]) -> (Vec<DiskInfo>, Vec<NicInfo>) {
    let disk = |disk: &Element| {
        let controller =
            all.iter().find(|device| device.text_at("key") == disk.text_at("controllerKey"));
        DiskInfo {
            path: disk.text_at("backing.fileName").to_owned(),
            size: disk_size(disk),
            controller: controller_model(controller.map_or("", |device| device.class.as_str()))
                .to_owned(),
        }
    };
    let nic = |nic: &Element| NicInfo {
        network: nic_network(nic),
        mac: nic.text_at("macAddress").to_ascii_lowercase(),
        model: nic.class.trim_start_matches("Virtual").to_ascii_lowercase(),
    };

    let nics = all.iter().filter(|device| device.at("macAddress").is_some());
    (disks(all).into_iter().map(disk).collect(), nics.map(nic).collect())
}

pub(crate) fn other_device(device: &Element) -> Option<String> {
    let kind = match device.class.as_str() {
        "VirtualCdrom" => "cdrom",
        "VirtualTPM" => "vtpm",
        "VirtualFloppy" => "floppy",
        "VirtualSerialPort" => "serial",
        "VirtualParallelPort" => "parallel",
        "VirtualUSB" | "VirtualUSBController" | "VirtualUSBXHCIController" => "usb",
        "VirtualHdAudioCard" | "VirtualEnsoniq1371" | "VirtualSoundBlaster16" => "sound",
        "VirtualPCIPassthrough" | "VirtualSCSIPassthrough" => "pcipassthru",
        "VirtualNVDIMM" => "nvdimm",
        _ => return None,
    };
    Some(kind.to_owned())
}

pub(crate) fn controller_model(class: &str) -> &'static str {
    match class {
        "VirtualIDEController" => "ide",
        "VirtualAHCIController" => "sata",
        "VirtualNVMEController" => "nvme",
        "ParaVirtualSCSIController" => "pvscsi",
        "VirtualLsiLogicSASController" => "lsisas1068",
        "VirtualBusLogicController" => "buslogic",
        _ => "lsilogic",
    }
}
