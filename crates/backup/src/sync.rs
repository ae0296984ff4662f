//! Copying backups to a second repository, without the chunks that it already has.

use std::collections::{BTreeSet, HashMap, HashSet};

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};

use crate::chunk::ChunkId;
use crate::error::readable;
use crate::fetch::{BATCH, ChunkReader, Form, PARALLEL_BATCHES};
use crate::manifest::{BackupContents, StoredBackup};
use crate::map::{MapNode, NodeContent, read_nodes, visit_nodes};
use crate::parallel::in_parallel;
use crate::writer::{BackupWriter, Inheritance};
use crate::{Error, Format, Namespace, Result, Transfer};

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
        let damaged = listing.damaged.into_iter().filter(wanted).collect();
        let mut report = SyncReport { damaged, ..SyncReport::default() };
        if !listing.backups.iter().any(|backup| wanted(&backup.id)) {
            return Ok(report);
        }

        let mut copier = Copier::start(self, target, transfer).await?;
        // By source id: its latest backup in the target.
        let mut parents: HashMap<String, String> = HashMap::new();
        for backup in listing.backups {
            if wanted(&backup.id) {
                match copier.copy_backup(&backup.id, parents.get(&backup.source_id)).await {
                    Ok(created) => report.copied.extend(created.then(|| backup.id.clone())),
                    Err(Error::NotFound(_) | Error::Damaged(_)) => {
                        let exists = self.backup_ids().await?.contains(&backup.id);
                        report.damaged.extend(exists.then_some(backup.id));
                        continue;
                    }
                    Err(error) => return Err(error),
                }
            } else if !present.contains(&backup.id) {
                continue;
            }
            parents.insert(backup.source_id, backup.id);
        }

        report.stored_bytes = copier.writer.packs.stored_bytes;
        copier.writer.session.finish().await;
        Ok(report)
    }
}

/// Copies chunks and backups between two namespaces of one key.
pub(crate) struct Copier<'a> {
    source: &'a Namespace,
    transfer: &'a Transfer,
    pub reader: ChunkReader,
    pub writer: BackupWriter,
}

impl<'a> Copier<'a> {
    pub async fn start(
        source: &'a Namespace,
        target: &Namespace,
        transfer: &'a Transfer,
    ) -> Result<Self> {
        let writer = BackupWriter::start(target, transfer).await?;
        Ok(Self { source, transfer, reader: ChunkReader::open(source, None).await?, writer })
    }

    /// Reads a backup of the source, in a form that the target's format allows.
    pub async fn read_backup(&self, id: &str) -> Result<BackupContents> {
        let mut backup = self.source.read_backup(id).await?;
        let is_inline = backup.manifest.disks.iter().all(|disk| disk.nodes.is_none());
        if is_inline || self.writer.namespace.format() >= Format::V2 {
            return Ok(backup);
        }

        for (disk, map) in backup.manifest.disks.iter_mut().zip(&mut backup.maps) {
            let all_rows: Vec<_> = read_nodes(map.clone(), &self.reader).try_collect().await?;
            disk.nodes = None;
            disk.chunks = all_rows.iter().map(|rows| rows.len() as u64).sum();
            for (node, rows) in map.iter_mut().zip(all_rows) {
                node.content = NodeContent::Inline(rows);
            }
        }

        let cipher = &self.source.cipher;
        backup.object =
            StoredBackup::encode(cipher, &backup.manifest, &backup.maps, &backup.attachments)?;
        Ok(backup)
    }

    /// Returns false if the target has got the backup meanwhile. The nodes that it shares with
    /// `parent`, a backup in the target, are not read.
    async fn copy_backup(&mut self, id: &str, parent: Option<&String>) -> Result<bool> {
        let backup = self.read_backup(id).await?;
        let mut nodes = backup.maps.concat();
        let inherited = match parent.filter(|_| nodes.iter().any(|node| node.id().is_some())) {
            Some(parent) => self.take_shared_nodes(parent, &mut nodes).await?,
            None => None,
        };
        self.copy_nodes(nodes).await?;

        if self.source.is_pinned(id).await? {
            self.writer.namespace.set_pinned(id, true).await?;
        }
        match self.writer.commit(id, backup.object.clone(), Vec::from_iter(inherited)).await {
            Err(Error::ParentUnusable { .. }) => {
                self.copy_nodes(backup.maps.concat()).await?;
                self.writer.commit(id, backup.object, Vec::new()).await
            }
            result => result,
        }
    }

    async fn take_shared_nodes(
        &self,
        parent: &str,
        nodes: &mut Vec<MapNode>,
    ) -> Result<Option<Inheritance>> {
        let parent = readable(self.writer.namespace.read_backup(parent).await)?;
        let Some(parent) = parent else { return Ok(None) };

        let ids: HashSet<ChunkId> = parent.maps.iter().flatten().filter_map(MapNode::id).collect();
        let shared = nodes.extract_if(.., |node| node.id().is_some_and(|id| ids.contains(&id)));
        Ok(Some(Inheritance { parent: parent.manifest, nodes: shared.collect(), is_inline: false }))
    }

    /// Stores the chunks of these nodes that the target lacks. The progress counts whole nodes.
    async fn copy_nodes(&mut self, nodes: Vec<MapNode>) -> Result<()> {
        let progress = &self.transfer.progress;
        progress.add_total(nodes.iter().map(|node| node.bytes().end - node.bytes().start).sum());

        let context = (self.reader.clone(), self.writer.dedup.clone());
        let batches = visit_nodes(nodes, context, |(reader, dedup), node| async move {
            let absent = dedup.find_absent(node.chunk_ids(&reader).await?).await?;
            Ok::<_, Error>(stream::iter(CopyBatch::split(&node, &absent)).map(Ok))
        });

        let reader = self.reader.clone();
        let reads = batches.try_flatten().map(move |batch| read_batch(reader.clone(), batch));
        let mut reads = in_parallel(reads, PARALLEL_BATCHES);
        while let Some((batch, blobs)) = reads.try_next().await? {
            self.writer.store(batch.ids.into_iter().zip(blobs).collect()).await?;
            progress.add_done(batch.progress_bytes);
        }
        Ok(())
    }
}

/// Chunks of one node that are read together.
struct CopyBatch {
    ids: Vec<ChunkId>,
    /// Its share of the part of the disk that the node covers.
    progress_bytes: u64,
}

impl CopyBatch {
    /// Returns at least one batch, which may be empty.
    fn split(node: &MapNode, ids: &[ChunkId]) -> Vec<Self> {
        let mut left = node.bytes().end - node.bytes().start;
        let mut groups = ids.chunks(BATCH);

        let mut batches = Vec::new();
        for remaining in (1..=groups.len().max(1) as u64).rev() {
            let progress_bytes = left / remaining;
            left -= progress_bytes;
            batches.push(Self { ids: groups.next().unwrap_or_default().to_vec(), progress_bytes });
        }
        batches
    }
}

async fn read_batch(
    reader: ChunkReader,
    batch: Result<CopyBatch>,
) -> Result<(CopyBatch, Vec<Bytes>)> {
    let batch = batch?;
    let blobs = reader.read(&batch.ids, Form::Encoded).await?;
    Ok((batch, blobs))
}
