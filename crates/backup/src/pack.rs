//! Packs: immutable objects that hold chunks, followed by a table of their ids and lengths.

mod writer;

use std::sync::Arc;

use futures::stream::{self, BoxStream};

pub(crate) use self::writer::PackWriter;
use crate::chunk::ChunkId;
use crate::key::{Cipher, SEAL_OVERHEAD};
use crate::parallel::in_parallel;
use crate::repository::PACKS;
use crate::{Error, Namespace, Result};

pub(crate) const NAME_MAX: usize = 72;
const ROW_SIZE: usize = 20;
/// A writer closes a pack with the chunk that takes it beyond 16 MiB.
const PACK_BYTES_MAX: u64 = 17 << 20;
const PARALLEL_TABLES: usize = 32;

/// A chunk's place in a pack.
pub(crate) struct Row {
    pub id: ChunkId,
    pub offset: u32,
    pub length: u32,
}

/// What is needed to read a pack's table.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct PackRef {
    /// `SESSION-SEQUENCE-CHUNKS`, followed by `-SUBDIRECTORY` in format 2.
    pub name: Arc<str>,
    pub size: u64,
}

impl PackRef {
    /// Returns `None` unless this is a pack's name. It becomes part of a path.
    pub fn new(name: &str, size: u64) -> Option<Self> {
        let is_word =
            |part: &str| !part.is_empty() && part.bytes().all(|b| b.is_ascii_alphanumeric());
        if name.len() > NAME_MAX || !name.split('-').all(is_word) {
            return None;
        }

        let pack = Self { name: name.into(), size };
        let has_chunk_count = pack.rows_size().is_some();
        has_chunk_count.then_some(pack)
    }

    /// The size of the table before it is sealed.
    pub fn rows_size(&self) -> Option<usize> {
        let chunks: u32 = self.name.split('-').nth(2)?.parse().ok()?;
        Some(chunks as usize * ROW_SIZE)
    }

    /// Where the table starts; `None` if no such pack can exist.
    pub fn table_offset(&self) -> Option<u64> {
        if self.size > PACK_BYTES_MAX {
            return None;
        }

        let table_size = (self.rows_size()? + SEAL_OVERHEAD) as u64;
        self.size.checked_sub(table_size)
    }

    pub async fn read_table(&self, namespace: &Namespace) -> Result<Vec<Row>> {
        let damaged = || Error::Damaged(format!("pack {}", self.name));
        let offset = self.table_offset().ok_or_else(damaged)?;
        let blob = namespace.get_object(PACKS, &self.name, Some(offset..self.size)).await?;
        self.decode_table(&namespace.cipher, &blob).ok_or_else(damaged)
    }

    pub fn decode_table(&self, cipher: &Cipher, blob: &[u8]) -> Option<Vec<Row>> {
        self.decode_rows(&cipher.open(table_context(&self.name).as_bytes(), blob)?)
    }

    /// Also checks that the chunks fill the pack up to its table exactly.
    pub fn decode_rows(&self, table: &[u8]) -> Option<Vec<Row>> {
        let mut rows = Vec::with_capacity(table.len() / ROW_SIZE);
        let mut offset = 0u32;
        for row in table.chunks(ROW_SIZE) {
            let (id, length) = row.split_first_chunk::<16>()?;
            let length = u32::from_le_bytes(length.try_into().ok()?);
            rows.push(Row { id: *id, offset, length });
            offset = offset.checked_add(length)?;
        }

        let ends_at_table = u64::from(offset) == self.table_offset()?;
        ends_at_table.then_some(rows)
    }
}

pub(crate) fn encode_rows(rows: &[Row]) -> Vec<u8> {
    let mut table = Vec::with_capacity(rows.len() * ROW_SIZE);
    for row in rows {
        table.extend_from_slice(&row.id);
        table.extend_from_slice(&row.length.to_le_bytes());
    }
    table
}

/// The session that wrote the pack.
pub(crate) fn session_of(name: &str) -> &str {
    name.split('-').next().unwrap_or_default()
}

/// The path of a pack below `packs/`.
pub(crate) fn relative_path(name: &str) -> String {
    match name.split('-').nth(3) {
        Some(subdirectory) => format!("{subdirectory}/{name}"),
        None => name.to_owned(),
    }
}

/// All packs, sorted by name.
pub(crate) async fn list_packs(namespace: &Namespace) -> Result<Vec<PackRef>> {
    let mut packs = Vec::new();
    for object in namespace.list_with_hidden(PACKS).await? {
        let name = object.name.rsplit('/').next().unwrap_or_default();
        // A pack is read at the path that its name implies, so a file elsewhere is not one.
        if relative_path(name) == object.name {
            packs.extend(PackRef::new(name, object.size));
        }
    }

    packs.sort_unstable();
    Ok(packs)
}

/// Reads the tables of these packs, in their order.
pub(crate) fn read_tables(
    namespace: &Namespace,
    packs: Vec<PackRef>,
) -> BoxStream<'static, (PackRef, Result<Vec<Row>>)> {
    let namespace = namespace.clone();
    let reads = packs.into_iter().map(move |pack| {
        let namespace = namespace.clone();
        async move {
            let table = pack.read_table(&namespace).await;
            (pack, table)
        }
    });
    in_parallel(stream::iter(reads), PARALLEL_TABLES)
}

fn table_context(name: &str) -> String {
    format!("pack table {name}")
}
