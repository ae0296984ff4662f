//! Prepares a VMDK disk that consists of a descriptor and extent files, or of a chain of
//! snapshots, for conversion.
//!
//! QEMU never sees the original descriptor, which could name any file. It gets a generated one that
//! lists only validated files of the import, under generated names.

use std::collections::BTreeSet;
use std::fmt::Write;
use std::fs::File;
use std::path::{Path, PathBuf};

use novacron_model::storage::image::descriptor::{self, ExtentData, SparseFormat};
use novacron_model::units::Bytes;
use novacron_model::{Error, Result};

use super::file_set::FileSet;
use super::{vmdk, vmfs_sparse};
use crate::io_error;

const SECTOR: u64 = 512;
/// VMware's own limit.
const SNAPSHOTS_MAX: usize = 32;

/// Prepares a VMDK disk and its parents for QEMU, which must not read their untrusted descriptors.
/// Writes generated descriptors and links to their extents into the empty directory `to`. Returns
/// the generated descriptor and the virtual size of the top disk, `from`.
pub fn prepare(from: &Path, files: &FileSet, to: &Path) -> Result<(PathBuf, Bytes)> {
    let mut layer = from;
    let mut content = read_layer(layer)?;
    let mut top_size = None;
    let mut sparse_files = BTreeSet::new();

    // Follow the chain from the newest snapshot down to the base disk.
    for depth in 0..=SNAPSHOTS_MAX {
        let parent = descriptor::vmdk_parent(&content)?;
        let parent_name = parent.is_some().then(|| descriptor_name(depth + 1));
        let mut text = descriptor_header(parent_name.as_deref());
        let layer_size =
            add_extents(&mut text, layer, &content, files, to, depth, &mut sparse_files)?;
        let virtual_size = *top_size.get_or_insert(layer_size);

        let path = to.join(descriptor_name(depth));
        std::fs::write(&path, text).map_err(io_error::at(&path, "write"))?;

        let Some(parent) = parent else { return Ok((to.join(descriptor_name(0)), virtual_size)) };
        layer = files.resolve(&parent.file).map_err(|error| Error {
            message: format!("the VMDK snapshot needs its parent disk: {}", error.message),
            ..error
        })?;
        content = read_layer(layer)?;

        // A snapshot records its parent's content ID, which changes when the parent is written. All
        // generated descriptors have the same ID, so QEMU cannot make this check.
        let content_id = descriptor::vmdk_content_id(&content);
        if parent.content_id.is_none() || content_id != parent.content_id {
            let message = format!(
                "\"{}\" is not the disk that its snapshot was taken of, or has changed since",
                parent.file
            );
            return Err(Error::invalid("spec.source", message)
                .hint("copy all of the VM's files again, while it is off"));
        }
    }

    let message = format!("the VMDK disk has more than {SNAPSHOTS_MAX} snapshots");
    Err(Error::invalid("spec.source", message).hint("consolidate them in VMware"))
}

/// The lines of a generated descriptor that precede its extents.
fn descriptor_header(parent_name: Option<&str>) -> String {
    let mut text = "# Disk DescriptorFile\nversion=1\nCID=fffffffe\n".to_owned();
    if let Some(name) = parent_name {
        let _ = writeln!(text, "parentCID=fffffffe\nparentFileNameHint=\"{name}\"");
    } else {
        text += "parentCID=ffffffff\n";
    }
    text += "createType=\"twoGbMaxExtentFlat\"\n";
    text
}

fn descriptor_name(depth: usize) -> String {
    format!("disk-{depth}.vmdk")
}

/// A descriptor, or the start of a file that has its descriptor inside.
fn read_layer(path: &Path) -> Result<Vec<u8>> {
    let head = super::file_set::read_head(path)?;
    if head.starts_with(&vmdk::MAGIC) { Ok(head) } else { super::build::read_descriptor(path) }
}

/// Validates the extents of one VMDK disk, links them into `to`, appends their lines to the
/// generated descriptor `text`, and returns their total size. `layer` is the disk's file, `content`
/// holds its original descriptor, and `depth` is its position in the snapshot chain. `sparse_files`
/// collects the sparse extents of the whole chain, and one that is already in it is refused.
fn add_extents(
    text: &mut String,
    layer: &Path,
    content: &[u8],
    files: &FileSet,
    to: &Path,
    depth: usize,
    sparse_files: &mut BTreeSet<PathBuf>,
) -> Result<Bytes> {
    // A file with an embedded descriptor is its own extent, even if it has been renamed.
    let resolve = |file: &str| {
        if content.starts_with(&vmdk::MAGIC) { Ok(layer) } else { files.resolve(file) }
    };

    let mut total = 0_u64;
    for (index, extent) in descriptor::vmdk_extents(content)?.into_iter().enumerate() {
        let name = format!("extent-{depth}-{index}");
        let path = to.join(&name);
        let sectors = extent.sectors;
        let size = sectors.saturating_mul(SECTOR);

        let line = match &extent.data {
            ExtentData::Flat { file, offset } => {
                let (_, length) = link(resolve(file)?, &path)?;
                if length < offset.saturating_mul(SECTOR).saturating_add(size) {
                    return Err(mismatch(file));
                }
                format!("FLAT \"{name}\" {offset}")
            }
            ExtentData::Sparse { file, format } => {
                // Each use reads the extent's tables again, so repeats would multiply the work.
                if !sparse_files.insert(resolve(file)?.to_owned()) {
                    let message = format!("the VMDK disk uses the extent \"{file}\" twice");
                    return Err(Error::invalid("spec.source", message)
                        .hint("compare its descriptors with the originals"));
                }

                let (opened, length) = link(resolve(file)?, &path)?;
                let (kind, capacity) = match format {
                    SparseFormat::Hosted => ("SPARSE", vmdk::check_extent(&opened, length)?),
                    SparseFormat::Vmfs => ("VMFSSPARSE", vmfs_sparse::check_cowd(&opened, length)?),
                    SparseFormat::Se => {
                        ("SESPARSE", vmfs_sparse::check_se_sparse(&opened, length)?)
                    }
                };
                if capacity != Bytes(size) {
                    return Err(mismatch(file));
                }
                format!("{kind} \"{name}\"")
            }
            // QEMU silently skips extents of type `ZERO`, so a file of zeros stands in.
            ExtentData::Zero => {
                create_blank(&path, size)?;
                format!("FLAT \"{name}\" 0")
            }
        };

        let _ = writeln!(text, "RW {sectors} {line}");
        total = total.saturating_add(size);
    }
    Ok(Bytes(total))
}

/// Creates a sparse file of `size` zeros.
pub fn create_blank(path: &Path, size: u64) -> Result<()> {
    File::create_new(path).and_then(|file| file.set_len(size)).map_err(io_error::at(path, "create"))
}

/// Makes `from` available as `to`, and returns the open file and its length.
fn link(from: &Path, to: &Path) -> Result<(File, u64)> {
    super::build::link_or_copy(from, to)?;
    let file = File::open(to).map_err(io_error::at(to, "read"))?;
    let length = file.metadata().map_err(io_error::at(to, "read"))?.len();
    Ok((file, length))
}

fn mismatch(file: &str) -> Error {
    let message = format!("the extent \"{file}\" does not have the size that its descriptor lists");
    Error::invalid("spec.source", message)
        .hint("the file is truncated or belongs to another disk; compare it with the original")
}
