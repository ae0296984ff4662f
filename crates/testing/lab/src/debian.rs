//! A variant of the Debian guest that boots quickly.

use std::io::{Error, Result};
use std::path::Path;
use std::process::Command;

/// Copies the Debian guest's disk to a raw image in which cloud-init is disabled. Under emulation,
/// cloud-init takes most of the boot time.
pub fn debian_without_cloud_init(debian: &Path, target: &Path) -> Result<()> {
    let mut convert = Command::new("qemu-img");
    convert.args(["convert", "-f", "qcow2", "-O", "raw"]).arg(debian).arg(target);
    let mut disable = Command::new("debugfs");
    disable.args(["-w", "-R", "write /dev/null /etc/cloud/cloud-init.disabled"]);
    disable.arg(format!("{}?offset=1048576", target.display()));
    for mut command in [convert, disable] {
        let output = command.output()?;
        if !output.status.success() {
            let message = String::from_utf8_lossy(&output.stderr);
            return Err(Error::other(format!("{command:?}: {message}")));
        }
    }
    Ok(())
}
