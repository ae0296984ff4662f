//! Generic receive offload (GRO) behind `wireguard-go`.
//!
//! It hands the kernel one packet at a time, so a VXLAN link never has two TCP segments to merge,
//! and each passes the bridge and its rules alone. A flush timeout lets the link wait for the next
//! segment. Other packets, and segments with the PSH flag, do not wait.

use std::io;

use rustix::fs::{Mode, OFlags, openat};
use rustix::mount::{FsMountFlags, FsOpenFlags, MountAttrFlags, fsconfig_create, fsmount, fsopen};

use crate::namespace::Namespace;

const FLUSH_TIMEOUT_NANOSECONDS: &str = "50000";

/// Sets or clears the timeout of a network's VXLAN links. A failure only costs throughput.
pub(in crate::linux) fn set_flush_timeout(namespace: &Namespace, is_encrypted: bool) {
    if super::is_module_loaded() {
        return;
    }

    let value = if is_encrypted { FLUSH_TIMEOUT_NANOSECONDS } else { "0" };
    if let Err(error) = namespace.enter(|| write_flush_timeout(value)) {
        tracing::debug!(%error, "cannot set the GRO flush timeout");
    }
}

/// `/sys` shows the host's links, so this opens a sysfs of the thread's namespace, attached nowhere.
fn write_flush_timeout(value: &str) -> io::Result<()> {
    let context = fsopen("sysfs", FsOpenFlags::FSOPEN_CLOEXEC)?;
    fsconfig_create(&context)?;
    let sysfs = fsmount(&context, FsMountFlags::FSMOUNT_CLOEXEC, MountAttrFlags::empty())?;

    for link in ["vx0", "rt0"] {
        let path = format!("class/net/{link}/gro_flush_timeout");
        let file = openat(&sysfs, path, OFlags::WRONLY | OFlags::CLOEXEC, Mode::empty())?;
        rustix::io::write(file, value.as_bytes())?;
    }
    Ok(())
}
