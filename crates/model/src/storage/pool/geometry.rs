//! The properties of a node's thin pool that limit what DRBD can do with it.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use super::{PoolNode, PoolStatus};
use crate::units::Bytes;

/// `DRBD_RS_DISCARD_GRANULARITY_MAX` in Linux's `drbd_limits.h`.
const RESYNC_DISCARD_MAX: u64 = Bytes::MIB;

/// The units in which a thin pool allocates and writes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct ThinPoolGeometry {
    /// The unit of allocation.
    pub chunk_size_bytes: Bytes,
    /// The smallest write that its disks accept.
    pub logical_block_size_bytes: Bytes,
}

impl ThinPoolGeometry {
    /// Whether a full resync leaves zeros unallocated. Each of its discards must cover a chunk.
    pub fn resyncs_thinly(self) -> bool {
        RESYNC_DISCARD_MAX.is_multiple_of(self.chunk_size_bytes.0)
    }
}

impl PoolStatus {
    /// `None` until the node has reported it.
    pub fn geometry_on(&self, node: &str) -> Option<ThinPoolGeometry> {
        self.on(node)?.geometry
    }

    /// Whether two nodes are known to have different sector sizes. DRBD passes a 512-byte write on
    /// to a peer with 4 KiB sectors, whose disk rejects it and is detached.
    pub fn sector_sizes_differ(&self, first: &str, second: &str) -> bool {
        let size = |node: &str| self.geometry_on(node).map(|found| found.logical_block_size_bytes);
        size(first).zip(size(second)).is_some_and(|(first, second)| first != second)
    }

    /// Whether the pool works on other nodes, and all of them have another sector size.
    pub fn has_unique_sector_size(&self, node: &str) -> bool {
        let working = self.nodes.iter().filter(|report| report.usage.error.is_none());
        let names = working.map(|report| report.node.as_str());
        let mut others = names.filter(|other| *other != node).peekable();
        others.peek().is_some() && others.all(|other| self.sector_sizes_differ(node, other))
    }

    pub(super) fn sector_size_advice(&self) -> Option<String> {
        let reports = self.nodes.iter().filter(|report| report.usage.geometry.is_some());
        let mut nodes = reports.map(|report| report.node.as_str());
        let first = nodes.next()?;
        let second = nodes.find(|node| self.sector_sizes_differ(first, node))?;
        Some(format!(
            "nodes \"{first}\" and \"{second}\" have different sector sizes, and cannot hold \
             copies of the same volume; compare `lsblk -o NAME,LOG-SEC`"
        ))
    }

    pub(super) fn chunk_size_advice(&self) -> Option<String> {
        self.nodes.iter().find_map(|PoolNode { node, usage }| {
            let geometry = usage.geometry.filter(|geometry| !geometry.resyncs_thinly())?;
            Some(format!(
                "on node \"{node}\" the thin pool has chunks of {}, so a rebuilt copy takes its \
                 full size; create thin pools with `--chunksize 64K`",
                geometry.chunk_size_bytes
            ))
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_chunks_that_divide_a_mebibyte_resync_thinly() {
        for (kib, is_thin) in [(64, true), (192, false), (1024, true), (2048, false)] {
            let geometry = ThinPoolGeometry {
                chunk_size_bytes: Bytes(kib * Bytes::KIB),
                logical_block_size_bytes: Bytes(512),
            };
            assert_eq!(geometry.resyncs_thinly(), is_thin, "{kib} KiB");
        }
    }
}
