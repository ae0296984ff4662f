//! `cargo xtask guest NAME`: guests for tests and demos, and the parts of the nested test host, all
//! built from Debian packages.
//!
//! A guest is built once and kept outside the tree, under
//! `${NOVACRON_CACHE:-${XDG_CACHE_HOME:-~/.cache}/novacron}/guests/`, named by a hash of its
//! recipe: all files of this module. Packages come from this machine's Debian mirror; nothing
//! is installed. The programs that a build needs are those of `setup/packages`.

mod apt;
mod cloud_image;
mod cpio;
mod debian;
mod fio;
mod host_disk;
mod host_kernel;
mod micro;
mod run;
mod xen;

use std::env;
use std::fmt::Write as _;
use std::fs::{self, File};
use std::path::{Path, PathBuf};

use anyhow::{Context, Result, bail};
use clap::ValueEnum;
use sha2::{Digest, Sha256};

#[derive(clap::Args)]
pub struct Args {
    guest: Guest,
    /// Build it again although it is cached.
    #[arg(long)]
    rebuild: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
pub enum Guest {
    /// Debian's cloud kernel and a busybox initramfs: a bundle that is up in seconds.
    Micro,
    /// The micro guest with fio, a dedicated writer and an AHCI driver: a bundle.
    Fio,
    /// Debian with GRUB, cloud-init, guest agent and ssh: a qcow2 disk.
    Debian,
    /// The test host's kernel, modules and initramfs: a directory.
    #[value(name = "hostkernel")]
    HostKernel,
    /// The test host's root disk, which is the Debian guest with QEMU: a qcow2 disk.
    #[value(name = "hostdisk")]
    HostDisk,
    /// The test host's kernel and root disk for Debian 13, with ufw and firewalld: a directory.
    #[value(name = "debian13host")]
    Debian13Host,
    /// The same for the guide to production: with DRBD, LVM, NFS and chrony, and no firewall.
    #[value(name = "clusterhost")]
    ClusterHost,
    /// The Debian guest without its guest agent, and a package mirror with it: a directory.
    #[value(name = "cloudimage")]
    CloudImage,
    /// Xen, its tools and a guest for it, for the test host: a directory.
    Xen,
}

impl Guest {
    fn name(self) -> &'static str {
        match self {
            Self::Micro => "micro",
            Self::Fio => "fio",
            Self::Debian => "debian",
            Self::HostKernel => "hostkernel",
            Self::HostDisk => "hostdisk",
            Self::Debian13Host => "debian13host",
            Self::ClusterHost => "clusterhost",
            Self::CloudImage => "cloudimage",
            Self::Xen => "xen",
        }
    }

    fn file_name(self, key: &str) -> String {
        let extension = match self {
            Self::Micro | Self::Fio => ".tar",
            Self::Debian | Self::HostDisk => ".qcow2",
            Self::HostKernel
            | Self::Debian13Host
            | Self::ClusterHost
            | Self::CloudImage
            | Self::Xen => "",
        };
        format!("{}-{key}{extension}", self.name())
    }

    fn recipe(self) -> Vec<&'static str> {
        match self {
            Self::Micro => micro::RECIPE.to_vec(),
            Self::Fio => fio::recipe(),
            Self::Debian => debian::recipe(),
            Self::HostKernel => host_kernel::RECIPE.to_vec(),
            Self::HostDisk | Self::Debian13Host | Self::ClusterHost => host_disk::recipe(),
            Self::CloudImage => cloud_image::recipe(),
            Self::Xen => xen::recipe(),
        }
    }

    fn build(self, work: &Path, out: &Path) -> Result<()> {
        match self {
            Self::Micro => micro::build(work, out),
            Self::Fio => fio::build(work, out),
            Self::Debian => debian::build(work, out, &debian::Variant::GUEST),
            Self::HostKernel => host_kernel::build(work, out, apt::BOOKWORM),
            Self::HostDisk => host_disk::build(work, out),
            Self::Debian13Host => host_disk::build_with_kernel(work, out, &host_disk::DEBIAN_13),
            Self::ClusterHost => host_disk::build_with_kernel(work, out, &host_disk::CLUSTER_HOST),
            Self::CloudImage => cloud_image::build(work, out),
            Self::Xen => xen::build(work, out),
        }
    }
}

pub fn run(args: &Args) -> Result<()> {
    println!("{}", path(args.guest, args.rebuild)?.display());
    Ok(())
}

/// The guest's file, built if it is not there yet.
pub fn path(guest: Guest, rebuild: bool) -> Result<PathBuf> {
    if !cfg!(target_arch = "x86_64") {
        bail!("guests are built on x86-64 only so far");
    }
    let dir = cache_dir()?.join("guests");
    fs::create_dir_all(&dir).with_context(|| format!("{} cannot be made", dir.display()))?;
    let path = dir.join(guest.file_name(&key(guest)));
    let _lock = lock(&dir, guest)?;
    if rebuild || !path.exists() {
        build(guest, &dir, &path)?;
    }
    Ok(path)
}

/// Builds next to the final path and renames, so that a killed build leaves no partial image.
fn build(guest: Guest, dir: &Path, path: &Path) -> Result<()> {
    let work = dir.join(format!("{}.work", guest.name()));
    run::remove_tree(&work)?;
    fs::create_dir(&work)?;
    eprintln!("building the {} guest …", guest.name());
    let out = work.join("guest");
    let built = guest.build(&work, &out).and_then(|()| {
        // A rename replaces a file but not a directory. The old one is deleted with `work`.
        if path.is_dir() {
            fs::rename(path, work.join("replaced"))?;
        }
        fs::rename(&out, path)?;
        remove_older(guest, dir, path)
    });
    run::remove_tree(&work)?;
    built.with_context(|| format!("the {} guest could not be built", guest.name()))
}

/// Removes the builds of other recipes.
fn remove_older(guest: Guest, dir: &Path, keep: &Path) -> Result<()> {
    for entry in fs::read_dir(dir)? {
        let path = entry?.path();
        let name = path.file_name().unwrap_or_default().to_string_lossy().into_owned();
        let same = name.starts_with(&format!("{}-", guest.name()));
        if !same || path == keep {
            continue;
        }
        if path.is_dir() {
            run::remove_tree(&path)?;
        } else {
            fs::remove_file(path)?;
        }
    }
    Ok(())
}

fn key(guest: Guest) -> String {
    let mut hash = Sha256::new();
    for part in guest.recipe() {
        hash.update(part.len().to_le_bytes());
        hash.update(part);
    }
    hash.finalize().iter().take(6).fold(String::new(), |mut hex, byte| {
        let _ = write!(hex, "{byte:02x}");
        hex
    })
}

/// Builds of the same guest wait for each other.
fn lock(dir: &Path, guest: Guest) -> Result<File> {
    let path = dir.join(format!("{}.lock", guest.name()));
    let file = File::create(&path)?;
    file.lock().with_context(|| format!("{} cannot be locked", path.display()))?;
    Ok(file)
}

pub fn cache_dir() -> Result<PathBuf> {
    let set = |name: &str| env::var_os(name).filter(|value| !value.is_empty()).map(PathBuf::from);
    set("NOVACRON_CACHE")
        .or_else(|| set("XDG_CACHE_HOME").map(|dir| dir.join("novacron")))
        .or_else(|| set("HOME").map(|dir| dir.join(".cache/novacron")))
        .context("neither NOVACRON_CACHE, XDG_CACHE_HOME nor HOME is set")
}
