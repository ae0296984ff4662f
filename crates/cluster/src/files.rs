//! Durable directory operations that joining and restoring share.

use std::fs::{self, DirBuilder};
use std::io;
use std::os::unix::fs::DirBuilderExt;
use std::path::{Path, PathBuf};

use novacron_base::file;

use crate::clock;

/// Moves the named entries to a timestamped directory. Does nothing unless the last name exists.
pub fn move_aside(data: &Path, names: &[&str]) -> io::Result<()> {
    if names.last().is_none_or(|last| !data.join(last).exists()) {
        return Ok(());
    }

    let aside = replaced_dir(data);
    DirBuilder::new().mode(0o700).create(&aside)?;
    for name in names.iter().filter(|name| data.join(name).exists()) {
        fs::rename(data.join(name), aside.join(name))?;
    }
    tracing::info!(to = %aside.display(), ?names, "moved the previous state aside");

    // The new names must be durable before the removal of the old ones is.
    file::sync(&aside)?;
    file::sync(data)
}

/// An unused, timestamped directory name.
pub fn replaced_dir(path: &Path) -> PathBuf {
    let stamp: String = clock::now().to_string().chars().filter(|c| !"-:".contains(*c)).collect();
    let stamp = stamp.split('.').next().unwrap_or_default().trim_end_matches('Z').to_owned();

    let names = (1..).map(|number: u32| match number {
        1 => path.join(format!("replaced-{stamp}")),
        _ => path.join(format!("replaced-{stamp}-{number}")),
    });
    names.into_iter().find(|name| !name.exists()).unwrap_or_else(|| path.join("replaced"))
}
