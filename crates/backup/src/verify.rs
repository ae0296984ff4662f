//! Reading stored data back to find damage and the backups that it affects.

use std::collections::{BTreeMap, BTreeSet};

use futures::{StreamExt, stream};

use crate::chunk::{ChunkId, Decoder};
use crate::fetch::flag_damaged;
use crate::index::{Index, PackState};
use crate::key::Cipher;
use crate::pack::{decode_table, table_offset};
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
    checked: BTreeMap<String, Option<Damage>>,
    report: VerifyReport,
}

impl Namespace {
    /// Reads all data of one backup. If it finds damage, it also names the other backups that
    /// this damage affects. Later backups do not use the damaged packs.
    pub async fn verify(&self, id: &str, transfer: &Transfer) -> Result<VerifyReport> {
        let chunks = match self.chunks_of(id).await {
            Err(Error::Damaged(_)) => Vec::new(),
            other => other?,
        };
        let mut all = self.backup_ids().await?;
        let mut verifier = Verifier::new(self, transfer);
        let index = verifier.check_packs(Some(&chunks)).await?;
        verifier.check_backup(&index, id).await?;
        if !verifier.report.is_clean() {
            all.retain(|other| other != id);
            for other in &all {
                verifier.check_backup(&index, other).await?;
            }
        }
        Ok(VerifyReport { checked_backups: 1, ..verifier.report })
    }

    /// Like [`Self::verify`], for every backup and pack. Each pack is read once.
    pub async fn scrub(&self, transfer: &Transfer) -> Result<VerifyReport> {
        // Backups are listed before packs, so all their packs are in the index.
        let ids = self.backup_ids().await?;
        let mut verifier = Verifier::new(self, transfer);
        let index = verifier.check_packs(None).await?;
        for id in &ids {
            verifier.check_backup(&index, id).await?;
        }
        Ok(verifier.report)
    }
}

impl<'a> Verifier<'a> {
    fn new(namespace: &'a Namespace, transfer: &'a Transfer) -> Self {
        Self { namespace, transfer, checked: BTreeMap::new(), report: VerifyReport::default() }
    }

    /// Checks the packs that hold `chunks`, or all packs. Follows chunks that prune moves.
    async fn check_packs(&mut self, chunks: Option<&[ChunkId]>) -> Result<Index> {
        loop {
            let index = Index::load(self.namespace, None).await?;
            let mut wanted = vec![chunks.is_none(); index.packs.len()];
            let mut missing = false;
            for id in chunks.unwrap_or_default() {
                let copies = index.copies(id);
                missing |= copies.is_empty();
                for entry in copies {
                    wanted[entry.pack as usize] = true;
                }
            }
            let mut packs = Vec::new();
            for (pack, wanted) in index.packs.iter().zip(wanted) {
                if pack.state == PackState::Unreadable {
                    if wanted || missing {
                        self.report.damaged_objects.insert(format!("{PACKS}/{}", pack.name));
                    }
                } else if wanted && !self.checked.contains_key(&pack.name) {
                    packs.push((pack.name.clone(), pack.size));
                    self.transfer.progress.add_total(pack.size);
                }
            }
            if self.read_packs(packs).await? {
                return Ok(index);
            }
        }
    }

    /// Returns false if a pack has been deleted since it was listed.
    async fn read_packs(&mut self, packs: Vec<(String, u64)>) -> Result<bool> {
        let namespace = self.namespace;
        let mut throttle = Throttle::new(self.transfer.bandwidth_limit);
        let mut results = stream::iter(packs)
            .map(|(name, size)| async move { (read_pack(namespace, &name).await, name, size) })
            .buffer_unordered(PARALLEL_PACKS);
        let mut complete = true;
        while let Some((result, name, size)) = results.next().await {
            self.transfer.progress.add_done(size);
            let damage = match result {
                Err(Error::NotFound(_)) => {
                    complete = false;
                    continue;
                }
                Err(Error::Damaged(_)) => Some(Damage::Everything),
                other => other?,
            };
            if damage.is_some() {
                flag_damaged(namespace, &name).await;
                self.report.damaged_objects.insert(format!("{PACKS}/{name}"));
            }
            self.checked.insert(name, damage);
            self.report.checked_bytes += size;
            throttle.admit(size).await;
        }
        Ok(complete)
    }

    async fn check_backup(&mut self, index: &Index, id: &str) -> Result<()> {
        let restorable = match self.namespace.chunks_of(id).await {
            Ok(chunks) => chunks.iter().all(|chunk| self.has_intact_copy(index, chunk)),
            Err(Error::NotFound(_)) => return Ok(()),
            Err(Error::Damaged(_)) => {
                self.report.damaged_objects.insert(format!("{BACKUPS}/{id}"));
                false
            }
            Err(error) => return Err(error),
        };
        self.report.checked_backups += 1;
        if !restorable {
            self.report.affected_backups.insert(id.to_owned());
        }
        Ok(())
    }

    fn has_intact_copy(&self, index: &Index, id: &ChunkId) -> bool {
        index.copies(id).iter().any(|entry| match self.checked.get(&index.pack_of(entry).name) {
            Some(Some(Damage::Everything)) => false,
            Some(Some(Damage::Chunks(offsets))) => !offsets.contains(&entry.offset),
            _ => true,
        })
    }
}

async fn read_pack(namespace: &Namespace, name: &str) -> Result<Option<Damage>> {
    let data = namespace.get_object(PACKS, name, None).await?;
    let (cipher, name) = (namespace.cipher.clone(), name.to_owned());
    tokio::task::spawn_blocking(move || find_damage(&cipher, &name, &data)).await?
}

fn find_damage(cipher: &Cipher, name: &str, data: &[u8]) -> Result<Option<Damage>> {
    let rows = table_offset(name, data.len() as u64)
        .and_then(|offset| decode_table(cipher, name, offset, &data[offset as usize..]));
    let Some(rows) = rows else { return Ok(Some(Damage::Everything)) };
    let mut decoder = Decoder::new(cipher)?;
    let damaged = rows.iter().filter(|row| {
        !decoder.is_intact(&row.id, &data[row.offset as usize..][..row.length as usize])
    });
    let offsets: BTreeSet<u32> = damaged.map(|row| row.offset).collect();
    Ok((!offsets.is_empty()).then_some(Damage::Chunks(offsets)))
}
