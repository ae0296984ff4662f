//! Freeing the space of deleted backups in two phases: mark, then sweep in a later run.
//!
//! A mark is never withdrawn. If a marked pack holds a chunk that a backup needs, the chunk is
//! copied to a new pack. This keeps concurrent prunes safe without a lock. The order of the reads
//! in [`Namespace::prune`] matters; `docs/development/backup-format.md` explains it.

use std::collections::BTreeSet;
use std::time::{Duration, SystemTime};

use bytes::Bytes;

use crate::chunk::ChunkId;
use crate::fetch::{BATCH, Form, fetch};
use crate::index::{Entry, Index, PackState, list_names};
use crate::pack::{PackWriter, session_of};
use crate::repository::{BACKUPS, DAMAGED, LISTING_MARKER, MARKS, PACKS, SESSIONS};
use crate::session::{Session, age};
use crate::storage::TEMPORARY;
use crate::{Error, Namespace, Result, Transfer};

/// Repacking marks the old packs after every this many new ones, so it needs little free space.
const REPACK_STEP: usize = 4;

#[derive(Debug, Clone)]
pub struct PruneOptions {
    /// The minimum time from marking a pack to deleting it, so that readers of a deleted backup
    /// can finish. Zero is safe for all other operations. The default is one hour.
    pub grace: Duration,
    /// A writer that has not renewed its lease for this long is considered dead, and fails if it
    /// resumes. Leases are renewed every minute. The default is 30 minutes.
    pub lease_timeout: Duration,
    /// A pack is rewritten if less than this percentage of it is in use. The default is 60.
    pub repack_below_percent: u8,
    /// The ids of backups that are known to exist. Nothing is pruned unless all are listed.
    pub expected: BTreeSet<String>,
    /// Believe a listing without any backup, although nothing shows that it is complete.
    pub allow_empty: bool,
}

impl Default for PruneOptions {
    fn default() -> Self {
        Self {
            grace: Duration::from_hours(1),
            lease_timeout: Duration::from_mins(30),
            repack_below_percent: 60,
            expected: BTreeSet::new(),
            allow_empty: false,
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PruneReport {
    /// Marked by this run.
    pub marked_packs: u64,
    pub deleted_packs: u64,
    pub deleted_bytes: u64,
    /// Written to new packs.
    pub repacked_bytes: u64,
    /// The size of the marked packs that a later run will delete.
    pub pending_bytes: u64,
}

/// The chunks that backups refer to.
struct References {
    /// By position in the index. The first usable copy of a chunk is set, or else all its copies.
    used: Vec<bool>,
    /// Some chunk is in no readable pack.
    missing: bool,
}

#[derive(Clone, Copy, PartialEq)]
enum Action {
    Keep,
    /// No chunk is needed.
    Remove,
    /// Copy the needed chunks, then remove.
    Repack,
}

impl Namespace {
    /// Marks unused and sparse packs, and deletes those marked by an earlier run that no writer
    /// can still use. Freeing space therefore takes two runs, [`PruneOptions::grace`] apart.
    ///
    /// Fails without deleting any pack if a backup object is damaged or absent, because its chunks
    /// are then unknown. In a full repository, a run does as much as fits.
    pub async fn prune(&self, options: &PruneOptions) -> Result<PruneReport> {
        let session = Session::start(self).await?;
        let (now, seen) = session.survey(options.lease_timeout).await?;
        self.delete_temporary_files(now, options.lease_timeout).await?;
        let marks = self.list_objects(MARKS).await?.into_iter();
        let mut due: BTreeSet<String> = marks
            .filter(|mark| seen.contains(&mark.name) && age(mark.modified, now) >= options.grace)
            .map(|mark| mark.name)
            .collect();
        let index = Index::load(self, None).await?;
        let writers = list_names(self, SESSIONS).await?;
        let references = self.find_references(&index, options).await?;
        let mut actions = choose_actions(&index, &references, &writers, options);
        let selected = (0..actions.len()).filter(|pack| actions[*pack] != Action::Keep).collect();
        for pack in self.locked_packs(&index, selected, now).await? {
            actions[pack] = Action::Keep;
        }
        // A directory that was unmounted meanwhile lists no backups, and has no lease.
        session.check_lease().await?;

        // Unused packs go first, to make space for repacking in a full repository.
        let mut report = PruneReport::default();
        let mut packs: Vec<usize> = (0..actions.len()).collect();
        packs.retain(|pack| actions[*pack] == Action::Remove);
        self.remove_packs(&index, &packs, &due, &mut report).await?;
        let mut writer = PackWriter::new(self, &session, &Transfer::default());
        for step in plan_repack(&index, &references, &actions, REPACK_STEP * self.pack_size()) {
            match self.copy_chunks(&mut writer, &index, &step, &mut actions).await {
                // A later run continues in the space that this one frees.
                Err(Error::Full(_)) if report.deleted_bytes + report.pending_bytes > 0 => break,
                other => other?,
            }
            report.repacked_bytes = writer.stored_bytes;
            packs = step.iter().map(|at| index.entries[*at as usize].pack as usize).collect();
            packs.dedup();
            packs.retain(|pack| actions[*pack] == Action::Repack);
            self.remove_packs(&index, &packs, &due, &mut report).await?;
        }

        // A crash between deleting a pack and its mark leaves the mark behind.
        for pack in &index.packs {
            due.remove(&pack.name);
        }
        for name in &due {
            self.delete_markers(name).await?;
        }
        session.finish().await;
        Ok(report)
    }

    /// The ids of all backups, from a listing that is shown to be complete.
    async fn list_completely(
        &self,
        index: &Index,
        options: &PruneOptions,
    ) -> Result<BTreeSet<String>> {
        let ids: BTreeSet<String> = self.backup_ids().await?.into_iter().collect();
        let unlisted: Vec<String> = options.expected.difference(&ids).cloned().collect();
        if !unlisted.is_empty() {
            return Err(Error::Unlisted(unlisted));
        }
        if ids.is_empty() && !index.packs.is_empty() {
            let directory = self.path(BACKUPS, "");
            let objects = self.storage().list(directory.trim_end_matches('/')).await?;
            if objects.iter().all(|object| object.name != LISTING_MARKER) {
                if !options.allow_empty {
                    return Err(Error::EmptyListing);
                }
                self.storage().put_new(&self.path(BACKUPS, LISTING_MARKER), Bytes::new()).await?;
            }
        }
        Ok(ids)
    }

    async fn find_references(&self, index: &Index, options: &PruneOptions) -> Result<References> {
        let mut references = References { used: vec![false; index.entries.len()], missing: false };
        for id in self.list_completely(index, options).await? {
            let chunks = match self.chunks_of(&id).await {
                Err(Error::NotFound(_)) if options.expected.contains(&id) => {
                    Err(Error::Unlisted(vec![id]))
                }
                Err(Error::NotFound(_)) => continue,
                Err(Error::Damaged(_)) => Err(Error::DamagedManifest(id)),
                other => other,
            };
            for chunk in chunks? {
                let positions = index.positions(&chunk);
                if index.is_usable(&chunk) {
                    references.used[positions.start] = true;
                } else {
                    let mut copies = index.copies(&chunk).iter();
                    references.missing |=
                        copies.all(|copy| index.pack_of(copy).state == PackState::Damaged);
                    references.used[positions].fill(true);
                }
            }
        }
        Ok(references)
    }

    /// Copies the chunks at these positions of the index. Keeps the packs with a damaged chunk.
    async fn copy_chunks(
        &self,
        writer: &mut PackWriter,
        index: &Index,
        positions: &[u32],
        actions: &mut [Action],
    ) -> Result<()> {
        for batch in positions.chunks(4 * BATCH) {
            let ids: Vec<ChunkId> = batch.iter().map(|at| index.entries[*at as usize].id).collect();
            for (id, blob) in ids.iter().zip(fetch(self, index, &ids, Form::Encoded).await?) {
                if let Some(blob) = blob {
                    writer.add(id, &blob).await?;
                } else {
                    for copy in index.copies(id) {
                        actions[copy.pack as usize] = Action::Keep;
                    }
                }
            }
        }
        writer.flush().await
    }

    /// Deletes the `packs` that are `due`, and marks the others.
    async fn remove_packs(
        &self,
        index: &Index,
        packs: &[usize],
        due: &BTreeSet<String>,
        report: &mut PruneReport,
    ) -> Result<()> {
        for number in packs {
            let pack = &index.packs[*number];
            if due.contains(&pack.name) {
                match self.delete_object(PACKS, &pack.name).await {
                    // A backup has locked it during this run.
                    Err(Error::Locked(..)) => continue,
                    other => other?,
                }
                self.delete_markers(&pack.name).await?;
                report.deleted_packs += 1;
                report.deleted_bytes += pack.size;
                continue;
            }
            if !index.marks.contains(&pack.name) {
                self.put_object(MARKS, &pack.name, Bytes::new()).await?;
                report.marked_packs += 1;
            }
            report.pending_bytes += pack.size;
        }
        Ok(())
    }

    async fn delete_markers(&self, pack: &str) -> Result<()> {
        self.delete_object(DAMAGED, pack).await?;
        self.delete_object(MARKS, pack).await
    }

    async fn delete_temporary_files(&self, now: SystemTime, timeout: Duration) -> Result<()> {
        for object in self.list_all_objects().await? {
            if object.name.ends_with(TEMPORARY)
                && age(object.modified, now) >= timeout
                && let Some((directory, name)) = object.name.split_once('/')
            {
                self.delete_object(directory, name).await?;
            }
        }
        Ok(())
    }
}

fn choose_actions(
    index: &Index,
    references: &References,
    writers: &BTreeSet<String>,
    options: &PruneOptions,
) -> Vec<Action> {
    // Per pack: the bytes of the needed chunks, and of all chunks.
    let mut bytes = vec![(0u64, 0u64); index.packs.len()];
    for (entry, used) in index.entries.iter().zip(&references.used) {
        let (needed, total) = &mut bytes[entry.pack as usize];
        *total += u64::from(entry.length);
        *needed += if *used { u64::from(entry.length) } else { 0 };
    }
    let threshold = u64::from(options.repack_below_percent.min(100));
    let actions = index.packs.iter().zip(bytes).map(|(pack, (needed, total))| match pack.state {
        // It may hold the missing chunks, and the read error may be temporary.
        PackState::Unreadable if references.missing => Action::Keep,
        _ if writers.contains(session_of(&pack.name)) => Action::Keep,
        _ if needed == 0 => Action::Remove,
        PackState::Usable if needed * 100 >= total * threshold => Action::Keep,
        _ => Action::Repack,
    });
    actions.collect()
}

/// The index positions of the chunks to copy, in steps of whole packs and about `step_bytes`.
fn plan_repack(
    index: &Index,
    references: &References,
    actions: &[Action],
    step_bytes: usize,
) -> Vec<Vec<u32>> {
    let entry = |position: u32| -> &Entry { &index.entries[position as usize] };
    let mut positions: Vec<u32> = (0..index.entries.len() as u32)
        .filter(|at| references.used[*at as usize])
        .filter(|at| actions[entry(*at).pack as usize] == Action::Repack)
        .collect();
    positions.sort_unstable_by_key(|at| (entry(*at).pack, entry(*at).offset));
    let (mut steps, mut total) = (Vec::<Vec<u32>>::new(), 0);
    for pack in positions.chunk_by(|a, b| entry(*a).pack == entry(*b).pack) {
        let bytes: usize = pack.iter().map(|at| entry(*at).length as usize).sum();
        total += bytes;
        if let Some(step) = steps.last_mut().filter(|_| total <= step_bytes) {
            step.extend_from_slice(pack);
        } else {
            steps.push(pack.to_vec());
            total = bytes;
        }
    }
    steps
}
