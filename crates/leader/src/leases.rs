//! Leases, from both ends. This node asks whoever leads for a further one; while it leads itself, it
//! answers, and says of the others whether they are there.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use novacron_agent::Clock;
use novacron_agent::lease::Answer;
use novacron_control::health::{self, Roster, Verdict};
use novacron_model::Name;
use novacron_raft::{Peer, RaftStore};
use novacron_store::{CommitError, Revision, Store};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// How often the leader looks who has fallen silent.
const LOOK: Duration = Duration::from_millis(250);

/// What a member is told that asks for a further lease.
#[derive(Debug, Serialize, Deserialize)]
pub struct Told {
    /// The number under which it has its rights; absent: it gets no lease, or not here.
    pub granted: Option<u64>,
    /// Who leads, as far as this member knows.
    #[serde(default)]
    pub leader: Option<u64>,
}

/// The wall clock, and the one by which leases are counted.
pub trait Clocks: Clock {
    /// Time that never jumps, from any moment on.
    fn steady(&self) -> Duration;
}

/// One member's part in leases.
pub struct Leases {
    /// Its node.
    own: Name,
    pub(crate) clocks: Arc<dyn Clocks>,
    /// What it knows of the others' leases; nothing while it does not lead.
    roster: Mutex<Option<Roster>>,
}

impl Leases {
    pub fn new(own: Name, clocks: Arc<dyn Clocks>) -> Arc<Self> {
        Arc::new(Self { own, clocks, roster: Mutex::default() })
    }

    /// Asks for a further lease of this node. Where another member leads, `ask` brings its [`Leases::answer`].
    pub async fn renew<F: Future<Output = Option<Told>>>(
        &self,
        store: &RaftStore,
        ask: impl FnOnce(Peer) -> F,
    ) -> Answer {
        let members = store.known_members();
        if members.len() <= 1 {
            return Answer::Alone;
        }
        let mut leader = store.leader();
        let Some(number) = *leader.borrow_and_update() else { return Answer::Refused };
        let asked = async {
            if number == store.number() {
                return Some(self.answer(store, self.own.as_str()).await);
            }
            ask(members.into_iter().find(|peer| peer.number == number)?).await
        };
        let told = tokio::select! {
            told = asked => told,
            // The former one may never answer.
            _ = leader.changed() => None,
        };
        told.and_then(|told| told.granted).map_or(Answer::Refused, Answer::Granted)
    }

    fn lock(&self) -> MutexGuard<'_, Option<Roster>> {
        self.roster.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Answers as the leader. Who was deposed finds out before it says anything.
    pub async fn answer(&self, store: &RaftStore, node: &str) -> Told {
        let leader = *store.leader().borrow();
        let nothing = Told { granted: None, leader };
        let begun = self.lock().is_some();
        if !begun || !store.confirm_leading().await {
            return nothing;
        }
        // What is stored is read under the lock: nobody is called lost in between.
        let mut roster = self.lock();
        let Some(roster) = roster.as_mut() else { return nothing };
        Told { granted: roster.ask(&store.snapshot(), node, self.clocks.steady()), leader }
    }

    fn judge(&self, store: &RaftStore) -> Vec<Verdict> {
        let mut roster = self.lock();
        let Some(roster) = roster.as_mut() else { return Vec::new() };
        roster.judge(&store.snapshot(), self.own.as_str(), self.clocks.steady(), self.clocks.now())
    }

    /// Whether what this node knows is still of the newest tenure.
    fn is_current(&self, store: &RaftStore) -> bool {
        let roster = self.lock();
        roster.as_ref().is_some_and(|it| health::is_current(&store.snapshot(), it.tenure()))
    }
}

/// Says who is there, for as long as this node leads.
pub async fn watch_nodes(leases: Arc<Leases>, store: Arc<RaftStore>, term: CancellationToken) {
    term.run_until_cancelled(keep_looking(&leases, &store)).await;
    *leases.lock() = None;
}

async fn keep_looking(leases: &Leases, store: &RaftStore) {
    loop {
        if leases.is_current(store) {
            look(leases, store).await;
        } else {
            let begun = begin(leases, store).await;
            *leases.lock() = begun.map(|tenure| Roster::new(tenure, leases.clocks.steady()));
        }
        tokio::time::sleep(LOOK).await;
    }
}

async fn look(leases: &Leases, store: &RaftStore) {
    let verdicts = leases.judge(store);
    let commits = verdicts.iter().map(|verdict| store.commit_leading(verdict.txn.clone()));
    for (verdict, outcome) in verdicts.iter().zip(join_all(commits).await) {
        match outcome {
            Some(Ok(_)) => {
                if let Some(roster) = leases.lock().as_mut() {
                    roster.stored(verdict);
                }
            }
            // Decided anew.
            None | Some(Err(CommitError::Precondition { .. })) => {}
            Some(Err(error)) => warn!(%error, node = verdict.node, "a verdict was not stored"),
        }
    }
}

async fn begin(leases: &Leases, store: &RaftStore) -> Option<Revision> {
    let txn = health::begin(leases.own.as_str(), leases.clocks.now());
    let txn = txn.inspect_err(|error| warn!(%error, "no tenure begins")).ok()?;
    let begun = store.commit_leading(txn).await?;
    begun.inspect_err(|error| warn!(%error, "no tenure begins")).ok()
}
