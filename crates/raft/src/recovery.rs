//! Recovery from a permanent loss of quorum: reads one surviving member's store and creates a new
//! store in which that member is the only voter.
//!
//! ```text
//!  snapshot | log, to its last entry ─▶ state ─▶ snapshot of a new store, far ahead of the old one
//! ```
//!
//! Entries that the lost members may never have seen are applied too: the lost leader may have
//! acknowledged them to a writer, and no member is left to confirm it. The new store's terms, log
//! indexes and revisions start beyond those of any former member, so a returning member is behind
//! and receives the whole state.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;

use novacron_store::{Snapshot, State, Txn};
use openraft::{BasicNode, CommittedLeaderId, EntryPayload};

use crate::disk::{Disk, RealDisk};
use crate::log::{self, META, Meta};
use crate::snapshot::{self, Loaded, SNAPSHOT};
use crate::types::{LogId, Membership, SnapshotMeta, Vote};
use crate::{OpenError, Options};

/// The jump in terms and log indexes: more than any member can reach between the loss and the
/// recovery.
const TERM_JUMP: u64 = 1_000_000;
const INDEX_JUMP: u64 = 1_000_000_000;

/// The content of a surviving member's store, read while no process has it open.
pub struct Survivor {
    state: State,
    last: LogId,
    term: u64,
    voters: BTreeSet<u64>,
    addresses: BTreeMap<u64, BasicNode>,
}

impl Survivor {
    pub fn read(dir: &Path) -> Result<Self, OpenError> {
        let disk = RealDisk::open(dir)?;
        let read = Self::read_from_disk(&disk);
        disk.unlock();
        read
    }

    /// Reads the store of a member that has survived a permanent loss of quorum: loads its
    /// snapshot, and replays the whole log after it.
    ///
    /// Opening the log also repairs it, as a normal start does: it erases a torn write and finishes
    /// an interrupted purge. `disk` holds the directory's lock, so no daemon has the store open.
    fn read_from_disk(disk: &RealDisk) -> Result<Self, OpenError> {
        // Check first, or `recover` would create an empty store.
        if Meta::read(disk)?.is_none() {
            return Err(OpenError::Missing { file: disk.path(META) });
        }

        let recovered = log::recover(disk, &Options::default(), snapshot::exists(disk))?;
        let loaded = snapshot::read(disk, SNAPSHOT)?;
        let (mut state, mut last, mut members) = match loaded {
            None => (State::default(), None, Membership::default()),
            Some(Loaded { meta, state, .. }) => (state, meta.last_log_id, meta.last_membership),
        };

        // Replay to the end of the log, beyond the commit index that this member knows: the lost
        // leader may have committed those entries and acknowledged them to a writer.
        let first_index = last.map_or(0, |last| last.index + 1);
        // A log that has just been opened has no cached entries, so `on_disk` lists them all.
        let locations = recovered.index.find(first_index, u64::MAX).on_disk;
        let entries = log::read_entries(disk, &locations);
        for entry in entries.map_err(|error| OpenError::io(disk.path(""), error))? {
            last = Some(entry.log_id);
            match entry.payload {
                EntryPayload::Blank => {}
                EntryPayload::Membership(new) => members = Membership::new(last, new),
                EntryPayload::Normal(batch) => {
                    for proposal in &*batch.txns {
                        // A transaction that was rejected originally is rejected again.
                        let _ = state.apply(&proposal.txn);
                    }
                }
            }
        }

        // A store with neither a snapshot nor an entry has nothing to recover from.
        let last = last.ok_or(OpenError::Missing { file: disk.path(META) })?;
        let voted_term = recovered.meta.vote.map_or(0, |vote| vote.leader_id().term);
        let members = members.membership();
        Ok(Self {
            state,
            last,
            term: voted_term.max(last.leader_id.term),
            voters: members.voter_ids().collect(),
            addresses: members.nodes().map(|(number, node)| (*number, node.clone())).collect(),
        })
    }

    pub fn snapshot(&self) -> Snapshot {
        Snapshot::new(Arc::new(self.state.clone()))
    }

    /// The member numbers of the former voters.
    pub fn voters(&self) -> &BTreeSet<u64> {
        &self.voters
    }

    /// Recovers from a permanent loss of quorum: creates a store with this surviving member's
    /// state, whose only voter is `options.node`. The transaction `first`, which records the
    /// recovery, is applied to the state before it is written.
    ///
    /// `dir` must hold no store. An error can leave a partial one, so use a staging directory.
    pub fn create_store(self, dir: &Path, options: &Options, first: &Txn) -> Result<(), OpenError> {
        // The lost members may have issued later revisions. The jump skips those, so that a client
        // that holds one is not treated as up to date.
        let revision = self.state.revision() + crate::backup::REVISION_JUMP;
        let mut state = State::load(revision, self.state.dump());
        state.apply(first).map_err(|error| OpenError::Raft(error.to_string()))?;

        // The term and the log index also jump beyond any that the lost members can have reached.
        // If one of them returns, its log is then older, and a snapshot replaces its state.
        let node = options.node;
        let term = self.term + TERM_JUMP;
        let last = LogId::new(CommittedLeaderId::new(term, node), self.last.index + INDEX_JUMP);

        let own_address = self.addresses.get(&node).cloned().unwrap_or_default();
        let nodes = BTreeMap::from([(node, own_address)]);
        let members = openraft::Membership::new(vec![BTreeSet::from([node])], nodes);
        let meta = SnapshotMeta {
            last_log_id: Some(last),
            last_membership: Membership::new(Some(last), members),
            snapshot_id: last.to_string(),
        };

        let disk = RealDisk::open(dir)?;
        let failed = |error| OpenError::io(disk.path(""), error);
        // The new store is a snapshot at `last`, and an empty log that continues from there.
        snapshot::write(&disk, &meta, &state).map_err(failed)?;
        let vote = Vote::new_committed(term, node);
        log::continue_from(&disk, options, vote, last).map_err(failed)?;
        disk.unlock();
        Ok(())
    }
}
