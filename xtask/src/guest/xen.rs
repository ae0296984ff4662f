//! What the nested test host needs to run Xen: a directory with the hypervisor (`xen`), the files
//! of its tools (`root`), and a small guest, both as a bundle (`guest.tar`) and unpacked (`guest`).

use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result};

use super::cpio::Archive;
use super::{Guest, apt, host_kernel, run};

const INIT: &str = include_str!("xen/init");
const TOOLS: [&str; 2] = ["xen-utils-4.17", "qemu-system-xen"];
/// Unpacked without their dependencies.
const OTHER_PACKAGES: [&str; 4] =
    ["xen-hypervisor-4.17-amd64", "xen-utils-common", "xenstore-utils", "grub-xen-host"];
const MODULES: [&str; 2] = ["block/xen-blkfront.ko", "net/xen-netfront.ko"];

const MANIFEST: &str = r#"format = 1
os = "Xen test guest (Debian kernel, busybox)"
kernel = "vmlinuz"
initrd = "initrd"
cmdline = "quiet mitigations=off"
"#;

/// A change to any of these files rebuilds the directory.
pub fn recipe() -> Vec<&'static str> {
    [&[include_str!("xen.rs"), INIT][..], host_kernel::RECIPE].concat()
}

pub fn build(work: &Path, out: &Path) -> Result<()> {
    let root = out.join("root");
    // The test host runs on this machine's root file system, which has the other libraries.
    let mut packages = apt::closure(&TOOLS)?;
    packages.retain(|name| name.starts_with("lib") && !is_installed(name));
    packages.extend(TOOLS.into_iter().chain(OTHER_PACKAGES).map(String::from));
    apt::unpack(&packages, &work.join("debs"), &root)?;
    run::remove_tree(&root.join("usr/share"))?;

    let hypervisor = root.join("boot/xen-4.17-amd64");
    run::run(Command::new("gzip").arg("-d").arg(root.join("boot/xen-4.17-amd64.gz")))?;
    fs::rename(hypervisor, out.join("xen"))?;
    build_guest(work, out)
}

fn is_installed(package: &str) -> bool {
    let query = Command::new("dpkg-query").args(["-W", "-f=${db:Status-Status}", package]).output();
    query.is_ok_and(|output| output.stdout.starts_with(b"installed"))
}

/// The guest has the test host's kernel.
fn build_guest(work: &Path, out: &Path) -> Result<()> {
    let kernel = super::path(Guest::HostKernel, false)?;
    let modules = fs::read_dir(kernel.join("modules"))?.next().context("no kernel modules")??;
    let busybox = work.join("busybox");
    apt::unpack(&["busybox-static".into()], &work.join("busybox-deb"), &busybox)?;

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
    fs::write(guest.join("image.toml"), MANIFEST)?;
    fs::write(guest.join("initrd"), initrd.finish())?;
    fs::copy(kernel.join("vmlinuz"), guest.join("vmlinuz"))?;
    let mut tar = Command::new("tar");
    tar.arg("-C").arg(&guest).arg("-cf").arg(out.join("guest.tar"));
    run::run(tar.args(["image.toml", "vmlinuz", "initrd"]))
}
