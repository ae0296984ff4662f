//! The metadata files of a bundle: `image.toml` and `vm.json`.

use novacron_model::storage::image::ImageMachine;
use novacron_model::{Error, Name, Result, strict};
use serde::{Deserialize, Serialize};

use super::invalid;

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
        let parse_error =
            |error: toml::de::Error| invalid(&format!("{MANIFEST}: {}", error.message()));

        // Check the format first, so that a newer one is reported as such whatever its fields.
        let table: toml::Table = toml::from_str(text).map_err(parse_error)?;
        let known = [PLAIN_FORMAT, FORMAT].map(i64::from);
        if let Some(format) = table.get("format").and_then(toml::Value::as_integer)
            && !known.contains(&format)
        {
            let message = format!("{MANIFEST} has format {format}, only 1 and 2 are known");
            return Err(invalid(&message).hint("a newer version of NovaCron may have made it"));
        }

        let manifest: Self = toml::from_str(text).map_err(parse_error)?;
        manifest.check_fields()?;
        manifest.check_texts()?;
        Ok(manifest)
    }

    /// Checks that the manifest has the fields that its format requires, and none that it forbids.
    /// Format 1 describes a kernel with an optional disk, and format 2 ([`FORMAT`]) a whole VM.
    fn check_fields(&self) -> Result<()> {
        let whole_vm = self.format == FORMAT;
        let needs_cmdline = !whole_vm || self.kernel.is_some();

        for (field, is_missing) in [
            ("vm", self.vm.is_none() && whole_vm),
            ("kernel", self.kernel.is_none() && !whole_vm),
            ("cmdline", self.cmdline.is_none() && needs_cmdline),
        ] {
            if is_missing {
                return Err(invalid(&format!("{MANIFEST}: missing field `{field}`")));
            }
        }

        for (field, is_forbidden) in [
            ("vm", self.vm.is_some() && !whole_vm),
            ("disks", !self.disks.is_empty() && !whole_vm),
            ("disk", self.disk.is_some() && whole_vm),
            ("firmware", self.firmware.is_some() && !whole_vm),
            ("initrd", self.initrd.is_some() && self.kernel.is_none()),
        ] {
            if is_forbidden {
                let format = self.format;
                let message =
                    format!("{MANIFEST} of format {format} does not allow `{field}` here");
                return Err(invalid(&message));
            }
        }
        Ok(())
    }

    fn check_texts(&self) -> Result<()> {
        let cmdline = self.cmdline.as_deref().unwrap_or_default();
        if cmdline.len() > CMDLINE_MAX || cmdline.contains(char::is_control) {
            return Err(invalid("its kernel command line is too long or not one line"));
        }
        if self.os.len() > 256 || self.os.contains(char::is_control) {
            return Err(invalid("its os is too long or not one line"));
        }

        if self.disks.len() > DISKS_MAX {
            return Err(invalid(&format!("it has more than {DISKS_MAX} disks")));
        }
        for (index, disk) in self.disks.iter().enumerate() {
            if self.disks[..index].iter().any(|earlier| earlier.name == disk.name) {
                return Err(invalid(&format!("two disks are named \"{}\"", disk.name)));
            }
        }
        Ok(())
    }

    /// Parses `vm.json` and checks that its disks match the manifest. Rejects a password, which a
    /// bundle cannot keep secret, and references to images outside the bundle.
    pub fn machine(&self, json: &[u8]) -> Result<ImageMachine> {
        let value = serde_json::from_slice(json)
            .map_err(|error| invalid(&format!("{VM} is not valid JSON: {error}")).at(VM))?;
        let machine: ImageMachine = strict::decode(&value).map_err(|error| {
            let at = error.field.map_or_else(|| VM.to_owned(), |field| format!("{VM}: {field}"));
            invalid(&format!("{VM}: {}", error.message)).at(at)
        })?;

        if machine.cloud_init.as_ref().is_some_and(|settings| settings.password.is_some()) {
            return Err(password_error());
        }

        // The import pairs the two lists by position, so their order must match too.
        let listed_names = self.disks.iter().map(|disk| &disk.name);
        if !listed_names.eq(machine.disks.iter().map(|disk| &disk.name)) {
            let message =
                format!("the disks of {VM} do not match those of {MANIFEST} in name and order");
            return Err(invalid(&message).at(format!("{VM}: disks")));
        }

        if let Some(index) = machine.cdroms.iter().position(|cdrom| cdrom.image.is_some()) {
            let message = format!("{VM} references an image outside the bundle");
            return Err(invalid(&message).at(format!("{VM}: cdroms[{index}].image")));
        }
        Ok(machine)
    }
}

fn password_error() -> Error {
    invalid(&format!("{VM} holds a password, which a bundle cannot keep secret"))
        .at(format!("{VM}: cloud_init.password"))
}
