//! Backups without data, which give benchmarks the index and the maps of a large repository.

use futures::stream::{self, BoxStream, StreamExt};

use super::plan::DiskPlan;
use super::{BackupOutcome, BackupRequest, Batch, batch_ranges};
use crate::writer::BackupWriter;
use crate::{CHUNK_SIZE, Namespace, Result, Transfer};

impl Namespace {
    /// Like [`Self::backup`], but each chunk that it would read gets a new ID and takes one byte. The
    /// backup cannot be restored.
    pub async fn synthetic_backup(&self, request: BackupRequest) -> Result<BackupOutcome> {
        self.store_backup(request, invent_chunks, &Transfer::default()).await
    }
}

fn invent_chunks(plan: &DiskPlan, writer: &BackupWriter) -> BoxStream<'static, Result<Batch>> {
    let cipher = writer.namespace.cipher.clone();
    let session = cipher.chunk_id(writer.session.id.as_bytes());

    let batches = batch_ranges(plan.reads.clone()).map(move |ranges| {
        let mut batch = Batch::default();
        for offset in ranges.into_iter().flat_map(|range| range.step_by(CHUNK_SIZE as usize)) {
            let id = cipher.chunk_id(&[&session[..], &offset.to_le_bytes()].concat());
            batch.rows.push((offset / CHUNK_SIZE, id));
            batch.blobs.push((id, vec![0]));
        }
        Ok(batch)
    });
    stream::iter(batches).boxed()
}
