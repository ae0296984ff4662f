//! The kernel of the nested test host (`novacron_lab::TestHost`): a directory with Debian's generic
//! kernel (`vmlinuz`), all of its modules (`modules/RELEASE`) and a busybox initramfs (`initrd`).
//!
//! The initramfs only mounts the shared folder and runs the `init` script that `lab` puts there.

use std::fs;
use std::os::unix::process::CommandExt;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::apt::{self, Apt};
use super::cpio::Archive;
use super::run;

/// A change to any of these files rebuilds the kernel directory.
pub const RECIPE: &[&str] =
    &[include_str!("host_kernel.rs"), include_str!("apt.rs"), include_str!("cpio.rs")];

const KERNEL: &str = "linux-image-amd64";

/// The modules that the initramfs needs to mount a 9p share.
const BOOT_MODULES: [&str; 3] = ["virtio_pci", "9pnet_virtio", "9p"];

const INIT: &str = "#!/bin/busybox sh
/bin/busybox --install -s /bin
mount -t proc proc /proc
set -e
modprobe -a $(cat /boot-modules)
mount -t 9p -o trans=virtio,version=9p2000.L,msize=512000 shared /shared
exec sh /shared/.test-host/init
";

pub fn build(work: &Path, out: &Path, suite: &str) -> Result<()> {
    let root = work.join("root");
    let apt = Apt::for_suite(work, suite)?;
    let is_image = |name: &String| name.starts_with("linux-image-") && name != KERNEL;
    let image = apt.closure(&[KERNEL])?.into_iter().find(is_image);
    let image = image.with_context(|| format!("apt has no package {KERNEL}"))?;
    apt.unpack(&[image], &work.join("kernel-deb"), &root)?;
    // Debian 13 packages its modules below /usr.
    if root.join("usr/lib/modules").exists() {
        fs::create_dir_all(root.join("lib"))?;
        fs::rename(root.join("usr/lib/modules"), root.join("lib/modules"))?;
    }
    // `kmod` runs on this machine, so it must not need a newer C library.
    let tools = ["busybox-static".into(), "kmod".into()];
    Apt::for_suite(work, apt::BOOKWORM)?.unpack(&tools, &work.join("debs"), &root)?;

    let modules = fs::read_dir(root.join("lib/modules"))?.next().context("no kernel modules")??;
    let release = modules.file_name().to_string_lossy().into_owned();
    let mut depmod = Command::new(root.join("bin/kmod"));
    run::run(depmod.arg0("depmod").arg("--basedir").arg(&root).arg(&release))?;

    fs::create_dir(out)?;
    fs::write(out.join("initrd"), initramfs(&root, &release)?)?;
    fs::rename(root.join(format!("boot/vmlinuz-{release}")), out.join("vmlinuz"))?;
    Ok(fs::rename(root.join("lib/modules"), out.join("modules"))?)
}

fn initramfs(root: &Path, release: &str) -> Result<Vec<u8>> {
    let mut archive = Archive::default();
    for dir in ["dev", "proc", "shared"] {
        archive.dir(dir);
    }
    archive.file("init", 0o755, INIT);
    archive.file("bin/busybox", 0o755, fs::read(root.join("bin/busybox"))?);

    // A line of modules.dep lists a module's file and then all files that it needs.
    let dir = format!("lib/modules/{release}");
    let dependencies = fs::read_to_string(root.join(&dir).join("modules.dep"))?;
    let built_in = fs::read_to_string(root.join(&dir).join("modules.builtin"))?;
    let mut modules = Vec::new();
    let mut files = Vec::new();
    for name in BOOT_MODULES {
        let file_name = format!("/{name}.ko");
        if built_in.contains(&file_name) {
            continue;
        }
        let is_module =
            |line: &&str| line.split(':').next().is_some_and(|path| path.contains(&file_name));
        let line = dependencies.lines().find(is_module);
        let line = line.with_context(|| format!("the kernel package has no module {name}"))?;
        modules.push(name);
        files.extend(line.split([':', ' ']).filter(|file| !file.is_empty()));
    }
    archive.file("boot-modules", 0o644, modules.join("\n"));
    for file in &files {
        archive.file(&format!("{dir}/{file}"), 0o644, fs::read(root.join(&dir).join(file))?);
    }
    let included = |line: &&str| files.iter().any(|file| line.starts_with(file));
    let lines: Vec<&str> = dependencies.lines().filter(included).collect();
    archive.file(&format!("{dir}/modules.dep"), 0o644, lines.join("\n") + "\n");
    Ok(archive.finish())
}
