//! Random access to a disk's map. Its stored nodes are read on demand.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::OnceCell;

use crate::Result;
use crate::block::overlaps;
use crate::chunk::CHUNK_SIZE;
use crate::fetch::ChunkReader;
use crate::map::{DiskMap, MapNode, MapRow, NodeContent};

/// 24 MiB, for 64 GiB of the disk.
const CACHE_NODES: usize = 512;

/// Concurrent reads of a node share its cell.
type NodeCell = Arc<OnceCell<Arc<[MapRow]>>>;

pub(super) struct MapCache {
    nodes: DiskMap,
    /// The sorted ranges that count as zeros.
    lost: Vec<Range<u64>>,
    /// By node number, least recently used first.
    cells: Mutex<VecDeque<(u64, NodeCell)>>,
}

impl MapCache {
    pub fn new(mut nodes: DiskMap, lost: &[Range<u64>]) -> Self {
        // A node whose whole range is lost may be damaged itself, so it must never be read.
        nodes.retain(|node| {
            let bytes = node.bytes();
            let next = lost.partition_point(|range| range.end < bytes.end);
            lost.get(next).is_none_or(|range| range.start > bytes.start)
        });
        Self { nodes, lost: lost.to_vec(), cells: Mutex::default() }
    }

    /// The nodes that overlap `range`.
    pub fn nodes(&self, range: &Range<u64>) -> &[MapNode] {
        let first = self.nodes.partition_point(|node| node.bytes().end <= range.start);
        let rest = &self.nodes[first..];
        &rest[..rest.partition_point(|node| node.bytes().start < range.end)]
    }

    /// The stored chunks of a node that overlap `range`.
    pub async fn rows(
        &self,
        reader: &ChunkReader,
        node: &MapNode,
        range: &Range<u64>,
    ) -> Result<Vec<MapRow>> {
        let cell = self.cell(node);
        Ok(self.select(cell.get_or_try_init(|| node.read(reader)).await?, range))
    }

    /// False if `range` is known to be zeros. Reads nothing.
    pub fn may_have_data(&self, range: &Range<u64>) -> bool {
        self.nodes(range).iter().any(|node| {
            self.cell(node).get().is_none_or(|rows| !self.select(rows, range).is_empty())
        })
    }

    /// The rows whose chunks overlap `range` and are not lost.
    fn select(&self, rows: &[MapRow], range: &Range<u64>) -> Vec<MapRow> {
        let bytes = |(number, _): &MapRow| number * CHUNK_SIZE..(number + 1) * CHUNK_SIZE;
        let rest = &rows[rows.partition_point(|row| bytes(row).end <= range.start)..];

        let within = rest.iter().take_while(|row| bytes(row).start < range.end);
        within.filter(|row| !overlaps(&self.lost, &bytes(row))).copied().collect()
    }

    fn cell(&self, node: &MapNode) -> NodeCell {
        if let NodeContent::Inline(rows) = &node.content {
            return Arc::new(rows.clone().into());
        }
        super::use_cell(&mut self.cells.lock(), node.number, CACHE_NODES).0
    }
}
