//! Host devices that can be passed through to guests: what nodes report, what VMs request, and
//! what the scheduler assigns.

use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::{Error, Result};
use crate::name::Name;

/// The most host devices of one VM.
pub const DEVICES_MAX: u32 = 8;
/// How many of them can be USB devices: the free ports of the guest's USB controller.
pub const USB_DEVICES_MAX: u32 = 3;

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(rename_all = "snake_case")]
pub enum DeviceBus {
    /// A PCI function, including an SR-IOV virtual function.
    #[default]
    Pci,
    Usb,
    /// A mediated device, such as a virtual GPU.
    Mdev,
}

/// A device of a node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct HostDevice {
    /// Whether it is a PCI, USB or mediated device.
    pub bus: DeviceBus,
    /// The name in sysfs: `0000:41:00.0`, a USB port such as `1-2.3`, or a mediated device's UUID.
    pub address: String,
    /// Vendor and product (`10de:2236`), or a mediated device's type (`nvidia-63`).
    pub id: String,
    /// The kind of PCI device, or the product name.
    pub description: String,
    /// The host driver that is bound to it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub driver: Option<String>,
    /// The number of the device's IOMMU group; absent if it has none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub iommu_group: Option<u32>,
    /// The NUMA cell that it is attached to.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cell: Option<u32>,
    /// The physical function of a virtual function or a mediated device.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub parent: Option<String>,
    /// Why it cannot be passed through; absent if it can.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unavailable: Option<String>,
}

/// A VM's request for devices of one class.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeviceRequest {
    /// The name of the device class.
    pub class: Name,
    /// The number of devices of this class. Defaults to 1.
    #[serde(default = "one")]
    #[schema(minimum = 1, maximum = 8)]
    pub count: u32,
}

fn one() -> u32 {
    1
}

impl FromStr for DeviceRequest {
    type Err = Error;

    /// Parses `CLASS` or `CLASS:COUNT`.
    fn from_str(text: &str) -> Result<Self> {
        let (class, count) = text.split_once([':', '=']).unwrap_or((text, "1"));
        let invalid = || {
            Error::invalid("", format!("\"{text}\" is not CLASS or CLASS:COUNT"))
                .hint("name a class from `novacron device-class list`, such as gpu:1")
        };
        let count = count.trim().parse().ok().filter(|count| (1..=DEVICES_MAX).contains(count));
        Ok(Self { class: Name::new(class.trim())?, count: count.ok_or_else(invalid)? })
    }
}

impl fmt::Display for DeviceRequest {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}:{}", self.class, self.count)
    }
}

/// A device that is reserved for a VM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AssignedDevice {
    /// The device class that the VM requested.
    pub class: Name,
    /// Whether it is a PCI, USB or mediated device.
    pub bus: DeviceBus,
    /// The device's name in the node's sysfs, such as `0000:41:00.0`.
    pub address: String,
    /// The guest does not start if another kind of device is at the address.
    pub id: String,
    /// The NUMA cell that the device is attached to, if known.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cell: Option<u32>,
    /// The other devices of its IOMMU group. They are reserved too, but the guest does not get them.
    #[serde(default)]
    pub group_members: Vec<String>,
}

impl AssignedDevice {
    /// The addresses that no other VM may use.
    pub fn addresses(&self) -> impl Iterator<Item = &str> {
        std::iter::once(&self.address).chain(&self.group_members).map(String::as_str)
    }
}

/// The number of requested devices of a class.
pub fn requested(requests: &[DeviceRequest], class: &Name) -> u32 {
    requests.iter().filter(|request| request.class == *class).map(|request| request.count).sum()
}

/// The assigned devices that serve these requests: the oldest of each class.
pub fn still_requested(
    assigned: &[AssignedDevice],
    requests: &[DeviceRequest],
) -> Vec<AssignedDevice> {
    let mut serving: Vec<AssignedDevice> = Vec::new();
    for device in assigned {
        let found = serving.iter().filter(|other| other.class == device.class).count();
        if found < requested(requests, &device.class) as usize {
            serving.push(device.clone());
        }
    }
    serving
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_request_has_an_optional_count() {
        let parse = |text: &str| text.parse::<DeviceRequest>().map(|it| it.to_string()).ok();
        assert_eq!(parse("gpu").as_deref(), Some("gpu:1"));
        assert_eq!(parse("gpu:2").as_deref(), Some("gpu:2"));
        assert_eq!(parse("gpu=2").as_deref(), Some("gpu:2"));
        for wrong in ["gpu:0", "gpu:", "10de:2236", "0000:41:00.0", ""] {
            assert_eq!(parse(wrong), None, "{wrong}");
        }
    }
}
