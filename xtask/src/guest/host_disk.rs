//! The disks of the nested test host (`novacron_lab::TestHost`). They have the dependencies of the
//! `novacron` package preinstalled, because the test host has no package mirror.

use std::path::Path;

use anyhow::Result;

use super::debian::{self, Variant};
use super::{apt, host_kernel};

const DEBIAN_12: Variant =
    Variant { packages: &["qemu-system-x86", "qemu-utils"], ..Variant::GUEST };

/// It also has what the package recommends, and two firewalls that are both off.
pub const DEBIAN_13: Variant = Variant {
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

/// It has what `docs/start/production.md` installs, and the servers that the guide expects on the
/// LAN, which are off. Its only package source will be the test's.
pub const CLUSTER_HOST: Variant = Variant {
    suite: apt::TRIXIE,
    packages: &[
        "qemu-system-x86",
        "qemu-utils",
        "conntrack",
        "dnsmasq-base",
        "nftables",
        "ovmf",
        "swtpm",
        "drbd-utils",
        "lvm2",
        "thin-provisioning-tools",
        "ipmitool",
        "smartmontools",
        "nfs-common",
        "chrony",
        "nfs-kernel-server",
    ],
    size_mib: 16_384,
    customize: r#"chroot "$root" systemctl disable chrony nfs-server
        rm "$root/etc/apt/sources.list""#,
};

/// A change to any part of this rebuilds the disks.
pub fn recipe() -> Vec<&'static str> {
    [&debian::recipe(), host_kernel::RECIPE, &[include_str!("host_disk.rs")]].concat()
}

pub fn build(work: &Path, out: &Path) -> Result<()> {
    debian::build(work, out, &DEBIAN_12)
}

/// Builds a kernel directory that also holds the disk, as `disk.qcow2`.
pub fn build_with_kernel(work: &Path, out: &Path, variant: &Variant) -> Result<()> {
    host_kernel::build(&work.join("kernel"), out, variant.suite)?;
    debian::build(work, &out.join("disk.qcow2"), variant)
}
