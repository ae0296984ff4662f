//! The store as somebody sees it whom no line holds up: the newest that any member has had, and the way to the leader.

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

pub struct Overview {
    board: SimNetwork,
    newest: Mutex<Snapshot>,
}

impl Overview {
    pub fn of(board: SimNetwork) -> Self {
        Self { board, newest: Mutex::new(Snapshot::new(Arc::default())) }
    }

    /// Of those who think that they lead, the one that was elected last.
    pub fn leader(&self) -> Option<Arc<RaftStore>> {
        self.board.members().into_iter().filter(|it| leads(it)).max_by_key(|it| it.term())
    }

    /// Those who should be members, and those whom one of these takes for one still.
    pub fn members(&self) -> BTreeSet<u64> {
        let listed: Vec<u64> = self.listed().iter().map(|member| member.number).collect();
        let running = listed.iter().filter_map(|number| self.board.member(*number));
        let known = running.flat_map(|store| store.known_members()).map(|peer| peer.number);
        known.chain(listed.iter().copied()).collect()
    }

    pub fn listed(&self) -> Vec<MemberSpec> {
        object::list::<Member>(&self.snapshot(), None).into_iter().map(|it| it.spec).collect()
    }

    /// Each member runs, and knows those as members and voters who should be.
    pub fn has_members_wanted(&self) -> bool {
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
        numbers.iter().all(|number| self.board.member(*number).is_some_and(knows))
    }
}

/// Whether a member thinks so.
pub fn leads(store: &RaftStore) -> bool {
    *store.leader().borrow() == Some(store.number())
}

impl Store for Overview {
    fn snapshot(&self) -> Snapshot {
        let mut newest = self.newest.lock().unwrap();
        for at in self.board.members().iter().map(|store| store.snapshot()) {
            if at.revision() > newest.revision() {
                *newest = at;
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
