//! Reading chunks: adjacent ones in one request, and from another copy if one is damaged.

use std::num::NonZero;
use std::sync::{Arc, LazyLock};
use std::thread::available_parallelism;

use bytes::Bytes;
use futures::future::try_join_all;
use tokio::sync::{Mutex, Semaphore};

use crate::blocking::run_limited;
use crate::chunk::{ChunkId, Decoder};
use crate::index::{Entry, Filter, Index, PackState};
use crate::key::hex;
use crate::repository::{DAMAGED, PACKS};
use crate::{Error, Namespace, Result};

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

/// Reads chunks, in the order of `ids`. A chunk without an intact copy is `None`.
pub(crate) async fn fetch(
    namespace: &Namespace,
    index: &Index,
    ids: &[ChunkId],
    form: Form,
) -> Result<Vec<Option<Bytes>>> {
    let mut chunks = vec![None; ids.len()];
    let mut copy = 0;
    loop {
        let mut wanted: Vec<(usize, Entry)> = (0..ids.len())
            .filter(|slot| chunks[*slot].is_none())
            .filter_map(|slot| Some((slot, *index.copies(&ids[slot]).get(copy)?)))
            .collect();
        if wanted.is_empty() {
            return Ok(chunks);
        }
        wanted.sort_unstable_by_key(|(_, entry)| (entry.pack, entry.offset));
        let mut reads = Vec::new();
        for run in
            wanted.chunk_by(|(_, a), (_, b)| a.pack == b.pack && b.offset <= a.offset + a.length)
        {
            reads.push(read_run(namespace, index, run.to_vec(), form));
        }
        for (slot, data) in try_join_all(reads).await?.into_iter().flatten() {
            chunks[slot] = Some(data);
        }
        copy += 1;
    }
}

/// Reads adjacent chunks of one pack, and returns the intact ones.
async fn read_run(
    namespace: &Namespace,
    index: &Index,
    run: Vec<(usize, Entry)>,
    form: Form,
) -> Result<Vec<(usize, Bytes)>> {
    let (first, last, count) = (run[0].1, run[run.len() - 1].1, run.len());
    let pack = index.pack_of(&first);
    let range = u64::from(first.offset)..u64::from(last.offset + last.length);
    let data = match namespace.get_object(PACKS, &pack.name, Some(range)).await {
        Err(Error::NotFound(_)) => return Ok(Vec::new()),
        Err(Error::Damaged(_)) => Bytes::new(),
        other => other?,
    };
    let cipher = namespace.cipher.clone();
    // Someone who cannot change a locked pack can still add another with a forged chunk.
    let distrusts_key = namespace.storage().object_lock().is_some();
    let decode = move || -> Result<Vec<(usize, Bytes)>> {
        let mut decoder = Decoder::new(&cipher)?;
        let chunks = run.into_iter().filter_map(|(slot, entry)| {
            let start = (entry.offset - first.offset) as usize;
            let blob = data.get(start..start + entry.length as usize)?;
            let chunk = match form {
                Form::Plain if distrusts_key => decoder.decode_and_verify(&entry.id, blob),
                Form::Plain => decoder.decode(&entry.id, blob),
                Form::Encoded => decoder.is_intact(&entry.id, blob).then(|| data.slice_ref(blob)),
            };
            Some((slot, chunk?))
        });
        Ok(chunks.collect())
    };
    let chunks = run_limited(DECODERS.clone(), decode).await??;
    if chunks.len() < count && pack.state != PackState::Damaged {
        flag_damaged(namespace, &pack.name).await;
    }
    Ok(chunks)
}

/// Keeps later backups from using the pack. Readers may lack write access, so this cannot fail.
pub(crate) async fn flag_damaged(namespace: &Namespace, pack: &str) {
    if let Err(error) = namespace.put_object(DAMAGED, pack, Bytes::new()).await {
        tracing::warn!(pack, %error, "cannot record that a backup pack is damaged");
    }
}

/// Reads chunks while prune may move them to other packs.
pub(crate) struct ChunkReader {
    namespace: Namespace,
    filter: Filter,
    index: Mutex<Arc<Index>>,
}

impl ChunkReader {
    pub async fn open(namespace: &Namespace, filter: Filter) -> Result<Self> {
        let index = Mutex::new(Arc::new(Index::load(namespace, Some(filter.clone())).await?));
        Ok(Self { namespace: namespace.clone(), filter, index })
    }

    pub async fn index(&self) -> Arc<Index> {
        self.index.lock().await.clone()
    }

    /// Like [`Self::read`], but a chunk without an intact copy is `None`.
    pub async fn read_intact(&self, ids: &[ChunkId], form: Form) -> Result<Vec<Option<Bytes>>> {
        let index = self.index().await;
        let chunks = fetch(&self.namespace, &index, ids, form).await?;
        if !chunks.contains(&None) {
            return Ok(chunks);
        }
        let index = self.reload(&index).await?;
        fetch(&self.namespace, &index, ids, form).await
    }

    pub async fn read(&self, ids: &[ChunkId], form: Form) -> Result<Vec<Bytes>> {
        let chunks = self.read_intact(ids, form).await?;
        let damaged = |id: &ChunkId| Error::Damaged(format!("chunk {}", hex(id)));
        chunks.into_iter().zip(ids).map(|(chunk, id)| chunk.ok_or_else(|| damaged(id))).collect()
    }

    /// Replaces a stale index, unless a concurrent read has done so.
    async fn reload(&self, stale: &Arc<Index>) -> Result<Arc<Index>> {
        let mut current = self.index.lock().await;
        if Arc::ptr_eq(&current, stale) {
            *current = Arc::new(Index::load(&self.namespace, Some(self.filter.clone())).await?);
        }
        Ok(current.clone())
    }
}
