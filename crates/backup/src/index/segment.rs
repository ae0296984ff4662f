//! The stored index of format 2: immutable segments, each with copies of many packs' tables.

use std::collections::BTreeSet;

use bytes::{Buf, BufMut, Bytes};
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use novacron_base::task::spawn_blocking;

use super::run::SegmentSizes;
use crate::key::random_name;
use crate::pack::{self, PackRef, Row, list_packs, read_tables, session_of};
use crate::parallel::in_parallel;
use crate::repository::{INDEX, INDEX_MARKER};
use crate::{Error, Namespace, Result};

/// A writer closes a segment with the table that takes it beyond this size.
const SEGMENT_SIZE: usize = if cfg!(test) { 400 } else { 4 << 20 };
const SEGMENT_BYTES_MAX: u64 = 16 << 20;
const PARALLEL_SEGMENTS: usize = 4;

type Tables = Vec<(PackRef, Vec<Row>)>;

pub(super) struct Segment {
    pub name: String,
    pub size: u64,
    /// `None` if it is damaged or unreadable, or was deleted after the listing.
    pub tables: Option<Tables>,
}

/// The segments that a namespace has.
pub(crate) struct SegmentListing {
    pub sizes: SegmentSizes,
    /// They also cover the packs from before the repository's upgrade.
    pub is_complete: bool,
}

/// Collects the tables of packs that are already stored.
#[derive(Default)]
pub(crate) struct SegmentWriter {
    content: Vec<u8>,
}

impl SegmentWriter {
    pub fn add(&mut self, pack: &PackRef, rows: &[Row]) {
        self.content.put_u8(pack.name.len() as u8);
        self.content.put_slice(pack.name.as_bytes());
        self.content.put_u32_le(pack.size as u32);
        self.content.put_slice(&pack::encode_rows(rows));
    }

    pub fn is_full(&self) -> bool {
        self.content.len() >= SEGMENT_SIZE
    }

    /// Stores a segment unless it would be empty, and returns its size.
    pub async fn flush(&mut self, namespace: &Namespace) -> Result<u64> {
        if self.content.is_empty() {
            return Ok(0);
        }

        let name = random_name()?;
        let content = std::mem::take(&mut self.content);
        let sealed = namespace.cipher.seal(context(&name).as_bytes(), &[&content])?;
        let size = sealed.len() as u64;
        namespace.put_object(INDEX, &name, sealed.into()).await?;
        Ok(size)
    }

    async fn write(&mut self, namespace: &Namespace, pack: &PackRef, rows: &[Row]) -> Result<()> {
        self.add(pack, rows);
        if self.is_full() {
            self.flush(namespace).await?;
        }
        Ok(())
    }
}

pub(crate) async fn list(namespace: &Namespace) -> Result<SegmentListing> {
    let objects = namespace.list_with_hidden(INDEX).await?;
    let mut sizes: SegmentSizes =
        objects.into_iter().map(|object| (object.name, object.size)).collect();

    let is_complete = sizes.contains_key(INDEX_MARKER);

    // File servers and their clients add files of their own, such as thumbnails.
    sizes.retain(|name, _| name.bytes().all(|byte| byte.is_ascii_hexdigit()));
    Ok(SegmentListing { sizes, is_complete })
}

pub(super) fn read_all(
    namespace: &Namespace,
    segments: SegmentSizes,
) -> BoxStream<'static, Result<Segment>> {
    let namespace = namespace.clone();
    let reads = segments.into_iter().map(move |(name, size)| read(namespace.clone(), name, size));
    in_parallel(stream::iter(reads), PARALLEL_SEGMENTS)
}

async fn read(namespace: Namespace, name: String, size: u64) -> Result<Segment> {
    let sealed = match namespace.get_object(INDEX, &name, Some(0..SEGMENT_BYTES_MAX)).await {
        Err(Error::NotFound(_) | Error::Damaged(_)) => Bytes::new(),
        // The packs' own tables take its place. If those cannot be read either, that is the error.
        Err(error @ (Error::Denied(_) | Error::Rejected(_) | Error::Storage(_))) => {
            tracing::warn!(%error, "cannot read a segment of a backup index");
            Bytes::new()
        }
        other => other?,
    };

    let open = move || {
        let content = namespace.cipher.open(context(&name).as_bytes(), &sealed);
        Segment { name, size, tables: content.as_deref().and_then(decode) }
    };
    Ok(spawn_blocking(open).await?)
}

fn decode(mut content: &[u8]) -> Option<Tables> {
    let mut tables = Vec::new();
    while let Ok(name_length) = content.try_get_u8() {
        let name = content.split_off(..usize::from(name_length))?;
        let size = content.try_get_u32_le().ok()?;
        let pack = PackRef::new(str::from_utf8(name).ok()?, size.into())?;

        let table = content.split_off(..pack.rows_size()?)?;
        let rows = pack.decode_rows(table)?;
        tables.push((pack, rows));
    }
    Some(tables)
}

fn context(name: &str) -> String {
    format!("index segment {name}")
}

/// Adds missing packs to the stored index, and merges its segments that are less than half in use.
/// A segment is an immutable object with copies of many packs' tables of chunks. `writers` are the
/// sessions that will add their own packs. Concurrent calls can at worst index a pack twice.
pub(crate) async fn rebuild(namespace: &Namespace, writers: &BTreeSet<String>) -> Result<()> {
    // Segments are listed before packs, so a pack that a segment names but the listing lacks has
    // been deleted. `is_complete` means that the index also covers the packs from before the
    // upgrade to repository format 2, which adds the stored index.
    let SegmentListing { sizes: listed, is_complete } = list(namespace).await?;
    let mut uncovered: BTreeSet<PackRef> = list_packs(namespace).await?.into_iter().collect();

    let mut writer = SegmentWriter::default();
    let mut replaced = Vec::new();
    let mut segments = read_all(namespace, listed);
    while let Some(segment) = segments.try_next().await? {
        // A table counts only if its pack exists, and no earlier segment covers it. An unreadable
        // segment counts as empty: it is deleted, and its packs are indexed again below.
        let mut tables = segment.tables.unwrap_or_default();
        tables.retain(|(pack, _)| uncovered.remove(pack));

        // A segment that is at least half full stays, so that the hosts need not download it again.
        let used = tables.iter().filter_map(|(pack, _)| Some(pack.name.len() + pack.rows_size()?));
        if used.sum::<usize>() < SEGMENT_SIZE / 2 {
            for (pack, rows) in &tables {
                writer.write(namespace, pack, rows).await?;
            }
            replaced.push(segment.name);
        }
    }

    // Running writers index their own packs, so those are skipped. While the index is incomplete,
    // none are skipped: a writer may have begun before the upgrade, and would not index its packs.
    if is_complete {
        uncovered.retain(|pack| !writers.contains(session_of(&pack.name)));
    }
    let mut tables = read_tables(namespace, uncovered.into_iter().collect());
    while let Some((pack, table)) = tables.next().await {
        match table {
            // The pack was deleted meanwhile, or its table is damaged, so there is nothing to
            // index.
            Err(Error::NotFound(_) | Error::Damaged(_)) => {}
            rows => writer.write(namespace, &pack, &rows?).await?,
        }
    }
    writer.flush(namespace).await?;

    // The marker that declares the index complete, and the deletions, come after the new segments
    // are stored, so that a crash leaves no gap in the index.
    if !is_complete {
        namespace.put_object(INDEX, INDEX_MARKER, Bytes::new()).await?;
    }
    for name in replaced {
        namespace.delete_object(INDEX, &name).await?;
    }
    Ok(())
}
