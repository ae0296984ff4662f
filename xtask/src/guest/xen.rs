//! What the nested test host needs to run Xen: a directory with the hypervisor (`xen`), its tools
//! (`tools.tar`), and a small guest as a bundle (`guest.tar`), unpacked (`guest`), and on a disk for
//! GRUB (`guest.raw`). Dom0 boots the guest's kernel too.

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::apt::{self, Apt};
use super::cpio::Archive;
use super::{Guest, host_kernel, run};

const INIT: &str = include_str!("xen/init");
const TOOLS: [&str; 2] = ["xen-utils-4.17", "qemu-system-xen"];
/// Unpacked without their dependencies.
const OTHER_PACKAGES: [&str; 4] =
    ["xen-hypervisor-4.17-amd64", "xen-utils-common", "xenstore-utils", "grub-xen-host"];
const MODULES: [&str; 2] = ["block/xen-blkfront.ko", "net/xen-netfront.ko"];

/// These parameters skip the steps of a boot that are slowest under emulation.
const CMDLINE: &str = "quiet mitigations=off cryptomgr.notests rodata=off init_on_alloc=0";

const MANIFEST: &str = r#"format = 1
os = "Xen test guest (Debian kernel, busybox)"
kernel = "vmlinux"
initrd = "initrd"
"#;

/// A change to any of these files rebuilds the directory.
pub fn recipe() -> Vec<&'static str> {
    [&[include_str!("xen.rs"), INIT][..], host_kernel::RECIPE].concat()
}

pub fn build(work: &Path, out: &Path) -> Result<()> {
    let root = work.join("root");
    let apt = Apt::for_suite(work, apt::BOOKWORM)?;
    // The test host runs on this machine's root file system, which has the other libraries.
    let mut packages = apt.closure(&TOOLS)?;
    packages.retain(|name| name.starts_with("lib") && !is_installed(name));
    packages.extend(TOOLS.into_iter().chain(OTHER_PACKAGES).map(String::from));
    apt.unpack(&packages, &work.join("debs"), &root)?;
    run::remove_tree(&root.join("usr/share"))?;
    fs::create_dir(out)?;
    archive(&root, &["etc", "usr"], &out.join("tools.tar"))?;

    let hypervisor = root.join("boot/xen-4.17-amd64");
    run::run(Command::new("gzip").arg("-d").arg(root.join("boot/xen-4.17-amd64.gz")))?;
    fs::rename(hypervisor, out.join("xen"))?;
    build_guest(&apt, work, out)
}

fn is_installed(package: &str) -> bool {
    let query = Command::new("dpkg-query").args(["-W", "-f=${db:Status-Status}", package]).output();
    query.is_ok_and(|output| output.stdout.starts_with(b"installed"))
}

/// The guest has the test host's kernel.
fn build_guest(apt: &Apt, work: &Path, out: &Path) -> Result<()> {
    let kernel = super::path(Guest::HostKernel, false)?;
    let modules = fs::read_dir(kernel.join("modules"))?.next().context("no kernel modules")??;
    let busybox = work.join("busybox");
    apt.unpack(&["busybox-static".into()], &work.join("busybox-deb"), &busybox)?;

    let mut initrd = Archive::default();
    for dir in ["dev", "proc", "sys"] {
        initrd.dir(dir);
    }
    initrd.file("init", 0o755, INIT);
    initrd.file("bin/busybox", 0o755, fs::read(busybox.join("bin/busybox"))?);
    for module in MODULES {
        let content = fs::read(modules.path().join("kernel/drivers").join(module))?;
        initrd.file(module.rsplit('/').next().unwrap_or(module), 0o644, content);
    }

    let guest = out.join("guest");
    fs::create_dir(&guest)?;
    fs::write(guest.join("image.toml"), format!("{MANIFEST}cmdline = \"{CMDLINE}\"\n"))?;
    fs::write(guest.join("cmdline"), CMDLINE)?;
    fs::write(guest.join("initrd"), initrd.finish())?;
    decompress_kernel(&kernel.join("vmlinuz"), &guest)?;
    archive(&guest, &["image.toml", "vmlinux", "initrd"], &out.join("guest.tar"))?;
    build_disk(&kernel.join("vmlinuz"), &guest.join("initrd"), work, &out.join("guest.raw"))
}

/// The disk has no partition table, so the guest can count its boots in the first sector.
fn build_disk(kernel: &Path, initrd: &Path, work: &Path, out: &Path) -> Result<()> {
    let (root, boot) = (work.join("disk"), work.join("disk/boot"));
    fs::create_dir_all(boot.join("grub"))?;
    fs::copy(kernel, boot.join("vmlinuz"))?;
    fs::copy(initrd, boot.join("initrd"))?;
    let script = format!("insmod xzio\nlinux /boot/vmlinuz {CMDLINE}\ninitrd /boot/initrd\nboot\n");
    fs::write(boot.join("grub/grub.cfg"), script)?;
    run::run(
        Command::new("/sbin/mke2fs").args(["-q", "-t", "ext4", "-d"]).arg(root).arg(out).arg("32M"),
    )
}

/// Writes `vmlinux`. Under emulation, Xen needs half a minute to decompress a kernel itself. The
/// offsets are those of the x86 boot protocol.
fn decompress_kernel(image: &Path, dir: &Path) -> Result<()> {
    let image = fs::read(image)?;
    let number = |at: usize| -> Result<usize> {
        let bytes = image.get(at..at + 4).context("the kernel is truncated")?;
        Ok(u32::from_le_bytes(bytes.try_into()?).try_into()?)
    };
    let start = (number(0x1f1)? % 256 + 1) * 512 + number(0x248)?;
    let payload = image.get(start..start + number(0x24c)?).context("the kernel is truncated")?;
    fs::write(dir.join("vmlinux.xz"), payload)?;
    run::run(Command::new("xz").args(["-d", "--single-stream"]).arg(dir.join("vmlinux.xz")))
}

fn archive(dir: &Path, names: &[&str], out: &Path) -> Result<()> {
    run::run(Command::new("tar").arg("-C").arg(dir).arg("-cf").arg(out).args(names))
}
