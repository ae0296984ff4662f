//! Repairing damaged backups from their copies in another repository.

use std::collections::BTreeSet;
use std::time::SystemTime;

use futures::TryStreamExt;

use crate::chunk::ChunkId;
use crate::error::{optional, readable};
use crate::fetch::{BATCH, Form};
use crate::index::{PackScan, PackState};
use crate::map::{MapNode, NodeContent, visit_nodes};
use crate::repository::BACKUPS;
use crate::sync::Copier;
use crate::verify::MapChecker;
use crate::{Namespace, Result, Transfer};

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
                // Damage to the chunks of a map node is found only once that node is repaired.
                for _ in 0..2 {
                    let stored_bytes = self.repair_backup(source, id, transfer).await?;
                    report.stored_bytes += stored_bytes;
                    is_intact = self.is_intact(id, transfer).await?;
                    if is_intact || stored_bytes == 0 {
                        break;
                    }
                }
            }
            let list = if is_intact { &mut report.intact } else { &mut report.damaged };
            list.push(id.clone());
        }
        Ok(report)
    }

    /// The ids of the backups that need a chunk from a pack in which damage was found earlier.
    /// Reads no data of a disk.
    pub async fn suspect_backups(&self) -> Result<BTreeSet<String>> {
        let scan = PackScan::read(self, None).await?;
        let is_sound = |state: PackState| state < PackState::Damaged;
        let mut suspects = BTreeSet::new();
        if scan.packs.iter().all(|(_, state)| is_sound(*state)) {
            return Ok(suspects);
        }

        let mut checker = MapChecker::new(self, scan.index);
        for id in self.backup_ids().await? {
            let is_complete = match readable(self.nodes_of(&id).await)? {
                Some(nodes) => checker.has_all(nodes, |copy| is_sound(copy.state)).await?,
                None => false,
            };
            if !is_complete {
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
        let mut copier = Copier::start(source, self, transfer).await?;
        if let Some(nodes) = readable(self.nodes_of(id).await)? {
            if !repair_nodes(&mut copier, nodes.clone()).await? {
                store_inline_nodes(&mut copier, id).await?;
                repair_nodes(&mut copier, nodes).await?;
            }
        } else if let Some(backup) = readable(copier.read_backup(id).await)? {
            repair_nodes(&mut copier, backup.maps.concat()).await?;
            copier.writer.session.check_lease().await?;
            self.put_object(BACKUPS, id, backup.object).await?;
        }

        // The data must stay for as long as the backup is locked.
        let writer = copier.writer;
        writer.session.check_lease().await?;
        let until = optional(self.locked_until(id).await)?.flatten();
        let until = until.filter(|until| *until > SystemTime::now());
        self.lock_data(writer.take_packs_to_lock(), until).await?;
        writer.session.finish().await;
        Ok(writer.packs.stored_bytes)
    }
}

/// Copies the nodes that the target lacks, and then their chunks. Returns whether all nodes could be
/// read.
async fn repair_nodes(copier: &mut Copier<'_>, nodes: Vec<MapNode>) -> Result<bool> {
    let dedup = copier.writer.dedup.clone();
    let absent = dedup.find_absent(nodes.iter().filter_map(MapNode::id).collect()).await?;
    copy_intact_chunks(copier, &absent).await?;
    copier.writer.packs.flush().await?;

    let mut visits = visit_nodes(nodes, dedup, |dedup, node| async move {
        let Some(ids) = readable(node.chunk_ids(&dedup.reader).await)? else { return Ok(None) };
        dedup.find_absent(ids).await.map(Some)
    });
    let mut are_readable = true;
    while let Some(absent) = visits.try_next().await? {
        are_readable &= absent.is_some();
        copy_intact_chunks(copier, &absent.unwrap_or_default()).await?;
    }

    copier.writer.packs.flush().await?;
    Ok(are_readable)
}

/// A source of format 1 has the rows of the nodes in its backup object. They give the same ids.
async fn store_inline_nodes(copier: &mut Copier<'_>, id: &str) -> Result<()> {
    let Some(backup) = readable(copier.read_backup(id).await)? else { return Ok(()) };
    for node in backup.maps.concat() {
        if let NodeContent::Inline(rows) = node.content {
            copier.writer.store_node(&rows).await?;
        }
    }
    Ok(())
}

/// Leaves out the chunks that are damaged in the source.
async fn copy_intact_chunks(copier: &mut Copier<'_>, ids: &[ChunkId]) -> Result<()> {
    for batch in ids.chunks(4 * BATCH) {
        let blobs = copier.reader.read_intact(batch, Form::Encoded).await?;
        let intact = batch.iter().zip(blobs).filter_map(|(id, blob)| Some((*id, blob?))).collect();
        copier.writer.store(intact).await?;
    }
    Ok(())
}
