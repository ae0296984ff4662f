//! The host's PCI, USB and mediated devices, read from sysfs. [`binding`] hands them to guests.

pub mod binding;
#[cfg(test)]
mod tests;
mod usage;

use std::fs;
use std::path::{Path, PathBuf};

use novacron_model::compute::host_device::{DeviceBus, HostDevice};

use usage::HostUsage;

/// The most devices that are listed, which bounds the size of a node's report.
const LISTED_MAX: usize = 1024;
const PCI_BRIDGE: &str = "0x0604";
/// Host and ISA bridges, RAM controllers and system peripherals such as the IOMMU.
const CHIPSET_CLASSES: [&str; 3] = ["0x06", "0x0500", "0x08"];
const USB_HUB: &str = "09";

/// The kernel's `sys`, `proc` and `dev` directories below a root, which is `/` except in tests.
#[derive(Debug, Clone)]
pub struct Sysfs {
    root: PathBuf,
}

impl Sysfs {
    pub fn new(root: impl Into<PathBuf>) -> Self {
        Self { root: root.into() }
    }

    /// Lists the devices, without bridges, hubs and the chipset.
    pub fn inventory(&self) -> Vec<HostDevice> {
        let usage = HostUsage::read(&self.root);
        let dirs = |bus| entries(&self.bus_dir(bus).join("devices")).into_iter();
        let pci = dirs(DeviceBus::Pci).filter_map(|dir| pci_device(&dir, &usage));
        let mdev = dirs(DeviceBus::Mdev).filter_map(|dir| mediated_device(&dir));
        let usb = dirs(DeviceBus::Usb).filter_map(|dir| usb_device(&dir, &usage));
        pci.chain(mdev).chain(usb).take(LISTED_MAX).collect()
    }

    /// The directory of a device.
    pub fn device_dir(&self, bus: DeviceBus, address: &str) -> PathBuf {
        self.bus_dir(bus).join("devices").join(address)
    }

    /// The device node that a hypervisor opens: the VFIO group, or the USB device.
    pub fn device_node(&self, bus: DeviceBus, address: &str) -> Option<PathBuf> {
        let dir = self.device_dir(bus, address);
        if bus != DeviceBus::Usb {
            return Some(self.root.join(format!("dev/vfio/{}", iommu_group(&dir)?)));
        }

        let number = |name| attribute(&dir, name)?.parse::<u32>().ok();
        let bus = number("busnum")?;
        let device = number("devnum")?;
        Some(self.root.join(format!("dev/bus/usb/{bus:03}/{device:03}")))
    }

    /// The width of the guest addresses that a device's IOMMU can map. Only Intel's states it, and
    /// only Intel's is often narrower than the CPU.
    pub fn iommu_address_bits(&self, bus: DeviceBus, address: &str) -> Option<u32> {
        let dir = self.device_dir(bus, address);
        // A mediated device is in the directory of its parent, whose IOMMU it uses.
        let dir = if bus == DeviceBus::Mdev { dir.join("..") } else { dir };
        let capabilities = attribute(&dir, "iommu/intel-iommu/cap")?;
        let capabilities = u64::from_str_radix(&capabilities, 16).ok()?;

        // Bits 16 to 21 of VT-d's capability register are the maximum guest address width, less one.
        u32::try_from((capabilities >> 16 & 0x3f) + 1).ok()
    }

    fn bus_dir(&self, bus: DeviceBus) -> PathBuf {
        self.root.join(match bus {
            DeviceBus::Pci => "sys/bus/pci",
            DeviceBus::Usb => "sys/bus/usb",
            DeviceBus::Mdev => "sys/bus/mdev",
        })
    }
}

fn pci_device(dir: &Path, usage: &HostUsage) -> Option<HostDevice> {
    let class = attribute(dir, "class").filter(|class| !is_chipset(class))?;
    let id = |name| Some(attribute(dir, name)?.trim_start_matches("0x").to_owned());
    Some(HostDevice {
        bus: DeviceBus::Pci,
        address: file_name(dir)?,
        id: format!("{}:{}", id("vendor")?, id("device")?),
        description: pci_class_name(&class).to_owned(),
        driver: link_name(dir, "driver"),
        iommu_group: iommu_group(dir),
        cell: numa_cell(dir),
        parent: link_name(dir, "physfn"),
        unavailable: pci_obstacle(dir, usage),
    })
}

/// Why a PCI device cannot be passed through. The host loses its whole IOMMU group.
fn pci_obstacle(dir: &Path, usage: &HostUsage) -> Option<String> {
    if iommu_group(dir).is_none() {
        return Some("the host has no IOMMU, or it is disabled".to_owned());
    }

    let in_group = |member: &PathBuf| {
        let address = file_name(member)?;
        let reason = if is_chipset(&attribute(member, "class")?) {
            "it is part of the chipset".to_owned()
        } else {
            usage.dependency_on(member)?
        };
        Some(format!("{address} is in its IOMMU group, and {reason}"))
    };
    usage.dependency_on(dir).or_else(|| group_members(dir).iter().find_map(in_group))
}

/// The directories of the devices in a device's IOMMU group, including itself, without PCI bridges.
fn group_members(dir: &Path) -> Vec<PathBuf> {
    let is_bridge = |member: &Path| {
        attribute(member, "class").is_some_and(|class| class.starts_with(PCI_BRIDGE))
    };
    entries(&dir.join("iommu_group/devices"))
        .into_iter()
        .filter(|member| !is_bridge(member))
        .collect()
}

fn is_chipset(class: &str) -> bool {
    CHIPSET_CLASSES.iter().any(|prefix| class.starts_with(prefix))
}

fn pci_class_name(class: &str) -> &'static str {
    const NAMES: [(&str, &str); 9] = [
        ("0x0108", "NVMe controller"),
        ("0x01", "storage controller"),
        ("0x02", "network controller"),
        ("0x03", "GPU"),
        ("0x0403", "audio device"),
        ("0x04", "multimedia device"),
        ("0x0c03", "USB controller"),
        ("0x0c", "serial bus controller"),
        ("0x12", "accelerator"),
    ];
    NAMES.iter().find(|(prefix, _)| class.starts_with(prefix)).map_or("device", |(_, name)| name)
}

fn mediated_device(dir: &Path) -> Option<HostDevice> {
    let parent = fs::canonicalize(dir).ok()?.parent()?.to_owned();
    Some(HostDevice {
        bus: DeviceBus::Mdev,
        address: file_name(dir)?,
        id: link_name(dir, "mdev_type")?,
        description: label(dir, "mdev_type/name", "mediated device"),
        driver: link_name(dir, "driver"),
        iommu_group: iommu_group(dir),
        cell: numa_cell(&parent),
        parent: file_name(&parent),
        unavailable: None,
    })
}

/// Returns `None` for hubs and for the directories of interfaces.
fn usb_device(dir: &Path, usage: &HostUsage) -> Option<HostDevice> {
    attribute(dir, "bDeviceClass").filter(|class| class != USB_HUB)?;
    Some(HostDevice {
        bus: DeviceBus::Usb,
        address: file_name(dir)?,
        id: format!("{}:{}", attribute(dir, "idVendor")?, attribute(dir, "idProduct")?),
        description: label(dir, "product", "USB device"),
        unavailable: usage.dependency_on(dir),
        ..HostDevice::default()
    })
}

/// Text that a device supplies, made safe for terminals.
fn label(dir: &Path, name: &str, default: &str) -> String {
    let text = attribute(dir, name).unwrap_or_else(|| default.to_owned());
    text.chars().filter(|c| !c.is_control()).take(64).collect()
}

fn iommu_group(dir: &Path) -> Option<u32> {
    link_name(dir, "iommu_group")?.parse().ok()
}

/// The kernel reports -1 for a device without a cell.
fn numa_cell(dir: &Path) -> Option<u32> {
    attribute(dir, "numa_node")?.parse().ok()
}

fn attribute(dir: &Path, name: &str) -> Option<String> {
    Some(fs::read_to_string(dir.join(name)).ok()?.trim().to_owned())
}

/// The last component of a symbolic link's target.
fn link_name(dir: &Path, link: &str) -> Option<String> {
    file_name(&fs::read_link(dir.join(link)).ok()?)
}

fn file_name(path: &Path) -> Option<String> {
    Some(path.file_name()?.to_str()?.to_owned())
}

/// The sorted entries of a directory; empty if it does not exist.
fn entries(dir: &Path) -> Vec<PathBuf> {
    let listed = fs::read_dir(dir).into_iter().flatten().flatten();
    let mut paths: Vec<PathBuf> = listed.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}
