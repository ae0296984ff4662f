//! The disks and the hardware of an OVF descriptor or a Proxmox backup, for an image of a whole VM.
//! Many VMs may be created from that image, so it has no MAC addresses and no networks.

use novacron_import::{Bus, Definition, Firmware, NicModel, Options};
use novacron_model::storage::image::{ImageFormat, ImageMachine};
use novacron_model::{Error, Result};
use serde_json::json;

const DISKS_MAX: usize = 16;
const UNPACK_HINT: &str =
    "unpack the OVA with `tar xf FILE`, and run `novacron import FILE` with its .ovf file";

/// The content of one disk.
#[derive(Debug, PartialEq, Eq)]
pub enum DiskSource {
    /// The file with this name, and the format that the descriptor or the name states.
    File(String, Option<ImageFormat>),
    /// An empty disk of this many bytes.
    Blank(u64),
}

#[derive(Debug)]
pub struct Ovf(Definition);

impl Ovf {
    pub fn parse(text: &str) -> Result<Self> {
        Self::parse_as("the OVF descriptor", text).map_err(|error| error.hint(UNPACK_HINT))
    }

    /// `subject` names the definition in errors.
    pub fn parse_as(subject: &str, text: &str) -> Result<Self> {
        let invalid = |what: &str| invalid(subject, what);
        let vm = novacron_import::read(text, &Options::default());
        let vm = vm.map_err(|error| invalid(&error.message))?;

        if !(1..=DISKS_MAX).contains(&vm.disks.len()) {
            return Err(invalid(&format!("it has {} disks, not 1 to {DISKS_MAX}", vm.disks.len())));
        }
        Ok(Self(vm))
    }

    /// Where the definition has each disk.
    pub fn slots(&self) -> impl Iterator<Item = &str> {
        self.0.disks.iter().map(|disk| disk.slot.as_str())
    }

    /// The disks in the order of their addresses.
    pub fn disks(&self) -> Vec<DiskSource> {
        let disks = self.0.disks.iter().map(|disk| match &disk.source {
            Some(file) => {
                let stated = disk.format.as_deref().and_then(ImageFormat::of_disk);
                DiskSource::File(file.clone(), stated.or_else(|| ImageFormat::of_file_name(file)))
            }
            None => DiskSource::Blank(disk.size.unwrap_or_default()),
        });
        disks.collect()
    }

    /// The VM's definition. Its disks are named `root`, `disk1`, `disk2` and so on, and have no
    /// size yet. MAC addresses and networks are left out, because many VMs may be created from the
    /// image.
    pub fn machine(&self) -> Result<ImageMachine> {
        let vm = &self.0;

        // A guest that did not use virtio may have no drivers for it, so it gets emulated devices.
        let disks = vm.disks.iter().map(|disk| {
            let bus = if disk.bus == Bus::Virtio { "virtio" } else { "sata" };
            json!({"name": disk.name, "bus": bus})
        });
        let nics = vm.nics.iter().map(|nic| {
            let model = if nic.model == NicModel::Virtio { "virtio" } else { "e1000e" };
            json!({"model": model})
        });
        let firmware = match vm.firmware {
            Firmware::Bios => "bios",
            Firmware::Uefi => "uefi",
            Firmware::UefiSecure => "uefi_secure",
        };

        let machine = json!({
            "name": novacron_import::valid_name(&vm.name).unwrap_or_else(|| "vm".to_owned()),
            "cpus": vm.cpus,
            "memory": vm.memory,
            "preset": if vm.windows { "windows" } else { "linux" },
            "firmware": firmware,
            "tpm": vm.tpm,
            "disks": disks.collect::<Vec<_>>(),
            "nics": nics.collect::<Vec<_>>(),
        });
        let decoded = novacron_model::json::read(&machine);
        Ok(decoded.map_err(|error| invalid("the definition", &error.message))?.value)
    }
}

fn invalid(subject: &str, what: &str) -> Error {
    Error::invalid("spec.source", format!("{subject} cannot be used: {what}"))
}
