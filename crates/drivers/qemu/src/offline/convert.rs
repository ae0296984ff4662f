//! Converts a guest in place with `virt-v2v`, which mounts its disks in a VM of its own.

use std::fmt::Write;

use novacron_base::tool::{self, Kill, Limit};
use novacron_driver::backup::DiskLayers;
use novacron_host::hardware::Accelerator;
use novacron_model::compute::vm::Firmware;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::{Error, Result};
use novacron_xml::escape;
use tokio::process::Command;

use crate::run_dir::{RunDir, io_failed};

/// Debian has it on the search path, and RHEL outside it.
const PROGRAMS: [&str; 3] = [
    "/usr/bin/virt-v2v-in-place",
    "/usr/local/bin/virt-v2v-in-place",
    "/usr/libexec/virt-v2v-in-place",
];
const NBDKIT: [&str; 3] = ["/usr/bin/nbdkit", "/usr/sbin/nbdkit", "/usr/local/sbin/nbdkit"];
const DOMAIN: &str = "convert.xml";
const MESSAGE_CHARS_MAX: usize = 500;

fn program() -> Option<&'static str> {
    PROGRAMS.into_iter().find(|path| std::path::Path::new(path).exists())
}

pub(crate) fn is_installed() -> bool {
    // Debian's package does not depend on nbdkit, through which virt-v2v reads the disks.
    program().is_some() && NBDKIT.iter().any(|path| std::path::Path::new(path).exists())
}

/// Adapts the operating system on `disks` to QEMU, in place. `virt-v2v` finds the disks through a
/// libvirt domain file that is written to the directory `run`.
pub(super) async fn run(
    run: &RunDir,
    disks: &[DiskLayers],
    firmware: Firmware,
    accelerator: Accelerator,
) -> Result<()> {
    let program = program().ok_or_else(|| {
        Error::unsupported("this node has no virt-v2v")
            .hint("install the packages virt-v2v and nbdkit")
    })?;

    run.create()?;
    let path = run.path().join(DOMAIN);
    let written = tokio::fs::write(&path, domain(disks, firmware)?).await;
    written.map_err(|error| io_failed("write", &path, &error))?;

    let mut command = Command::new(program);
    // Of several operating systems, the first is converted instead of asking which.
    command.args(["--root", "first", "-i", "libvirtxml"]).arg(&path);
    // Its errors are parsed, so they must be in English. The direct backend needs no libvirtd.
    command.env("LC_ALL", "C").env("LIBGUESTFS_BACKEND", "direct");
    if accelerator == Accelerator::Tcg {
        command.env("LIBGUESTFS_BACKEND_SETTINGS", "force_tcg");
    }

    tracing::debug!(program, disks = disks.len(), "starting a conversion");
    let limit = Limit::Never("a conversion takes minutes to hours, and can be cancelled");
    let output = tool::run(command, Kill::OnDropOrParentExit, limit).await;
    let output =
        output.map_err(|error| Error::unsupported(format!("{program} cannot be run: {error}")))?;
    if output.status.success() {
        return Ok(());
    }

    let reason = failure(&output.stderr).unwrap_or_else(|| output.status.to_string());
    Err(Error::conflict(format!("virt-v2v failed: {reason}")))
}

/// The paragraph that reports the error. A guest's files may supply parts of it.
fn failure(stderr: &str) -> Option<String> {
    let paragraph = stderr.split_once(": error: ")?.1.split("\n\n").next()?;
    let words = paragraph.split_whitespace().collect::<Vec<_>>().join(" ");
    Some(words.chars().filter(|c| !c.is_control()).take(MESSAGE_CHARS_MAX).collect())
}

/// Returns the XML of a libvirt domain that tells `virt-v2v` the disks, their formats and the
/// firmware. The domain is never started, so its name and memory are placeholders.
fn domain(disks: &[DiskLayers], firmware: Firmware) -> Result<String> {
    let mut devices = String::new();
    // A VM has at most 64 disks, so the range leaves none out.
    for (number, disk) in (0..=u8::MAX).zip(disks) {
        if disk.key.is_some() {
            return Err(Error::unsupported("virt-v2v cannot convert an encrypted volume")
                .hint("turn off `encrypt_volumes` of the pool and the project for the import"));
        }

        let (kind, attribute, path) = match &disk.source {
            DiskSource::File(path) => ("file", "file", path),
            DiskSource::Block(path) => ("block", "dev", path),
            _ => return Err(Error::unsupported("virt-v2v converts only files and block devices")),
        };

        // The disks are named `sdaa`, `sdab` and so on.
        let letters = [number / 26, number % 26].map(|digit| char::from(b'a' + digit));
        let _ = write!(
            devices,
            "<disk type='{kind}' device='disk'><driver name='qemu' type='{}'/>\
             <source {attribute}=\"{}\"/><target dev='sd{}' bus='scsi'/></disk>",
            disk.format.as_str(),
            escape(path.to_string_lossy().into_owned()),
            String::from_iter(letters),
        );
    }

    let firmware = if firmware == Firmware::Bios { "bios" } else { "efi" };
    Ok(format!(
        "<domain type='vmware'><name>guest</name><memory>1048576</memory>\
         <os firmware='{firmware}'><type arch='x86_64'>hvm</type></os>\
         <devices>{devices}</devices></domain>"
    ))
}

#[cfg(test)]
mod tests {
    use super::failure;

    #[test]
    fn the_error_is_taken_without_the_advice_that_follows_it() {
        let stderr = "virt-v2v-in-place: error: inspection could not \ndetect the source guest\n\n\
                      If reporting bugs, run virt-v2v with debugging enabled";
        assert_eq!(failure(stderr).unwrap(), "inspection could not detect the source guest");
    }
}
