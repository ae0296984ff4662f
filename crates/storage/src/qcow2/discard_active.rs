//! Makes a qcow2 file consistent after it was copied while a guest wrote to it.
//!
//! The tables and clusters of snapshots never change, so they are valid in such a copy. The active
//! state is torn. All of it is reached through the active L1 table, which is zeroed here along with
//! the refcount table.

use std::fs::File;
use std::io::{self, ErrorKind};
use std::os::unix::fs::FileExt;
use std::path::Path;

use novacron_model::Result;

use super::super::io_error;
use super::snapshot_size::{u32_at, u64_at};
use super::{Header, extension, field};

/// The type and the length of a header extension.
const EXTENSION_PREFIX: usize = 8;

/// Discards the active state, without syncing. Refcounts must be rebuilt before any write.
pub fn discard_active(path: &Path) -> Result<()> {
    let file =
        File::options().read(true).write(true).open(path).map_err(io_error::at(path, "open"))?;
    let version = Header::read(&file)?.version;

    tracing::debug!(path = %path.display(), "discarding all of a disk but its snapshots");
    zero_tables(&file, version).map_err(io_error::at(path, "write"))
}

fn zero_tables(file: &File, version: u32) -> io::Result<()> {
    let mut header = vec![0; field::CLUSTER_BITS + 4];
    file.read_exact_at(&mut header, 0)?;
    let cluster_size = 1 << u32_at(&header, field::CLUSTER_BITS);
    header.resize(cluster_size, 0);
    file.read_exact_at(&mut header, 0)?;

    let l1_table = vec![0; u32_at(&header, field::L1_SIZE) as usize * 8];
    file.write_all_at(&l1_table, u64_at(&header, field::L1_TABLE_OFFSET))?;
    let refcount_table =
        vec![0; u32_at(&header, field::REFCOUNT_TABLE_CLUSTERS) as usize * cluster_size];
    file.write_all_at(&refcount_table, u64_at(&header, field::REFCOUNT_TABLE_OFFSET))?;

    if version > 2 {
        remove_bitmaps(&mut header)?;
        file.write_all_at(&header, 0)?;
    }
    Ok(())
}

/// Removes the active state's dirty bitmaps from the first cluster.
///
/// Clearing their autoclear bit is not enough. `qemu-img check -r` would then rewrite the header
/// before it has read the snapshot table, and so delete every snapshot.
fn remove_bitmaps(header: &mut [u8]) -> io::Result<()> {
    header[field::AUTOCLEAR_FEATURES..field::AUTOCLEAR_FEATURES + 8].fill(0);

    let mut read_at = u32_at(header, field::HEADER_LENGTH) as usize;
    let mut write_at = read_at;
    while read_at + EXTENSION_PREFIX <= header.len() && u32_at(header, read_at) != extension::END {
        let length = EXTENSION_PREFIX + (u32_at(header, read_at + 4) as usize).next_multiple_of(8);
        if read_at + length > header.len() {
            return Err(ErrorKind::InvalidData.into());
        }

        if u32_at(header, read_at) != extension::BITMAPS {
            header.copy_within(read_at..read_at + length, write_at);
            write_at += length;
        }
        read_at += length;
    }

    // Zeros end the list. The backing file's name follows it, and keeps its offset.
    header[write_at..read_at].fill(0);
    Ok(())
}
