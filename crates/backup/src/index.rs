//! Finds the packs that hold a chunk, with memory that does not grow with the number of chunks.
//!
//! Only a pack's own table proves what it holds. A [`PackScan`] reads all tables, and is the basis
//! of every deletion. The stored index of format 2 is a hint that lets other operations skip it.

pub(crate) mod builder;
pub(crate) mod cache;
pub(crate) mod run;
pub(crate) mod segment;

use std::collections::BTreeSet;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use futures::StreamExt;

use self::cache::cache_io;
use self::run::Run;
use crate::chunk::ChunkId;
use crate::pack::{PackRef, list_packs, read_tables};
use crate::repository::{DAMAGED, MARKS};
use crate::{Error, Format, Namespace, Result};

/// Selects the chunks that a scan keeps, to save space.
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

/// Where one copy of a chunk is stored.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct ChunkCopy {
    pub state: PackState,
    pub pack: PackRef,
    pub offset: u32,
    pub length: u32,
}

impl ChunkCopy {
    pub fn range(&self) -> Range<u64> {
        self.offset.into()..u64::from(self.offset) + u64::from(self.length)
    }
}

pub(crate) struct Index {
    runs: Vec<Arc<Run>>,
    /// It comes from the stored index, and may lack copies or name some that do not exist.
    pub is_hint: bool,
    /// The names in `marks/`.
    pub marks: BTreeSet<String>,
    /// The names in `damaged/`.
    pub damaged: BTreeSet<String>,
}

impl Index {
    /// Uses the stored index if it is complete and readable, and otherwise scans the packs.
    pub async fn open(namespace: &Namespace, filter: Option<Filter>) -> Result<Arc<Self>> {
        // A prune may replace segments during the first attempt.
        let attempts = if namespace.format() == Format::V1 { 0 } else { 2 };
        for _ in 0..attempts {
            let empty = Self::with_markers(namespace).await?;
            if let Some(runs) = namespace.cache().update(namespace).await? {
                return Ok(Arc::new(Self { runs, is_hint: true, ..empty }));
            }
        }

        tracing::debug!(?namespace, "no usable stored index; scanning the packs");
        Ok(PackScan::read(namespace, filter).await?.index)
    }

    /// Marks must be listed before packs are looked at, because prune deletes a pack before its mark.
    async fn with_markers(namespace: &Namespace) -> Result<Self> {
        let marks = list_names(namespace, MARKS).await?;
        let damaged = list_names(namespace, DAMAGED).await?;
        Ok(Self { runs: Vec::new(), is_hint: false, marks, damaged })
    }

    /// The copies of each chunk, with the preferred one first.
    pub async fn locate(self: &Arc<Self>, ids: Vec<ChunkId>) -> Result<Vec<Vec<ChunkCopy>>> {
        let index = self.clone();
        cache_io(move || ids.iter().map(|id| index.copies(id)).collect()).await
    }

    /// Like [`Self::locate`] for one chunk, but it blocks.
    pub fn copies(&self, id: &ChunkId) -> io::Result<Vec<ChunkCopy>> {
        let mut copies = Vec::new();
        for run in &self.runs {
            match self.add_copies(run, id, &mut copies) {
                // A reader then scans the packs, and a writer stores the chunk again.
                Err(_) if self.is_hint => {}
                result => result?,
            }
        }

        copies.sort_unstable();
        copies.dedup();
        Ok(copies)
    }

    fn add_copies(&self, run: &Run, id: &ChunkId, copies: &mut Vec<ChunkCopy>) -> io::Result<()> {
        for (_, entry) in run.find(id)?.into_iter().filter(|(_, entry)| entry.length > 0) {
            let pack = run.pack(entry.pack)?;
            let state = self.state_of(&pack);
            copies.push(ChunkCopy { state, pack, offset: entry.offset, length: entry.length });
        }
        Ok(())
    }

    fn state_of(&self, pack: &PackRef) -> PackState {
        if self.damaged.contains(&*pack.name) {
            PackState::Damaged
        } else if self.marks.contains(&*pack.name) {
            PackState::Marked
        } else {
            PackState::Usable
        }
    }
}

impl Namespace {
    /// Downloads the parts of the stored index that the cache lacks. Every operation does this too.
    pub async fn update_cache(&self) -> Result<()> {
        self.cache().update(self).await.map(drop)
    }
}

/// All packs of a namespace, and the index that their own tables give.
pub(crate) struct PackScan {
    /// By their number in `run`, and sorted by name.
    pub packs: Vec<(PackRef, PackState)>,
    pub run: Arc<Run>,
    pub index: Arc<Index>,
}

impl PackScan {
    pub async fn read(namespace: &Namespace, filter: Option<Filter>) -> Result<Self> {
        loop {
            // A pack that is deleted after the listing may have moved its chunks to a newer one.
            if let Some(scan) = Self::read_listed(namespace, filter.as_ref()).await? {
                return Ok(scan);
            }
        }
    }

    /// Lists the packs, and indexes the chunks in their tables that pass `filter`. Returns `None`
    /// if a pack is deleted meanwhile: its chunks may have moved to a pack that was not listed, so
    /// the caller must start again.
    async fn read_listed(namespace: &Namespace, filter: Option<&Filter>) -> Result<Option<Self>> {
        // Prune marks a pack for deletion, later deletes the pack, and then removes the mark. If
        // the marks were listed after the packs, a pack that was just deleted could look usable.
        let mut index = Index::with_markers(namespace).await?;
        let listed = list_packs(namespace).await?;

        let mut packs = Vec::with_capacity(listed.len());
        let mut builder = namespace.cache().temporary_builder();
        let mut tables = read_tables(namespace, listed);
        while let Some((pack, table)) = tables.next().await {
            let (mut rows, state) = match table {
                Ok(rows) => (rows, index.state_of(&pack)),
                Err(Error::NotFound(_)) if !list_packs(namespace).await?.contains(&pack) => {
                    return Ok(None);
                }
                // A pack that is still listed but cannot be found must not restart the scan for
                // ever.
                Err(Error::NotFound(_) | Error::Damaged(_)) => (Vec::new(), PackState::Unreadable),
                Err(error) => return Err(error),
            };

            // The builder writes a run, a sorted index file that refers to packs by position. Even
            // a pack without rows is added to both `packs` and `builder`, so that the positions
            // agree.
            rows.retain(|row| filter.is_none_or(|is_wanted| is_wanted(&row.id)));
            packs.push((pack.clone(), state));
            builder.add_pack(pack, rows);
            builder = builder.spill_if_full().await?;
        }

        let run = cache_io(move || builder.into_single_run()).await?;
        index.runs.push(run.clone());
        Ok(Some(Self { packs, run, index: Arc::new(index) }))
    }
}

pub(crate) async fn list_names(namespace: &Namespace, directory: &str) -> Result<BTreeSet<String>> {
    Ok(namespace.list_objects(directory).await?.into_iter().map(|object| object.name).collect())
}
