//! The metadata files of a bundle: `image.toml` and `vm.json`.

use novacron_model::storage::image::ImageMachine;
use novacron_model::{Error, Name, Result, strict};
use serde::{Deserialize, Serialize};

use super::bad;

pub const MANIFEST: &str = "image.toml";
pub const VM: &str = "vm.json";
/// The format version of bundles that hold a whole VM.
pub const FORMAT: u32 = 2;
/// The format version of bundles that hold only a kernel and its boot files.
const PLAIN_FORMAT: u32 = 1;

/// Linux takes 2048 bytes with the final zero on x86 (`COMMAND_LINE_SIZE`).
const CMDLINE_MAX: usize = 2047;
const DISKS_MAX: usize = 64;

#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Manifest {
    pub format: u32,
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub os: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub vm: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub kernel: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub initrd: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub cmdline: Option<String>,
    /// The UEFI variables and TPM state of a whole VM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub firmware: Option<String>,
    /// The single disk of a bundle without a VM.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub disk: Option<String>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub disks: Vec<DiskEntry>,
}

#[derive(Debug, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct DiskEntry {
    /// The disk's name in the VM.
    pub name: Name,
    /// The file's name in the archive.
    pub file: String,
}

impl Manifest {
    pub fn read(text: &str) -> Result<Self> {
        let wrong = |error: toml::de::Error| bad(&format!("{MANIFEST}: {}", error.message()));
        // Check the format first, so that a newer one is reported as such whatever its fields.
        let table: toml::Table = toml::from_str(text).map_err(wrong)?;
        let known = [PLAIN_FORMAT, FORMAT].map(i64::from);
        if let Some(format) = table.get("format").and_then(toml::Value::as_integer)
            && !known.contains(&format)
        {
            return Err(bad(&format!("{MANIFEST} has format {format}, only 1 and 2 are known"))
                .hint("a newer version of NovaCron may have made it"));
        }
        let manifest: Self = toml::from_str(text).map_err(wrong)?;
        manifest.check_fields()?;
        manifest.check_texts()?;
        Ok(manifest)
    }

    fn check_fields(&self) -> Result<()> {
        let whole_vm = self.format == FORMAT;
        let needed = [
            ("vm", self.vm.is_some(), whole_vm),
            ("kernel", self.kernel.is_some(), !whole_vm),
            ("cmdline", self.cmdline.is_some(), !whole_vm || self.kernel.is_some()),
        ];
        if let Some((field, ..)) = needed.iter().find(|(_, given, needed)| *needed && !given) {
            return Err(bad(&format!("{MANIFEST}: missing field `{field}`")));
        }
        let foreign = [
            ("vm", self.vm.is_some() && !whole_vm),
            ("disks", !self.disks.is_empty() && !whole_vm),
            ("disk", self.disk.is_some() && whole_vm),
            ("firmware", self.firmware.is_some() && !whole_vm),
            ("initrd", self.initrd.is_some() && self.kernel.is_none()),
        ];
        match foreign.iter().find(|(_, foreign)| *foreign) {
            None => Ok(()),
            Some((field, _)) => {
                let format = self.format;
                Err(bad(&format!("{MANIFEST} of format {format} does not allow `{field}` here")))
            }
        }
    }

    fn check_texts(&self) -> Result<()> {
        let cmdline = self.cmdline.as_deref().unwrap_or_default();
        if cmdline.len() > CMDLINE_MAX || cmdline.contains(char::is_control) {
            return Err(bad("its kernel command line is too long or not one line"));
        }
        if self.os.len() > 256 || self.os.contains(char::is_control) {
            return Err(bad("its os is too long or not one line"));
        }
        if self.disks.len() > DISKS_MAX {
            return Err(bad(&format!("it has more than {DISKS_MAX} disks")));
        }
        let twice = |n: usize| self.disks[..n].iter().any(|disk| disk.name == self.disks[n].name);
        match (0..self.disks.len()).find(|n| twice(*n)) {
            None => Ok(()),
            Some(n) => Err(bad(&format!("two disks are named \"{}\"", self.disks[n].name))),
        }
    }

    /// Parses `vm.json` and checks that its disks match the manifest.
    pub fn machine(&self, json: &[u8]) -> Result<ImageMachine> {
        let value = serde_json::from_slice(json)
            .map_err(|error| bad(&format!("{VM} is not valid JSON: {error}")).at(VM))?;
        let machine: ImageMachine = strict::decode(&value).map_err(|error| {
            let at = error.field.map_or_else(|| VM.to_owned(), |field| format!("{VM}: {field}"));
            bad(&format!("{VM}: {}", error.message)).at(at)
        })?;
        if machine.cloud_init.as_ref().is_some_and(|settings| settings.password.is_some()) {
            return Err(secret());
        }
        let held = self.disks.iter().map(|disk| &disk.name);
        if !held.eq(machine.disks.iter().map(|disk| &disk.name)) {
            let message =
                format!("the disks of {VM} do not match those of {MANIFEST} in name and order");
            return Err(bad(&message).at(format!("{VM}: disks")));
        }
        if let Some(n) = machine.cdroms.iter().position(|cdrom| cdrom.image.is_some()) {
            let message = format!("{VM} references an image outside the bundle");
            return Err(bad(&message).at(format!("{VM}: cdroms[{n}].image")));
        }
        Ok(machine)
    }
}

fn secret() -> Error {
    bad(&format!("{VM} holds a password, which a bundle cannot keep secret"))
        .at(format!("{VM}: cloud_init.password"))
}
