//! When the daemon is root, each guest runs as a dedicated user that owns only its working
//! directory.
//!
//! QEMU opens the files on its command line and drops root before the guest's first instruction.
//! Later resources arrive by other means: disks and media through `fdset`, migration data through a
//! socket in its directory, and userfaultfd through a private device node. Decision 22 gives the
//! reasons.

use std::ffi::CStr;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;
use std::ptr::null;
use std::{fs, io};

use novacron_network::GUEST_IDS;
use rustix::fs::{CWD, FileType, Mode, mknodat};
use uuid::Uuid;

/// The first QEMU with `-run-with user=`.
const SINCE: [u32; 2] = [9, 1];
const DEVICE: &str = "/dev/userfaultfd";
/// The name of a guest's private userfaultfd device, next to its working directory.
pub(super) const OWN_DEVICE: &str = "userfaultfd";

/// The uid and gid of a guest. If two guests get the same id, they can only signal each other.
pub(super) fn uid_for(vm: Uuid) -> u32 {
    novacron_network::guest_id(vm)
}

/// The reason why the guests of a root daemon cannot drop root, if there is one.
pub(super) fn why_unavailable(wanted: bool, qemu_version: &str) -> Option<&'static str> {
    if !wanted {
        Some("dedicated users are disabled in the settings")
    } else if qemu_version.split('.').flat_map(str::parse::<u32>).lt(SINCE) {
        Some("QEMU is older than 9.1")
    } else if !maps_ids("/proc/self/uid_map") || !maps_ids("/proc/self/gid_map") {
        Some("this container does not map the guests' user ids")
    } else {
        None
    }
}

/// The group with which QEMU starts, if this process can set it. The node's firewall knows the
/// sockets of a user-mode NIC by it, also those that QEMU opens while it is root.
pub(super) fn initial_group(vm: Uuid) -> Option<u32> {
    let capabilities = rustix::thread::capabilities(None).ok()?.effective;
    let is_allowed = rustix::process::geteuid().is_root()
        && capabilities.contains(rustix::thread::CapabilitySet::SETGID);
    (is_allowed && maps_ids("/proc/self/gid_map")).then(|| uid_for(vm))
}

fn maps_ids(file: &str) -> bool {
    fs::read_to_string(file).map_or(true, |map| has_ids(&map))
}

/// Whether an id map covers the guest id range. Each line holds: first id inside, first id outside,
/// count.
fn has_ids(map: &str) -> bool {
    map.lines().any(|line| {
        let numbers: Vec<u32> = line.split_whitespace().flat_map(str::parse).collect();
        matches!(numbers[..], [from, _, count] if from <= GUEST_IDS.start && count >= GUEST_IDS.end - from)
    })
}

/// Whether a dedicated guest user can use userfaultfd, which a post-copy target needs.
pub(super) fn can_use_userfaultfd() -> bool {
    let unprivileged = fs::read_to_string("/proc/sys/vm/unprivileged_userfaultfd");
    Path::new(DEVICE).exists() || unprivileged.is_ok_and(|setting| setting.trim() == "1")
}

/// Creates [`OWN_DEVICE`] in a guest's run directory.
pub(super) fn make_device(run: &Path, user: u32) -> io::Result<()> {
    let path = run.join(OWN_DEVICE);
    let number = fs::metadata(DEVICE)?.rdev();
    mknodat(CWD, &path, FileType::CharacterDevice, Mode::RUSR | Mode::WUSR, number)?;
    lchown(path, Some(user), Some(user))
}

/// Bind-mounts the private device over the host's, for this process only. Runs between fork and
/// exec, so it only makes system calls.
pub(super) fn use_device() -> io::Result<()> {
    let check = |result| if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) };
    let mount = |from: &CStr, to: &CStr, flags| {
        // SAFETY: both paths are NUL-terminated; none of these flags reads a type or data.
        check(unsafe { libc::mount(from.as_ptr(), to.as_ptr(), null(), flags, null()) })
    };

    // SAFETY: the call takes only flags, and this flag does not affect descriptors.
    check(unsafe { libc::unshare(libc::CLONE_NEWNS) })?;
    // The mounts below must not propagate to the host.
    mount(c"", c"/", libc::MS_REC | libc::MS_SLAVE)?;
    mount(c"../userfaultfd", c"/dev/userfaultfd", libc::MS_BIND)?;
    // The data directory may be mounted with `nodev`.
    mount(c"", c"/dev/userfaultfd", libc::MS_BIND | libc::MS_REMOUNT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dedicated_users_need_recent_qemu_and_id_map() {
        assert_eq!(why_unavailable(true, "9.0.2"), Some("QEMU is older than 9.1"));
        assert_ne!(why_unavailable(true, "10.0.2"), Some("QEMU is older than 9.1"));
        assert!(has_ids("         0          0 4294967295\n"));
        assert!(!has_ids("0 1000 1\n1 100000 65536\n"));
    }
}
