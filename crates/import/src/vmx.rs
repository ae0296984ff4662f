//! Reads VMware's `.vmx`: lines of `key = "value"`, with keys in any case.

use std::collections::BTreeMap;

use crate::definition::{BOOT_ENTRIES_MAX, is_windows};
use crate::uuid;
use crate::{Definition, Error, Firmware, Result, bytes, number, printable, unescape};

/// In the order in which their disks are imported.
const BUSES: [&str; 4] = ["scsi", "nvme", "sata", "ide"];

/// Devices that have no counterpart, by the start of their keys.
const DEVICES: [(&str, &str); 10] = [
    ("floppy", "floppy drives are not supported"),
    ("serial", "the VM has one serial console"),
    ("parallel", "parallel ports are not supported"),
    ("sound", "sound cards are not supported"),
    ("usb", "USB controllers and devices are not imported"),
    ("ehci", "USB controllers and devices are not imported"),
    ("pcipassthru", "PCI passthrough; assign a device class after the import"),
    ("sharedfolder", "shared folders are not supported"),
    ("vmci", "VMware's host interface; uninstall VMware Tools"),
    ("nvdimm", "persistent memory is not supported"),
];

/// Keys that describe the file or VMware's own state rather than the VM.
const BOOKKEEPING: &str = " config virtualhw uuid vc cleanshutdown softpoweroff extendedconfigfile \
    pcibridge0 pcibridge4 pcibridge5 pcibridge6 pcibridge7 hpet0 monitor vmotion migrate replay \
    checkpoint toolsinstallmanager hostcpuid guestcpuid usercpuid evccompatibilitymode nvram \
    deploymentplatform guestosaltname vmxstats";

/// The settings that have not been used yet, by lower-case key.
struct Settings(BTreeMap<String, String>);

impl Settings {
    fn take(&mut self, key: &str) -> Option<String> {
        self.0.remove(key).filter(|value| !value.is_empty())
    }

    fn take_flag(&mut self, key: &str) -> bool {
        self.take(key).is_some_and(|value| is_true(&value))
    }

    /// Removes and returns the settings of a device, without its name.
    fn take_device(&mut self, name: &str) -> Self {
        let prefix = format!("{name}.");
        let keys = self.0.range(prefix.clone()..).map(|(key, _)| key);
        let keys: Vec<String> = keys.take_while(|key| key.starts_with(&prefix)).cloned().collect();
        let entries = keys
            .iter()
            .filter_map(|key| Some((key[prefix.len()..].to_owned(), self.0.remove(key)?)));
        Self(entries.collect())
    }

    /// The devices whose names are `kind` and numbers, in the order of those numbers.
    fn devices(&self, kind: &str) -> Vec<String> {
        let mut found = BTreeMap::new();
        for name in self.0.keys().filter_map(|key| Some(key.split_once('.')?.0)) {
            let numbers =
                name.strip_prefix(kind).map(|rest| rest.split(':').map(str::parse::<u32>));
            if let Some(Ok(numbers)) =
                numbers.map(Iterator::collect::<std::result::Result<Vec<_>, _>>)
            {
                found.insert(numbers, name.to_owned());
            }
        }
        found.into_values().collect()
    }
}

fn is_true(value: &str) -> bool {
    ["true", "yes", "1"].iter().any(|word| value.eq_ignore_ascii_case(word))
}

pub fn is_vmx(text: &str) -> bool {
    let known = ["config.version", "virtualhw.version", "memsize", "guestos", "encryption.keysafe"];
    let mut keys = text.lines().filter_map(|line| Some(line.split_once('=')?.0.trim()));
    keys.any(|key| known.iter().any(|name| key.eq_ignore_ascii_case(name)))
}

fn parse(text: &str) -> Result<Settings> {
    let mut settings = BTreeMap::new();
    for (index, line) in text.lines().map(str::trim).enumerate() {
        if line.is_empty() || line.starts_with('#') {
            continue;
        }

        let invalid = || Error::new(format!("line {} is not KEY = \"VALUE\"", index + 1));
        let (key, value) = line.split_once('=').ok_or_else(invalid)?;
        let value = match value.trim().strip_prefix('"') {
            Some(quoted) => quoted.split_once('"').ok_or_else(invalid)?.0,
            None => value.split('#').next().unwrap_or_default().trim(),
        };
        settings.insert(key.trim().to_ascii_lowercase(), unescape(value, b'|'));
    }
    Ok(Settings(settings))
}

/// Fills `vm` from a `.vmx` file. Each step takes the settings that it uses, and the rest are
/// reported as dropped.
pub fn read(text: &str, vm: &mut Definition) -> Result<()> {
    let mut settings = parse(text)?;
    if settings.take("encryption.keysafe").is_some() && !settings.0.contains_key("memsize") {
        return Err(Error::new("the .vmx file is encrypted").hint("decrypt the VM in VMware first"));
    }
    if settings.take("checkpoint.vmstate").is_some() {
        vm.drop_saved_memory("checkpoint.vmState");
    }

    machine(&mut settings, vm)?;
    for bus in BUSES {
        drives(&mut settings, bus, vm)?;
    }
    for name in settings.devices("ethernet") {
        nic(&name, settings.take_device(&name), vm);
    }
    boot_order(&mut settings, vm);

    if settings.take_flag("novacron.frominventory") {
        let detail = "the hypervisor could not be asked, so the UUID, the boot order and the NICs' \
                      slots are unknown";
        vm.dropped("settings outside the inventory", detail);
    }

    let keys = settings.0.keys().map(|key| key.split('.').next().unwrap_or_default().to_owned());
    let mut others = Vec::new();
    for name in keys.collect::<std::collections::BTreeSet<_>>() {
        match DEVICES.iter().find(|(start, _)| name.starts_with(start)) {
            Some((_, reason)) if settings.take_flag(&format!("{name}.present")) => {
                vm.dropped(&name, reason);
            }
            None if !BOOKKEEPING.split(' ').any(|known| known == name) => others.push(name),
            _ => {}
        }
    }
    vm.dropped_names("other settings", others.iter());
    Ok(())
}

/// Reads the name, the guest's OS, the memory, the CPUs, the firmware and the system's IDs.
fn machine(settings: &mut Settings, vm: &mut Definition) -> Result<()> {
    let os = settings.take("guestos").unwrap_or_default();
    if os.starts_with("arm-") {
        return Err(Error::new("the VM is for Arm processors; only x86 guests are supported"));
    }
    vm.windows = is_windows(&os);
    vm.name = settings.take("displayname").unwrap_or_default();
    vm.notes = settings.take("annotation").unwrap_or_default();

    let memory =
        settings.take("memsize").ok_or_else(|| Error::new("the .vmx file has no memsize"))?;
    vm.memory = bytes("memsize", &memory, 1 << 20)?;
    vm.cpus = settings.take("numvcpus").map_or(Ok(1), |text| number("numvcpus", &text))?;
    let cores = settings.take("cpuid.corespersocket").and_then(|text| text.parse::<u32>().ok());
    let cores = cores.unwrap_or(1).max(1);
    vm.set_topology(vm.cpus / cores, cores);

    let is_secure = settings.take_flag("uefi.secureboot.enabled");
    if settings.take("firmware").is_some_and(|name| name.to_ascii_lowercase().starts_with("efi")) {
        vm.firmware = if is_secure { Firmware::UefiSecure } else { Firmware::Uefi };
    }
    vm.tpm = settings.take_device("vtpm").take_flag("present");

    let version = settings.take("virtualhw.version").and_then(|text| text.parse().ok());
    if let Some(text) = settings.take("uuid.bios") {
        vm.set_uuid("uuid.bios", uuid::parse(&text).map(|uuid| uuid::of_vmware(uuid, version)));
    }
    if ["vm.genid", "vm.genidx"].map(|key| settings.0.remove(key)).iter().any(Option::is_some) {
        vm.drop_generation_id("vm.genid");
    }

    // Nested virtualization needs the host's CPU features.
    vm.host_cpu = settings.take_flag("vhv.enable");
    Ok(())
}

/// Adds the disks and CD-ROM drives of one bus, except those of a controller that is off.
fn drives(settings: &mut Settings, bus: &str, vm: &mut Definition) -> Result<()> {
    // A controller sorts before its drives. `None`: it is switched off.
    let mut models = BTreeMap::new();
    for slot in settings.devices(bus) {
        let mut device = settings.take_device(&slot);
        let present = device.take("present").map(|value| is_true(&value));
        let Some((controller, _)) = slot.split_once(':') else {
            let model = printable(device.take("virtualdev").as_deref().unwrap_or(bus));
            models.insert(slot, (present != Some(false)).then_some(model));
            continue;
        };

        let model = models.get(controller).cloned().unwrap_or_else(|| Some(bus.to_owned()));
        let (Some(model), Some(true)) = (model, present) else { continue };

        let kind = device.take("devicetype").unwrap_or_default().to_ascii_lowercase();
        let file = device.take("filename");
        let is_iso = file.as_ref().is_some_and(|name| name.to_ascii_lowercase().ends_with(".iso"));
        match file {
            _ if kind.contains("cdrom") || is_iso => {
                vm.add_cdrom(&slot, file.as_deref().filter(|_| is_iso));
            }
            Some(file) if !kind.contains("passthru") => disk(&slot, &model, &file, device, vm)?,
            _ => vm.dropped(&slot, "a device of the host, or a disk without a file"),
        }
    }
    Ok(())
}

fn disk(
    slot: &str,
    model: &str,
    file: &str,
    mut device: Settings,
    vm: &mut Definition,
) -> Result<()> {
    vm.add_disk(slot, model, Some(file), None)?;

    // VMware names the delta file of a snapshot like `disk-000001.vmdk`.
    let stem = file.rsplit_once('.').map_or(file, |(stem, _)| stem);
    let suffix = stem.rsplit_once('-').map_or("", |(_, suffix)| suffix);
    if suffix.len() == 6
        && suffix.starts_with("00")
        && suffix.bytes().all(|byte| byte.is_ascii_digit())
    {
        vm.changed(slot, "its snapshots are merged, and only its present state is imported");
    }
    if let Some(mode) = device.take("mode").filter(|mode| mode.contains("nonpersistent")) {
        vm.changed(slot, format!("{} → persistent", printable(&mode)));
    }
    if device.take("sharing").is_some_and(|sharing| sharing == "multi-writer") {
        vm.changed(slot, "a shared disk becomes a private copy");
    }
    Ok(())
}

fn nic(slot: &str, mut device: Settings, vm: &mut Definition) {
    if !device.take_flag("present") {
        return;
    }

    let fixed = device.take("address");
    let generated = device.take("generatedaddress");
    let is_static =
        device.take("addresstype").is_some_and(|kind| kind.eq_ignore_ascii_case("static"));
    let mac = if is_static { fixed.or(generated) } else { generated.or(fixed) };

    let keys = ["networkname", "dvs.portgroupid", "opaquenetwork.id", "vnet", "connectiontype"];
    let network = keys.into_iter().find_map(|key| device.take(key));
    let adapter = device.take("virtualdev").unwrap_or_else(|| "vlance".to_owned());
    vm.add_nic(slot, &adapter, mac.as_deref(), network.as_deref());
    vm.set_vmware_slot(slot, device.take("pcislotnumber").as_deref());

    if device.take("startconnected").is_some_and(|value| !is_true(&value)) {
        vm.changed(slot, "disconnected → connected");
    }
}

/// `bios.bootOrder` lists kinds of devices, and `bios.hddOrder` the disks among them.
fn boot_order(settings: &mut Settings, vm: &mut Definition) {
    let mut list = |key: &str| -> Vec<String> {
        let value = settings.take(key).unwrap_or_default().to_ascii_lowercase();
        let entries = value.split(',').map(str::trim).filter(|entry| !entry.is_empty());
        entries.take(BOOT_ENTRIES_MAX).map(str::to_owned).collect()
    };

    let kinds = list("bios.bootorder");
    let mut disks = list("bios.hddorder");
    if kinds.is_empty() {
        vm.boot = disks;
        return;
    }

    if disks.is_empty() {
        disks.extend(vm.disks.first().map(|disk| disk.slot.clone()));
    }
    for kind in kinds {
        match kind.as_str() {
            "hdd" => vm.boot.append(&mut disks),
            "cdrom" => vm.boot.extend(vm.cdroms.iter().map(|drive| drive.slot.clone())),
            _ => vm.boot.push(kind),
        }
    }
}
