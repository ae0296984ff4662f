//! The volume files on which a frozen guest holds locks.

use std::fs::{self, File};
use std::io;
use std::os::fd::RawFd;
use std::os::unix::fs::FileExt;
use std::path::PathBuf;

use novacron_base::process::{none_if_exited, open_pidfd};
use novacron_model::storage::disk_source::claims_dir;
use rustix::io::Errno;
use rustix::process::{PidfdGetfdFlags, pidfd_getfd};

use super::GuestProcess;

/// A buffer for direct I/O.
#[repr(align(4096))]
struct Block([u8; 4096]);

/// A volume file that a guest has open.
pub struct OpenVolume {
    descriptor: RawFd,
    pub claims_dir: PathBuf,
}

/// Asks the kernel, so that it also finds a disk that was attached or moved just before the daemon
/// died. It does not access the files, and therefore never waits for their server.
pub fn open_volumes(guest: GuestProcess) -> io::Result<Vec<OpenVolume>> {
    let Some(entries) = none_if_exited(fs::read_dir(format!("/proc/{}/fd", guest.pid)))? else {
        return Ok(Vec::new());
    };

    let mut volumes = Vec::new();
    for entry in entries {
        let Some(entry) = none_if_exited(entry)? else { break };
        if let Some(file) = none_if_exited(fs::read_link(entry.path()))?
            && let Some(claims_dir) = claims_dir(&file)
            && let Ok(descriptor) = entry.file_name().to_string_lossy().parse()
        {
            volumes.push(OpenVolume { descriptor, claims_dir });
        }
    }
    Ok(volumes)
}

/// Whether an NFS server has given up the guest's locks. Blocks while the server does not respond.
///
/// The client still lists such a lock, but fails all I/O through the descriptor that took it. So
/// the test is a read through a copy of the guest's own descriptor.
pub fn are_lost(guest: GuestProcess) -> io::Result<bool> {
    let Some(pidfd) = open_pidfd(guest.pid)? else { return Ok(false) };

    for volume in open_volumes(guest)? {
        let file = File::from(pidfd_getfd(&pidfd, volume.descriptor, PidfdGetfdFlags::empty())?);
        match file.read_at(&mut Block([0; _]).0, 0) {
            Err(error) if Errno::from_io_error(&error) == Some(Errno::IO) => return Ok(true),
            read => read.map(drop)?,
        }
    }
    Ok(false)
}
