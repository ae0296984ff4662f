//! Installs the program that the kernel calls when a peer is lost or a disk fails. There is one for
//! the whole host, so ours passes the events of other resources on to the previous one.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

use novacron_base::file::AtomicFile;
use novacron_model::{Error, Result};
use parking_lot::Mutex;

use super::copy_dir::COPIES;
use crate::io_error;

const PARAMETER: &str = "/sys/module/drbd/parameters/usermode_helper";
/// The kernel's limit for that parameter.
const PATH_MAX: usize = 79;
const SCRIPT: &str = include_str!("helper.sh");
const HELPER: &str = "helper";
const PREVIOUS: &str = "previous-helper";

/// Keeps the deletion of the last copy from undoing the installation for a new one.
static CHANGE: Mutex<()> = Mutex::new(());

fn kernel_helper() -> Result<String> {
    let text = fs::read_to_string(PARAMETER).map_err(io_error::at(Path::new(PARAMETER), "read"))?;
    Ok(text.trim_end().to_owned())
}

fn set_kernel_helper(helper: &str) -> Result<()> {
    fs::write(PARAMETER, helper).map_err(io_error::at(Path::new(PARAMETER), "write"))?;
    tracing::info!(helper, "changed the host's DRBD helper");
    Ok(())
}

/// Writes our script to `root`, and makes it the helper that DRBD calls when a peer is lost or a
/// disk fails. The host has only one helper, so the script passes the events of other resources on
/// to the previous one.
pub(super) fn install(root: &Path) -> Result<()> {
    // The deletion of the last copy must not restore the previous helper meanwhile.
    let _guard = CHANGE.lock();
    let path = root.join(HELPER);
    let name = path.to_str().filter(|name| name.len() <= PATH_MAX).ok_or_else(|| {
        Error::unsupported(format!("the path {} is too long for DRBD", path.display()))
            .hint("use a data directory with a shorter path")
    })?;

    if fs::read_to_string(&path).ok().as_deref() != Some(SCRIPT) {
        let written = AtomicFile::new(&path).write_with(|file| {
            file.set_permissions(fs::Permissions::from_mode(0o700))?;
            std::io::Write::write_all(file, SCRIPT.as_bytes())
        });
        written.map_err(io_error::at(&path, "write"))?;
    }

    // If our script is the helper already, it must not be saved as its own predecessor.
    let previous = kernel_helper()?;
    if previous == name {
        return Ok(());
    }

    // The previous helper is saved first: the script needs it as soon as the kernel reports an
    // event of one of the operator's devices.
    let saved = root.join(PREVIOUS);
    AtomicFile::new(&saved).write(previous).map_err(io_error::at(&saved, "write"))?;
    set_kernel_helper(name)
}

/// Whether the kernel calls another program. The setting is lost when the module is loaded again.
pub(super) fn is_replaced(root: &Path) -> bool {
    kernel_helper().is_ok_and(|helper| Path::new(&helper) != root.join(HELPER))
}

/// Restores the previous helper once no copy is left, unless someone else has replaced ours.
pub(super) fn uninstall_if_unused(root: &Path) -> Result<()> {
    let _guard = CHANGE.lock();
    let copies = root.join(COPIES);
    let is_used = fs::read_dir(&copies).map_err(io_error::at(&copies, "read"))?.next().is_some();
    if is_used || Path::new(&kernel_helper()?) != root.join(HELPER) {
        return Ok(());
    }

    let saved = root.join(PREVIOUS);
    set_kernel_helper(&fs::read_to_string(&saved).map_err(io_error::at(&saved, "read"))?)
}
