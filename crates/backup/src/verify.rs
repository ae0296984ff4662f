//! Reading stored data back to find damage and the backups that it affects.

mod journal;

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::PathBuf;
use std::sync::Arc;

use futures::stream::BoxStream;
use futures::{StreamExt, stream};
use novacron_base::task::spawn_blocking;

use self::journal::Journal;
use crate::chunk::{ChunkId, Decoder};
use crate::dedup::Deduplicator;
use crate::error::readable;
use crate::fetch::{ChunkReader, flag_damaged, flag_missing_chunks};
use crate::index::{ChunkCopy, Index, PackScan, PackState};
use crate::key::Cipher;
use crate::map::{MapNode, visit_nodes};
use crate::pack::{PackRef, relative_path};
use crate::repository::{BACKUPS, PACKS};
use crate::transfer::Throttle;
use crate::{Error, Namespace, Result, Transfer};

const PARALLEL_PACKS: usize = 3;

#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct VerifyReport {
    pub checked_backups: u64,
    /// The size of the packs that were read.
    pub checked_bytes: u64,
    /// Paths in the namespace. A damaged pack may affect no backup, if its chunks are unused or
    /// have other copies; prune then removes it.
    pub damaged_objects: BTreeSet<String>,
    /// The ids of the backups that cannot be restored completely.
    pub affected_backups: BTreeSet<String>,
}

impl VerifyReport {
    pub fn is_clean(&self) -> bool {
        self.damaged_objects.is_empty() && self.affected_backups.is_empty()
    }
}

/// The damage in one pack.
enum Damage {
    /// The offsets of the damaged chunks.
    Chunks(BTreeSet<u32>),
    Everything,
}

struct Verifier<'a> {
    namespace: &'a Namespace,
    transfer: &'a Transfer,
    /// The packs that have been read, by name.
    checked: BTreeMap<Arc<str>, Option<Damage>>,
    journal: Journal,
    report: VerifyReport,
}

impl Namespace {
    /// Reads and verifies all data of one backup. Damage is flagged in the repository, so that
    /// later backups do not reuse that data, and the report names the other backups that it
    /// affects.
    pub async fn verify(&self, id: &str, transfer: &Transfer) -> Result<VerifyReport> {
        // The map nodes list the backup's chunks. `None` means that the backup object is damaged,
        // which `check_backup` reports below.
        let nodes = match self.nodes_of(id).await {
            Err(Error::Damaged(_)) => None,
            other => Some(other?),
        };

        // A chunk can have copies in several packs, the objects that store chunks. Its preferred
        // copy is the one that a restore reads first. If all of those are in intact packs, the
        // other copies need not be found.
        let mut verifier = Verifier::new(self, transfer);
        if let Some(nodes) = &nodes
            && verifier.check_preferred_copies(nodes).await?
        {
            return Ok(VerifyReport { checked_backups: 1, ..verifier.report });
        }

        // The other copies are found by a scan, which reads the table of every pack. Backups are
        // listed first, because one that is committed after the scan would seem to lack chunks.
        tracing::debug!(backup = id, "scanning all packs to verify a backup");
        let mut others = self.backup_ids().await?;
        others.retain(|other| other != id);

        // `check_packs` scans, and reads the packs with this backup's chunks. Without nodes, the
        // empty list selects no pack, whereas `None` would select all of them.
        let mut checker = verifier.check_packs(Some(&nodes.unwrap_or_default())).await?;
        verifier.check_backup(&mut checker, id).await?;

        // Backups share packs, so the damage may affect others. They are only compared with the
        // damage found so far, and therefore do not count in `checked_backups`.
        if !verifier.report.is_clean() {
            for other in &others {
                verifier.check_backup(&mut checker, other).await?;
            }
        }
        Ok(VerifyReport { checked_backups: 1, ..verifier.report })
    }

    /// Like [`Self::verify`], for every backup and pack. Each pack is read once.
    pub async fn scrub(&self, transfer: &Transfer) -> Result<VerifyReport> {
        self.resume_scrub(None, transfer).await
    }

    /// Like [`Self::scrub`], but skips the packs that an earlier call with the same `journal` file has
    /// found intact. The caller removes the file.
    pub async fn resume_scrub(
        &self,
        journal: Option<PathBuf>,
        transfer: &Transfer,
    ) -> Result<VerifyReport> {
        let mut verifier = Verifier::new(self, transfer);
        if let Some(path) = journal {
            let (journal, intact) = spawn_blocking(move || Journal::open(&path)).await?;
            verifier.journal = journal;
            tracing::debug!(intact_packs = intact.len(), "opened the journal of a scrub");
            verifier.checked.extend(intact.into_iter().map(|name| (name, None)));
        }

        // Backups are listed before packs, so all their packs are in the index.
        let ids = self.backup_ids().await?;
        let mut checker = verifier.check_packs(None).await?;
        for id in &ids {
            verifier.check_backup(&mut checker, id).await?;
        }
        Ok(verifier.report)
    }
}

impl<'a> Verifier<'a> {
    fn new(namespace: &'a Namespace, transfer: &'a Transfer) -> Self {
        Self {
            namespace,
            transfer,
            checked: BTreeMap::new(),
            journal: Journal::default(),
            report: VerifyReport::default(),
        }
    }

    /// Whether one usable copy of each chunk is in an intact pack. This needs no scan.
    async fn check_preferred_copies(&mut self, nodes: &[MapNode]) -> Result<bool> {
        let dedup = Deduplicator::open(self.namespace).await?;
        if !dedup.has_all(nodes.to_vec()).await? {
            return Ok(false);
        }

        let packs = dedup.take_reused_packs().into_iter().collect();
        let all_exist = self.read_packs(packs).await?;
        Ok(all_exist && self.report.is_clean())
    }

    /// Checks the packs that hold the chunks of `nodes`, or all. Follows chunks that prune moves.
    async fn check_packs(&mut self, nodes: Option<&[MapNode]>) -> Result<MapChecker> {
        loop {
            let scan = PackScan::read(self.namespace, None).await?;
            let checker = MapChecker::new(self.namespace, scan.index);
            let (used, has_missing) = checker.find_packs(nodes.unwrap_or_default()).await?;

            let mut packs = Vec::new();
            for (pack, state) in scan.packs {
                let is_wanted = nodes.is_none() || used.contains(&pack);
                // A chunk that is in no table may be in a pack whose table is unreadable.
                if state == PackState::Unreadable && (is_wanted || has_missing) {
                    self.report_damaged(&pack);
                } else if is_wanted && !self.checked.contains_key(&pack.name) {
                    packs.push(pack);
                }
            }

            if self.read_packs(packs).await? {
                return Ok(checker);
            }
        }
    }

    fn report_damaged(&mut self, pack: &PackRef) {
        let path = format!("{PACKS}/{}", relative_path(&pack.name));
        if self.report.damaged_objects.insert(path) {
            tracing::warn!(namespace = ?self.namespace, pack = %pack.name, "found a damaged pack");
        }
    }

    /// Reads these packs (objects that store chunks) in full. Adds the damaged ones to the report,
    /// and flags them in the repository so that later backups do not reuse them.
    ///
    /// Returns false if a pack has been deleted since it was listed. Prune may have moved its
    /// chunks, so the caller must locate them again.
    async fn read_packs(&mut self, packs: Vec<PackRef>) -> Result<bool> {
        self.transfer.progress.add_total(packs.iter().map(|pack| pack.size).sum());

        let namespace = self.namespace;
        let mut throttle = Throttle::background(self.transfer.bandwidth_limit);
        let mut results = stream::iter(packs)
            .map(|pack| async move { (read_pack(namespace, &pack.name).await, pack) })
            .buffer_unordered(PARALLEL_PACKS);

        let mut all_exist = true;
        while let Some((result, pack)) = results.next().await {
            self.transfer.progress.add_done(pack.size);
            let damage = match result {
                Err(Error::NotFound(_)) => {
                    all_exist = false;
                    continue;
                }
                Err(Error::Damaged(_)) => Some(Damage::Everything),
                // An intact pack yields `None`. A failure of the storage is no proof of damage.
                other => other?,
            };

            // The journal lists the packs that an interrupted scrub (a check of all packs) skips
            // when it resumes. Damaged ones are left out, so that it reports them again.
            if damage.is_some() {
                flag_damaged(namespace, &pack.name).await;
                self.report_damaged(&pack);
            } else {
                self.journal.add(&pack.name);
            }

            self.checked.insert(pack.name, damage);
            self.report.checked_bytes += pack.size;
            throttle.admit(pack.size).await;
        }
        Ok(all_exist)
    }

    /// Reports whether a backup can be restored, given the damage that has been found so far.
    async fn check_backup(&mut self, checker: &mut MapChecker, id: &str) -> Result<()> {
        let is_restorable = match self.namespace.nodes_of(id).await {
            Ok(nodes) => checker.has_all(nodes, |copy| self.is_intact(copy)).await?,
            Err(Error::NotFound(_)) => return Ok(()),
            Err(Error::Damaged(_)) => {
                self.report.damaged_objects.insert(format!("{BACKUPS}/{id}"));
                false
            }
            Err(error) => return Err(error),
        };

        self.report.checked_backups += 1;
        if !is_restorable {
            tracing::warn!(namespace = ?self.namespace, backup = id, "found a damaged backup");
            // The flag is for the whole namespace, so it is written once.
            if self.report.affected_backups.is_empty() {
                flag_missing_chunks(self.namespace).await;
            }
            self.report.affected_backups.insert(id.to_owned());
        }
        Ok(())
    }

    /// A copy in a pack that has not been read counts as intact.
    fn is_intact(&self, copy: &ChunkCopy) -> bool {
        match self.checked.get(&copy.pack.name) {
            Some(Some(Damage::Everything)) => false,
            Some(Some(Damage::Chunks(offsets))) => !offsets.contains(&copy.offset),
            _ => true,
        }
    }
}

/// Compares maps with the index of a scan. A node that backups share is checked once.
pub(crate) struct MapChecker {
    index: Arc<Index>,
    reader: ChunkReader,
    complete_nodes: HashSet<ChunkId>,
}

/// The copies of each chunk of a node; `None` if the node cannot be read.
type NodeCopies = Option<Vec<Vec<ChunkCopy>>>;

impl MapChecker {
    pub fn new(namespace: &Namespace, index: Arc<Index>) -> Self {
        let reader = ChunkReader::new(namespace, index.clone());
        Self { index, reader, complete_nodes: HashSet::new() }
    }

    /// Whether each chunk has an intact copy. `is_intact` must be the same in all calls.
    pub async fn has_all(
        &mut self,
        mut nodes: Vec<MapNode>,
        is_intact: impl Fn(&ChunkCopy) -> bool,
    ) -> Result<bool> {
        nodes.retain(|node| node.id().is_none_or(|id| !self.complete_nodes.contains(&id)));

        let mut located = self.locate(nodes.clone()).zip(stream::iter(nodes));
        while let Some((chunks, node)) = located.next().await {
            let Some(chunks) = chunks? else { return Ok(false) };
            if !chunks.iter().all(|copies| copies.iter().any(&is_intact)) {
                return Ok(false);
            }
            self.complete_nodes.extend(node.id());
        }
        Ok(true)
    }

    /// The packs with any copy of a chunk of these nodes, and whether some chunk is in no pack.
    async fn find_packs(&self, nodes: &[MapNode]) -> Result<(BTreeSet<PackRef>, bool)> {
        let mut packs = BTreeSet::new();
        let mut has_missing = false;

        let mut located = self.locate(nodes.to_vec()).zip(stream::iter(nodes));
        while let Some((chunks, node)) = located.next().await {
            let chunks = match chunks? {
                Some(chunks) => chunks,
                // The node is unreadable, so only the packs of its own chunk can be checked.
                None => self.index.locate(node.id().into_iter().collect()).await?,
            };
            has_missing |= chunks.iter().any(Vec::is_empty);
            packs.extend(chunks.into_iter().flatten().map(|copy| copy.pack));
        }
        Ok((packs, has_missing))
    }

    fn locate(&self, nodes: Vec<MapNode>) -> BoxStream<'static, Result<NodeCopies>> {
        let context = (self.reader.clone(), self.index.clone());
        visit_nodes(nodes, context, |(reader, index), node| async move {
            let Some(ids) = readable(node.chunk_ids(&reader).await)? else { return Ok(None) };
            index.locate(ids).await.map(Some)
        })
    }
}

async fn read_pack(namespace: &Namespace, name: &str) -> Result<Option<Damage>> {
    let data = namespace.get_object(PACKS, name, None).await?;
    let pack = PackRef { name: name.into(), size: data.len() as u64 };
    let cipher = namespace.cipher.clone();
    spawn_blocking(move || find_damage(&cipher, &pack, &data)).await?
}

fn find_damage(cipher: &Cipher, pack: &PackRef, data: &[u8]) -> Result<Option<Damage>> {
    let rows =
        pack.table_offset().and_then(|offset| pack.decode_table(cipher, &data[offset as usize..]));
    let Some(rows) = rows else { return Ok(Some(Damage::Everything)) };

    let mut decoder = Decoder::new(cipher)?;
    let mut offsets = BTreeSet::new();
    for row in rows {
        // `decode_table` has checked that the rows are within the pack.
        let blob = &data[row.offset as usize..][..row.length as usize];
        if !decoder.is_intact(&row.id, blob) {
            offsets.insert(row.offset);
        }
    }
    Ok(if offsets.is_empty() { None } else { Some(Damage::Chunks(offsets)) })
}
