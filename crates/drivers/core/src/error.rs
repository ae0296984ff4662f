//! Errors that all drivers return, so that users see the same message from each.

use std::path::Path;

use novacron_model::{Code, Error, Reason, Result};
use uuid::Uuid;

use crate::{Drive, Handle, Machine};

/// A guest cannot start because another process, possibly on another node, has locked a disk.
pub fn disk_locked() -> Error {
    Error::conflict("a disk of the VM is in use by another process")
        .hint("stop the other process that has the disk open")
        .with_reason(Reason::DiskLocked)
}

/// Checks that a live guest may be adopted for `machine`. Both drivers return this error.
pub fn same_epoch(live: &Handle, machine: &Machine) -> Result<()> {
    if live.epoch == machine.epoch {
        return Ok(());
    }
    Err(Error::conflict(format!(
        "guest {} is already running with epoch {}; cannot start epoch {}",
        live.uid, live.epoch, machine.epoch
    ))
    .hint("destroy the other process first"))
}

/// The error for an operation that needs a live guest.
pub fn not_running(uid: Uuid) -> Error {
    Error::conflict(format!("guest {uid} is not running"))
        .hint("start the VM first")
        .with_reason(Reason::GuestNotRunning)
}

/// The error for an operation that needs the guest's process to have exited.
pub fn still_running(uid: Uuid) -> Error {
    Error::conflict(format!("guest {uid} is still running")).hint("destroy it first")
}

/// The error for a guest agent that is absent or does not respond.
pub fn agent_unresponsive() -> Error {
    Error::unavailable("the guest agent is not responding")
        .hint("install and start qemu-guest-agent in the guest, and check that the VM is running")
}

/// The error for a file that does not exist in the guest.
pub fn no_such_file(path: &Path) -> Error {
    Error::new(Code::NotFound, format!("the guest has no file \"{}\"", path.display()))
}

/// The error for a device that the guest does not have.
pub fn no_such_device(uid: Uuid, device: &str) -> Error {
    Error::conflict(format!("guest {uid} has no device \"{device}\""))
}

/// The error for a snapshot of a raw disk.
pub fn snapshot_of_raw(drive: &Drive) -> Error {
    Error::unsupported(format!("disk \"{}\" is raw and cannot hold snapshots", drive.serial))
        .hint("use a qcow2 volume")
}

/// The error for a disk that has no snapshot with this tag.
pub fn snapshot_missing(drive: &Drive, tag: Uuid) -> Error {
    Error::new(Code::NotFound, format!("disk \"{}\" has no snapshot {tag}", drive.serial))
}
