//! Finds out whether an NFS server has given up the locks of a frozen guest.
//!
//! The client still lists such a lock, but fails all I/O through the descriptor that took it. So
//! the test is a read through a copy of the guest's own descriptor.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt;

use novacron_base::process::{none_if_exited, open_pidfd};
use rustix::io::Errno;
use rustix::process::{PidfdGetfdFlags, pidfd_getfd};

use super::{GuestProcess, HeldDisks};

/// A buffer for direct I/O.
#[repr(align(4096))]
struct Block([u8; 4096]);

/// Blocks while the server does not respond.
pub fn are_lost(guest: GuestProcess, disks: &HeldDisks) -> io::Result<bool> {
    let Some(pidfd) = open_pidfd(guest.pid)?.filter(|_| !disks.files.is_empty()) else {
        return Ok(false);
    };

    for entry in fs::read_dir(format!("/proc/{}/fd", guest.pid))? {
        let entry = entry?;
        let target = none_if_exited(fs::read_link(entry.path()))?;
        let is_disk = disks.files.iter().any(|file| Some(&file.path) == target.as_ref());
        let number = entry.file_name().to_str().and_then(|name| name.parse().ok());
        let Some(number) = number.filter(|_| is_disk) else { continue };

        let file = File::from(pidfd_getfd(&pidfd, number, PidfdGetfdFlags::empty())?);
        match file.read_at(&mut Block([0; _]).0, 0) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::IO) => return Ok(true),
            read => read.map(drop)?,
        }
    }
    Ok(false)
}
