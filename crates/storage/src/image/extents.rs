//! Prepares a VMDK disk that consists of a descriptor and extent files for conversion.
//!
//! QEMU never sees the original descriptor, which could name any file. It gets a generated one that
//! lists only validated files of the import, under generated names.

use std::fmt::Write;
use std::fs::File;
use std::path::{Path, PathBuf};

use novacron_model::storage::image::descriptor::{self, ExtentData};
use novacron_model::units::Bytes;
use novacron_model::{Error, Result};

use super::file_set::FileSet;
use super::vmdk;
use crate::io_error;

const SECTOR: u64 = 512;
const PREAMBLE: &str = "# Disk DescriptorFile\nversion=1\nCID=fffffffe\nparentCID=ffffffff\n\
                        createType=\"twoGbMaxExtentFlat\"\n";

/// Writes the generated descriptor and links to its extents into the empty directory `to`. Returns
/// the descriptor's path and the virtual size.
pub fn prepare(content: &[u8], files: &FileSet, to: &Path) -> Result<(PathBuf, Bytes)> {
    let (mut text, mut total) = (PREAMBLE.to_owned(), 0_u64);
    for (n, extent) in descriptor::vmdk_extents(content)?.into_iter().enumerate() {
        let (name, sectors) = (format!("extent-{n}"), extent.sectors);
        let (path, size) = (to.join(&name), sectors.saturating_mul(SECTOR));
        let line = match &extent.data {
            ExtentData::Flat { file, offset } => {
                let (_, length) = link(files.resolve(file)?, &path)?;
                if length < offset.saturating_mul(SECTOR).saturating_add(size) {
                    return Err(mismatch(file));
                }
                format!("FLAT \"{name}\" {offset}")
            }
            ExtentData::Sparse { file } => {
                let (opened, length) = link(files.resolve(file)?, &path)?;
                if vmdk::check_extent(&opened, length)? != Bytes(size) {
                    return Err(mismatch(file));
                }
                format!("SPARSE \"{name}\"")
            }
            // QEMU silently skips extents of type `ZERO`.
            ExtentData::Zero => {
                create_blank(&path, size)?;
                format!("FLAT \"{name}\" 0")
            }
        };
        let _ = writeln!(text, "RW {sectors} {line}");
        total = total.saturating_add(size);
    }
    let path = to.join("disk.vmdk");
    std::fs::write(&path, text).map_err(io_error::at(&path, "write"))?;
    Ok((path, Bytes(total)))
}

/// Creates a sparse file of `size` zeros.
pub fn create_blank(path: &Path, size: u64) -> Result<()> {
    File::create_new(path).and_then(|file| file.set_len(size)).map_err(io_error::at(path, "create"))
}

/// Makes `from` available as `to`, and returns the open file and its length.
fn link(from: &Path, to: &Path) -> Result<(File, u64)> {
    super::build::keep(from, to)?;
    let file = File::open(to).map_err(io_error::at(to, "read"))?;
    let length = file.metadata().map_err(io_error::at(to, "read"))?.len();
    Ok((file, length))
}

fn mismatch(file: &str) -> Error {
    let message = format!("the extent \"{file}\" does not have the size that its descriptor lists");
    Error::invalid("spec.source", message)
        .hint("the file is truncated or belongs to another disk; compare it with the original")
}
