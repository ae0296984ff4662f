//! Makes a qcow2 file consistent after it was copied while a guest wrote to it.
//!
//! The tables and clusters of snapshots never change, so they are valid in such a copy. The active
//! state is torn. All of it is reached through the active L1 table, which is zeroed here along with
//! the refcount table.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use novacron_model::Result;

use super::super::io_error;
use super::Header;
use super::snapshot_size::{u32_at, u64_at};

/// Offsets in the header.
const CLUSTER_BITS: usize = 20;
const L1_ENTRIES: usize = 36;
const L1_TABLE: usize = 40;
const REFCOUNT_TABLE: usize = 48;
const REFCOUNT_CLUSTERS: usize = 56;
/// The offset of the autoclear features. Clearing them drops the active state's dirty bitmaps.
const AUTOCLEAR: u64 = 88;

/// Discards the active state, without syncing. Refcounts must be rebuilt before any write.
pub fn discard_active(path: &Path) -> Result<()> {
    let file =
        File::options().read(true).write(true).open(path).map_err(io_error::at(path, "open"))?;
    let version = Header::read(&file)?.version;
    let zero_tables = || {
        let mut header = [0; REFCOUNT_CLUSTERS + 4];
        file.read_exact_at(&mut header, 0)?;
        let table = vec![0; u32_at(&header, L1_ENTRIES) as usize * 8];
        file.write_all_at(&table, u64_at(&header, L1_TABLE))?;
        let table =
            vec![0; (u32_at(&header, REFCOUNT_CLUSTERS) as usize) << u32_at(&header, CLUSTER_BITS)];
        file.write_all_at(&table, u64_at(&header, REFCOUNT_TABLE))?;
        if version > 2 { file.write_all_at(&[0; 8], AUTOCLEAR) } else { Ok(()) }
    };
    zero_tables().map_err(io_error::at(path, "write"))
}
