//! Creating a backup: reading the disks, storing new chunks, and committing the manifest.

mod map_builder;
mod plan;
mod synthetic;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::sync::Arc;
use std::time::{Instant, SystemTime};

use bytes::Bytes;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use novacron_base::task::spawn_blocking;

use self::map_builder::{BuiltMap, MapBuilder};
use self::plan::DiskPlan;
use crate::chunk::{CHUNK_SIZE, ChunkId, Encoder, is_zero};
use crate::dedup::Deduplicator;
use crate::error::optional;
use crate::fetch::{BATCH, PARALLEL_BATCHES};
use crate::key::Cipher;
use crate::manifest::{AttachmentInfo, DiskInfo, Manifest, Statistics, StoredBackup};
use crate::map::{DiskMap, MapRow};
use crate::parallel::in_parallel;
use crate::writer::{BackupWriter, Inheritance};
use crate::{BlockSource, Error, Namespace, Result, Transfer};

pub(crate) const ATTACHMENTS_MAX: usize = 32 << 20;
const PARALLEL_DISKS: usize = 4;

/// The contents of a new backup. Clones share the disks.
#[derive(Clone)]
pub struct BackupRequest {
    /// Unique in the namespace: 1 to 128 letters, digits, hyphens and underscores.
    pub id: String,
    /// The instant that the disks show, in milliseconds since the Unix epoch.
    pub time_ms: u64,
    /// Identifies the machine across renames.
    pub source_id: String,
    pub source_name: String,
    pub disks: Vec<DiskInput>,
    /// Small files by name, at most 32 MiB in total. They are not deduplicated.
    pub attachments: BTreeMap<String, Vec<u8>>,
    /// Returned in every listing, so keep it small.
    pub metadata: serde_json::Value,
}

#[derive(Clone)]
pub struct DiskInput {
    pub name: String,
    pub source: Arc<dyn BlockSource>,
    /// Without this, all allocated data is read. Only new chunks are stored in either case.
    pub incremental: Option<Incremental>,
}

/// The changes to a disk since an earlier backup.
#[derive(Debug, Clone)]
pub struct Incremental {
    /// A backup with the same source id and a disk of the same name.
    pub parent: String,
    /// Every byte range written or discarded since the parent, in any order and alignment.
    /// Space added by growing the disk need not be listed.
    pub dirty: Vec<Range<u64>>,
}

#[derive(Debug, Clone, PartialEq)]
pub struct BackupOutcome {
    pub manifest: Manifest,
    /// False if a backup with this id existed. It then shows the disks as an earlier attempt read
    /// them, so change tracking must continue from that attempt's instant.
    pub created: bool,
}

impl BackupRequest {
    /// A request for the current time, without disks, attachments or metadata.
    pub fn new(id: &str, source_id: &str, source_name: &str) -> Self {
        Self {
            id: id.into(),
            time_ms: SystemTime::UNIX_EPOCH.elapsed().unwrap_or_default().as_millis() as u64,
            source_id: source_id.into(),
            source_name: source_name.into(),
            disks: Vec::new(),
            attachments: BTreeMap::new(),
            metadata: serde_json::Value::Null,
        }
    }

    fn validate(&self) -> Result<()> {
        let mut names = BTreeSet::new();
        if let Some(disk) = self.disks.iter().find(|disk| !names.insert(&disk.name)) {
            return Err(Error::Invalid(format!("two disks are named \"{}\"", disk.name)));
        }
        if self.attachments.values().map(Vec::len).sum::<usize>() > ATTACHMENTS_MAX {
            return Err(Error::Invalid("the backup's attachments exceed 32 MiB".into()));
        }
        Ok(())
    }

    /// The outcome if a backup with this id exists. Fails if it is of another source.
    fn adopt_existing(&self, manifest: Manifest) -> Result<BackupOutcome> {
        if manifest.source_id == self.source_id {
            tracing::info!(backup = %self.id, "an earlier attempt has stored the backup");
            return Ok(BackupOutcome { manifest, created: false });
        }
        Err(Error::Invalid(format!(
            "backup \"{}\" exists and belongs to \"{}\"; choose another id",
            self.id, manifest.source_name
        )))
    }

    /// Builds the manifest, which describes the backup at the start of its object in the
    /// repository. `maps` are in the order of the disks.
    fn build_manifest(&self, maps: &[BuiltMap], statistics: Statistics) -> Manifest {
        // A map lists a disk's chunks. It is inline in the backup object, or stored as separate
        // nodes.
        let disks = self.disks.iter().zip(maps).map(|(disk, map)| DiskInfo {
            name: disk.name.clone(),
            size: disk.source.size(),
            chunks: map.chunks,
            nodes: if map.is_inline { None } else { Some(map.nodes.len() as u64) },
            parent: disk.incremental.as_ref().map(|incremental| incremental.parent.clone()),
        });
        let attachments = self
            .attachments
            .iter()
            .map(|(name, data)| AttachmentInfo { name: name.clone(), size: data.len() as u64 });

        let mut manifest = Manifest {
            id: self.id.clone(),
            time_ms: self.time_ms,
            source_id: self.source_id.clone(),
            source_name: self.source_name.clone(),
            disks: disks.collect(),
            attachments: attachments.collect(),
            metadata: self.metadata.clone(),
            statistics,
        };

        // The caller has counted only the uploaded chunk data. Add the maps and attachments, which
        // follow the manifest in the backup object.
        manifest.statistics.stored_bytes += manifest.section_sizes().iter().sum::<u64>();
        manifest
    }
}

impl DiskInput {
    /// A disk without a parent.
    pub fn full(name: &str, source: Arc<dyn BlockSource>) -> Self {
        Self { name: name.into(), source, incremental: None }
    }
}

impl Namespace {
    /// Creates a backup, or returns the existing one with the same id and source.
    ///
    /// The backup is either complete or absent, also after an error, a crash or cancellation.
    /// On [`Error::ParentUnusable`], repeat the request without [`DiskInput::incremental`].
    pub async fn backup(
        &self,
        request: BackupRequest,
        transfer: &Transfer,
    ) -> Result<BackupOutcome> {
        self.store_backup(request, read_disk, transfer).await
    }

    /// Stores the new chunks that `read` finds on each disk, and then commits the backup object.
    /// Chunks are the deduplicated pieces of a disk, and are uploaded in larger objects called
    /// packs. The backup object holds the manifest and each disk's map of chunks.
    ///
    /// If a backup with this id and source exists, that is returned instead, so a request can be
    /// repeated.
    async fn store_backup(
        &self,
        request: BackupRequest,
        read: ReadDisk,
        transfer: &Transfer,
    ) -> Result<BackupOutcome> {
        let started = Instant::now();
        request.validate()?;
        if let Some(manifest) = optional(self.manifest(&request.id).await)? {
            return request.adopt_existing(manifest);
        }

        // The writer's session holds a lease, which keeps prune from deleting the packs that it
        // uses. If a step before the commit fails, dropping the writer releases the lease.
        let mut writer = BackupWriter::start(self, transfer).await?;
        let plans = self.plan_disks(&request).await?;
        transfer.progress.add_total(plans.iter().map(DiskPlan::read_bytes).sum());

        let mut statistics = Statistics::default();
        let maps = store_disks(&plans, read, &mut writer, &mut statistics, transfer).await;
        // Index the packs that were uploaded before the failure, so that the next attempt reuses
        // their chunks. After other errors the repository may not answer, so that is left to prune.
        if matches!(maps, Err(Error::Full(_) | Error::Disk(_))) {
            writer.packs.index_uploaded().await;
        }
        let maps = maps?;
        // Incremental disks reuse chunks of their parent backups, which may be deleted and pruned
        // meanwhile. The commit gets these parts so that it can detect that loss.
        let inherited = inherited_parts(plans, &maps);

        statistics.stored_bytes = writer.packs.stored_bytes;
        statistics.duration_ms = started.elapsed().as_millis() as u64;
        let manifest = request.build_manifest(&maps, statistics);
        let maps: Vec<DiskMap> = maps.into_iter().map(|map| map.nodes).collect();
        let object = StoredBackup::encode(&self.cipher, &manifest, &maps, &request.attachments)?;

        // The commit point. A crash before it leaves only unused packs.
        let created = writer.commit(&request.id, object, inherited).await?;
        writer.session.finish().await;
        if !created {
            // Another attempt with this id has committed first.
            return request.adopt_existing(self.manifest(&request.id).await?);
        }

        tracing::info!(
            namespace = ?self,
            backup = %manifest.id,
            source = %manifest.source_name,
            read_bytes = manifest.statistics.read_bytes,
            stored_bytes = manifest.statistics.stored_bytes,
            duration_ms = manifest.statistics.duration_ms,
            "committed a backup"
        );
        Ok(BackupOutcome { manifest, created })
    }

    /// Decides what to read from each disk, and releases the rest.
    async fn plan_disks(&self, request: &BackupRequest) -> Result<Vec<DiskPlan>> {
        let mut plans = Vec::new();
        for disk in &request.disks {
            let plan = DiskPlan::new(self, &request.source_id, disk).await?;
            plan.release_unread().await?;

            let base = disk.incremental.as_ref().map(|incremental| incremental.parent.as_str());
            tracing::info!(
                backup = %request.id,
                source = %request.source_name,
                disk = %disk.name,
                base,
                bytes = plan.read_bytes(),
                "backing up a disk"
            );
            plans.push(plan);
        }
        Ok(plans)
    }
}

/// What each incremental disk takes from its parent, for the commit to check.
fn inherited_parts(plans: Vec<DiskPlan>, maps: &[BuiltMap]) -> Vec<Inheritance> {
    let mut inherited = Vec::new();
    for (plan, map) in plans.into_iter().zip(maps) {
        if let Some(parent) = plan.parent {
            inherited.push(Inheritance {
                parent: parent.manifest,
                nodes: map.nodes.clone(),
                is_inline: map.is_inline || parent.info.nodes.is_none(),
            });
        }
    }
    inherited
}

/// Stores the new chunks of all disks. Returns each disk's map from chunk numbers to chunk ids, in
/// the order of `plans`. Reads several disks at once, since they may be on different storage.
///
/// Adds the bytes that were read, and those that were new, to `statistics`.
async fn store_disks(
    plans: &[DiskPlan],
    read: ReadDisk,
    writer: &mut BackupWriter,
    statistics: &mut Statistics,
    transfer: &Transfer,
) -> Result<Vec<BuiltMap>> {
    let mut builders = Vec::new();
    let mut readers = Vec::new();
    for (disk, plan) in plans.iter().enumerate() {
        builders.push(MapBuilder::new(writer, plan.source.size(), plan.parent.as_ref()));
        readers.push(read(plan, writer).map_ok(move |batch| (disk, batch)));
    }

    // The disks interleave, but each disk's batches stay in order, as its map builder requires.
    let mut batches = stream::iter(readers).flatten_unordered(PARALLEL_DISKS).boxed();
    while let Some((disk, batch)) = batches.try_next().await? {
        for (id, blob) in &batch.blobs {
            writer.packs.add(id, blob).await?;
        }
        builders[disk].add(writer, batch.rows).await?;

        statistics.read_bytes += batch.read_bytes;
        statistics.new_bytes += batch.new_bytes;
        transfer.progress.add_done(batch.read_bytes);
    }

    // Finishing a map stores its last nodes as chunks, so the flush comes after it.
    let mut maps = Vec::new();
    for builder in builders {
        maps.push(builder.finish(writer).await?);
    }
    writer.packs.flush().await?;
    Ok(maps)
}

/// Returns a disk's batches, in order. Reading starts when the stream is first polled.
type ReadDisk = fn(&DiskPlan, &BackupWriter) -> BoxStream<'static, Result<Batch>>;

fn read_disk(plan: &DiskPlan, writer: &BackupWriter) -> BoxStream<'static, Result<Batch>> {
    let chunker = Chunker {
        source: plan.source.clone(),
        cipher: writer.namespace.cipher.clone(),
        dedup: writer.dedup.clone(),
    };
    let reads =
        batch_ranges(plan.reads.clone()).map(move |ranges| chunker.clone().read_batch(ranges));
    in_parallel(stream::iter(reads), PARALLEL_BATCHES)
}

/// Splits long ranges and groups short ones, so that a batch has at most [`BATCH`] chunks.
fn batch_ranges(reads: Vec<Range<u64>>) -> impl Iterator<Item = Vec<Range<u64>>> + Send {
    let step = BATCH as u64 * CHUNK_SIZE;
    let pieces = reads.into_iter().flat_map(move |range| {
        let end = range.end;
        range.step_by(step as usize).map(move |start| start..end.min(start + step))
    });

    let mut pieces = pieces.peekable();
    std::iter::from_fn(move || {
        let mut batch = Vec::new();
        let mut free_bytes = step;
        while let Some(piece) = pieces.next_if(|piece| piece.end - piece.start <= free_bytes) {
            free_bytes -= piece.end - piece.start;
            batch.push(piece);
        }
        if batch.is_empty() { None } else { Some(batch) }
    })
}

#[derive(Default)]
struct Batch {
    rows: Vec<MapRow>,
    /// The new chunks, encoded.
    blobs: Vec<(ChunkId, Vec<u8>)>,
    read_bytes: u64,
    new_bytes: u64,
}

/// Reads and hashes chunks, and encodes the new ones.
#[derive(Clone)]
struct Chunker {
    source: Arc<dyn BlockSource>,
    cipher: Cipher,
    dedup: Arc<Deduplicator>,
}

impl Chunker {
    /// Reads these byte ranges, which start at chunk boundaries. Returns a map row (number and id)
    /// for each chunk that is not all zeros, and the encoded chunks that the repository lacks.
    ///
    /// The caller must store those chunks or fail the backup: they are recorded in `dedup`, so no
    /// other batch returns them. The ranges are released in the source, and must not be read again.
    async fn read_batch(self, ranges: Vec<Range<u64>>) -> Result<Batch> {
        let mut batch = Batch::default();
        let mut pieces = Vec::with_capacity(ranges.len());
        for range in ranges {
            let length = (range.end - range.start) as usize;
            let data = self.source.read_at(range.start, length).await?;
            if data.len() != length {
                return Err(Error::Disk(format!(
                    "a read of {length} bytes returned {}",
                    data.len()
                )));
            }

            batch.read_bytes += length as u64;
            pieces.push((range.start / CHUNK_SIZE, data));
            // The source need not preserve this range for the backup any longer.
            self.source.release(range).await?;
        }

        let cipher = self.cipher.clone();
        let chunks = spawn_blocking(move || hash_chunks(&cipher, &pieces)).await?;
        batch.rows = chunks.iter().map(|(row, _)| *row).collect();
        let absent = self.dedup.find_absent(batch.rows.iter().map(|(_, id)| *id).collect()).await?;

        let encode = move || {
            let mut encoder = Encoder::new(&self.cipher)?;
            for ((_, id), data) in chunks {
                // Equal chunks may be in several batches at once. Only the first `add` succeeds.
                if absent.contains(&id) && self.dedup.add(&id)? {
                    batch.blobs.push((id, encoder.encode(&id, &data)?));
                    batch.new_bytes += data.len() as u64;
                }
            }
            Ok(batch)
        };
        spawn_blocking(encode).await?
    }
}

/// The chunks that are not all zeros. Each piece of the disk comes with its first chunk's number.
fn hash_chunks(cipher: &Cipher, pieces: &[(u64, Bytes)]) -> Vec<(MapRow, Bytes)> {
    let mut chunks = Vec::new();
    for (first, data) in pieces {
        for (chunk, number) in data.chunks(CHUNK_SIZE as usize).zip(*first..) {
            if !is_zero(chunk) {
                chunks.push(((number, cipher.chunk_id(chunk)), data.slice_ref(chunk)));
            }
        }
    }
    chunks
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn batches_cover_every_range_once_and_are_bounded() {
        let bytes = |chunks: &[(u64, u64)]| -> Vec<Range<u64>> {
            chunks.iter().map(|(start, end)| start * CHUNK_SIZE..end * CHUNK_SIZE).collect()
        };
        let batches: Vec<_> =
            batch_ranges(bytes(&[(0, 1), (3, 5), (10, 50), (60, 84), (90, 91)])).collect();
        let expected = [
            bytes(&[(0, 1), (3, 5)]),
            bytes(&[(10, 42)]),
            bytes(&[(42, 50), (60, 84)]),
            bytes(&[(90, 91)]),
        ];
        assert_eq!(batches, expected);
    }
}
