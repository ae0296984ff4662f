//! A view of the store that ignores network faults: it reads the newest state of any member and
//! commits on the leader.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use novacron_control::cluster::member::{Candidate, voters};
use novacron_model::Member;
use novacron_model::cluster::member::MemberSpec;
use novacron_raft::RaftStore;
use novacron_raft_sim::SimNetwork;
use novacron_store::{CommitError, Revision, Selection, Snapshot, Store, Txn, Watch, object};
use tokio::time::timeout;

const TIMEOUT: Duration = Duration::from_secs(2);

pub struct ClusterStore {
    network: SimNetwork,
    newest: Mutex<Snapshot>,
}

impl ClusterStore {
    pub fn of(network: SimNetwork) -> Self {
        Self { network, newest: Mutex::new(Snapshot::new(Arc::default())) }
    }

    /// The most recently elected of the members that believe they are the leader.
    pub fn leader(&self) -> Option<Arc<RaftStore>> {
        self.network.members().into_iter().filter(|it| leads(it)).max_by_key(|it| it.term())
    }

    /// The desired members, plus those still in a desired member's Raft membership.
    pub fn members(&self) -> BTreeSet<u64> {
        let listed: Vec<u64> = self.listed().iter().map(|member| member.number).collect();
        let running = listed.iter().filter_map(|number| self.network.member(*number));
        let known = running.flat_map(|store| store.known_members()).map(|peer| peer.number);
        known.chain(listed.iter().copied()).collect()
    }

    pub fn listed(&self) -> Vec<MemberSpec> {
        object::list::<Member>(&self.snapshot(), None).into_iter().map(|it| it.spec).collect()
    }

    /// Whether every member runs and has the desired members and voters.
    pub fn has_desired_members(&self) -> bool {
        let listed = self.listed();
        let numbers: BTreeSet<u64> = listed.iter().map(|member| member.number).collect();
        let candidate = |it: &MemberSpec| Candidate {
            number: it.number,
            role: it.role,
            zone: None,
            reachable: true,
        };
        let candidates: Vec<_> = listed.iter().map(candidate).collect();
        let knows = |store: Arc<RaftStore>| {
            let known: BTreeSet<u64> = store.known_members().iter().map(|it| it.number).collect();
            known == numbers && voters(&candidates, &store.known_voters()) == store.known_voters()
        };
        numbers.iter().all(|number| self.network.member(*number).is_some_and(knows))
    }
}

/// Whether a member believes it is the leader.
pub fn leads(store: &RaftStore) -> bool {
    *store.leader().borrow() == Some(store.number())
}

impl Store for ClusterStore {
    fn snapshot(&self) -> Snapshot {
        let mut newest = self.newest.lock().unwrap();
        for state in self.network.members().iter().map(|store| store.snapshot()) {
            if state.revision() > newest.revision() {
                *newest = state;
            }
        }
        newest.clone()
    }

    fn watch(&self, what: Selection, from: Revision) -> Watch {
        self.leader().unwrap().watch(what, from)
    }

    fn commit(&self, txn: Txn) -> BoxFuture<'_, Result<Revision, CommitError>> {
        async move {
            let leader = self.leader().ok_or(CommitError::NoLeader)?;
            let done = timeout(TIMEOUT, leader.commit_leading(txn)).await;
            done.map_err(|late| CommitError::Unknown(late.to_string()))?
                .ok_or(CommitError::NoLeader)?
        }
        .boxed()
    }
}
