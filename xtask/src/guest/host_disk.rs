//! The disks of the nested test host (`novacron_lab::TestHost`). They have the dependencies of the
//! `novacron` package preinstalled, because the test host has no package mirror.

use std::path::Path;

use anyhow::Result;

use super::debian::{self, Variant};
use super::{apt, host_kernel};

const DEBIAN_12: Variant =
    Variant { packages: &["qemu-system-x86", "qemu-utils"], ..Variant::GUEST };

/// It also has what the package recommends, and two firewalls that are both off.
const DEBIAN_13: Variant = Variant {
    suite: apt::TRIXIE,
    packages: &[
        "qemu-system-x86",
        "qemu-utils",
        "conntrack",
        "dnsmasq-base",
        "nftables",
        "ovmf",
        "swtpm",
        "apparmor",
        "firewalld",
        "ufw",
    ],
    size_mib: 16_384,
    customize: r#"chroot "$root" systemctl disable firewalld"#,
};

/// A change to any part of this rebuilds the disks.
pub fn recipe() -> Vec<&'static str> {
    [&debian::recipe(), host_kernel::RECIPE, &[include_str!("host_disk.rs")]].concat()
}

pub fn build(work: &Path, out: &Path) -> Result<()> {
    debian::build(work, out, &DEBIAN_12)
}

/// Builds a kernel directory for Debian 13 that also holds the disk, as `disk.qcow2`.
pub fn build_debian_13(work: &Path, out: &Path) -> Result<()> {
    host_kernel::build(&work.join("kernel"), out, apt::TRIXIE)?;
    debian::build(work, &out.join("disk.qcow2"), &DEBIAN_13)
}
