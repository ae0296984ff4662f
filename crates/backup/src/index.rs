//! The in-memory index from chunk ids to packs, built from the packs' tables.

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use futures::{StreamExt, stream};

use crate::chunk::ChunkId;
use crate::pack::{Row, chunk_count, decode_table, table_offset};
use crate::repository::{DAMAGED, MARKS, PACKS};
use crate::{Error, Namespace, Result};

const PARALLEL_READS: usize = 32;

/// Selects the chunks that an index holds, to save memory.
pub(crate) type Filter = Arc<dyn Fn(&ChunkId) -> bool + Send + Sync>;

/// In order of preference for reading.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum PackState {
    /// New backups may refer to its chunks.
    Usable,
    /// Prune will delete it.
    Marked,
    Damaged,
    /// Its table is damaged, so its chunks are unknown.
    Unreadable,
}

pub(crate) struct Pack {
    pub name: String,
    pub size: u64,
    pub state: PackState,
}

/// One stored copy of a chunk.
#[derive(Clone, Copy)]
pub(crate) struct Entry {
    pub id: ChunkId,
    pub pack: u32,
    pub offset: u32,
    pub length: u32,
}

pub(crate) struct Index {
    pub packs: Vec<Pack>,
    /// Sorted by id, with the preferred copy first.
    pub entries: Vec<Entry>,
    /// The names of the marked packs.
    pub marks: BTreeSet<String>,
}

impl Index {
    pub async fn load(namespace: &Namespace, filter: Option<Filter>) -> Result<Self> {
        loop {
            // A pack that is deleted after the listing may have moved its chunks to a newer one.
            if let Some(index) = Self::load_listed(namespace, filter.clone()).await? {
                return Ok(index);
            }
        }
    }

    async fn load_listed(namespace: &Namespace, filter: Option<Filter>) -> Result<Option<Self>> {
        // Marks are listed before packs, because prune deletes a pack before its mark.
        let marks = list_names(namespace, MARKS).await?;
        let damaged = list_names(namespace, DAMAGED).await?;
        let mut objects = namespace.list_objects(PACKS).await?;
        objects.retain(|object| chunk_count(&object.name).is_some());
        let counts =
            objects.iter().filter(|object| table_offset(&object.name, object.size).is_some());
        let total: usize = counts.filter_map(|o| chunk_count(&o.name)).map(|n| n as usize).sum();
        let mut entries = Vec::new();
        // The names are not authenticated yet, so their total is only a hint.
        let _ = entries.try_reserve_exact(if filter.is_some() { 0 } else { total });
        let mut packs = Vec::with_capacity(objects.len());
        let mut tables = stream::iter(objects)
            .map(|object| async move {
                (read_table(namespace, &object.name, object.size).await, object)
            })
            .buffered(PARALLEL_READS);
        while let Some((table, object)) = tables.next().await {
            let (rows, state) = match table {
                Ok(rows) if damaged.contains(&object.name) => (rows, PackState::Damaged),
                Ok(rows) if marks.contains(&object.name) => (rows, PackState::Marked),
                Ok(rows) => (rows, PackState::Usable),
                Err(Error::Damaged(_)) => (Vec::new(), PackState::Unreadable),
                Err(Error::NotFound(_)) => {
                    if !list_names(namespace, PACKS).await?.contains(&object.name) {
                        return Ok(None);
                    }
                    (Vec::new(), PackState::Unreadable)
                }
                Err(error) => return Err(error),
            };
            let pack = packs.len() as u32;
            for Row { id, offset, length } in rows {
                if filter.as_ref().is_none_or(|wanted| wanted(&id)) {
                    entries.push(Entry { id, pack, offset, length });
                }
            }
            packs.push(Pack { name: object.name, size: object.size, state });
        }
        let sort = move || {
            entries.sort_unstable_by_key(|e| (e.id, packs[e.pack as usize].state, e.pack));
            Some(Self { packs, entries, marks })
        };
        Ok(tokio::task::spawn_blocking(sort).await?)
    }

    /// The positions in `entries` of all copies of a chunk.
    pub fn positions(&self, id: &ChunkId) -> Range<usize> {
        let start = self.entries.partition_point(|entry| entry.id < *id);
        start..start + self.entries[start..].partition_point(|entry| entry.id == *id)
    }

    pub fn copies(&self, id: &ChunkId) -> &[Entry] {
        &self.entries[self.positions(id)]
    }

    pub fn pack_of(&self, entry: &Entry) -> &Pack {
        &self.packs[entry.pack as usize]
    }

    /// Whether a new backup may refer to the chunk without storing it.
    pub fn is_usable(&self, id: &ChunkId) -> bool {
        self.copies(id).first().is_some_and(|entry| self.pack_of(entry).state == PackState::Usable)
    }
}

pub(crate) async fn list_names(namespace: &Namespace, directory: &str) -> Result<BTreeSet<String>> {
    Ok(namespace.list_objects(directory).await?.into_iter().map(|object| object.name).collect())
}

async fn read_table(namespace: &Namespace, name: &str, size: u64) -> Result<Vec<Row>> {
    let damaged = || Error::Damaged(format!("pack {name}"));
    let offset = table_offset(name, size).ok_or_else(damaged)?;
    let blob = namespace.get_object(PACKS, name, Some(offset..size)).await?;
    decode_table(&namespace.cipher, name, offset, &blob).ok_or_else(damaged)
}
