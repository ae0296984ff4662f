//! The throwaway overlays on which a guest boots for a test.

use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};

use novacron_driver::Machine;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::{Error, Result};
use novacron_storage::qcow2;

use crate::run_dir::{RunDir, io_failed};

const DIRECTORY: &str = "overlays";

pub(crate) fn directory(run: &RunDir) -> PathBuf {
    run.path().join(DIRECTORY)
}

/// Replaces each drive of `machine` with a throwaway qcow2 overlay if this is a test boot: a trial
/// run of a guest that must not change its disks. Does nothing for any other machine.
pub(crate) fn create(machine: &mut Machine, run: &RunDir) -> Result<()> {
    let Some(test) = &machine.test_boot else { return Ok(()) };

    let directory = directory(run);
    let failed = |error| io_failed("create overlays in", &directory, &error);
    // An earlier or failed start may have left its overlays.
    remove(run.path()).and_then(|()| fs::create_dir(&directory)).map_err(failed)?;

    for (number, drive) in machine.drives.iter_mut().enumerate() {
        // The original disk becomes the overlay's backing image. A `Drive` cannot describe a longer
        // chain, so the original must not have a backing image itself.
        let size = match test.disk_sizes.get(number) {
            Some(size) if drive.backing.is_none() => size,
            _ => return Err(Error::internal("a drive cannot take an overlay")),
        };

        let path = directory.join(format!("{number}.qcow2"));
        // The header names no backing file, because QEMU is given `drive.backing` explicitly.
        let create = |file| {
            qcow2::create_with_key(&file, qcow2::Geometry::new(*size), None, drive.key.as_ref())
        };
        File::create(&path).and_then(create).map_err(failed)?;

        let original = std::mem::replace(&mut drive.source, DiskSource::File(path));
        drive.backing = Some((original, drive.format));
        drive.format = DiskFormat::Qcow2;
        // The overlay is a local file, even if the original is on shared storage.
        drive.shared = false;
    }
    Ok(())
}

/// Removes the overlays in a run directory, if it has any.
pub(crate) fn remove(run: &Path) -> io::Result<()> {
    match fs::remove_dir_all(run.join(DIRECTORY)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(error),
        _ => Ok(()),
    }
}
