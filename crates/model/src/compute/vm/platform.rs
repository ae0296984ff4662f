//! The guest's platform: the virtual hardware that depends on the hypervisor's version and build.
//! It is chosen when a guest starts and stays the same across migrations.

use std::cmp::Reverse;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::cluster::node::HypervisorReport;
use crate::compute::qemu_defect::{QemuDefect, SATA_TRIM_DEADLOCK};

/// In a hypervisor's `lacks`: it has no PCI device with which a guest reports a kernel panic.
pub const PVPANIC_PCI: &str = "pvpanic_pci";
/// In a hypervisor's `lacks`: it cannot compress a migration.
pub const ZSTD: &str = "zstd";
/// In a hypervisor's `lacks`: a post-copy has no separate channel for urgent pages.
pub const POST_COPY_PREEMPT: &str = "post_copy_preempt";
/// In a hypervisor's `lacks`: it cannot back up or replicate a running guest.
pub const LIVE_BACKUP: &str = "live_backup";
/// In a hypervisor's `lacks`: `virt-v2v` is not installed.
pub const VIRT_V2V: &str = "virt_v2v";

/// In a platform's `disabled_features`: the TRIM command of SATA disks.
pub const SATA_TRIM: &str = "sata_trim";
/// In a platform's `disabled_features`: the offloads of virtio NICs that need a recent host kernel.
pub const UDP_OFFLOADS: &str = "udp_offloads";

/// The MTU that a guest assumes unless its NIC announces another.
pub const ETHERNET_MTU: u32 = 1500;

/// The machine type and the build-dependent devices of a running guest.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct Platform {
    /// The versioned machine type, such as `pc-q35-7.2`.
    pub machine_type: String,
    /// The guest reports kernel panics through a PCI device; otherwise through an ISA device.
    pub pvpanic_pci: bool,
    /// The MTU that each NIC has announced to the guest; 1500 if it announces none. Empty until it
    /// has been read from the guest's process, and before cluster version 5.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub nic_mtus: Vec<u32>,
    /// The physical address bits of the guest's CPU, if it needs other than QEMU's default.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub address_bits: Option<u32>,
    /// Features of its devices that the guest is not offered: `sata_trim`, `udp_offloads`.
    /// Empty before cluster version 7.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disabled_features: Vec<String>,
}

impl Platform {
    pub fn new(machine_type: String, pvpanic_pci: bool) -> Self {
        Self {
            machine_type,
            pvpanic_pci,
            nic_mtus: Vec::new(),
            address_bits: None,
            disabled_features: Vec::new(),
        }
    }

    pub fn disables(&self, feature: &str) -> bool {
        self.disabled_features.iter().any(|disabled| disabled == feature)
    }

    /// The newest of the `local` machine types (newest first) that the most `peers` can run.
    pub fn common(local: &[String], pvpanic_pci: bool, peers: &[HypervisorReport]) -> Option<Self> {
        let runs = |name: &str| peers.iter().filter(|peer| peer.has_machine_type(name)).count();
        let machine_type = local.iter().min_by_key(|name| Reverse(runs(name)))?.clone();
        let pvpanic_pci = pvpanic_pci && peers.iter().all(|peer| peer.has(PVPANIC_PCI));
        let mut platform = Self::new(machine_type, pvpanic_pci);

        // A guest that trims could not migrate to such a peer.
        if peers.iter().any(|peer| peer.has_defect(&SATA_TRIM_DEADLOCK)) {
            platform.disabled_features.push(SATA_TRIM.to_owned());
        }
        Some(platform)
    }

    /// Why a guest with this platform cannot migrate to `target`, if it cannot.
    pub fn mismatch(&self, target: &HypervisorReport) -> Option<String> {
        let version = &target.version;
        if !target.has_machine_type(&self.machine_type) {
            return Some(format!(
                "its QEMU {version} cannot run machine type {}",
                self.machine_type
            ));
        }

        // A node that reports no machine types always adds the PCI device.
        let fits = if self.pvpanic_pci {
            target.has(PVPANIC_PCI)
        } else {
            !target.machine_types.is_empty()
        };
        (!fits).then(|| format!("its QEMU {version} lacks the guest's pvpanic device"))
    }
}

impl HypervisorReport {
    /// Whether `feature` is not among those that the hypervisor lacks.
    pub fn has(&self, feature: &str) -> bool {
        self.lacks.iter().all(|missing| missing != feature)
    }

    pub fn has_defect(&self, defect: &QemuDefect) -> bool {
        self.driver == "qemu" && defect.affects(&self.version)
    }

    /// The platform of a guest that runs on this hypervisor, given the one that was `recorded`.
    pub fn guest_platform(&self, recorded: Option<&Platform>) -> Option<Platform> {
        let implied = self.implied_machine_type();
        let implied = implied.map(|machine_type| Platform::new(machine_type, true));
        implied.or_else(|| recorded.cloned())
    }

    pub fn has_machine_type(&self, name: &str) -> bool {
        self.machine_types.iter().any(|known| known == name)
            || self.implied_machine_type().is_some_and(|implied| implied == name)
    }

    /// A node that reports no machine types starts every guest with its QEMU's newest one.
    fn implied_machine_type(&self) -> Option<String> {
        if self.driver != "qemu" || !self.machine_types.is_empty() {
            return None;
        }
        let mut numbers = self.version.split('.');
        Some(format!("pc-q35-{}.{}", numbers.next()?, numbers.next()?))
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    const NEW: [&str; 3] = ["pc-q35-10.0", "pc-q35-9.2", "pc-q35-7.2"];

    fn qemu(version: &str, machine_types: &[&str], lacks: &[&str]) -> HypervisorReport {
        serde_json::from_value(json!({
            "driver": "qemu", "version": version, "accelerator": "kvm", "reason": "", "powers": [],
            "lacks": lacks, "machine_types": machine_types,
        }))
        .unwrap()
    }

    fn common(peers: &[HypervisorReport]) -> Platform {
        Platform::common(&NEW.map(str::to_owned), true, peers).unwrap()
    }

    #[test]
    fn guests_get_the_newest_machine_type_that_all_nodes_have() {
        let (new, old) = (qemu("10.0.2", &NEW, &[]), qemu("7.2.22", &NEW[2..], &[]));
        let alone = common(std::slice::from_ref(&new));
        assert_eq!(alone.machine_type, "pc-q35-10.0");
        assert_eq!(
            alone.mismatch(&old).unwrap(),
            "its QEMU 7.2.22 cannot run machine type pc-q35-10.0"
        );
        assert_eq!(common(&[new, old]).machine_type, "pc-q35-7.2");
    }

    #[test]
    fn a_node_that_reports_no_machine_types_runs_only_its_newest() {
        let previous = qemu("9.2.1", &[], &[]);
        assert_eq!(previous.guest_platform(None).unwrap().machine_type, "pc-q35-9.2");
        let older = Platform::new("pc-q35-7.2".to_owned(), true);
        assert!(older.mismatch(&previous).is_some());
        assert_eq!(common(&[qemu("10.0.2", &NEW, &[]), previous]).machine_type, "pc-q35-9.2");
    }

    #[test]
    fn trim_is_disabled_everywhere_if_it_hangs_the_qemu_of_one_node() {
        let (fixed, affected) = (qemu("10.0.13", &NEW, &[]), qemu("10.0.2", &NEW, &[]));
        assert!(!common(std::slice::from_ref(&fixed)).disables(SATA_TRIM));
        assert!(common(&[fixed, affected]).disables(SATA_TRIM));
    }

    #[test]
    fn a_device_that_one_node_lacks_is_left_out_everywhere() {
        let reduced = qemu("10.0.0", &NEW, &[PVPANIC_PCI]);
        assert!(common(&[]).mismatch(&reduced).unwrap().contains("pvpanic"));
        assert_eq!(common(std::slice::from_ref(&reduced)).mismatch(&reduced), None);
    }
}
