//! Copying backups to a second repository, without the chunks that it already has.

use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, stream};

use crate::chunk::ChunkId;
use crate::fetch::{BATCH, ChunkReader, Form, PARALLEL_BATCHES};
use crate::index::Index;
use crate::manifest::StoredBackup;
use crate::pack::PackWriter;
use crate::session::Session;
use crate::{Error, Namespace, Result, Transfer};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct SyncReport {
    /// The ids of the backups that were copied.
    pub copied: Vec<String>,
    /// The ids of the backups that were skipped because they are damaged in the source.
    pub damaged: Vec<String>,
    /// The size of the packs written to the target.
    pub stored_bytes: u64,
}

impl Namespace {
    /// Copies the backups that `target` lacks, oldest first: all, or those in `only`. The target is
    /// a namespace of the same key in another repository. Chunks are verified on the way, and a
    /// copy is pinned if its original is. Nothing is deleted from the target.
    pub async fn sync_to(
        &self,
        target: &Namespace,
        only: Option<&[String]>,
        transfer: &Transfer,
    ) -> Result<SyncReport> {
        self.check_replica(target)?;
        let present: BTreeSet<String> = target.backup_ids().await?.into_iter().collect();
        let wanted = |id: &String| !present.contains(id) && only.is_none_or(|ids| ids.contains(id));
        let listing = self.list().await?;
        let ids: Vec<String> = listing.backups.into_iter().map(|b| b.id).filter(wanted).collect();
        let damaged = listing.damaged.into_iter().filter(wanted).collect();
        let mut report = SyncReport { damaged, ..SyncReport::default() };
        if ids.is_empty() {
            return Ok(report);
        }
        let mut session = Session::start(target).await?;
        let mut copier = Copier::new(self, target, &session, transfer).await?;
        for id in ids {
            let complete = match self.read_backup(&id).await {
                Ok((object, chunks)) => {
                    copier.copy(&chunks, transfer).await?.then_some((object, chunks))
                }
                Err(Error::NotFound(_)) => continue,
                Err(Error::Damaged(_)) => None,
                Err(error) => return Err(error),
            };
            if let Some((object, chunks)) = complete {
                if self.is_pinned(&id).await? {
                    target.set_pinned(&id, true).await?;
                }
                let packs = target.packs_to_lock(chunks.iter(), &copier.target, &copier.writer);
                if session.commit(&id, object, packs).await? {
                    report.copied.push(id);
                }
            } else if self.backup_ids().await?.contains(&id) {
                report.damaged.push(id);
            }
        }
        session.finish().await;
        Ok(SyncReport { stored_bytes: copier.writer.stored_bytes, ..report })
    }

    pub(crate) async fn read_backup(&self, id: &str) -> Result<(Bytes, Vec<ChunkId>)> {
        StoredBackup::open(self, id).await?.read_all(self).await
    }
}

struct Copier {
    target: Arc<Index>,
    /// The chunks that the target lacked at the start.
    source: Arc<Index>,
    /// By position in `source`.
    copied: Vec<bool>,
    reader: ChunkReader,
    writer: PackWriter,
}

impl Copier {
    async fn new(
        from: &Namespace,
        to: &Namespace,
        session: &Session,
        transfer: &Transfer,
    ) -> Result<Self> {
        let target = Arc::new(Index::load(to, None).await?);
        let known = target.clone();
        let filter = Arc::new(move |id: &ChunkId| !known.is_usable(id));
        let reader = ChunkReader::open(from, filter).await?;
        let source = reader.index().await;
        let copied = vec![false; source.entries.len()];
        Ok(Self { target, source, copied, reader, writer: PackWriter::new(to, session, transfer) })
    }

    /// Makes `chunks` durable in the target. Returns false if one is damaged in the source.
    async fn copy(&mut self, chunks: &[ChunkId], transfer: &Transfer) -> Result<bool> {
        let mut queued = BTreeSet::new();
        let mut missing = Vec::new();
        for id in chunks.iter().filter(|id| !self.target.is_usable(id)) {
            let Some(position) = self.source.positions(id).next() else { return Ok(false) };
            if !self.copied[position] && queued.insert(position) {
                missing.push(*id);
                transfer.progress.add_total(self.source.entries[position].length.into());
            }
        }
        let batches: Vec<Vec<ChunkId>> = missing.chunks(BATCH).map(<[_]>::to_vec).collect();
        let reader = &self.reader;
        let mut reads = stream::iter(batches)
            .map(|ids| async move { (reader.read(&ids, Form::Encoded).await, ids) })
            .buffered(PARALLEL_BATCHES);
        while let Some((blobs, ids)) = reads.next().await {
            let blobs = match blobs {
                Err(Error::Damaged(_)) => return Ok(false),
                other => other?,
            };
            for (id, blob) in ids.iter().zip(blobs) {
                self.writer.add(id, &blob).await?;
                self.copied[self.source.positions(id).start] = true;
                transfer.progress.add_done(blob.len() as u64);
            }
        }
        self.writer.flush().await?;
        Ok(true)
    }
}
