//! The options of host devices: `vfio-pci` in a root port, or `usb-host` on the USB controller.

use std::path::PathBuf;

use novacron_model::compute::host_device::{AssignedDevice, DeviceBus};
use serde_json::{Value, json};

use super::{Args, SPARE_PORTS, root_port, spare_port};

pub(crate) const ID_PREFIX: &str = "host-";
/// The root bus slot and first chassis number of the root ports beyond the spare ones.
const EXTRA_SLOT: usize = 0x1b;
const EXTRA_CHASSIS: usize = 128;
/// The tablet has port 1. Without an explicit port, QEMU would add a USB 1.1 hub.
const FIRST_USB_PORT: usize = 2;

/// A device that has been taken from the host.
#[derive(Debug, Clone)]
pub(crate) struct ClaimedDevice {
    pub device: AssignedDevice,
    /// The VFIO group or the USB device in `/dev`.
    pub node: PathBuf,
    /// The width of the guest addresses that its IOMMU can map, if that is known.
    pub iommu_bits: Option<u32>,
}

impl ClaimedDevice {
    /// The device's options in the guest's `port`, counted from 0 on its bus.
    pub fn options(&self, port: usize) -> Value {
        let id = device_id(&self.device);
        let bus = match self.device.bus {
            DeviceBus::Pci => "pci",
            DeviceBus::Mdev => "mdev",
            DeviceBus::Usb => {
                return json!({
                    "driver": "usb-host", "id": id, "bus": "usb.0",
                    "port": (FIRST_USB_PORT + port).to_string(),
                    "hostdevice": self.node.to_string_lossy(),
                });
            }
        };

        let sysfs = format!("/sys/bus/{bus}/devices/{}", self.device.address);
        json!({"driver": "vfio-pci", "id": id, "bus": spare_port(port), "sysfsdev": sysfs})
    }
}

pub(crate) fn device_id(device: &AssignedDevice) -> String {
    format!("{ID_PREFIX}{}", device.address.replace(':', "_"))
}

/// Whether a guest that starts with these devices has more root ports than other guests.
pub(crate) fn needs_extra_ports(devices: &[AssignedDevice]) -> bool {
    devices.iter().filter(|device| device.bus != DeviceBus::Usb).count() > SPARE_PORTS
}

impl Args {
    pub(super) fn host_devices(&mut self, devices: &[ClaimedDevice]) {
        let (usb, pci): (Vec<_>, Vec<_>) =
            devices.iter().partition(|claimed| claimed.device.bus == DeviceBus::Usb);

        for port in SPARE_PORTS..pci.len() {
            let function = port - SPARE_PORTS;
            let id = spare_port(port);
            self.json("-device", root_port(&id, EXTRA_CHASSIS + function, EXTRA_SLOT, function));
        }

        // Each bus counts its ports from 0.
        for (port, claimed) in pci.iter().enumerate().chain(usb.iter().enumerate()) {
            self.json("-device", claimed.options(port));
        }
    }
}
