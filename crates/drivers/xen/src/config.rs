//! The configuration of a domain: built from a `Machine`, stored with the guest, and written in the
//! syntax of xl.cfg(5).

use std::path::{Path, PathBuf};

use novacron_driver::{Boot, Machine};
use novacron_model::{Bytes, Error, Result};
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::disk::Disk;
use crate::network::Nic;
use crate::xl::HostInfo;

/// A running guest can grow to this multiple of its CPUs and memory at boot.
const GROWTH_FACTOR: u32 = 4;
/// Each possible vCPU costs memory in the guest, so growth stops at this count.
const MAX_HOTPLUG_CPUS: u32 = 32;
/// `xvda` to `xvdz`.
const MAX_DISKS: usize = 26;
/// GRUB as a Xen guest. Unlike `pygrub`, it reads the guest's file systems outside dom0.
const BOOT_LOADER: &str = "/usr/lib/grub-xen/grub-x86_64-xen.bin";

/// Everything that is needed to create a guest's domain again.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct DomainConfig {
    pub uid: Uuid,
    pub cpus: u32,
    pub max_cpus: u32,
    pub memory_mib: u64,
    pub max_memory_mib: u64,
    /// Xen does not take a vCPU from a guest that keeps using it, so a cap enforces the count.
    pub is_capped: bool,
    pub kernel: PathBuf,
    pub initrd: Option<PathBuf>,
    pub cmdline: Option<String>,
    pub disks: Vec<Disk>,
    pub nics: Vec<Nic>,
}

impl DomainConfig {
    /// Builds a machine's configuration, with room to add CPUs and memory while it runs.
    pub fn new(machine: &Machine, host: &HostInfo) -> Result<Self> {
        let (kernel, initrd, cmdline) = match &machine.boot {
            // The last console becomes `/dev/console`.
            Boot::Kernel { kernel, initrd, cmdline } => {
                (kernel.clone(), initrd.clone(), Some(with_console(cmdline)))
            }
            Boot::Firmware if Path::new(BOOT_LOADER).exists() => {
                (PathBuf::from(BOOT_LOADER), None, None)
            }
            Boot::Firmware => {
                return Err(Error::unsupported("Xen cannot boot from a disk without GRUB for Xen")
                    .hint("install grub-xen-host on the node"));
            }
        };

        let mut drives: Vec<_> = machine.drives.iter().collect();
        drives.sort_by_key(|drive| drive.boot_index);
        let mut disks = drives.into_iter().map(Disk::of_drive).collect::<Result<Vec<_>>>()?;
        disks.extend(machine.cidata.as_deref().map(Disk::read_only_file));
        if disks.len() > MAX_DISKS {
            return Err(Error::unsupported(format!("a Xen guest has at most {MAX_DISKS} disks")));
        }

        let is_capped = matches!(host.scheduler.as_str(), "credit" | "credit2");
        let grown_cpus = machine.cpus.saturating_mul(if is_capped { GROWTH_FACTOR } else { 1 });
        let memory_mib = machine.memory.0.div_ceil(Bytes::MIB);
        let grown_memory = memory_mib * u64::from(GROWTH_FACTOR);

        Ok(Self {
            uid: machine.uid,
            cpus: machine.cpus,
            max_cpus: grown_cpus.min(MAX_HOTPLUG_CPUS).max(machine.cpus),
            memory_mib,
            max_memory_mib: grown_memory.min(host.memory.0 / Bytes::MIB).max(memory_mib),
            is_capped,
            kernel,
            initrd,
            cmdline,
            disks,
            nics: machine.nics.iter().map(Nic::from).collect(),
        })
    }

    /// The text for `xl create`.
    pub fn render(&self) -> Result<String> {
        let disks = ('a'..='z').zip(&self.disks).map(|(letter, disk)| disk.spec(letter));
        let disks = disks.collect::<Result<Vec<_>>>()?;

        let mut lines = vec![
            format!("name = \"novacron-{}\"", self.uid),
            format!("uuid = \"{}\"", self.uid),
            "type = \"pv\"".to_owned(),
            format!("vcpus = {}", self.cpus),
            format!("maxvcpus = {}", self.max_cpus),
            format!("memory = {}", self.memory_mib),
            format!("maxmem = {}", self.max_memory_mib),
            format!("kernel = {}", quote(&self.kernel.to_string_lossy())?),
            format!("disk = {}", list(disks.into_iter())?),
            format!("vif = {}", list(self.nics.iter().map(Nic::spec))?),
        ];

        if self.is_capped {
            lines.push(format!("cap = {}", self.cpus * 100));
        }
        if let Some(initrd) = &self.initrd {
            lines.push(format!("ramdisk = {}", quote(&initrd.to_string_lossy())?));
        }
        if let Some(cmdline) = &self.cmdline {
            lines.push(format!("cmdline = {}", quote(cmdline)?));
        }

        Ok(lines.join("\n") + "\n")
    }
}

/// Adds Xen's console to the kernel's own parameters, which end at `--`.
fn with_console(cmdline: &str) -> String {
    match cmdline.split_once(" -- ") {
        Some((kernel, init)) => format!("{kernel} console=hvc0 -- {init}"),
        None => format!("{cmdline} console=hvc0"),
    }
}

fn list(items: impl Iterator<Item = String>) -> Result<String> {
    let quoted = items.map(|item| quote(&item)).collect::<Result<Vec<_>>>()?;
    Ok(format!("[{}]", quoted.join(", ")))
}

/// A string literal. The kernel command line comes from a user's image.
fn quote(text: &str) -> Result<String> {
    if text.contains(char::is_control) {
        let text = text.escape_debug();
        return Err(Error::unsupported(format!("Xen accepts no control characters in \"{text}\"")));
    }
    Ok(format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"")))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(cmdline: &str) -> DomainConfig {
        DomainConfig {
            uid: Uuid::nil(),
            cpus: 2,
            max_cpus: 8,
            memory_mib: 256,
            max_memory_mib: 1024,
            is_capped: true,
            kernel: "/images/vmlinuz".into(),
            initrd: None,
            cmdline: Some(with_console(cmdline)),
            disks: vec![Disk::read_only_file(Path::new("/a,access=rw"))],
            nics: Vec::new(),
        }
    }

    #[test]
    fn text_from_an_image_cannot_add_settings() {
        let text = config(r#"a\"; disk = ["/dev/sda"] # -- b"#).render().unwrap();
        let expected = r#"cmdline = "a\\\"; disk = [\"/dev/sda\"] # console=hvc0 -- b""#;
        assert_eq!(text.lines().last(), Some(expected));
        assert!(config("a\ndisk = []").render().is_err());
    }

    #[test]
    fn a_disk_file_with_a_space_in_its_path_is_refused() {
        let disks = vec![Disk::read_only_file(Path::new("/pool 2/disk"))];
        let error = DomainConfig { disks, ..config("") }.render().unwrap_err();
        assert!(error.message.contains("contains a space"), "{error}");
    }

    #[test]
    fn a_path_is_the_last_part_of_a_disk() {
        let text = config("").render().unwrap();
        let disk =
            "vdev=xvda,format=raw,access=ro,devtype=cdrom,backendtype=qdisk,target=/a,access=rw";
        assert!(text.contains(&format!("disk = [\"{disk}\"]\n")), "{text}");
        assert!(text.contains("cap = 200\n") && text.contains("maxmem = 1024\n"), "{text}");
    }
}
