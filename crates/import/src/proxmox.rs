//! Reads the configuration of a Proxmox VE VM: lines of `key: value`. The current configuration
//! comes first; sections in brackets hold snapshots and pending changes.

use std::collections::{BTreeMap, BTreeSet};

use crate::definition::BOOT_ENTRIES_MAX;
use crate::{Definition, Error, Firmware, Result, bytes, number, printable, unescape};

/// In the order in which their disks are imported.
const BUSES: [&str; 4] = ["ide", "sata", "scsi", "virtio"];

/// Settings that have no counterpart, by their key without its number.
const DROPPED: [(&str, &str); 12] = [
    ("hostpci", "PCI passthrough; assign a device class after the import"),
    ("usb", "USB passthrough; assign a device class after the import"),
    ("unused", "a volume that is not attached"),
    ("serial", "the VM has one serial console"),
    ("parallel", "parallel ports are not supported"),
    ("audio", "sound cards are not supported"),
    ("virtiofs", "shared directories are not supported"),
    ("vga", "the VM has a standard VGA display"),
    ("args", "custom QEMU arguments are not supported"),
    ("hookscript", "hook scripts are not supported"),
    ("balloon", "the memory size is fixed"),
    ("ipconfig", "cloud-init network settings; the guest keeps what it has applied"),
];

/// Keys that describe the file or Proxmox's own state rather than the VM.
const BOOKKEEPING: [&str; 5] = ["meta", "parent", "digest", "lock", "agent"];

type Settings<'a> = BTreeMap<&'a str, &'a str>;

/// A value such as `local:disk,size=4G`. The part without a name has the empty name.
fn properties(value: &str) -> Settings<'_> {
    let parts = value.split(',').map(str::trim).filter(|part| !part.is_empty());
    parts.map(|part| part.split_once('=').unwrap_or(("", part))).collect()
}

pub fn is_proxmox(text: &str) -> bool {
    let known = "memory cores sockets ostype scsihw smbios1 bootdisk boot bios vmgenid rootfs \
                 scsi0 virtio0 sata0 ide0 net0 machine agent vga";
    let mut keys = text.lines().filter_map(|line| Some(line.split_once(':')?.0.trim()));
    !text.contains('\0') && keys.any(|key| known.split(' ').any(|name| name == key))
}

/// Returns the current settings. Comments are the VM's description.
fn parse<'a>(text: &'a str, vm: &mut Definition) -> Result<Settings<'a>> {
    let mut settings = Settings::new();
    let mut notes = Vec::new();
    let mut sections = Vec::new();
    for (index, line) in text.lines().map(str::trim).enumerate() {
        if let Some(section) = line.strip_prefix('[').and_then(|rest| rest.strip_suffix(']')) {
            sections.push(section);
        } else if line.is_empty() || !sections.is_empty() {
            // Not part of the current configuration.
        } else if let Some(comment) = line.strip_prefix('#') {
            // A backup adds a map of its disks.
            if !comment.starts_with("qmdump#") && !comment.starts_with("vzdump#") {
                notes.push(unescape(comment, b'%'));
            }
        } else {
            let invalid = || Error::new(format!("line {} is not KEY: VALUE", index + 1));
            let (key, value) = line.split_once(':').ok_or_else(invalid)?;
            settings.insert(key.trim(), value.trim());
        }
    }

    notes.extend(settings.remove("description").map(|text| unescape(text, b'%')));
    notes.join("\n").trim().clone_into(&mut vm.notes);

    if sections.iter().any(|section| section.eq_ignore_ascii_case("pending")) {
        vm.dropped("[PENDING]", "changes that were waiting for a restart");
    }
    sections.retain(|name| !name.eq_ignore_ascii_case("pending") && !name.starts_with("special:"));
    vm.dropped_names("snapshots", sections.iter());
    Ok(settings)
}

/// Fills `vm` from a configuration. Each step removes the settings that it uses, and the rest are
/// reported as dropped.
pub fn read(text: &str, vm: &mut Definition) -> Result<()> {
    let mut settings = parse(text, vm)?;
    if settings.contains_key("rootfs") {
        return Err(Error::new("this is the configuration of an LXC container, not of a VM"));
    }
    if settings.remove("arch").is_some_and(|arch| arch != "x86_64") {
        return Err(Error::new("the VM is not for x86-64; only x86 guests are supported"));
    }

    processors(&mut settings, vm)?;
    machine(&mut settings, vm)?;

    let scsi = settings.remove("scsihw").unwrap_or("lsi");
    let backed_up = slots_in_backup(text);
    for bus in BUSES {
        let controller = if bus == "scsi" { scsi } else { bus };
        for (slot, value) in take_numbered(&mut settings, bus) {
            if is_left_out_of_backup(&backed_up, slot, value) {
                vm.dropped(slot, "the backup does not have this disk");
                continue;
            }
            drive(slot, controller, properties(value), vm)?;
        }
    }

    for (slot, value) in take_numbered(&mut settings, "net") {
        nic(slot, properties(value), vm);
    }
    boot_order(&mut settings, vm);

    settings.retain(|key, value| {
        let kind = key.trim_end_matches(|letter: char| letter.is_ascii_digit());
        let reason = DROPPED.iter().find(|(name, _)| *name == kind);
        if let Some((_, reason)) = reason.filter(|_| *value != "0") {
            vm.dropped(key, reason);
        }
        reason.is_none() && !BOOKKEEPING.contains(key) && *value != "0"
    });
    vm.dropped_names("other settings", settings.keys());
    Ok(())
}

/// The configuration in a backup has a line for each disk that the backup holds.
fn slots_in_backup(text: &str) -> BTreeSet<&str> {
    let maps = text.lines().filter_map(|line| line.trim().strip_prefix("#qmdump#map:"));
    maps.filter_map(|map| map.split(':').next()).collect()
}

fn is_left_out_of_backup(backed_up: &BTreeSet<&str>, slot: &str, value: &str) -> bool {
    let is_excluded =
        properties(value).get("backup").is_some_and(|flag| matches!(*flag, "0" | "no" | "off"));
    is_excluded && !backed_up.is_empty() && !backed_up.contains(slot)
}

/// Removes the settings `KIND0`, `KIND1` and so on, and returns them in that order.
fn take_numbered<'a>(settings: &mut Settings<'a>, kind: &str) -> Vec<(&'a str, &'a str)> {
    let position = |key: &str| key.strip_prefix(kind)?.parse::<u32>().ok();
    let mut found: Vec<_> = settings.extract_if(.., |key, _| position(key).is_some()).collect();
    found.sort_by_cached_key(|(key, _)| position(key));
    found
}

fn processors(settings: &mut Settings<'_>, vm: &mut Definition) -> Result<()> {
    let mut count = |key| settings.remove(key).map(|text| number::<u32>(key, text)).transpose();
    let sockets = count("sockets")?.unwrap_or(1);
    let cores = count("cores")?.unwrap_or(1);
    let total = sockets.saturating_mul(cores);
    vm.cpus = count("vcpus")?.unwrap_or(total);
    vm.max_cpus = Some(total);
    vm.set_topology(sockets, cores);

    let mut cpu = properties(settings.remove("cpu").unwrap_or_default());
    match cpu.remove("").or_else(|| cpu.remove("cputype")) {
        Some("host" | "max") => vm.host_cpu = true,
        Some(model) => vm.changed("cpu", format!("{} → the cluster's baseline", printable(model))),
        None => {}
    }
    vm.dropped_names("cpu options", cpu.keys());
    Ok(())
}

/// Reads the name, the guest's OS, the memory, the firmware, the TPM and the system's IDs.
fn machine(settings: &mut Settings<'_>, vm: &mut Definition) -> Result<()> {
    settings.remove("name").unwrap_or_default().clone_into(&mut vm.name);
    vm.windows = settings.remove("ostype").is_some_and(|os| os.starts_with('w'));

    let memory = properties(settings.remove("memory").unwrap_or("512"));
    let memory = memory.get("").or_else(|| memory.get("current")).copied().unwrap_or_default();
    vm.memory = bytes("memory", memory, 1 << 20)?;

    let variables = properties(settings.remove("efidisk0").unwrap_or_default());
    let bios = settings.remove("bios").unwrap_or("seabios");
    if !matches!(bios, "seabios" | "ovmf") {
        let message = format!("bios must be seabios or ovmf, not \"{}\"", printable(bios));
        return Err(Error::new(message));
    }
    if bios == "ovmf" {
        let is_secure = variables.get("pre-enrolled-keys").is_some_and(|value| *value != "0");
        vm.firmware = if is_secure { Firmware::UefiSecure } else { Firmware::Uefi };
    }

    if let Some(state) = settings.remove("tpmstate0") {
        vm.tpm = true;
        if properties(state).get("version").is_none_or(|version| *version != "v2.0") {
            vm.changed("tpmstate0", "TPM 1.2 → 2.0");
        }
    }

    if !settings.remove("machine").is_some_and(|machine| machine.contains("q35")) {
        vm.changed("machine", "i440fx → q35");
    }
    identity(settings, vm);
    Ok(())
}

fn identity(settings: &mut Settings<'_>, vm: &mut Definition) {
    let mut smbios = properties(settings.remove("smbios1").unwrap_or_default());
    if let Some(text) = smbios.remove("uuid") {
        vm.set_uuid("smbios1", crate::uuid::parse(text));
    }
    vm.dropped_names("smbios1", smbios.keys().filter(|key| **key != "base64"));

    if settings.remove("vmstate").is_some() {
        vm.drop_saved_memory("vmstate");
    }
    if settings.remove("vmgenid").is_some_and(|id| id != "0") {
        vm.drop_generation_id("vmgenid");
    }
}

fn drive(
    slot: &str,
    controller: &str,
    mut options: Settings<'_>,
    vm: &mut Definition,
) -> Result<()> {
    let volume = ["", "file", "volume"].into_iter().find_map(|key| options.remove(key));
    let volume = volume.ok_or_else(|| Error::new(format!("{slot} names no volume")))?;

    let is_cloud_init =
        volume.rsplit(['-', ':']).next().is_some_and(|suffix| suffix.starts_with("cloudinit"));
    if is_cloud_init {
        vm.dropped(slot, "the cloud-init drive; the guest keeps what it has applied");
    } else if options.get("media") == Some(&"cdrom") || volume == "cdrom" {
        vm.add_cdrom(slot, Some(volume).filter(|volume| !matches!(*volume, "none" | "cdrom")));
    } else {
        let size = options.remove("size").map(|size| disk_size(slot, size)).transpose()?;
        vm.add_disk(slot, controller, Some(volume), size)?;

        // Volumes of LVM, ZFS and Ceph have no extension, and neither have host devices.
        let is_raw = volume.starts_with("/dev/") || !volume.contains('.');
        vm.set_disk_format(options.remove("format").or(is_raw.then_some("raw")));
        options.remove("media");
        vm.dropped_names(&format!("{slot} options"), options.keys());
    }
    Ok(())
}

/// `104858K`, `32G` or `1.5T`; without a unit, bytes.
fn disk_size(slot: &str, text: &str) -> Result<u64> {
    let digits = text.trim_end_matches(|letter: char| letter.is_ascii_alphabetic());
    let unit = ["", "K", "M", "G", "T"]
        .iter()
        .position(|suffix| text[digits.len()..].eq_ignore_ascii_case(suffix));
    let invalid = || Error::new(format!("{slot} has an invalid size: \"{}\"", printable(text)));

    let (whole, fraction) = digits.split_once('.').unwrap_or((digits, ""));
    let scaled: u128 = format!("{whole}{fraction}").parse::<u64>().map_err(|_| invalid())?.into();
    let divisor = u32::try_from(fraction.len()).ok().and_then(|places| 10_u128.checked_pow(places));
    let size = (scaled << (10 * unit.ok_or_else(invalid)?)) / divisor.ok_or_else(invalid)?;
    u64::try_from(size).map_err(|_| invalid())
}

/// `virtio=MAC,bridge=vmbr0`, or `model=virtio,macaddr=MAC`.
fn nic(slot: &str, mut options: Settings<'_>, vm: &mut Definition) {
    let is_model = |key: &str| {
        let starts = ["virtio", "e1000", "vmxnet3", "rtl8139", "ne2k", "pcnet", "i825"];
        starts.iter().any(|start| key.starts_with(start))
    };
    let short = options.extract_if(.., |key, _| is_model(key)).next();
    let model = short.map(|(model, _)| model).or_else(|| options.remove("model"));
    let model = model.or_else(|| options.remove("")).unwrap_or("e1000");
    let mac = options.remove("macaddr").or(short.map(|(_, mac)| mac));

    // Each VLAN is a network of its own, so that it can be mapped separately.
    let network = match (options.remove("bridge"), options.remove("tag")) {
        (Some(bridge), Some(tag)) => Some(format!("{bridge}.{tag}")),
        (bridge, _) => bridge.map(str::to_owned),
    };
    vm.add_nic(slot, model, mac, network.as_deref());

    if options.remove("link_down") == Some("1") {
        vm.changed(slot, "disconnected → connected");
    }
    if options.remove("firewall") == Some("1") {
        vm.dropped(slot, "the firewall rules; use a security group");
    }
    vm.dropped_names(&format!("{slot} options"), options.keys());
}

/// `order=scsi0;ide2`, or letters for the kinds of devices together with `bootdisk`.
fn boot_order(settings: &mut Settings<'_>, vm: &mut Definition) {
    let boot = properties(settings.remove("boot").unwrap_or_default());
    let disk = settings.remove("bootdisk");
    if let Some(order) = boot.get("order") {
        let slots = order.split(';').filter(|slot| !slot.is_empty()).take(BOOT_ENTRIES_MAX);
        vm.boot = slots.map(|slot| slot.trim().to_owned()).collect();
        return;
    }

    let letters = boot.get("").or_else(|| boot.get("legacy")).unwrap_or(&"c");
    for letter in letters.chars().take(BOOT_ENTRIES_MAX) {
        match letter {
            'c' => vm.boot.extend(disk.map(printable)),
            'd' => vm.boot.extend(vm.cdroms.iter().map(|drive| drive.slot.clone())),
            'n' => vm.boot.push("network".to_owned()),
            _ => vm.boot.push("floppy".to_owned()),
        }
    }
}
