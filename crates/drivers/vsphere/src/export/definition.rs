//! Writes a VM's configuration as a `.vmx` file, so that an import treats it like one.

use std::collections::BTreeMap;
use std::fmt;

use aws_lc_rs::digest;

use crate::objects::{controller_model, nic_network, other_device};
use crate::xml::Element;

/// The settings that are copied from the configuration, each with its path there.
const SETTINGS: [(&str, &str); 9] = [
    ("guestOS", "guestId"),
    ("annotation", "annotation"),
    ("numvcpus", "hardware.numCPU"),
    ("cpuid.coresPerSocket", "hardware.numCoresPerSocket"),
    ("memSize", "hardware.memoryMB"),
    ("firmware", "firmware"),
    ("uefi.secureBoot.enabled", "bootOptions.efiSecureBootEnabled"),
    ("vhv.enable", "nestedHVEnabled"),
    ("uuid.bios", "uuid"),
];
/// The advanced settings whose values an import reads. Those of the others may be secret.
const ADVANCED_VALUES: [&str; 2] = ["bios.bootorder", "bios.hddorder"];

/// Keys are case-insensitive, so each is stored under its lower-case form.
#[derive(Default)]
pub(super) struct Definition(BTreeMap<String, (String, String)>);

impl Definition {
    fn set(&mut self, key: impl Into<String>, value: &str) {
        let key: String = key.into();
        self.0.insert(key.to_ascii_lowercase(), (key, value.to_owned()));
    }

    /// A digest of the settings that users change, and that a copy must have too.
    pub fn digest(&self) -> String {
        let is_relevant = |key: &str| {
            let of_nic =
                [".virtualdev", ".address", ".networkname"].iter().any(|end| key.ends_with(end));
            ["numvcpus", "memsize", "firmware"].contains(&key)
                || key.starts_with("ethernet") && of_nic
        };

        let relevant = self.0.iter().filter(|(key, _)| is_relevant(key));
        let lines: Vec<_> = relevant.map(|(key, (_, value))| format!("{key}={value}")).collect();
        let hash = digest::digest(&digest::SHA256, lines.join("\n").as_bytes());
        let bytes: Vec<_> = hash.as_ref()[..8].iter().map(|byte| format!("{byte:02x}")).collect();
        bytes.concat()
    }
}

impl fmt::Display for Definition {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.values().try_for_each(|(key, value)| {
            let escapes = [('|', "|7C"), ('"', "|22"), ('\n', "|0A"), ('\r', "|0D")];
            let quoted = escapes
                .iter()
                .fold(value.clone(), |text, (plain, code)| text.replace(*plain, code));
            writeln!(f, "{key} = \"{quoted}\"")
        })
    }
}

/// Translates a VM's configuration and devices into `.vmx` settings. `port_groups` has the names of
/// distributed port groups, by ID.
pub(super) fn write(
    name: &str,
    config: &Element,
    devices: &[Element],
    port_groups: &BTreeMap<String, String>,
) -> Definition {
    let mut vmx = Definition::default();
    for option in config.named("extraConfig") {
        let key = option.text_at("key");
        let is_plain = key.chars().all(|c| c.is_ascii_alphanumeric() || "._:-".contains(c));
        let has_value = ADVANCED_VALUES.contains(&key.to_ascii_lowercase().as_str());
        if is_plain && !key.is_empty() {
            vmx.set(key, if has_value { option.text_at("value") } else { "" });
        }
    }

    vmx.set("config.version", "8");
    vmx.set("displayName", name);
    vmx.set("virtualHW.version", config.text_at("version").trim_start_matches("vmx-"));
    for (key, path) in SETTINGS {
        vmx.set(key, config.text_at(path));
    }

    let mut slots = BTreeMap::new();
    let mut counts: BTreeMap<String, usize> = BTreeMap::new();
    let mut numbered = |kind: String| {
        let count = counts.entry(kind.clone()).or_default();
        *count += 1;
        format!("{kind}{}", *count - 1)
    };

    for device in devices {
        let slot = match (device.class.as_str(), other_device(device)) {
            ("VirtualDisk" | "VirtualCdrom", _) => drive(&mut vmx, device, devices),
            ("VirtualTPM", _) => "vtpm".to_owned(),
            (_, Some(kind)) => numbered(kind),
            _ if device.at("macAddress").is_some() => {
                let slot = numbered("ethernet".to_owned());
                nic(&mut vmx, &slot, device, port_groups);
                slot
            }
            _ => continue,
        };
        vmx.set(format!("{slot}.present"), "true");
        slots.insert(device.text_at("key"), slot);
    }

    boot_order(&mut vmx, config, &slots);
    vmx
}

/// Adds the settings of a disk or CD-ROM drive, and returns its slot, such as `scsi0:1`.
fn drive(vmx: &mut Definition, device: &Element, devices: &[Element]) -> String {
    let is_controller = |other: &&Element| other.text_at("key") == device.text_at("controllerKey");
    let controller = devices.iter().find(is_controller);
    let model = controller_model(controller.map_or("", |controller| controller.class.as_str()));
    let bus = if ["ide", "sata", "nvme"].contains(&model) { model } else { "scsi" };
    let number = controller.and_then(|controller| controller.number_at("busNumber")).unwrap_or(0);
    vmx.set(format!("{bus}{number}.virtualDev"), model);

    let mut unit = device.number_at("unitNumber").unwrap_or(0);
    while vmx
        .0
        .get(&format!("{bus}{number}:{unit}.present"))
        .is_some_and(|(_, value)| value == "true")
    {
        unit = unit.wrapping_add(1);
    }
    let slot = format!("{bus}{number}:{unit}");

    let kind = if device.class == "VirtualCdrom" { "cdrom-image" } else { "disk" };
    vmx.set(format!("{slot}.deviceType"), kind);
    vmx.set(format!("{slot}.fileName"), device.text_at("backing.fileName"));
    vmx.set(format!("{slot}.mode"), &device.text_at("backing.diskMode").replace('_', "-"));
    if device.text_at("backing.sharing") == "sharingMultiWriter" {
        vmx.set(format!("{slot}.sharing"), "multi-writer");
    }
    slot
}

fn nic(vmx: &mut Definition, slot: &str, device: &Element, port_groups: &BTreeMap<String, String>) {
    let network = nic_network(device);
    let settings = [
        ("virtualDev", &*device.class.trim_start_matches("Virtual").to_ascii_lowercase()),
        ("address", device.text_at("macAddress")),
        ("networkName", port_groups.get(&network).unwrap_or(&network)),
        ("pciSlotNumber", device.text_at("slotInfo.pciSlotNumber")),
        ("startConnected", device.text_at("connectable.startConnected")),
    ];

    for (key, value) in settings {
        vmx.set(format!("{slot}.{key}"), value);
    }
}

/// `slots` has the slot of each device, by its key.
fn boot_order(vmx: &mut Definition, config: &Element, slots: &BTreeMap<&str, String>) {
    let mut kinds = Vec::new();
    let mut disks = Vec::new();
    for entry in config.at("bootOptions").into_iter().flat_map(|options| options.named("bootOrder"))
    {
        let slot = slots.get(entry.text_at("deviceKey")).map(String::as_str);
        match entry.class.trim_start_matches("VirtualMachineBootOptionsBootable") {
            "DiskDevice" => {
                kinds.push("hdd");
                disks.extend(slot);
            }
            "CdromDevice" => kinds.push("cdrom"),
            "FloppyDevice" => kinds.push("floppy"),
            _ => kinds.extend(slot),
        }
    }

    if !kinds.is_empty() {
        vmx.set("bios.bootOrder", &kinds.join(","));
        vmx.set("bios.hddOrder", &disks.join(","));
    }
}
