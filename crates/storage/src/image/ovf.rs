//! Reads the disks and the basic hardware of a VM from an OVF descriptor (DMTF DSP0243). Names are
//! compared without their namespace prefixes, which differ between producers.

use std::collections::BTreeMap;

use novacron_model::storage::image::ImageMachine;
use novacron_model::storage::image::descriptor::printable;
use novacron_model::{Error, Result};
use quick_xml::events::{BytesStart, Event};
use quick_xml::{Reader, XmlVersion};
use serde_json::json;

const DISKS_MAX: usize = 16;
const NICS_MAX: usize = 8;

/// Values of `ResourceType` (`CIM_ResourceAllocationSettingData`).
const PROCESSOR: &str = "3";
const MEMORY: &str = "4";
const ETHERNET: &str = "10";

/// An element's attributes, or the texts of an item's children.
type Fields = BTreeMap<String, String>;

/// The content of one disk.
#[derive(Debug, PartialEq, Eq)]
pub enum DiskSource {
    /// The file with this name.
    File(String),
    /// An empty disk of this many bytes.
    Blank(u64),
}

/// The parts of a descriptor that an import uses.
#[derive(Debug, Default)]
pub struct Ovf {
    files: Vec<Fields>,
    disks: Vec<Fields>,
    items: Vec<Fields>,
    /// The ids of the VMs.
    systems: Vec<String>,
    uefi: bool,
    windows: bool,
}

impl Ovf {
    pub fn parse(text: &str) -> Result<Self> {
        let (mut ovf, mut reader) = (Self::default(), Reader::from_str(text));
        let mut open: Vec<String> = Vec::new();
        loop {
            match reader.read_event().map_err(|error| invalid(&error.to_string()))? {
                Event::Start(element) => open.push(ovf.add_element(&element)?),
                Event::Empty(element) => drop(ovf.add_element(&element)?),
                Event::End(_) => drop(open.pop()),
                Event::Text(text) => ovf.add_text(&open, String::from_utf8_lossy(&text).trim()),
                Event::Eof if open.is_empty() => break,
                Event::Eof => return Err(invalid("it is truncated")),
                _ => {}
            }
        }
        if ovf.systems.len() > 1 {
            return Err(invalid(&format!("it describes {} VMs", ovf.systems.len())));
        }
        if !(1..=DISKS_MAX).contains(&ovf.disks.len()) {
            let count = ovf.disks.len();
            return Err(invalid(&format!("it has {count} disks, not 1 to {DISKS_MAX}")));
        }
        Ok(ovf)
    }

    /// Records an element and returns its name.
    fn add_element(&mut self, element: &BytesStart<'_>) -> Result<String> {
        let name = String::from_utf8_lossy(element.local_name().as_ref()).into_owned();
        let mut fields = Fields::new();
        for attribute in element.attributes() {
            let attribute = attribute.map_err(|error| invalid(&error.to_string()))?;
            let value = attribute.normalized_value(XmlVersion::Implicit1_0);
            let value = value.map_err(|error| invalid(&error.to_string()))?.into_owned();
            let key = String::from_utf8_lossy(attribute.key.local_name().as_ref()).into_owned();
            fields.insert(key, value);
        }
        let is_efi = |key: &str| field(&fields, key).to_ascii_lowercase().starts_with("efi");
        match name.as_str() {
            "File" => self.files.push(fields),
            "Disk" => self.disks.push(fields),
            "VirtualSystem" => self.systems.push(field(&fields, "id").to_owned()),
            "Config" if field(&fields, "key") == "firmware" => self.uefi |= is_efi("value"),
            "Firmware" => self.uefi |= is_efi("type"),
            "OperatingSystemSection" => self.windows |= is_windows(field(&fields, "osType")),
            other if is_item(other) => self.items.push(fields),
            _ => {}
        }
        Ok(name)
    }

    /// Records the text inside the open elements.
    fn add_text(&mut self, open: &[String], text: &str) {
        let [.., parent, name] = open else { return };
        if parent == "OperatingSystemSection" {
            self.windows |= is_windows(text);
        } else if let Some(item) = self.items.last_mut().filter(|_| is_item(parent)) {
            item.insert(name.clone(), text.to_owned());
        }
    }

    /// The disks in the order in which the hardware section attaches them.
    pub fn disks(&self) -> Result<Vec<DiskSource>> {
        let mut disks: Vec<&Fields> = self.disks.iter().collect();
        disks.sort_by_key(|disk| {
            let id = Some(field(disk, "diskId"));
            let attaches = |item: &Fields| field(item, "HostResource").rsplit('/').next() == id;
            self.items.iter().position(attaches).unwrap_or(usize::MAX)
        });
        disks.into_iter().map(|disk| self.source(disk)).collect()
    }

    fn source(&self, disk: &Fields) -> Result<DiskSource> {
        let id = printable(field(disk, "diskId"));
        if !field(disk, "parentRef").is_empty() {
            return Err(invalid(&format!("disk \"{id}\" names a parent disk")));
        }
        let Some(reference) = disk.get("fileRef") else {
            let size = bytes(field(disk, "capacity"), field(disk, "capacityAllocationUnits"));
            let no_size = || invalid(&format!("disk \"{id}\" has neither a file nor a capacity"));
            return size.map(DiskSource::Blank).ok_or_else(no_size);
        };
        let file = self.files.iter().find(|file| field(file, "id") == reference);
        let file = file.ok_or_else(|| invalid(&format!("disk \"{id}\" names an unknown file")))?;
        if file.contains_key("chunkSize") {
            return Err(invalid(&format!("the file of disk \"{id}\" is split into chunks")));
        }
        Ok(DiskSource::File(field(file, "href").to_owned()))
    }

    /// The VM's definition. Its disks are named `root`, `disk1`, `disk2` and so on, and have no
    /// size yet.
    pub fn machine(&self) -> Result<ImageMachine> {
        // Items with a `bound` give the limits of a value, not the value.
        let of_type = |kind: &'static str| {
            self.items.iter().filter(move |item| {
                field(item, "ResourceType") == kind && matches!(field(item, "bound"), "" | "normal")
            })
        };
        let cpus = of_type(PROCESSOR).find_map(|item| field(item, "VirtualQuantity").parse().ok());
        let memory = of_type(MEMORY).find_map(|item| {
            let unit = item.get("AllocationUnits").map_or("megabytes", String::as_str);
            bytes(field(item, "VirtualQuantity"), unit)?.checked_next_multiple_of(1 << 20)
        });
        let disk = |n| json!({"name": if n == 0 { "root".to_owned() } else { format!("disk{n}") }});
        let machine = json!({
            "name": self.name(),
            "cpus": cpus.unwrap_or(1_u32),
            "memory": memory.unwrap_or(1 << 30),
            "preset": if self.windows { "windows" } else { "linux" },
            "firmware": if self.uefi { "uefi" } else { "bios" },
            "disks": (0..self.disks.len()).map(disk).collect::<Vec<_>>(),
            "nics": vec![json!({}); of_type(ETHERNET).count().clamp(1, NICS_MAX)],
        });
        serde_json::from_value(machine).map_err(|error| invalid(&error.to_string()))
    }

    /// The VM's id as a valid name, short enough for the names of its volumes.
    fn name(&self) -> String {
        let id = self.systems.first().map_or("", String::as_str).to_ascii_lowercase();
        let words = id.split(|c: char| !c.is_ascii_alphanumeric()).filter(|word| !word.is_empty());
        let name: String = words.collect::<Vec<_>>().join("-").chars().take(50).collect();
        if name.is_empty() { "vm".to_owned() } else { name.trim_end_matches('-').to_owned() }
    }
}

fn field<'a>(fields: &'a Fields, key: &str) -> &'a str {
    fields.get(key).map_or("", String::as_str)
}

fn is_item(name: &str) -> bool {
    matches!(name, "Item" | "StorageItem" | "EthernetPortItem")
}

/// Matches `windows9_64Guest`, `winXPProGuest` and `Windows10_64`, but not `darwin`.
fn is_windows(os: &str) -> bool {
    let os = os.to_ascii_lowercase();
    os.starts_with("win") || os.contains("windows")
}

/// Converts a quantity with a unit such as `byte * 2^20` or `MegaBytes`; `None` for zero.
fn bytes(quantity: &str, unit: &str) -> Option<u64> {
    let exponent = match unit.to_ascii_lowercase().replace(' ', "").as_str() {
        "" | "byte" | "bytes" => 0,
        "kilobytes" | "kb" => 10,
        "megabytes" | "mb" => 20,
        "gigabytes" | "gb" => 30,
        other => other.strip_prefix("byte*2^")?.parse().ok()?,
    };
    let size = quantity.parse::<u64>().ok()?.checked_mul(2_u64.checked_pow(exponent)?);
    size.filter(|size| *size > 0)
}

fn invalid(what: &str) -> Error {
    let message = format!("the OVF descriptor cannot be used: {}", printable(what));
    Error::invalid("spec.source", message).hint(
        "export one VM without snapshots, or unpack the OVA with `tar x` and import its disks",
    )
}
