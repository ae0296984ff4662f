//! Under root, each guest runs as a user of its own, which owns nothing but its working directory.
//!
//! QEMU opens what it is started with, and gives up root before the guest's first instruction. What it needs later
//! comes another way: disks and media by `files`, memory through a socket in its directory, userfaultfd by a device
//! of its own. Decision 22 says why.

use std::ffi::CStr;
use std::os::unix::fs::{MetadataExt, lchown};
use std::path::Path;
use std::ptr::null;
use std::{fs, io};

use rustix::fs::{CWD, FileType, Mode, mknodat};
use uuid::Uuid;

/// Ids that neither systemd nor `useradd` gives away, nor are lent to containers.
const FIRST: u32 = 0x7000_0000;
const COUNT: u32 = 1 << 27;
/// The first QEMU with `-run-with user=`.
const SINCE: [u32; 2] = [9, 1];
const DEVICE: &str = "/dev/userfaultfd";
/// A guest's own, beside its working directory.
pub(super) const OWN_DEVICE: &str = "userfaultfd";

/// The id of a guest's user, and of its group. Two guests with the same could send each other signals, no more.
pub(super) fn of(vm: Uuid) -> u32 {
    let [.., a, b, c, d] = vm.into_bytes();
    FIRST + u32::from_be_bytes([a, b, c, d]) % COUNT
}

/// Why guests of a daemon that is root stay root, if they do.
pub(super) fn obstacle(wanted: bool, qemu_version: &str) -> Option<&'static str> {
    let maps = |file| fs::read_to_string(file).map_or(true, |map| has_ids(&map));
    if !wanted {
        Some("the settings say so")
    } else if qemu_version.split('.').flat_map(str::parse::<u32>).lt(SINCE) {
        Some("QEMU is older than 9.1")
    } else if !maps("/proc/self/uid_map") || !maps("/proc/self/gid_map") {
        Some("this container has no ids for them")
    } else {
        None
    }
}

/// Lines of first id inside, first outside, and count.
fn has_ids(map: &str) -> bool {
    map.lines().any(|line| {
        let numbers: Vec<u32> = line.split_whitespace().flat_map(str::parse).collect();
        matches!(numbers[..], [from, _, count] if from <= FIRST && count >= FIRST - from + COUNT)
    })
}

/// Whether such a user can take a post-copy.
pub(super) fn handles_faults() -> bool {
    let all = fs::read_to_string("/proc/sys/vm/unprivileged_userfaultfd");
    Path::new(DEVICE).exists() || all.is_ok_and(|all| all.trim() == "1")
}

/// Makes [`OWN_DEVICE`] in a guest's directory.
pub(super) fn make_device(run: &Path, user: u32) -> io::Result<()> {
    let (own, number) = (run.join(OWN_DEVICE), fs::metadata(DEVICE)?.rdev());
    mknodat(CWD, &own, FileType::CharacterDevice, Mode::RUSR | Mode::WUSR, number)?;
    lchown(own, Some(user), Some(user))
}

/// Puts it in the place of the host's, for this process alone. System calls only: it runs between fork and exec.
pub(super) fn use_device() -> io::Result<()> {
    let done = |result| if result == 0 { Ok(()) } else { Err(io::Error::last_os_error()) };
    let mount = |from: &CStr, to: &CStr, flags| {
        // SAFETY: both paths end with a zero; none of these flags reads a type or data.
        done(unsafe { libc::mount(from.as_ptr(), to.as_ptr(), null(), flags, null()) })
    };
    // SAFETY: the call takes flags alone, and this one leaves descriptors as they are.
    done(unsafe { libc::unshare(libc::CLONE_NEWNS) })?;
    mount(c"", c"/", libc::MS_REC | libc::MS_SLAVE)?;
    mount(c"../userfaultfd", c"/dev/userfaultfd", libc::MS_BIND)?;
    // The data directory may be mounted with `nodev`.
    mount(c"", c"/dev/userfaultfd", libc::MS_BIND | libc::MS_REMOUNT)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn guests_stay_root_where_they_could_not_start_otherwise() {
        assert_eq!(obstacle(true, "9.0.2"), Some("QEMU is older than 9.1"));
        assert_ne!(obstacle(true, "10.0.2"), Some("QEMU is older than 9.1"));
        assert!(has_ids("         0          0 4294967295\n"));
        assert!(!has_ids("0 1000 1\n1 100000 65536\n"));
    }
}
