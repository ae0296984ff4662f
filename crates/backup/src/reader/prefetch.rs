//! Fetches the blocks that a guest is predicted to read next, while no demand read is fetching.
//!
//! The order in which a guest read a disk is kept in the repository as a profile, for the next
//! time that any backup of the same disk is served. Profiles are only hints: a missing, damaged or
//! unwritable one is ignored.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::{Arc, Weak};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use novacron_base::task::spawn;
use novacron_ml::prefetch::{PROFILE_MAX, Prefetcher};
use parking_lot::{Mutex, MutexGuard};

use super::{BLOCK_SIZE, DiskReader};
use crate::block::checked_range;
use crate::key::hex;
use crate::{BlockSource, Namespace, Result};

const PROFILES: &str = "profiles";
/// The number of earlier boots that a profile object holds, in addition to the latest.
const EARLIER_BOOTS: usize = 2;
/// Ends each boot in a profile object.
const END_OF_BOOT: u64 = u64::MAX;
/// Shorter profiles are not worth the place of an earlier one.
const PROFILE_MIN: usize = 32;
const PROFILE_TIMEOUT: Duration = Duration::from_secs(5);
const SAVE_INTERVAL: Duration = Duration::from_secs(5);
const FETCHES_MAX: usize = 8;
const QUEUE_MAX: usize = 32;

const _: () = assert!(BLOCK_SIZE == novacron_ml::prefetch::BLOCK_SIZE);

/// A disk of a backup for a running guest. Clones share the cache and the model.
#[derive(Clone)]
pub struct PrefetchingReader(Arc<Shared>);

struct Shared {
    disk: DiskReader,
    namespace: Namespace,
    profile_name: String,
    earlier: Vec<Vec<u64>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    model: Prefetcher,
    /// The blocks to prefetch, the most urgent first.
    queue: VecDeque<u64>,
    prefetches: usize,
    /// The demand reads that wait for a block that no prefetch is loading.
    demand_fetches: usize,
    saved_length: usize,
}

/// Holds prefetches back until it is dropped.
struct DemandFetch<'a>(&'a PrefetchingReader);

impl Drop for DemandFetch<'_> {
    fn drop(&mut self) {
        self.0.state().demand_fetches -= 1;
    }
}

impl Namespace {
    /// Opens a disk of a backup for a running guest. `lost` has the byte ranges that are known to
    /// be damaged, which read as zeros.
    ///
    /// The reader prefetches data by profiles, which record the order of the reads in earlier
    /// boots. A background task periodically saves the profile of this boot to the repository.
    pub async fn open_disk_for_guest(
        &self,
        id: &str,
        disk: &str,
        lost: &[Range<u64>],
    ) -> Result<PrefetchingReader> {
        // The name is a keyed hash (`chunk_id`) that leaves out the backup's id, so all backups of
        // one disk share their profiles.
        let source = self.manifest(id).await?.source_id;
        let profile_name =
            hex(&self.cipher.chunk_id(format!("profile/{source}/{disk}").as_bytes()));

        // Profiles are only hints, so the guest does not wait long for them. If they are late,
        // missing or damaged, the model that predicts the next reads starts without any.
        let earlier = tokio::time::timeout(PROFILE_TIMEOUT, self.read_profiles(&profile_name));
        let earlier = earlier.await.ok().flatten().unwrap_or_default();
        let mut state = State::default();
        for profile in &earlier {
            state.model.add_profile(profile);
        }

        let disk = self.open_disk_without(id, disk, lost).await?;
        let namespace = self.clone();
        let shared = Shared { disk, namespace, profile_name, earlier, state: Mutex::new(state) };
        let reader = PrefetchingReader(Arc::new(shared));

        // The task has only a weak reference, so it ends after the reader has been dropped.
        spawn(save_periodically(Arc::downgrade(&reader.0)));
        Ok(reader)
    }

    /// The blocks that each earlier boot read, oldest boot first.
    async fn read_profiles(&self, name: &str) -> Option<Vec<Vec<u64>>> {
        let sealed = self.get_object(PROFILES, name, None).await.ok()?;
        let plain = self.cipher.open(name.as_bytes(), &sealed)?;

        let words_max = (EARLIER_BOOTS + 1) * (PROFILE_MAX + 1);
        let words = plain.as_chunks::<8>().0.iter().take(words_max);
        let blocks: Vec<u64> = words.map(|word| u64::from_le_bytes(*word)).collect();
        let boots = blocks.split(|block| *block == END_OF_BOOT).filter(|boot| !boot.is_empty());
        Some(boots.map(<[u64]>::to_vec).collect())
    }
}

async fn save_periodically(shared: Weak<Shared>) {
    loop {
        tokio::time::sleep(SAVE_INTERVAL).await;
        let Some(reader) = shared.upgrade().map(PrefetchingReader) else { return };
        if let Err(error) = reader.save_profile().await {
            tracing::debug!(%error, "cannot save the prefetch profile");
        }
    }
}

impl PrefetchingReader {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.state.lock()
    }

    /// Stores the order of the reads so far, if it has grown. This also happens every few seconds.
    pub async fn save_profile(&self) -> Result<()> {
        let Shared { namespace, profile_name, earlier, .. } = &*self.0;
        let profile = self.state().model.profile().to_vec();
        if profile.len() < PROFILE_MIN || profile.len() == self.state().saved_length {
            return Ok(());
        }

        let kept_boots = &earlier[earlier.len().saturating_sub(EARLIER_BOOTS)..];
        let mut plain = Vec::new();
        for boot in kept_boots.iter().chain([&profile]) {
            plain.extend(boot.iter().chain([&END_OF_BOOT]).flat_map(|block| block.to_le_bytes()));
        }

        let sealed = namespace.cipher.seal(profile_name.as_bytes(), &[&plain])?;
        namespace.put_object(PROFILES, profile_name, sealed.into()).await?;
        self.state().saved_length = profile.len();
        Ok(())
    }

    /// Whether a block may hold data and is neither cached nor being loaded.
    fn is_missing(&self, block: u64) -> bool {
        let disk = &self.0.disk;
        let is_cached = || {
            let cache = disk.0.cache.lock();
            cache.iter().any(|(number, _)| *number == block)
        };
        block < disk.0.size.div_ceil(BLOCK_SIZE)
            && disk.0.map.may_have_data(&(block * BLOCK_SIZE..(block + 1) * BLOCK_SIZE))
            && !is_cached()
    }

    /// Learns from a read, and queues its predictions ahead of earlier ones. If the read must fetch
    /// a block itself, returns a guard that holds prefetches back.
    fn observe(&self, range: &Range<u64>) -> Option<DemandFetch<'_>> {
        let blocks = range.start / BLOCK_SIZE..range.end.div_ceil(BLOCK_SIZE);
        let mut state = self.state();
        let must_fetch = blocks.clone().any(|block| self.is_missing(block));

        let is_wanted = |block: u64| !blocks.contains(&block) && self.is_missing(block);
        let predicted = state.model.observe(range.clone(), is_wanted);
        state.queue.retain(|block| !predicted.contains(block));
        for block in predicted.into_iter().rev() {
            state.queue.push_front(block);
        }
        state.queue.truncate(QUEUE_MAX);

        if !must_fetch {
            return None;
        }
        state.demand_fetches += 1;
        Some(DemandFetch(self))
    }

    fn start_prefetches(&self) {
        let mut state = self.state();
        while state.demand_fetches == 0
            && state.prefetches < FETCHES_MAX
            && let Some(block) = state.queue.pop_front()
        {
            if !self.is_missing(block) {
                continue;
            }

            state.prefetches += 1;
            let reader = self.clone();
            let (cell, _) = self.0.disk.cell(block);
            spawn(async move {
                // The read that needs the block tries again, and reports the error.
                let _ = reader.0.disk.load_block(block, &cell).await;
                reader.state().prefetches -= 1;
                reader.start_prefetches();
            });
        }
    }

    /// The numbers of running prefetches and of blocks in the cache.
    #[cfg(test)]
    pub(crate) fn activity(&self) -> (usize, usize) {
        let prefetches = self.state().prefetches;
        (prefetches, self.0.disk.0.cache.lock().len())
    }
}

#[async_trait]
impl BlockSource for PrefetchingReader {
    fn size(&self) -> u64 {
        self.0.disk.size()
    }

    async fn read_at(&self, offset: u64, length: usize) -> Result<Bytes> {
        let range = checked_range(offset, length as u64, self.size())?;
        let fetch = self.observe(&range);
        self.start_prefetches();

        let data = self.0.disk.read_cached(range).await;

        // The prefetches that this read held back can start now, even if it failed.
        drop(fetch);
        self.start_prefetches();
        data
    }

    async fn allocated(&self, range: Range<u64>) -> Result<Vec<Range<u64>>> {
        self.0.disk.allocated(range).await
    }
}
