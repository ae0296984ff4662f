//! Reads the VM definitions of other hypervisors: OVF, VMware `.vmx`, libvirt domain XML and
//! Proxmox VE `.conf`.
//!
//! [`read`] returns the VM in terms of the hardware that NovaCron has, with a list of the settings
//! that it changed or dropped. It opens no files: disks are only named. [`vma`] reads the
//! backup archives of Proxmox VE.

mod definition;
mod libvirt;
mod name;
mod ovf;
mod proxmox;
mod uuid;
pub mod vma;
mod vmx;
mod xml;

pub use definition::{
    Bus, Cdrom, Change, ChangeKind, Definition, Disk, Firmware, Format, Nic, NicModel,
};
pub use name::valid_name;

/// The largest definition, in bytes.
pub const BYTES_MAX: usize = 4 << 20;
/// The most lines of a `.vmx` or `.conf` file.
const LINES_MAX: usize = 50_000;

/// Choices that a definition leaves open.
#[derive(Debug, Clone, Default)]
pub struct Options {
    /// The id or name of one VM of an OVF descriptor that has several.
    pub system: Option<String>,
    /// The id of an OVF deployment option. Defaults to the descriptor's default.
    pub configuration: Option<String>,
    /// Replaces the bus that the guest is expected to boot from.
    pub bus: Option<Bus>,
    /// Replaces the NIC model that the guest is expected to have a driver for.
    pub nic_model: Option<NicModel>,
}

/// Why a definition cannot be imported, and what to do about it.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct Error {
    pub message: String,
    pub hint: Option<String>,
}

impl Error {
    fn new(message: impl Into<String>) -> Self {
        Self { message: message.into(), hint: None }
    }

    fn hint(self, hint: impl Into<String>) -> Self {
        Self { hint: Some(hint.into()), ..self }
    }
}

pub type Result<T> = std::result::Result<T, Error>;

/// Recognizes a definition by its first few kilobytes.
pub fn detect(text: &str) -> Option<Format> {
    let text = text.trim_start_matches('\u{feff}').trim_start();
    if !text.starts_with('<') {
        return vmx::is_vmx(text)
            .then_some(Format::Vmx)
            .or_else(|| proxmox::is_proxmox(text).then_some(Format::Proxmox));
    }

    match xml::root_name(text)?.as_str() {
        "Envelope" => Some(Format::Ovf),
        "domain" | "domstatus" | "domainsnapshot" => Some(Format::Libvirt),
        _ => None,
    }
}

/// Reads a definition in any of the formats.
pub fn read(text: &str, options: &Options) -> Result<Definition> {
    if text.len() > BYTES_MAX {
        return Err(Error::new(format!("the definition is larger than {} MiB", BYTES_MAX >> 20)));
    }

    let text = text.trim_start_matches('\u{feff}').trim_start().replace("\r\n", "\n");
    let text = text.replace('\r', "\n");
    let format = detect(&text).ok_or_else(|| {
        Error::new("this is not a VM definition")
            .hint("use an OVF descriptor, a .vmx, a libvirt domain XML or a Proxmox VM .conf")
    })?;

    if format != Format::Ovf && (options.system.is_some() || options.configuration.is_some()) {
        return Err(Error::new("only an OVF descriptor has systems and configurations to select"));
    }
    if matches!(format, Format::Vmx | Format::Proxmox) && text.lines().count() > LINES_MAX {
        return Err(Error::new(format!("the definition has more than {LINES_MAX} lines")));
    }

    let mut definition = Definition::new(format);
    match format {
        Format::Ovf => ovf::read(&xml::parse(&text)?, options, &mut definition)?,
        Format::Vmx => vmx::read(&text, &mut definition)?,
        Format::Libvirt => libvirt::read(&xml::parse(&text)?, &mut definition)?,
        Format::Proxmox => proxmox::read(&text, &mut definition)?,
    }
    Ok(definition.finish(options))
}

/// Shortens text from a definition for a message, and removes control characters.
fn printable(text: &str) -> String {
    // The first limit bounds the time for a text that has only control characters.
    text.chars().take(1000).filter(|letter| !letter.is_control()).take(120).collect()
}

/// Parses a positive whole number. `setting` names it in the error.
fn number<T: std::str::FromStr + Default + PartialEq>(setting: &str, text: &str) -> Result<T> {
    text.trim().parse().ok().filter(|number| *number != T::default()).ok_or_else(|| {
        Error::new(format!(
            "{setting} must be a positive whole number, not \"{}\"",
            printable(text)
        ))
    })
}

/// Multiplies a number by its unit in bytes.
fn bytes(setting: &str, text: &str, unit: u64) -> Result<u64> {
    let size = number::<u64>(setting, text)?.checked_mul(unit).filter(|size| *size < 1 << 60);
    size.ok_or_else(|| Error::new(format!("{setting} is too large")))
}

/// Replaces each `marker` that two hexadecimal digits follow with that byte.
fn unescape(text: &str, marker: u8) -> String {
    let mut rest = text.as_bytes();
    let mut decoded = Vec::new();
    while let [first, tail @ ..] = rest {
        let digits =
            tail.get(..2).filter(|hex| *first == marker && hex.iter().all(u8::is_ascii_hexdigit));
        let byte =
            digits.and_then(|hex| u8::from_str_radix(std::str::from_utf8(hex).ok()?, 16).ok());
        decoded.push(byte.unwrap_or(*first));
        rest = if byte.is_some() { &tail[2..] } else { tail };
    }
    String::from_utf8_lossy(&decoded).into_owned()
}
