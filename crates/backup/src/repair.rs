//! Repairing damaged backups from their copies in another repository.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::SystemTime;

use crate::chunk::ChunkId;
use crate::fetch::{BATCH, ChunkReader, Form};
use crate::index::{Index, PackState};
use crate::pack::PackWriter;
use crate::repository::BACKUPS;
use crate::session::Session;
use crate::{Error, Namespace, Result, Transfer};

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct RepairReport {
    /// The ids of the backups that are intact now.
    pub intact: Vec<String>,
    /// The ids of the backups that are still damaged or absent.
    pub damaged: Vec<String>,
    /// The size of the packs that were written.
    pub stored_bytes: u64,
}

impl Namespace {
    /// Replaces what is damaged or absent in these backups with data from `source`, a namespace of
    /// the same key in another repository. It works chunk by chunk, so both copies of a backup may
    /// be damaged in different places. Each backup is read back.
    pub async fn repair_from(
        &self,
        source: &Self,
        ids: &BTreeSet<String>,
        transfer: &Transfer,
    ) -> Result<RepairReport> {
        self.check_replica(source)?;
        let mut report = RepairReport::default();
        for id in ids {
            let mut is_intact = self.is_intact(id, transfer).await?;
            // An interrupted repair has left its packs unlocked.
            if !is_intact || self.locked_until(id).await?.is_some_and(|end| end > SystemTime::now())
            {
                report.stored_bytes += self.repair_backup(source, id, transfer).await?;
                is_intact = self.is_intact(id, transfer).await?;
            }
            let list = if is_intact { &mut report.intact } else { &mut report.damaged };
            list.push(id.clone());
        }
        Ok(report)
    }

    /// The ids of the backups that need a chunk from a pack in which damage was found earlier.
    /// Reads no chunk.
    pub async fn suspect_backups(&self) -> Result<BTreeSet<String>> {
        let index = Index::load(self, None).await?;
        let is_sound = |state: PackState| state < PackState::Damaged;
        let mut suspects = BTreeSet::new();
        if index.packs.iter().all(|pack| is_sound(pack.state)) {
            return Ok(suspects);
        }
        let has_copy = |chunk: &ChunkId| {
            index.copies(chunk).first().is_some_and(|entry| is_sound(index.pack_of(entry).state))
        };
        for id in self.backup_ids().await? {
            if !readable(self.chunks_of(&id).await)?.is_some_and(|all| all.iter().all(has_copy)) {
                suspects.insert(id);
            }
        }
        Ok(suspects)
    }

    /// Also flags the damaged packs of the backup, so that their chunks count as absent.
    async fn is_intact(&self, id: &str, transfer: &Transfer) -> Result<bool> {
        let report = readable(self.verify(id, transfer).await)?;
        Ok(report.is_some_and(|report| !report.affected_backups.contains(id)))
    }

    /// Returns the size of the packs that it wrote.
    async fn repair_backup(&self, source: &Self, id: &str, transfer: &Transfer) -> Result<u64> {
        let (object, chunks) = match readable(self.chunks_of(id).await)? {
            Some(chunks) => (None, chunks),
            None => match readable(source.read_backup(id).await)? {
                Some((object, chunks)) => (Some(object), chunks),
                None => return Ok(0),
            },
        };
        let session = Session::start(self).await?;
        let mut writer = PackWriter::new(self, &session, transfer);
        let index = Index::load(self, None).await?;
        copy_unusable_chunks(source, &index, chunks.clone(), &mut writer).await?;
        session.check_lease().await?;
        if let Some(object) = object {
            self.put_object(BACKUPS, id, object).await?;
        }
        // The data must stay for as long as the backup is locked.
        let until = self.locked_until(id).await?.filter(|until| *until > SystemTime::now());
        let packs = self.packs_to_lock(chunks.iter(), &index, &writer);
        self.lock_data(packs, until).await?;
        session.finish().await;
        Ok(writer.stored_bytes)
    }
}

/// Leaves out the chunks that are damaged in `source`.
async fn copy_unusable_chunks(
    source: &Namespace,
    index: &Index,
    mut chunks: Vec<ChunkId>,
    writer: &mut PackWriter,
) -> Result<()> {
    let mut wanted = BTreeSet::new();
    chunks.retain(|chunk| !index.is_usable(chunk) && wanted.insert(*chunk));
    let filter = Arc::new(move |chunk: &ChunkId| wanted.contains(chunk));
    let reader = ChunkReader::open(source, filter).await?;
    for batch in chunks.chunks(4 * BATCH) {
        let blobs = reader.read_intact(batch, Form::Encoded).await?;
        for (chunk, blob) in batch.iter().zip(blobs) {
            if let Some(blob) = blob {
                writer.add(chunk, &blob).await?;
            }
        }
    }
    writer.flush().await
}

/// `None` if the backup is absent or its object is damaged.
fn readable<T>(result: Result<T>) -> Result<Option<T>> {
    match result {
        Err(Error::NotFound(_) | Error::Damaged(_)) => Ok(None),
        other => other.map(Some),
    }
}
