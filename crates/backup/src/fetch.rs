//! Reading chunks: adjacent ones in one request, and from another copy if one is damaged.

use std::num::NonZero;
use std::sync::{Arc, LazyLock};
use std::thread::available_parallelism;

use bytes::Bytes;
use futures::future::try_join_all;
use parking_lot::Mutex;
use tokio::sync::{OnceCell, Semaphore};

use crate::blocking::run_limited;
use crate::chunk::{ChunkId, Decoder};
use crate::error::readable;
use crate::index::{ChunkCopy, Filter, Index, PackScan, PackState};
use crate::key::hex;
use crate::repository::{DAMAGED, MISSING_CHUNKS, PACKS};
use crate::{Error, Format, Namespace, Result};

/// The number of chunks that bulk operations process at once.
pub(crate) const BATCH: usize = 32;
/// The number of batches in progress at once.
pub(crate) const PARALLEL_BATCHES: usize = 8;

/// Decoding needs only the CPU, so the process uses one thread for each core.
static DECODERS: LazyLock<Arc<Semaphore>> =
    LazyLock::new(|| Arc::new(Semaphore::new(available_parallelism().map_or(1, NonZero::get))));

#[derive(Clone, Copy)]
pub(crate) enum Form {
    /// The disk's data.
    Plain,
    /// As stored, and verified, for copying to another pack.
    Encoded,
}

/// One attempt to read a chunk.
#[derive(Clone)]
struct ChunkRead {
    /// Its place in the result.
    slot: usize,
    id: ChunkId,
    copy: ChunkCopy,
}

/// Downloads chunks into the empty slots of `chunks`, which are in the order of `ids`. `form`
/// selects decoded data, or the compressed and encrypted bytes as stored. A chunk without an intact
/// copy stays `None`. Returns whether all slots are filled.
pub(crate) async fn fetch(
    namespace: &Namespace,
    index: &Arc<Index>,
    ids: &[ChunkId],
    form: Form,
    chunks: &mut [Option<Bytes>],
) -> Result<bool> {
    // A chunk may be in several packs, the objects that store chunks. `copies[slot]` lists its
    // locations, and those in packs that are damaged or about to be pruned come last.
    let copies = index.locate(ids.to_vec()).await?;

    // Each attempt reads the next copy of every chunk that is still missing.
    let attempts = copies.iter().map(Vec::len).max().unwrap_or(0);
    for attempt in 0..attempts {
        let mut wanted = Vec::new();
        for (slot, id) in ids.iter().enumerate() {
            if chunks[slot].is_none()
                && let Some(copy) = copies[slot].get(attempt)
            {
                wanted.push(ChunkRead { slot, id: *id, copy: copy.clone() });
            }
        }

        // Sorting brings the neighbours in a pack together, so that they share a request.
        wanted.sort_unstable_by(|a, b| a.copy.cmp(&b.copy));
        let mut requests = Vec::new();
        for reads in wanted.chunk_by(are_adjacent) {
            requests.push(read_adjacent(namespace, index, reads.to_vec(), form));
        }

        for (slot, data) in try_join_all(requests).await?.into_iter().flatten() {
            chunks[slot] = Some(data);
        }
    }
    Ok(!chunks.contains(&None))
}

/// Whether `next` follows `previous` in the same pack without a gap, or is the same copy.
fn are_adjacent(previous: &ChunkRead, next: &ChunkRead) -> bool {
    previous.copy.pack == next.copy.pack && next.copy.range().start <= previous.copy.range().end
}

/// Reads adjacent chunks of one pack with one request, and returns the intact ones with their slots
/// in the caller's result. Flags the pack if it is damaged, so that later backups do not use it.
/// `reads` must be sorted by offset, and not be empty.
async fn read_adjacent(
    namespace: &Namespace,
    index: &Index,
    reads: Vec<ChunkRead>,
    form: Form,
) -> Result<Vec<(usize, Bytes)>> {
    let ChunkCopy { pack, state, offset, .. } = reads[0].copy.clone();
    let range = offset.into()..reads[reads.len() - 1].copy.range().end;
    let data = match namespace.get_object(PACKS, &pack.name, Some(range)).await {
        // Prune may have moved the chunks, so this is no sign of damage.
        Err(Error::NotFound(_)) => return Ok(Vec::new()),
        // With empty data, every chunk fails to decode and is handled as damaged below.
        Err(Error::Damaged(_)) => Bytes::new(),
        other => other?,
    };

    let mut failed = reads.clone();
    let chunks = decode_adjacent(namespace, reads, data, form).await?;

    failed.retain(|read| chunks.iter().all(|(slot, _)| *slot != read.slot));
    // A pack in the state `Damaged` has been flagged before.
    if failed.is_empty() || state == PackState::Damaged {
        return Ok(chunks);
    }

    // With `is_hint`, the locations come from the stored index and may be wrong. The pack's own
    // table must then confirm them, or a wrong entry could get an intact pack flagged.
    if !index.is_hint || is_in_table(namespace, &failed).await? {
        tracing::debug!(pack = %pack.name, chunks = failed.len(), "read damaged chunks");
        flag_damaged(namespace, &pack.name).await;
    }
    Ok(chunks)
}

/// Returns the intact chunks in `data`, which starts at the first of `reads`, with their slots.
///
/// A chunk that is cut off or fails to decode is left out, so that the caller can try another copy.
async fn decode_adjacent(
    namespace: &Namespace,
    reads: Vec<ChunkRead>,
    data: Bytes,
    form: Form,
) -> Result<Vec<(usize, Bytes)>> {
    let cipher = namespace.cipher.clone();
    let data_offset = reads[0].copy.offset;
    // Decryption authenticates a chunk, but someone with the key can forge one. S3 Object Lock
    // protects only existing objects, and does not keep a forged copy from being added. So with
    // Object Lock, each chunk is also hashed and compared with its id. `is_intact` always does
    // that.
    let must_verify_ids = namespace.storage().object_lock().is_some();

    let decode = move || -> Result<Vec<(usize, Bytes)>> {
        let mut decoder = Decoder::new(&cipher)?;
        let chunks = reads.into_iter().filter_map(|ChunkRead { slot, id, copy }| {
            let start = (copy.offset - data_offset) as usize;
            let blob = data.get(start..start + copy.length as usize)?;

            let chunk = match form {
                Form::Plain if must_verify_ids => decoder.decode_and_verify(&id, blob),
                Form::Plain => decoder.decode(&id, blob),
                Form::Encoded => decoder.is_intact(&id, blob).then(|| data.slice_ref(blob)),
            };
            Some((slot, chunk?))
        });
        Ok(chunks.collect())
    };
    run_limited(DECODERS.clone(), decode).await?
}

/// Whether the pack's own table has any of these chunks at that place. Otherwise the hint was wrong,
/// and the pack may be intact.
async fn is_in_table(namespace: &Namespace, reads: &[ChunkRead]) -> Result<bool> {
    let rows = readable(reads[0].copy.pack.read_table(namespace).await)?.unwrap_or_default();
    Ok(reads.iter().any(|ChunkRead { id, copy, .. }| {
        rows.iter()
            .any(|row| row.id == *id && row.offset == copy.offset && row.length == copy.length)
    }))
}

/// Keeps later backups from using the pack. Readers may lack write access, so this cannot fail.
pub(crate) async fn flag_damaged(namespace: &Namespace, pack: &str) {
    if let Err(error) = namespace.put_object(DAMAGED, pack, Bytes::new()).await {
        tracing::warn!(pack, %error, "cannot record that a backup pack is damaged");
    }
}

/// Makes later backups look up the chunks that they inherit. In format 1 they always do.
pub(crate) async fn flag_missing_chunks(namespace: &Namespace) {
    if namespace.format() >= Format::V2 {
        flag_damaged(namespace, MISSING_CHUNKS).await;
    }
}

/// Reads chunks while prune may move them to other packs. Clones share the index.
#[derive(Clone)]
pub(crate) struct ChunkReader {
    namespace: Namespace,
    filter: Option<Filter>,
    indexes: Arc<ReaderIndexes>,
}

struct ReaderIndexes {
    current: Mutex<Arc<Index>>,
    reloading: tokio::sync::Mutex<()>,
    /// The last resort for a chunk that the stored index does not lead to.
    scanned: OnceCell<Arc<Index>>,
}

impl ChunkReader {
    pub fn new(namespace: &Namespace, index: Arc<Index>) -> Self {
        let scanned = if index.is_hint { None } else { Some(index.clone()) };
        let indexes = ReaderIndexes {
            scanned: OnceCell::new_with(scanned),
            current: Mutex::new(index),
            reloading: tokio::sync::Mutex::default(),
        };
        Self { namespace: namespace.clone(), filter: None, indexes: Arc::new(indexes) }
    }

    pub async fn open(namespace: &Namespace, filter: Option<Filter>) -> Result<Self> {
        let index = Index::open(namespace, filter.clone()).await?;
        Ok(Self { filter, ..Self::new(namespace, index) })
    }

    /// Reads chunks, in the order of `ids`. A chunk without an intact copy is `None`. It looks for
    /// them in the loaded indexes, then in a reloaded one, and last by a scan of all packs, the
    /// objects that store chunks. Each `fetch` reads only those that are still missing, and returns
    /// whether it has found them all.
    ///
    /// A read may also write: it flags damaged packs and missing chunks in the repository, and
    /// clears the local index cache if only the scan finds the chunks.
    pub async fn read_intact(&self, ids: &[ChunkId], form: Form) -> Result<Vec<Option<Bytes>>> {
        let namespace = &self.namespace;
        let mut chunks = vec![None; ids.len()];

        // The indexes that are already loaded cost least. One that `is_hint` comes from the stored
        // index and may be wrong; `scanned` comes from the packs' own tables.
        let current = self.indexes.current.lock().clone();
        let scanned = if current.is_hint { self.indexes.scanned.get() } else { None };
        for index in std::iter::once(&current).chain(scanned) {
            if ids.is_empty() || fetch(namespace, index, ids, form, &mut chunks).await? {
                return Ok(chunks);
            }
        }

        // Prune may have moved the chunks since those indexes were loaded.
        let reloaded = self.reload(&current).await?;
        if fetch(namespace, &reloaded, ids, form, &mut chunks).await? {
            return Ok(chunks);
        }

        // If only the packs' own tables lead to the chunks, the cached index may be damaged.
        if reloaded.is_hint && fetch(namespace, self.scan().await?, ids, form, &mut chunks).await? {
            tracing::warn!(?namespace, "clearing the cache of a backup index that lacks chunks");
            namespace.cache().clear().await?;
        } else {
            // Some chunks have no intact copy. This flag in the repository makes later incremental
            // backups check that the chunks which they inherit still exist.
            flag_missing_chunks(namespace).await;
        }
        Ok(chunks)
    }

    pub async fn read(&self, ids: &[ChunkId], form: Form) -> Result<Vec<Bytes>> {
        let chunks = self.read_intact(ids, form).await?;
        let damaged = |id: &ChunkId| Error::Damaged(format!("chunk {}", hex(id)));
        chunks.into_iter().zip(ids).map(|(chunk, id)| chunk.ok_or_else(|| damaged(id))).collect()
    }

    /// Replaces a stale index, unless a concurrent read has done so.
    async fn reload(&self, stale: &Arc<Index>) -> Result<Arc<Index>> {
        let _reloading = self.indexes.reloading.lock().await;
        let mut current = self.indexes.current.lock().clone();
        if Arc::ptr_eq(&current, stale) {
            tracing::debug!(namespace = ?self.namespace, "reloading a backup index");
            current = Index::open(&self.namespace, self.filter.clone()).await?;
            *self.indexes.current.lock() = current.clone();
        }
        Ok(current)
    }

    async fn scan(&self) -> Result<&Arc<Index>> {
        let scan =
            || async { Ok(PackScan::read(&self.namespace, self.filter.clone()).await?.index) };
        self.indexes.scanned.get_or_try_init(scan).await
    }
}
