//! Finds the devices that the host depends on: those behind its active network interfaces, its
//! disks in use and its boot display, and the parents of virtual functions and mediated devices.

use std::fs;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use super::{attribute, entries, file_name};

/// The sysfs directories of everything that the host uses, each with the reason.
pub(super) struct HostUsage(Vec<(PathBuf, String)>);

impl HostUsage {
    /// Lists the active network interfaces, the disks in use and the parents of mediated devices.
    pub fn read(root: &Path) -> Self {
        let mut used = Vec::new();
        let mut add = |dir: &Path, reason: String| {
            used.extend(physical_paths(dir).into_iter().map(|path| (path, reason.clone())));
        };

        for dir in entries(&root.join("sys/class/net")).iter().filter(|dir| is_active(dir)) {
            add(dir, format!("the host uses its network interface {}", name(dir)));
        }

        let read = |file| fs::read_to_string(root.join(file)).unwrap_or_default();
        let mounts = read("proc/self/mountinfo");
        let swaps = read("proc/swaps");
        for dir in entries(&root.join("sys/class/block")) {
            let node = format!("/dev/{}", name(&dir));
            let number = attribute(&dir, "dev").unwrap_or_default();
            let mut fields = mounts.split_whitespace().chain(swaps.split_whitespace());
            if fields.any(|field| field == node || field == number)
                || !entries(&dir.join("holders")).is_empty()
            {
                add(&dir, format!("the host uses its disk {}", name(&dir)));
            }
        }

        for dir in entries(&root.join("sys/bus/mdev/devices")) {
            let parent =
                fs::canonicalize(dir).ok().and_then(|path| Some(path.parent()?.to_owned()));
            if let Some(parent) = parent {
                add(&parent, "it has mediated devices".to_owned());
            }
        }
        Self(used)
    }

    /// Why the host depends on a device, if it does.
    pub fn dependency_on(&self, dir: &Path) -> Option<String> {
        if attribute(dir, "boot_vga").is_some_and(|flag| flag == "1") {
            return Some("it is the host's boot display".to_owned());
        }
        if attribute(dir, "sriov_numvfs").is_some_and(|count| count != "0") {
            return Some("it has virtual functions".to_owned());
        }

        let dir = fs::canonicalize(dir).ok()?;
        self.0.iter().find(|(path, _)| path.starts_with(&dir)).map(|(_, reason)| reason.clone())
    }
}

/// A disk of the device that is open exclusively, as ZFS and multi-device Btrfs keep theirs. The
/// probe can make a concurrent mount fail, so it runs only before a device is taken.
pub(super) fn busy_disk(root: &Path, dir: &Path) -> Option<String> {
    let dir = fs::canonicalize(dir).ok()?;
    let disks = entries(&root.join("sys/class/block")).into_iter();
    let mut own_disks =
        disks.filter(|disk| physical_paths(disk).iter().any(|path| path.starts_with(&dir)));

    let busy = own_disks.find(|disk| {
        let mut exclusive = fs::File::options();
        exclusive.read(true).custom_flags(libc::O_EXCL | libc::O_NONBLOCK);
        let opened = exclusive.open(root.join("dev").join(name(disk)));
        opened.is_err_and(|error| error.raw_os_error() == Some(libc::EBUSY))
    })?;
    Some(format!("the host uses its disk {}", name(&busy)))
}

/// Whether a network interface is up, or is a port of a bridge or bond.
fn is_active(dir: &Path) -> bool {
    let flags = attribute(dir, "flags").unwrap_or_default();
    let flags = i32::from_str_radix(flags.trim_start_matches("0x"), 16).unwrap_or_default();

    flags & libc::IFF_UP != 0 || dir.join("master").exists()
}

/// The paths below `/sys/devices` that lead to a device. An `NVMe` namespace with native multipath
/// is below a virtual subsystem, which links to its controllers.
fn physical_paths(dir: &Path) -> Vec<PathBuf> {
    let Ok(path) = fs::canonicalize(dir) else { return Vec::new() };

    let is_subsystem = |ancestor: &&Path| {
        ancestor.parent().is_some_and(|parent| parent.ends_with("nvme-subsystem"))
    };
    let Some(subsystem) = path.ancestors().find(is_subsystem) else { return vec![path] };
    entries(subsystem).iter().filter_map(|entry| fs::canonicalize(entry).ok()).collect()
}

fn name(dir: &Path) -> String {
    file_name(dir).unwrap_or_default()
}
