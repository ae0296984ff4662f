//! The guest of the `integrity` journeys: a bundle of the micro guest with `fio`, a writer for races
//! that `fio` cannot hit, and the script `load`, which runs both.
//!
//! Debian's cloud kernel has no AHCI driver, so this guest boots the test host's kernel. Its initrd is
//! that of the micro guest followed by a second archive, whose files replace those of the first.

use std::fmt::Write as _;
use std::fs;
use std::path::Path;
use std::process::Command;

use anyhow::{Context, Result, ensure};

use super::apt::{self, Apt};
use super::cpio::Archive;
use super::{Guest, host_kernel, micro, run};

const LOAD: &str = include_str!("fio/load");
const JOBS: &str = include_str!("fio/jobs.fio");
const WRITER_SOURCES: [(&str, &str); 3] = [
    ("main.rs", include_str!("fio/writer/main.rs")),
    ("disk.rs", include_str!("fio/writer/disk.rs")),
    ("region.rs", include_str!("fio/writer/region.rs")),
];

const MODULES: [&str; 6] =
    ["virtio_pci", "virtio_console", "virtio_blk", "virtio_scsi", "ahci", "sd_mod"];
const LIBRARY_DIRS: [&str; 3] =
    ["lib/x86_64-linux-gnu", "usr/lib/x86_64-linux-gnu", "usr/lib/x86_64-linux-gnu/ceph"];
const LOADER: &str = "lib/x86_64-linux-gnu/ld-linux-x86-64.so.2";

/// The parameters after `quiet` skip the steps of a boot that are slowest under emulation.
const MANIFEST: &str = r#"format = 1
os = "fio test guest (Debian kernel, busybox)"
kernel = "vmlinuz"
initrd = "initrd"
cmdline = "console=ttyS0 quiet mitigations=off cryptomgr.notests rodata=off init_on_alloc=0"
"#;

/// A change to any of these files rebuilds the guest.
pub fn recipe() -> Vec<&'static str> {
    let own = [include_str!("fio.rs"), LOAD, JOBS];
    let writer = WRITER_SOURCES.map(|(_, source)| source);
    [&own[..], &writer, micro::RECIPE, host_kernel::RECIPE].concat()
}

pub fn build(work: &Path, out: &Path) -> Result<()> {
    let kernel = super::path(Guest::HostKernel, false)?;
    let mut archive = Archive::default();
    add_modules(&mut archive, &kernel.join("modules"))?;
    add_fio(&mut archive, work)?;
    archive.file("usr/bin/writer", 0o755, compile_writer(work)?);
    archive.file("usr/bin/load", 0o755, LOAD);

    let bundle = work.join("bundle");
    fs::create_dir(&bundle)?;
    let micro = super::path(Guest::Micro, false)?;
    run::run(Command::new("tar").arg("-C").arg(&bundle).arg("-xf").arg(micro).arg("initrd"))?;
    let initrd = [fs::read(bundle.join("initrd"))?, archive.finish()].concat();

    fs::write(bundle.join("initrd"), initrd)?;
    fs::write(bundle.join("image.toml"), MANIFEST)?;
    fs::copy(kernel.join("vmlinuz"), bundle.join("vmlinuz"))?;
    let files = ["image.toml", "vmlinuz", "initrd"];
    run::run(Command::new("tar").arg("-C").arg(&bundle).arg("-cf").arg(out).args(files))
}

/// Adds the drivers, and replaces the list of modules that the micro guest loads at boot.
fn add_modules(archive: &mut Archive, modules: &Path) -> Result<()> {
    let dir = fs::read_dir(modules)?.next().context("no kernel modules")??.path();
    let dependencies = fs::read_to_string(dir.join("modules.dep"))?;

    // A line lists a module's file and then all files that it needs, in reverse load order.
    let mut files = Vec::new();
    for name in MODULES {
        let line = dependencies.lines().find(|line| line.contains(&format!("/{name}.ko:")));
        let line = line.with_context(|| format!("the kernel package has no module {name}"))?;
        for file in line.rsplit([':', ' ']) {
            if !file.is_empty() && !files.contains(&file) {
                files.push(file);
            }
        }
    }

    let mut list = String::new();
    for file in files {
        archive.file(&format!("opt/{file}"), 0o644, fs::read(dir.join(file))?);
        writeln!(list, "/opt/{file}")?;
    }
    archive.file("etc/modules", 0o644, list);
    Ok(())
}

/// `fio` keeps its loader and libraries in `/opt/fio`, because the cached micro guest may have those
/// of an earlier point release.
fn add_fio(archive: &mut Archive, work: &Path) -> Result<()> {
    let root = work.join("root");
    let apt = Apt::for_suite(work, apt::BOOKWORM)?;
    let mut packages = apt.closure(&["fio"])?;
    let is_library = |name: &str| name.starts_with("lib") || name.starts_with("zlib");
    packages.retain(|name| name == "fio" || is_library(name) && !name.contains("perl"));
    apt.unpack(&packages, &work.join("debs"), &root)?;

    let program = root.join("usr/bin/fio");
    archive.file("opt/fio/fio", 0o755, fs::read(&program)?);
    archive.file("opt/fio/loader", 0o755, fs::read(root.join(LOADER))?);
    archive.file("opt/fio/jobs.fio", 0o644, JOBS);

    let mut list = Command::new(root.join(LOADER));
    list.arg("--library-path").arg(std::env::join_paths(LIBRARY_DIRS.map(|dir| root.join(dir)))?);
    for line in run::output(list.arg("--list").arg(&program))?.lines() {
        // A library's line is "NAME => PATH (ADDRESS)". The loader has a path as its name.
        let Some((name, rest)) = line.trim().split_once(" => ") else { continue };
        let path = Path::new(rest.split(" (").next().unwrap_or_default());
        ensure!(path.starts_with(&root), "fio needs {name}, which none of the packages has");
        if !name.starts_with('/') {
            archive.file(&format!("opt/fio/{name}"), 0o644, fs::read(path)?);
        }
    }
    Ok(())
}

/// The writer is linked statically, because this machine's C library may be newer than the guest's.
fn compile_writer(work: &Path) -> Result<Vec<u8>> {
    for (name, source) in WRITER_SOURCES {
        fs::write(work.join(name), source)?;
    }

    let program = work.join("writer");
    let mut rustc = Command::new("rustc");
    rustc.args(["--edition=2024", "-O", "-Cstrip=symbols", "-Ctarget-feature=+crt-static"]);
    run::run(rustc.arg("-o").arg(&program).arg(work.join("main.rs")))?;
    Ok(fs::read(program)?)
}
