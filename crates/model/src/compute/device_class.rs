//! Device classes: named sets of interchangeable host devices that VMs can request.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::host_device::{DeviceBus, HostDevice};
use crate::error::{Error, Result};
use crate::kind::{
    AgentWork, Allows, Area, Descriptor, KindId, ProjectDeletion, Rbac, Redaction, Visibility,
    WriteCheck,
};
use crate::meta::{Kind, Scope};

const PATTERNS_MAX: usize = 64;
const MDEV_TYPE_BYTES_MAX: usize = 128;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeviceClass;

impl Kind for DeviceClass {
    const KIND: &'static str = "device-class";
    const PLURAL: &'static str = "device-classes";
    const SCOPE: Scope = Scope::Cluster;
    const DESCRIPTOR: Descriptor = Descriptor {
        id: KindId::DeviceClass,
        display_name: "device class",
        allows: Allows::ALL,
        verbs: &[],
        rbac: Rbac::of(Area::Infrastructure),
        visibility: Visibility::Everyone,
        redaction: Redaction::None,
        write_check: WriteCheck::None,
        project_deletion: ProjectDeletion::NotInProject,
        fields: &[],
        references: &[],
        agent: AgentWork::None,
    };
    type Spec = DeviceClassSpec;
    type Status = DeviceClassStatus;
}

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeviceClassSpec {
    /// A device belongs to the class if it matches any of these: PCI vendor and product
    /// (`10de:2236`), a PCI address (`0000:41:00.0`), `usb:VENDOR:PRODUCT` or `mdev:TYPE`.
    #[serde(default, rename = "match")]
    #[schema(max_items = 64)]
    pub patterns: Vec<String>,
}

/// Derived when read.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct DeviceClassStatus {
    /// Matching devices on all nodes.
    #[serde(default)]
    pub total: u32,
    /// Those that neither a VM nor their host uses.
    #[serde(default)]
    pub free: u32,
}

impl DeviceClassSpec {
    /// Validates the patterns and rewrites them in their canonical form.
    pub fn normalize(&mut self) -> Result<()> {
        if !(1..=PATTERNS_MAX).contains(&self.patterns.len()) {
            let message = format!("a device class has between 1 and {PATTERNS_MAX} patterns");
            return Err(Error::invalid("spec.match", message).hint(PATTERN_HINT));
        }

        for (n, pattern) in self.patterns.iter_mut().enumerate() {
            let Some(canonical) = canonical(pattern) else {
                let message = format!("\"{pattern}\" is not a device pattern");
                return Err(Error::invalid(format!("spec.match[{n}]"), message).hint(PATTERN_HINT));
            };
            *pattern = canonical;
        }

        if self.patterns.iter().any(|pattern| pattern.starts_with("usb:") != self.is_usb()) {
            return Err(Error::invalid("spec.match", "a class cannot mix USB and other devices"));
        }
        Ok(())
    }

    pub fn is_usb(&self) -> bool {
        self.patterns.first().is_some_and(|pattern| pattern.starts_with("usb:"))
    }

    pub fn matches(&self, device: &HostDevice) -> bool {
        self.patterns.iter().any(|pattern| match device.bus {
            DeviceBus::Pci => *pattern == device.id || *pattern == device.address,
            DeviceBus::Usb => pattern.strip_prefix("usb:") == Some(device.id.as_str()),
            DeviceBus::Mdev => pattern.strip_prefix("mdev:") == Some(device.id.as_str()),
        })
    }
}

const PATTERN_HINT: &str = "use 10de:2236, 0000:41:00.0, usb:046d:c52b or mdev:nvidia-63; \
    `novacron node show NODE` lists a node's devices";

/// Also accepts the forms that `lspci -nn` and sysfs print.
fn canonical(pattern: &str) -> Option<String> {
    let pattern = pattern.trim();
    if let Some(kind) = pattern.strip_prefix("mdev:") {
        let is_valid = (1..=MDEV_TYPE_BYTES_MAX).contains(&kind.len())
            && kind.bytes().all(|byte| byte.is_ascii_graphic());
        return is_valid.then(|| pattern.to_owned());
    }

    let text = pattern.trim_matches(['[', ']']).to_ascii_lowercase().replace("0x", "");
    let text = text.strip_prefix("pci:").unwrap_or(&text);
    let (prefix, text) = text.strip_prefix("usb:").map_or(("", text), |id| ("usb:", id));

    let shape: String = text.chars().map(|c| if c.is_ascii_hexdigit() { '0' } else { c }).collect();
    match (prefix, shape.as_str()) {
        (_, "0000:0000") => Some(format!("{prefix}{text}")),
        // Intel VMD and Hyper-V use domains of five digits.
        ("", "0000:00:00.0" | "00000:00:00.0") => Some(text.to_owned()),
        ("", "00:00.0") => Some(format!("0000:{text}")),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_are_accepted_as_tools_print_them() {
        for (typed, stored) in [
            ("10DE:2236", "10de:2236"),
            ("[10de:2236]", "10de:2236"),
            ("0x10de:0x2236", "10de:2236"),
            ("41:00.0", "0000:41:00.0"),
            ("pci:0000:41:00.1", "0000:41:00.1"),
            ("USB:046D:C52B", "usb:046d:c52b"),
            ("mdev:i915-GVTg_V5_4", "mdev:i915-GVTg_V5_4"),
        ] {
            assert_eq!(canonical(typed).as_deref(), Some(stored));
        }
        for wrong in ["", "10de", "10de:22g6", "usb:41:00.0", "mdev:", "../../x"] {
            assert_eq!(canonical(wrong), None, "{wrong}");
        }
    }

    #[test]
    fn a_pattern_matches_only_its_own_bus() {
        let class = DeviceClassSpec { patterns: vec!["1234:5678".to_owned()] };
        let pci = HostDevice { id: "1234:5678".to_owned(), ..HostDevice::default() };
        assert!(class.matches(&pci));
        assert!(!class.matches(&HostDevice { bus: DeviceBus::Usb, ..pci }));
    }
}
