//! Packs: immutable objects that hold chunks, followed by a table of their ids and lengths.

use bytes::Bytes;
use tokio::task::JoinSet;

use crate::chunk::{CHUNK_SIZE, ChunkId};
use crate::key::{Cipher, SEAL_OVERHEAD};
use crate::repository::PACKS;
use crate::session::Session;
use crate::transfer::Throttle;
use crate::{Namespace, Result, Transfer};

const ROW_SIZE: usize = 20;
/// A writer closes a pack with the chunk that takes it beyond 16 MiB.
const PACK_BYTES_MAX: u64 = 17 << 20;
const PARALLEL_UPLOADS: usize = 2;

/// A chunk's place in a pack.
pub(crate) struct Row {
    pub id: ChunkId,
    pub offset: u32,
    pub length: u32,
}

/// The session that wrote the pack. A pack's name is `SESSION-SEQUENCE-CHUNKS`.
pub(crate) fn session_of(name: &str) -> &str {
    name.split('-').next().unwrap_or_default()
}

pub(crate) fn chunk_count(name: &str) -> Option<u32> {
    name.splitn(3, '-').nth(2)?.parse().ok()
}

/// Where the table starts in a pack of `size` bytes; `None` if no such pack can exist.
pub(crate) fn table_offset(name: &str, size: u64) -> Option<u64> {
    let table = u64::from(chunk_count(name)?) * ROW_SIZE as u64 + SEAL_OVERHEAD as u64;
    size.checked_sub(table).filter(|_| size <= PACK_BYTES_MAX)
}

/// Decodes a table, and checks that its chunks fill the pack up to `table_offset` exactly.
pub(crate) fn decode_table(
    cipher: &Cipher,
    name: &str,
    table_offset: u64,
    blob: &[u8],
) -> Option<Vec<Row>> {
    let table = cipher.open(table_context(name).as_bytes(), blob)?;
    let mut rows = Vec::with_capacity(table.len() / ROW_SIZE);
    let mut offset = 0u32;
    for row in table.chunks(ROW_SIZE) {
        let (id, length) = row.split_first_chunk::<16>()?;
        let length = u32::from_le_bytes(length.try_into().ok()?);
        rows.push(Row { id: *id, offset, length });
        offset = offset.checked_add(length)?;
    }
    (u64::from(offset) == table_offset).then_some(rows)
}

fn table_context(name: &str) -> String {
    format!("pack table {name}")
}

/// Collects encoded chunks in packs, and uploads these in the background.
pub(crate) struct PackWriter {
    namespace: Namespace,
    session: String,
    sequence: u64,
    data: Vec<u8>,
    table: Vec<u8>,
    uploads: JoinSet<Result<()>>,
    throttle: Throttle,
    pub stored_bytes: u64,
    /// The packs whose upload has started.
    pub pack_names: Vec<String>,
}

impl PackWriter {
    /// A session has one writer, which numbers its packs.
    pub fn new(namespace: &Namespace, session: &Session, transfer: &Transfer) -> Self {
        Self {
            namespace: namespace.clone(),
            session: session.id.clone(),
            sequence: 0,
            data: Vec::new(),
            table: Vec::new(),
            uploads: JoinSet::new(),
            throttle: Throttle::new(transfer.bandwidth_limit),
            stored_bytes: 0,
            pack_names: Vec::new(),
        }
    }

    pub async fn add(&mut self, id: &ChunkId, blob: &[u8]) -> Result<()> {
        self.throttle.admit(blob.len() as u64).await;
        if self.data.is_empty() {
            self.data.reserve(self.namespace.pack_size() + 2 * CHUNK_SIZE as usize);
        }
        self.data.extend_from_slice(blob);
        self.table.extend_from_slice(id);
        self.table.extend_from_slice(&(blob.len() as u32).to_le_bytes());
        if self.data.len() + self.table.len() >= self.namespace.pack_size() {
            self.start_upload().await?;
        }
        Ok(())
    }

    /// Returns when every added chunk is durable.
    pub async fn flush(&mut self) -> Result<()> {
        if !self.table.is_empty() {
            self.start_upload().await?;
        }
        self.wait_for_uploads(0).await
    }

    async fn start_upload(&mut self) -> Result<()> {
        self.wait_for_uploads(PARALLEL_UPLOADS - 1).await?;
        let (mut data, table) = (std::mem::take(&mut self.data), std::mem::take(&mut self.table));
        let name = format!("{}-{}-{}", self.session, self.sequence, table.len() / ROW_SIZE);
        let sealed = self.namespace.cipher.seal(table_context(&name).as_bytes(), &[&table])?;
        data.extend_from_slice(&sealed);
        self.sequence += 1;
        self.stored_bytes += data.len() as u64;
        self.pack_names.push(name.clone());
        let namespace = self.namespace.clone();
        self.uploads
            .spawn(async move { namespace.put_object(PACKS, &name, Bytes::from(data)).await });
        Ok(())
    }

    async fn wait_for_uploads(&mut self, remaining: usize) -> Result<()> {
        while self.uploads.len() > remaining {
            if let Some(upload) = self.uploads.join_next().await {
                upload??;
            }
        }
        Ok(())
    }
}
