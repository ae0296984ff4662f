//! An imported VM, and the mapping of its controllers and NICs to those that NovaCron has.

use std::collections::BTreeSet;

use crate::{Error, Options, Result, printable};

const DISKS_MAX: usize = 64;
/// The longest path or volume ID of a disk.
const SOURCE_BYTES_MAX: usize = 4096;
/// Further entries of a boot order are ignored. A VM has fewer devices than this.
pub(crate) const BOOT_ENTRIES_MAX: usize = 128;
const CDROMS_MAX: usize = 4;
const NICS_MAX: usize = 10;
const NOTES_BYTES_MAX: usize = 8192;
const CHANGES_MAX: usize = 500;
const MIB: u64 = 1 << 20;
/// Guests number the slots of the root bus below this.
const FIRST_PCI_SLOT: u16 = 32;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Format {
    Ovf,
    Vmx,
    Libvirt,
    Proxmox,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Firmware {
    Bios,
    Uefi,
    UefiSecure,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Bus {
    Virtio,
    Sata,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NicModel {
    Virtio,
    E1000e,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Definition {
    pub format: Format,
    /// As in the source; see [`crate::valid_name`].
    pub name: String,
    pub cpus: u32,
    pub max_cpus: Option<u32>,
    /// In bytes, a multiple of 1 MiB.
    pub memory: u64,
    pub max_memory: Option<u64>,
    /// The guest sees the host's CPU model.
    pub host_cpu: bool,
    pub firmware: Firmware,
    pub tpm: bool,
    pub windows: bool,
    /// The system UUID as the guest reads it from SMBIOS.
    pub uuid: Option<u128>,
    /// In the order of the source.
    pub disks: Vec<Disk>,
    pub cdroms: Vec<Cdrom>,
    pub nics: Vec<Nic>,
    /// The names of disks and CD-ROM drives; empty if the source sets no order.
    pub boot: Vec<String>,
    pub notes: String,
    pub changes: Vec<Change>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Disk {
    /// `root` for the boot disk, or in OVF for the first; otherwise `disk` and its position.
    pub name: String,
    /// Where the source has it, such as `scsi0:1` or `vda`.
    pub slot: String,
    /// The source's controller, in lower case.
    pub controller: String,
    pub bus: Bus,
    /// The file or volume as the source names it; `None` for an empty disk.
    pub source: Option<String>,
    /// In bytes, if the source states it.
    pub size: Option<u64>,
    /// QEMU's name of the format, if the source states it other than by a file extension.
    pub format: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Cdrom {
    pub name: String,
    pub slot: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Nic {
    pub slot: String,
    /// The source's model, in lower case.
    pub adapter: String,
    pub model: NicModel,
    /// Lower case, with colons.
    pub mac: Option<String>,
    /// The source's network or bridge.
    pub network: Option<String>,
    /// The number of the PCI slot after which Linux has named the interface.
    pub pci_slot: Option<u16>,
}

/// A setting of the source that the imported VM does not have in the same form.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Change {
    pub setting: String,
    pub kind: ChangeKind,
    pub detail: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ChangeKind {
    Changed,
    Dropped,
}

impl Disk {
    /// The last part of the source's path or volume ID, which never names another directory.
    pub fn file_name(&self) -> Option<&str> {
        let source = self.source.as_deref()?;
        // A vSphere path starts with `[DATASTORE] `.
        let path = source
            .rsplit_once("] ")
            .filter(|_| source.starts_with('['))
            .map_or(source, |(_, path)| path);
        let name = path.rsplit(['/', '\\']).next()?;

        // A Proxmox volume ID is STORAGE:VOLUME.
        let is_volume = name.len() == source.len() && !name.to_ascii_lowercase().ends_with(".vmdk");
        let name = name.split_once(':').filter(|_| is_volume).map_or(name, |(_, volume)| volume);

        Some(name)
            .filter(|name| !matches!(*name, "" | "." | "..") && !name.contains(char::is_control))
    }
}

impl Definition {
    pub(crate) fn new(format: Format) -> Self {
        Self {
            format,
            name: String::new(),
            cpus: 1,
            max_cpus: None,
            memory: 0,
            max_memory: None,
            host_cpu: false,
            firmware: Firmware::Bios,
            tpm: false,
            windows: false,
            uuid: None,
            disks: Vec::new(),
            cdroms: Vec::new(),
            nics: Vec::new(),
            boot: Vec::new(),
            notes: String::new(),
            changes: Vec::new(),
        }
    }

    pub(crate) fn changed(&mut self, setting: &str, detail: impl AsRef<str>) {
        self.record(setting, ChangeKind::Changed, detail.as_ref());
    }

    pub(crate) fn dropped(&mut self, setting: &str, detail: impl AsRef<str>) {
        self.record(setting, ChangeKind::Dropped, detail.as_ref());
    }

    /// Lists settings by name only, because their values may be secret.
    pub(crate) fn dropped_names<T: AsRef<str>>(
        &mut self,
        setting: &str,
        names: impl Iterator<Item = T>,
    ) {
        let names: BTreeSet<String> = names.map(|name| printable(name.as_ref())).collect();
        if !names.is_empty() {
            self.dropped(setting, names.into_iter().collect::<Vec<_>>().join(", "));
        }
    }

    fn record(&mut self, setting: &str, kind: ChangeKind, detail: &str) {
        let detail = detail.chars().filter(|letter| !letter.is_control()).take(2000).collect();
        let change = Change { setting: printable(setting), kind, detail };
        if self.changes.len() < CHANGES_MAX && !self.changes.contains(&change) {
            self.changes.push(change);
        }
    }

    pub(crate) fn add_disk(
        &mut self,
        slot: &str,
        controller: &str,
        source: Option<&str>,
        size: Option<u64>,
    ) -> Result<()> {
        if self.disks.len() == DISKS_MAX {
            return Err(Error::new(format!("the VM has more than {DISKS_MAX} disks")));
        }
        if source.is_some_and(|source| source.len() > SOURCE_BYTES_MAX) {
            return Err(Error::new(format!(
                "the path of disk \"{}\" is longer than {SOURCE_BYTES_MAX} bytes",
                printable(slot)
            )));
        }

        self.disks.push(Disk {
            name: String::new(),
            slot: printable(slot),
            controller: printable(controller).to_ascii_lowercase(),
            bus: Bus::Sata,
            source: source.map(str::to_owned),
            size,
            format: None,
        });
        Ok(())
    }

    /// Sets the format of the disk that was added last.
    pub(crate) fn set_disk_format(&mut self, format: Option<&str>) {
        if let Some(disk) = self.disks.last_mut() {
            disk.format = format.map(printable);
        }
    }

    /// Adds an empty drive. `medium` is the image that the source has in it.
    pub(crate) fn add_cdrom(&mut self, slot: &str, medium: Option<&str>) {
        if self.cdroms.len() == CDROMS_MAX {
            return self.dropped(slot, format!("a VM has at most {CDROMS_MAX} CD-ROM drives"));
        }

        if let Some(medium) = medium {
            let medium = printable(medium);
            self.changed(
                slot,
                format!("the drive is empty; import \"{medium}\" as an image to use it"),
            );
        }

        let name = format!("cdrom{}", self.cdroms.len());
        self.cdroms.push(Cdrom { name, slot: printable(slot) });
    }

    /// Adds a NIC. Its MAC address is kept only if it is unicast and no earlier NIC has it.
    pub(crate) fn add_nic(
        &mut self,
        slot: &str,
        adapter: &str,
        mac: Option<&str>,
        network: Option<&str>,
    ) {
        if self.nics.len() == NICS_MAX {
            return self.dropped(slot, format!("a VM has at most {NICS_MAX} NICs"));
        }

        let is_new = |mac: &String| self.nics.iter().all(|nic| nic.mac.as_ref() != Some(mac));
        let valid = mac.and_then(unicast_mac).filter(is_new);
        if let (Some(mac), None) = (mac, &valid) {
            let mac = printable(mac);
            self.changed(
                slot,
                format!("\"{mac}\" is not a unique unicast MAC address; a new one is used"),
            );
        }

        self.nics.push(Nic {
            slot: printable(slot),
            adapter: printable(adapter).to_ascii_lowercase(),
            model: NicModel::E1000e,
            mac: valid,
            network: network.map(printable),
            pci_slot: None,
        });
    }

    /// Sets the slot of a NIC from VMware's `pciSlotNumber`. Its bits from 10 on select a function
    /// of a bridge, whose slot number is that much higher: 1184 is `ens161`.
    pub(crate) fn set_vmware_slot(&mut self, nic: &str, number: Option<&str>) {
        let number = number.and_then(|text| text.trim().parse::<u16>().ok());
        let slot = number.map(|number| (number & 0x3ff) + (number >> 10));
        let is_free = |slot: &u16| self.nics.iter().all(|other| other.pci_slot != Some(*slot));
        let slot = slot.filter(|slot| *slot >= FIRST_PCI_SLOT).filter(is_free);

        if let Some(nic) = self.nics.iter_mut().find(|known| known.slot == nic) {
            nic.pci_slot = slot;
        }
    }

    /// Keeps a system UUID, or reports that it cannot be read.
    pub(crate) fn set_uuid(&mut self, setting: &str, uuid: Option<u128>) {
        self.uuid = uuid;
        if uuid.is_none() {
            self.dropped(setting, "it is not a UUID; the VM gets a new one");
        }
    }

    pub(crate) fn drop_saved_memory(&mut self, setting: &str) {
        let detail = "the VM is suspended, and its disks lack what it had not written yet; \
                      resume it and shut it down first";
        self.dropped(setting, detail);
    }

    pub(crate) fn drop_generation_id(&mut self, setting: &str) {
        self.dropped(setting, "the VM gets a new generation ID, which a domain controller notices");
    }

    /// Records the parts of a CPU's description that are not kept.
    pub(crate) fn set_topology(&mut self, sockets: u32, cores: u32) {
        if sockets > 1 && cores > 1 {
            self.changed(
                "CPU topology",
                format!("{sockets} sockets of {cores} vCPUs → one socket"),
            );
        }
    }

    /// Names the disks, chooses buses and NIC models, and applies NovaCron's limits. Until now,
    /// `boot` holds slots.
    pub(crate) fn finish(mut self, options: &Options) -> Self {
        self.memory = self.memory.next_multiple_of(MIB);
        self.max_cpus =
            self.max_cpus.filter(|max| *max > self.cpus).map(|max| max.min(255).max(self.cpus));
        // Sources often declare terabytes that are never used, and guests have 40 address bits.
        let max_memory = self.max_memory.map(|max| max.next_multiple_of(MIB));
        self.max_memory = max_memory.filter(|max| (self.memory + 1..=896 << 30).contains(max));

        self.name_drives();
        self.map_devices(options);

        if self.firmware != Firmware::Bios {
            self.dropped(
                "UEFI variables",
                "enrolled keys start from the defaults; a boot entry is added for the disk's loader",
            );
        }
        if self.tpm {
            self.changed(
                "TPM",
                "it starts empty; have recovery keys, such as BitLocker's, at hand",
            );
        }

        if self.notes.len() > NOTES_BYTES_MAX {
            self.notes.truncate(self.notes.floor_char_boundary(NOTES_BYTES_MAX));
            self.changed("description", format!("shortened to {NOTES_BYTES_MAX} bytes"));
        }
        self
    }

    fn name_drives(&mut self) {
        let position = |slot: &String| self.disks.iter().position(|disk| disk.slot == *slot);
        // The first disk of the image that an OVA becomes is always `root`.
        let is_ovf = self.format == Format::Ovf;
        let root = if is_ovf { 0 } else { self.boot.iter().find_map(position).unwrap_or(0) };
        for (position, disk) in self.disks.iter_mut().enumerate() {
            disk.name =
                if position == root { "root".to_owned() } else { format!("disk{position}") };
        }

        for slot in std::mem::take(&mut self.boot) {
            let disks = self.disks.iter().map(|disk| (&disk.slot, &disk.name));
            let mut drives =
                disks.chain(self.cdroms.iter().map(|drive| (&drive.slot, &drive.name)));
            match drives.find(|(known, _)| **known == slot).map(|(_, name)| name.clone()) {
                Some(name) if self.boot.contains(&name) => {}
                Some(name) => self.boot.push(name),
                None => self.dropped("boot order", format!("\"{slot}\" is not an imported drive")),
            }
        }
    }

    /// Every guest has a SATA and an e1000e driver. virtio is kept where the guest used it before,
    /// except that Windows has separate drivers for virtio-scsi and virtio-blk.
    fn map_devices(&mut self, options: &Options) {
        let mut changes = Vec::new();
        for disk in &mut self.disks {
            let controller = disk.controller.as_str();
            let slot = disk.slot.clone();
            let has_virtio =
                controller == "virtio" || (controller.starts_with("virtio") && !self.windows);
            disk.bus = options.bus.unwrap_or(if has_virtio { Bus::Virtio } else { Bus::Sata });

            let detail = match (disk.bus, controller) {
                (Bus::Virtio, "virtio") | (Bus::Sata, "sata" | "ahci") => continue,
                (Bus::Virtio, _) => format!("{controller} → virtio; Linux names it /dev/vdX"),
                (Bus::Sata, _) => format!("{controller} → SATA"),
            };
            changes.push((slot, detail));
        }

        for nic in &mut self.nics {
            let has_virtio = nic.adapter.split_whitespace().any(|name| name.starts_with("virtio"));
            let usual = if has_virtio { NicModel::Virtio } else { NicModel::E1000e };
            nic.model = options.nic_model.unwrap_or(usual);

            let name = if nic.model == NicModel::Virtio { "virtio" } else { "e1000e" };
            if !nic.adapter.starts_with(name) {
                changes.push((nic.slot.clone(), format!("{} → {name}", nic.adapter)));
            }
            if nic.pci_slot.is_none() && !self.windows {
                changes.push((nic.slot.clone(), "Linux may give the interface a new name".into()));
            }
        }

        for (slot, detail) in changes {
            self.changed(&slot, detail);
        }
    }
}

/// Accepts twelve hexadecimal digits with or without separators.
fn unicast_mac(text: &str) -> Option<String> {
    let digits: Vec<char> = text.trim().chars().filter(|c| !matches!(c, ':' | '-' | '.')).collect();
    let is_hex = digits.len() == 12 && digits.iter().all(char::is_ascii_hexdigit);
    if !is_hex || digits[1].to_digit(16)? % 2 == 1 || digits.iter().all(|digit| *digit == '0') {
        return None;
    }

    let pairs: Vec<String> = digits.chunks(2).map(String::from_iter).collect();
    Some(pairs.join(":").to_ascii_lowercase())
}

/// Matches `windows9_64Guest`, `winXPProGuest`, `longhorn-64` and `Microsoft Windows 10`, but not
/// `darwin`.
pub(crate) fn is_windows(os: &str) -> bool {
    let os = os.to_ascii_lowercase();
    os.starts_with("win") || os.starts_with("longhorn") || os.contains("windows")
}
