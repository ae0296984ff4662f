//! Unpacks a Proxmox backup archive into the disks of a whole VM.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::BufReader;
use std::path::Path;

use novacron_import::vma::Archive;
use novacron_model::{Error, Result};

use super::bundle::{Bundle, PackedDisk};
use super::extents::create_blank;
use super::extract::Extractor;
use super::ovf::Ovf;
use crate::io_error;

fn invalid(error: novacron_import::Error) -> Error {
    Error { hint: error.hint, ..Error::invalid("spec.source", error.message) }
}

/// Writes each disk of the Proxmox backup `from` as a raw file into the directory `to`, and
/// describes the VM as a bundle.
pub fn unpack(extractor: &mut Extractor, from: &Path, to: &Path) -> Result<Bundle> {
    let file = File::open(from).map_err(io_error::at(from, "read"))?;
    let mut archive = Archive::open(BufReader::with_capacity(256 << 10, file)).map_err(invalid)?;
    let definition = Ovf::parse_as("the backup's configuration", &archive.configuration)?;
    let machine = definition.machine()?;

    // The archive interleaves the data of its drives, so all files are created first.
    // `machine.disks` and the slots, such as `scsi0`, both follow the definition's list of disks.
    let mut disks = Vec::new();
    let mut files_by_drive = BTreeMap::new();
    let mut total = 0_u64;
    for (disk, slot) in machine.disks.iter().zip(definition.slots()) {
        let drive = archive.drives.iter().position(|drive| drive.slot == slot);
        let missing = || Error::invalid("spec.source", format!("the backup lacks its disk {slot}"));
        let drive = drive.ok_or_else(missing)?;

        let size = archive.drives[drive].size;
        total = total.saturating_add(size);
        extractor.check_length(total)?;

        let path = to.join(format!("disk-{}", disk.name));
        create_blank(&path, size)?;
        let file = File::options().write(true).open(&path).map_err(io_error::at(&path, "write"))?;
        files_by_drive.insert(drive, (file, path.clone()));
        disks.push(PackedDisk { name: Some(disk.name.clone()), path, is_raw: true });
    }

    while let Some(runs) = archive.next_extent().map_err(invalid)? {
        for run in &runs {
            // Skip the UEFI variables and the TPM's state, which are in Proxmox's own formats.
            let Some((file, path)) = files_by_drive.get(&run.drive) else { continue };
            extractor.write_at(file, path, &run.data, run.offset)?;
        }
    }

    Ok(Bundle { os: String::new(), kernel: None, disks, machine: Some(machine) })
}
