//! Takes devices from their host drivers and gives them back.
//!
//! A claim file per device names its VM. It is written before the device is touched and removed
//! after the device is restored, so the next daemon can finish either step after a crash.

use std::collections::BTreeSet;
use std::os::unix::fs::chown;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::{fs, io};

use novacron_base::file::AtomicFile;
use novacron_base::tool;
use novacron_model::compute::host_device::{AssignedDevice, DeviceBus};
use novacron_model::{Error, Result};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::{Sysfs, entries, file_name, group_members, link_name, usage};

const VFIO: &str = "vfio-pci";

#[derive(Debug, Serialize, Deserialize)]
struct Claim {
    vm: Uuid,
    bus: DeviceBus,
    address: String,
    /// The operator had bound the device to VFIO already, so it stays there.
    keep_driver: bool,
}

/// The devices that this node's guests have claimed. All methods block.
#[derive(Debug)]
pub struct DeviceClaims {
    sysfs: Sysfs,
    dir: PathBuf,
    /// The VMs that use no device and whose release failed. Locked during every change.
    unreleased: Mutex<BTreeSet<Uuid>>,
}

impl DeviceClaims {
    pub fn new(sysfs: Sysfs, dir: PathBuf) -> Self {
        Self { sysfs, dir, unreleased: Mutex::default() }
    }

    pub fn sysfs(&self) -> &Sysfs {
        &self.sysfs
    }

    /// The VMs that have a readable claim.
    pub fn owners(&self) -> BTreeSet<Uuid> {
        let files = entries(&self.dir);
        let claims = files.iter().filter_map(|file| read_claim(file).ok().flatten());
        claims.map(|claim| claim.vm).collect()
    }

    /// Makes a device usable by a VM's hypervisor, which runs as `user`, and returns its device
    /// node. Idempotent. After an error, [`Self::release`] undoes the steps that were taken.
    pub fn claim(&self, vm: Uuid, device: &AssignedDevice, user: Option<u32>) -> Result<PathBuf> {
        let mut unreleased = self.unreleased.lock();
        // A release that failed earlier may still hold this device.
        unreleased.retain(|other| *other != vm && self.release_locked(*other, &[]).is_err());

        let refuse = |reason: String| {
            let address = &device.address;
            let class = &device.class;
            Error::conflict(format!(
                "device {address} of class \"{class}\" cannot be passed through: {reason}"
            ))
        };
        let failed = |error: io::Error| refuse(error.to_string());

        let members = self.check(vm, device).map_err(refuse)?;
        for dir in &members {
            let address = file_name(dir).unwrap_or_default();
            let keep_driver = link_name(dir, "driver").as_deref() == Some(VFIO);
            // Recorded first, so that the next daemon can return the device after a crash.
            self.record(&Claim { vm, bus: device.bus, address, keep_driver }).map_err(failed)?;
            if device.bus == DeviceBus::Pci {
                self.bind_to_vfio(dir).map_err(failed)?;
            }
        }

        let node = self.sysfs.device_node(device.bus, &device.address);
        let node = node.ok_or_else(|| refuse("it has no device node".to_owned()))?;
        if user.is_some() {
            chown(&node, user, None).map_err(failed)?;
        }
        Ok(node)
    }

    /// Returns a VM's devices to the host, except those in `keep`. No process may have them open.
    /// If releasing all of them fails, the next claim of any VM tries again.
    pub fn release(&self, vm: Uuid, keep: &[AssignedDevice]) -> Result<()> {
        let mut unreleased = self.unreleased.lock();
        let released = self.release_locked(vm, keep);

        if released.is_err() && keep.is_empty() {
            unreleased.insert(vm);
        }
        released
    }

    fn release_locked(&self, vm: Uuid, keep: &[AssignedDevice]) -> Result<()> {
        let kept: BTreeSet<&str> = keep.iter().flat_map(AssignedDevice::addresses).collect();
        let mut claims = self.claims().map_err(|error| Error::internal(error.to_string()))?;
        claims.retain(|claim| claim.vm == vm && !kept.contains(claim.address.as_str()));

        let failed = |claim: &Claim, error: io::Error| {
            let address = &claim.address;
            Error::internal(format!("device {address} cannot be returned to the host: {error}"))
        };

        // A host driver can bind only after the whole IOMMU group has left VFIO.
        for claim in &claims {
            self.unbind_from_guest(claim).map_err(|error| failed(claim, error))?;
        }

        for claim in &claims {
            self.probe_host_driver(claim);
            fs::remove_file(self.file(&claim.address)).map_err(|error| failed(claim, error))?;
        }
        Ok(())
    }

    /// Compares an assignment with the host, which may have changed since the scheduler saw it.
    /// Returns the directories of the devices to take, or the reason against it.
    fn check(&self, vm: Uuid, device: &AssignedDevice) -> Result<Vec<PathBuf>, String> {
        let inventory = self.sysfs.inventory();
        let found = inventory
            .iter()
            .find(|listed| listed.address == device.address && listed.id == device.id);
        let found = found.ok_or_else(|| format!("no device {} is at this address", device.id))?;

        let dir = self.sysfs.device_dir(found.bus, &found.address);
        let members = if found.bus == DeviceBus::Pci { group_members(&dir) } else { vec![dir] };
        if let Some(reason) = &found.unavailable {
            return Err(reason.clone());
        }

        let claims = self.claims().map_err(|error| error.to_string())?;
        for member in &members {
            let address = file_name(member).unwrap_or_default();
            if !device.addresses().any(|reserved| reserved == address) {
                return Err(format!("{address} has joined its IOMMU group and is not reserved"));
            }

            let conflict = claims
                .iter()
                .filter(|claim| claim.vm != vm)
                .find(|claim| overlap(member, &self.sysfs.device_dir(claim.bus, &claim.address)));
            if let Some(claim) = conflict {
                return Err(format!("another VM uses {}", claim.address));
            }

            if let Some(reason) = usage::busy_disk(&self.sysfs.root, member) {
                return Err(reason);
            }
        }
        Ok(members)
    }

    /// Moves a PCI device from its host driver to `vfio-pci`, loading that module if needed.
    fn bind_to_vfio(&self, dir: &Path) -> io::Result<()> {
        let is_bound = || link_name(dir, "driver").as_deref() == Some(VFIO);
        if is_bound() {
            return Ok(());
        }

        let bus = self.sysfs.bus_dir(DeviceBus::Pci);
        if !bus.join("drivers").join(VFIO).exists() {
            // Not every `modprobe` loads the IOMMU back end with it. If this fails, the check below
            // names the cause.
            let mut modprobe = Command::new("modprobe");
            modprobe.args(["-a", VFIO, "vfio_iommu_type1"]);
            let _ = tool::run_blocking(modprobe, b"", tool::QUICK);
        }
        if !bus.join("drivers").join(VFIO).exists() {
            return Err(io::Error::other("the kernel module vfio-pci cannot be loaded"));
        }

        let address = file_name(dir).unwrap_or_default();
        fs::write(dir.join("driver_override"), VFIO)?;
        if dir.join("driver").exists() {
            fs::write(dir.join("driver/unbind"), &address)?;
        }
        fs::write(bus.join("drivers_probe"), &address)?;

        // The write succeeds even if the driver refuses the device.
        if is_bound() {
            return Ok(());
        }
        Err(io::Error::other(format!("vfio-pci did not accept {address}; see the kernel log")))
    }

    fn unbind_from_guest(&self, claim: &Claim) -> io::Result<()> {
        let node = self.sysfs.device_node(claim.bus, &claim.address);
        if let Some(node) = node.filter(|node| node.exists()) {
            chown(node, Some(rustix::process::geteuid().as_raw()), None)?;
        }

        let dir = self.sysfs.device_dir(claim.bus, &claim.address);
        if claim.bus != DeviceBus::Pci || claim.keep_driver || !dir.exists() {
            return Ok(());
        }

        fs::write(dir.join("driver_override"), "\n")?;
        if link_name(&dir, "driver").as_deref() == Some(VFIO) {
            fs::write(dir.join("driver/unbind"), &claim.address)?;
        }
        Ok(())
    }

    /// Asks the kernel to bind the host's driver. A device that has none stays unbound.
    fn probe_host_driver(&self, claim: &Claim) {
        let names = match claim.bus {
            DeviceBus::Pci => vec![claim.address.clone()],
            // QEMU detaches the drivers of the interfaces, and cannot attach them if it is killed.
            DeviceBus::Usb => {
                let children = entries(&self.sysfs.device_dir(claim.bus, &claim.address));
                let names = children.iter().filter_map(|child| file_name(child));
                names.filter(|name| name.starts_with(&format!("{}:", claim.address))).collect()
            }
            DeviceBus::Mdev => Vec::new(),
        };

        for name in names {
            let _ = fs::write(self.sysfs.bus_dir(claim.bus).join("drivers_probe"), name);
        }
    }

    /// Keeps an existing claim, which knows the state before the device was taken. Claims need no
    /// `fsync`, because a power cut also resets the drivers.
    fn record(&self, claim: &Claim) -> io::Result<()> {
        if self.claims()?.iter().any(|known| known.address == claim.address) {
            return Ok(());
        }

        fs::create_dir_all(&self.dir)?;
        let path = self.file(&claim.address);
        let file = AtomicFile::new(&path).volatile().temporary(self.dir.join("partial"));
        file.write(serde_json::to_vec(claim)?)
    }

    /// A device without a claim counts as free, so a failed read must be an error.
    fn claims(&self) -> io::Result<Vec<Claim>> {
        let listing = match fs::read_dir(&self.dir) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(Vec::new()),
            listing => listing.map_err(|error| unreadable(&self.dir, &error))?,
        };

        let mut claims = Vec::new();
        for entry in listing {
            if let Some(claim) = read_claim(&entry?.path())? {
                claims.push(claim);
            }
        }
        claims.sort_by(|one, other| one.address.cmp(&other.address));
        Ok(claims)
    }

    fn file(&self, address: &str) -> PathBuf {
        self.dir.join(format!("{address}.json"))
    }
}

/// `None` for a temporary file, and for one that a power cut has left incomplete.
fn read_claim(file: &Path) -> io::Result<Option<Claim>> {
    if file.extension().is_none_or(|suffix| suffix != "json") {
        return Ok(None);
    }

    let bytes = fs::read(file).map_err(|error| unreadable(file, &error))?;
    Ok(serde_json::from_slice(&bytes).ok())
}

fn unreadable(path: &Path, error: &io::Error) -> io::Error {
    io::Error::new(error.kind(), format!("cannot read {}: {error}", path.display()))
}

/// Whether two devices are the same, or one is behind the other, like a USB device behind its
/// controller.
fn overlap(one: &Path, other: &Path) -> bool {
    let (Ok(one), Ok(other)) = (fs::canonicalize(one), fs::canonicalize(other)) else {
        return false;
    };
    one.starts_with(&other) || other.starts_with(&one)
}
