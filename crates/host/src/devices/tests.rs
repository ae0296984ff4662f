//! The inventory and the claims, on a sysfs made of ordinary files.

use std::os::unix::fs::symlink;

use novacron_model::Name;
use novacron_model::compute::host_device::AssignedDevice;
use uuid::Uuid;

use super::binding::DeviceClaims;
use super::*;

struct Host(tempfile::TempDir);

impl Host {
    fn new() -> Self {
        Self(tempfile::tempdir().unwrap())
    }

    fn write(&self, path: &str, text: &str) {
        let path = self.0.path().join(path);
        fs::create_dir_all(path.parent().unwrap()).unwrap();
        fs::write(path, text).unwrap();
    }

    fn link(&self, link: &str, target: &str) {
        let (link, target) = (self.0.path().join(link), self.0.path().join(target));
        fs::create_dir_all(link.parent().unwrap()).unwrap();
        fs::create_dir_all(&target).unwrap();
        symlink(target, link).unwrap();
    }

    /// Adds a PCI device that is bound to VFIO, and returns its directory.
    fn pci(&self, address: &str, class: &str, group: u32) -> String {
        let dir = format!("sys/devices/pci/{address}");
        for (name, value) in [("class", class), ("vendor", "0x10de"), ("device", "0x2236")] {
            self.write(&format!("{dir}/{name}"), &format!("{value}\n"));
        }
        self.link(&format!("sys/bus/pci/devices/{address}"), &dir);
        self.link(&format!("{dir}/driver"), "sys/bus/pci/drivers/vfio-pci");
        self.link(&format!("{dir}/iommu_group"), &format!("sys/kernel/iommu_groups/{group}"));
        self.link(&format!("sys/kernel/iommu_groups/{group}/devices/{address}"), &dir);
        dir
    }

    fn obstacles(&self) -> Vec<String> {
        let devices = Sysfs::new(self.0.path()).inventory().into_iter();
        devices.map(|it| format!("{} {}", it.address, it.unavailable.unwrap_or_default())).collect()
    }

    fn claims(&self) -> DeviceClaims {
        DeviceClaims::new(Sysfs::new(self.0.path()), self.0.path().join("claims"))
    }
}

fn gpu(address: &str, group_members: &[&str]) -> AssignedDevice {
    AssignedDevice {
        class: Name::new("gpu").unwrap(),
        bus: DeviceBus::Pci,
        address: address.to_owned(),
        id: "10de:2236".to_owned(),
        cell: None,
        group_members: group_members.iter().map(|member| (*member).to_owned()).collect(),
    }
}

#[test]
fn the_width_of_an_intel_iommu_is_read_from_its_capabilities() {
    let host = Host::new();
    let gpu = host.pci("a0", "0x030200", 1);
    host.write(&format!("{gpu}/iommu/intel-iommu/cap"), "d2008c40660462\n");
    host.link("sys/bus/mdev/devices/slice", &format!("{gpu}/slice"));
    host.pci("b0", "0x030200", 2);

    let sysfs = Sysfs::new(host.0.path());
    assert_eq!(sysfs.iommu_address_bits(DeviceBus::Pci, "a0"), Some(39));
    assert_eq!(sysfs.iommu_address_bits(DeviceBus::Mdev, "slice"), Some(39));
    assert_eq!(sysfs.iommu_address_bits(DeviceBus::Pci, "b0"), None);
}

#[test]
fn devices_that_the_host_depends_on_are_unavailable() {
    let host = Host::new();
    host.pci("a0", "0x060400", 1);
    host.pci("a1", "0x030200", 1);
    let nic = host.pci("b0", "0x020000", 2);
    host.write(&format!("{nic}/net/eth0/flags"), "0x1003\n");
    host.link("sys/class/net/eth0", &format!("{nic}/net/eth0"));
    host.pci("b1", "0x030200", 2);
    let nvme = host.pci("c0", "0x010802", 3);
    let subsystem = "sys/devices/virtual/nvme-subsystem/nvme-subsys0";
    host.link(&format!("{subsystem}/nvme0"), &format!("{nvme}/nvme/nvme0"));
    host.write(&format!("{subsystem}/nvme0n1/nvme0n1p2/dev"), "259:2\n");
    host.link("sys/class/block/nvme0n1p2", &format!("{subsystem}/nvme0n1/nvme0n1p2"));
    host.write("proc/self/mountinfo", "29 1 259:2 / / rw - ext4 /dev/root rw\n");
    host.write(&format!("{}/boot_vga", host.pci("d0", "0x030000", 4)), "1\n");
    host.write(&format!("{}/sriov_numvfs", host.pci("e0", "0x020000", 5)), "4\n");
    host.pci("f0", "0x060100", 6);
    host.pci("f1", "0x010601", 6);
    assert_eq!(
        host.obstacles(),
        [
            "a1 ",
            "b0 the host uses its network interface eth0",
            "b1 b0 is in its IOMMU group, and the host uses its network interface eth0",
            "c0 the host uses its disk nvme0n1p2",
            "d0 it is the host's boot display",
            "e0 it has virtual functions",
            "f1 f0 is in its IOMMU group, and it is part of the chipset",
        ]
    );
}

#[test]
fn a_mediated_device_is_listed_by_type_and_blocks_its_parent() {
    let host = Host::new();
    let parent = host.pci("a0", "0x030200", 1);
    host.write(&format!("{parent}/numa_node"), "1\n");
    host.link(&format!("{parent}/uuid/mdev_type"), &format!("{parent}/types/nvidia-63"));
    host.link("sys/bus/mdev/devices/uuid", &format!("{parent}/uuid"));
    assert_eq!(host.obstacles(), ["a0 it has mediated devices", "uuid "]);
    let mdev = Sysfs::new(host.0.path()).inventory().remove(1);
    assert_eq!((&*mdev.id, mdev.cell, mdev.parent.as_deref()), ("nvidia-63", Some(1), Some("a0")));
}

#[test]
fn an_iommu_group_belongs_to_one_vm_until_it_is_released() {
    let host = Host::new();
    host.pci("a0", "0x030200", 7);
    host.pci("a1", "0x040300", 7);
    let (first, second) = (Uuid::from_u128(1), Uuid::from_u128(2));
    let node = host.claims().claim(first, &gpu("a0", &["a1"]), None).unwrap();
    assert!(node.ends_with("dev/vfio/7"));
    let error = host.claims().claim(second, &gpu("a1", &["a0"]), None).unwrap_err();
    assert!(error.message.ends_with("another VM uses a0"), "{error}");

    host.claims().release(first, &[gpu("a1", &["a0"])]).unwrap();
    assert_eq!(host.claims().owners(), [first].into());
    host.claims().release(first, &[]).unwrap();
    host.claims().claim(second, &gpu("a1", &["a0"]), None).unwrap();
}

#[test]
fn a_device_is_refused_if_the_host_has_changed_since_it_was_assigned() {
    let host = Host::new();
    host.pci("a0", "0x030200", 7);
    host.pci("a1", "0x040300", 7);
    let refusal = |device| host.claims().claim(Uuid::nil(), &device, None).unwrap_err().message;
    assert!(refusal(gpu("a0", &[])).contains("a1 has joined its IOMMU group"));
    let replaced = AssignedDevice { id: "8086:1521".to_owned(), ..gpu("a0", &["a1"]) };
    assert!(refusal(replaced).contains("no device 8086:1521 is at this address"));
    assert!(host.claims().owners().is_empty());
}

#[test]
fn a_failed_release_is_repeated_for_the_next_vm() {
    let host = Host::new();
    let dir = host.pci("a1", "0x030200", 1);
    let (claims, device) = (host.claims(), gpu("a1", &[]));
    let [first, second] = [1, 2].map(Uuid::from_u128);
    claims.claim(first, &device, None).unwrap();
    // As if the claim had taken the device from a host driver.
    let claim = fs::read_to_string(host.0.path().join("claims/a1.json")).unwrap();
    host.write("claims/a1.json", &claim.replace("true", "false"));
    let unwritable = host.0.path().join(dir).join("driver_override");
    fs::create_dir(&unwritable).unwrap();
    claims.release(first, &[]).unwrap_err();
    let refused = claims.claim(second, &device, None).unwrap_err();
    assert!(refused.message.contains("another VM uses a1"), "{refused}");

    fs::remove_dir(unwritable).unwrap();
    claims.claim(second, &device, None).unwrap();
    assert_eq!(claims.owners(), [second].into());
}

#[test]
fn an_unreadable_claim_blocks_a_device_but_a_truncated_one_does_not() {
    let host = Host::new();
    host.pci("a1", "0x030200", 1);
    let file = host.0.path().join("claims/a1.json");
    fs::create_dir_all(&file).unwrap();
    let error = host.claims().claim(Uuid::nil(), &gpu("a1", &[]), None).unwrap_err();
    assert!(error.message.contains("cannot read"), "{error}");

    fs::remove_dir(file).unwrap();
    host.write("claims/a1.json", "");
    host.claims().claim(Uuid::nil(), &gpu("a1", &[]), None).unwrap();
}
