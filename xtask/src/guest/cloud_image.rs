//! A stand-in for Debian's cloud image and its package mirror: a directory with the Debian guest
//! without its guest agent (`disk.qcow2`), and an apt repository that has the agent (`mirror`). The
//! guest expects that repository at `http://mirror.test/`.

use std::fs;
use std::path::Path;

use anyhow::Result;

use super::debian::{self, Variant};

const VARIANT: Variant = Variant {
    packages: &["cloud-init"],
    customize: r#"
mkdir -p "$work/mirror/partial"
apt_get --download-only -o Dir::Cache::archives="$work/mirror" install qemu-guest-agent
(cd "$work/mirror" && rm -rf partial lock && dpkg-scanpackages . > Packages)
chown -R --reference="$work" "$work/mirror"
echo 'deb [trusted=yes] http://mirror.test/ ./' > "$root/etc/apt/sources.list"
# It runs under KVM on emulated CPUs, where a kernel that uses two can reset without a message.
sed -i 's/ quiet$/ quiet nr_cpus=1/' "$root/boot/grub/grub.cfg"
"#,
    ..Variant::GUEST
};

/// A change to any part of this rebuilds the directory.
pub fn recipe() -> Vec<&'static str> {
    [debian::recipe(), vec![include_str!("cloud_image.rs")]].concat()
}

pub fn build(work: &Path, out: &Path) -> Result<()> {
    fs::create_dir(out)?;
    debian::build(work, &out.join("disk.qcow2"), &VARIANT)?;
    Ok(fs::rename(work.join("mirror"), out.join("mirror"))?)
}
