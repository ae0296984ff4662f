//! The map from a disk's chunk numbers to chunk ids, in nodes that each cover 128 MiB.
//!
//! Format 2 stores each node of a larger disk as a chunk, so backups share the unchanged ones.
//! Otherwise the rows of all nodes are inline, in the backup object.

use std::ops::Range;
use std::sync::Arc;

use bytes::BufMut;
use futures::stream::{self, BoxStream};

use crate::chunk::{CHUNK_SIZE, ChunkId};
use crate::fetch::{ChunkReader, Form};
use crate::key::hex;
use crate::parallel::in_parallel;
use crate::{Error, Result};

/// The chunks that a node covers. Tests must reach every path with little data.
pub(crate) const NODE_CHUNKS: u64 = if cfg!(test) { 4 } else { 2048 };
pub(crate) const NODE_BYTES: u64 = NODE_CHUNKS * CHUNK_SIZE;
pub(crate) const MAP_ROW_SIZE: usize = 24;
pub(crate) const PARALLEL_NODES: usize = 16;

/// The number and id of a chunk that is not all zeros, or of a stored node.
pub(crate) type MapRow = (u64, ChunkId);

/// The nodes that have any rows, sorted by number.
pub(crate) type DiskMap = Vec<MapNode>;

#[derive(Clone)]
pub(crate) struct MapNode {
    pub number: u64,
    pub disk_size: u64,
    pub content: NodeContent,
}

#[derive(Clone)]
pub(crate) enum NodeContent {
    Inline(Arc<[MapRow]>),
    Stored(ChunkId),
}

impl MapNode {
    /// The id of the chunk that holds it, unless it is inline.
    pub fn id(&self) -> Option<ChunkId> {
        match self.content {
            NodeContent::Inline(_) => None,
            NodeContent::Stored(id) => Some(id),
        }
    }

    /// The part of the disk that it covers.
    pub fn bytes(&self) -> Range<u64> {
        self.number * NODE_BYTES..self.disk_size.min((self.number + 1) * NODE_BYTES)
    }

    pub async fn read(&self, reader: &ChunkReader) -> Result<Arc<[MapRow]>> {
        let id = match &self.content {
            NodeContent::Inline(rows) => return Ok(rows.clone()),
            NodeContent::Stored(id) => *id,
        };

        let data = reader.read(&[id], Form::Plain).await?;
        let numbers = self.number * NODE_CHUNKS..self.bytes().end.div_ceil(CHUNK_SIZE);
        let rows = decode_rows(&data[0], &numbers);
        rows.map(Arc::from).ok_or_else(|| Error::Damaged(format!("chunk {}", hex(&id))))
    }

    /// The chunks that a backup needs for this part of the disk, including the node itself.
    pub async fn chunk_ids(&self, reader: &ChunkReader) -> Result<Vec<ChunkId>> {
        Ok(self.read(reader).await?.iter().map(|(_, id)| *id).chain(self.id()).collect())
    }
}

/// Calls `visit` for several nodes at once, each time with a clone of `context`. The results are in
/// the nodes' order.
pub(crate) fn visit_nodes<C, F>(
    nodes: Vec<MapNode>,
    context: C,
    visit: fn(C, MapNode) -> F,
) -> BoxStream<'static, F::Output>
where
    C: Clone + Send + 'static,
    F: Future<Output: Send> + Send + 'static,
{
    let visits = nodes.into_iter().map(move |node| visit(context.clone(), node));
    in_parallel(stream::iter(visits), PARALLEL_NODES)
}

/// The rows of each node.
pub(crate) fn read_nodes(
    nodes: Vec<MapNode>,
    reader: &ChunkReader,
) -> BoxStream<'static, Result<Arc<[MapRow]>>> {
    visit_nodes(nodes, reader.clone(), |reader, node| async move { node.read(&reader).await })
}

/// A map's section in the backup object.
pub(crate) fn encode_section(map: &DiskMap) -> Vec<u8> {
    let mut section = Vec::new();
    for node in map {
        match &node.content {
            NodeContent::Inline(rows) => encode_rows(rows, &mut section),
            NodeContent::Stored(id) => encode_rows(&[(node.number, *id)], &mut section),
        }
    }
    section
}

/// The reverse of [`encode_section`]. Returns `None` if the section is malformed.
pub(crate) fn decode_section(section: &[u8], disk_size: u64, is_inline: bool) -> Option<DiskMap> {
    let node = |number, content| MapNode { number, disk_size, content };
    if !is_inline {
        let rows = decode_rows(section, &(0..disk_size.div_ceil(NODE_BYTES)))?.into_iter();
        return Some(rows.map(|(number, id)| node(number, NodeContent::Stored(id))).collect());
    }

    let rows = decode_rows(section, &(0..disk_size.div_ceil(CHUNK_SIZE)))?;
    let groups = rows.chunk_by(|a, b| node_number(a) == node_number(b));
    Some(groups.map(|rows| node(node_number(&rows[0]), NodeContent::Inline(rows.into()))).collect())
}

/// The number of the node that has a chunk's row.
pub(crate) fn node_number((chunk, _): &MapRow) -> u64 {
    chunk / NODE_CHUNKS
}

pub(crate) fn encode_rows(rows: &[MapRow], to: &mut Vec<u8>) {
    for (number, id) in rows {
        to.put_u64_le(*number);
        to.put_slice(id);
    }
}

/// Returns `None` unless the rows are sorted, and within `numbers`.
fn decode_rows(data: &[u8], numbers: &Range<u64>) -> Option<Vec<MapRow>> {
    let mut rows: Vec<MapRow> = Vec::with_capacity(data.len() / MAP_ROW_SIZE);
    for row in data.chunks(MAP_ROW_SIZE) {
        let (number, id) = row.split_first_chunk::<8>()?;
        let number = u64::from_le_bytes(*number);
        let is_ascending = rows.last().is_none_or(|(previous, _)| *previous < number);
        if !numbers.contains(&number) || !is_ascending {
            return None;
        }
        rows.push((number, id.try_into().ok()?));
    }
    Some(rows)
}
