//! Programs from Debian packages that are unpacked instead of installed.

use std::path::PathBuf;

use crate::support::daemon::{checkout, run_on_host};

/// The directory `name` with the contents of these packages, downloaded on first use.
pub fn unpacked(name: &str, packages: &[&str]) -> PathBuf {
    let script = checkout().join("setup/unpack-debs");
    run_on_host(script.to_str().unwrap(), &[&[name], packages].concat()).trim().into()
}
