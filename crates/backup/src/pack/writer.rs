//! Collects encoded chunks in packs, uploads these in the background, and adds them to the index.

use std::sync::Arc;
use std::time::{Duration, Instant};

use tokio::task::JoinSet;

use super::{PackRef, ROW_SIZE, Row, encode_rows, table_context};
use crate::chunk::{CHUNK_SIZE, ChunkId};
use crate::index::segment::SegmentWriter;
use crate::key::random_name;
use crate::repository::PACKS;
use crate::session::Session;
use crate::transfer::Throttle;
use crate::{Format, Namespace, Result, Transfer};

const PARALLEL_UPLOADS: usize = 4;
/// After a crash, the next attempt uploads the packs of at most this time again.
const INDEX_INTERVAL: Duration = Duration::from_mins(1);

pub(crate) struct PackWriter {
    namespace: Namespace,
    session: String,
    data: Vec<u8>,
    rows: Vec<Row>,
    uploads: JoinSet<Result<(PackRef, Vec<Row>)>>,
    segment: SegmentWriter,
    indexed_at: Instant,
    throttle: Throttle,
    pub stored_bytes: u64,
    /// The packs whose upload has started.
    pub pack_names: Vec<Arc<str>>,
}

impl PackWriter {
    /// A session has one writer, which numbers its packs.
    pub fn new(namespace: &Namespace, session: &Session, transfer: &Transfer) -> Self {
        Self {
            namespace: namespace.clone(),
            session: session.id.clone(),
            data: Vec::new(),
            rows: Vec::new(),
            uploads: JoinSet::new(),
            segment: SegmentWriter::default(),
            indexed_at: Instant::now(),
            throttle: Throttle::background(transfer.bandwidth_limit),
            stored_bytes: 0,
            pack_names: Vec::new(),
        }
    }

    pub async fn add(&mut self, id: &ChunkId, blob: &[u8]) -> Result<()> {
        self.throttle.admit(blob.len() as u64).await;
        if self.data.is_empty() {
            self.data.reserve(self.namespace.pack_size() + 2 * CHUNK_SIZE as usize);
        }

        self.rows.push(Row { id: *id, offset: self.data.len() as u32, length: blob.len() as u32 });
        self.data.extend_from_slice(blob);
        if self.data.len() + self.rows.len() * ROW_SIZE >= self.namespace.pack_size() {
            self.start_upload().await?;
        }
        Ok(())
    }

    /// Returns when every added chunk is durable and in the index.
    pub async fn flush(&mut self) -> Result<()> {
        if !self.rows.is_empty() {
            self.start_upload().await?;
        }
        self.wait_for_uploads(0).await?;
        self.store_segment().await
    }

    /// After a failure, indexes the packs that did arrive, so that the next attempt reuses them.
    /// Errors are ignored, because the next prune does the same.
    pub async fn index_uploaded(&mut self) {
        while !self.uploads.is_empty() {
            if let Err(error) = self.wait_for_uploads(0).await {
                tracing::debug!(%error, "cannot finish an upload of a failed backup");
            }
        }

        if let Err(error) = self.store_segment().await {
            tracing::debug!(%error, "cannot index the packs of a failed backup");
        }
    }

    /// Closes the current pack with its table, and uploads it in the background.
    async fn start_upload(&mut self) -> Result<()> {
        self.wait_for_uploads(PARALLEL_UPLOADS - 1).await?;

        let rows = std::mem::take(&mut self.rows);
        let mut name = format!("{}-{}-{}", self.session, self.pack_names.len(), rows.len());
        if self.namespace.format() >= Format::V2 {
            let subdirectory = &random_name()?[..2];
            name = format!("{name}-{subdirectory}");
        }

        let mut data = std::mem::take(&mut self.data);
        let context = table_context(&name);
        data.extend(self.namespace.cipher.seal(context.as_bytes(), &[&encode_rows(&rows)])?);
        let pack = PackRef { name: name.into(), size: data.len() as u64 };
        self.stored_bytes += pack.size;
        self.pack_names.push(pack.name.clone());

        let namespace = self.namespace.clone();
        self.uploads.spawn(async move {
            namespace.put_object(PACKS, &pack.name, data.into()).await?;
            Ok((pack, rows))
        });
        Ok(())
    }

    /// Waits until at most `remaining` uploads are left, and indexes the packs that have arrived.
    async fn wait_for_uploads(&mut self, remaining: usize) -> Result<()> {
        while self.uploads.len() > remaining
            && let Some(upload) = self.uploads.join_next().await
        {
            let (pack, rows) = upload??;
            if self.namespace.format() >= Format::V2 {
                self.segment.add(&pack, &rows);
            }
            if self.segment.is_full() || self.indexed_at.elapsed() >= INDEX_INTERVAL {
                self.store_segment().await?;
            }
        }
        Ok(())
    }

    async fn store_segment(&mut self) -> Result<()> {
        self.stored_bytes += self.segment.flush(&self.namespace).await?;
        self.indexed_at = Instant::now();
        Ok(())
    }
}
