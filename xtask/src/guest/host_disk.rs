//! The disk of the nested test host (`novacron_lab::TestHost`): the Debian guest with the
//! dependencies of the `novacron` package preinstalled, because the test host has no network.

use std::path::Path;

use anyhow::Result;

use super::debian;

const PACKAGES: &[&str] = &["qemu-system-x86", "qemu-utils"];

/// A change to any part of this rebuilds the disk.
pub fn recipe() -> Vec<&'static str> {
    [debian::recipe(), PACKAGES.to_vec()].concat()
}

pub fn build(work: &Path, out: &Path) -> Result<()> {
    debian::build(work, out, PACKAGES)
}
