//! Both sides of the node lease protocol. Every node renews its lease with the leader. The leader
//! grants renewals and records the health of the other nodes.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use novacron_agent::Clock;
use novacron_agent::cluster::lease::RenewResponse;
use novacron_control::cluster::health::{self, HealthChange, LeaseTable};
use novacron_model::Name;
use novacron_raft::{Peer, RaftStore};
use novacron_store::{CommitError, Revision, Store};
use serde::{Deserialize, Serialize};
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// How often the leader checks for nodes that have stopped renewing.
const POLL_INTERVAL: Duration = Duration::from_millis(250);

/// The response to a lease renewal request.
#[derive(Debug, Serialize, Deserialize)]
pub struct LeaseResponse {
    /// The number that the lease is granted under (the node's loss count). `None` if the renewal is
    /// denied or this member cannot grant it.
    pub granted: Option<u64>,
    /// The current leader, as far as the responding member knows.
    #[serde(default)]
    pub leader: Option<u64>,
}

/// The wall clock, plus the monotonic clock that leases are measured with.
pub trait Clocks: Clock {
    /// Monotonic time since an arbitrary origin.
    fn monotonic(&self) -> Duration;
}

/// One member's side of the lease protocol.
pub struct Leases {
    /// The name of this node.
    own: Name,
    pub(crate) clocks: Arc<dyn Clocks>,
    /// The lease state of all nodes; `None` unless this member is the leader.
    roster: Mutex<Option<LeaseTable>>,
}

impl Leases {
    pub fn new(own: Name, clocks: Arc<dyn Clocks>) -> Arc<Self> {
        Arc::new(Self { own, clocks, roster: Mutex::default() })
    }

    /// Renews this node's lease. If another member is the leader, `ask` calls [`Leases::answer`] on
    /// that member.
    pub async fn renew<F: Future<Output = Option<LeaseResponse>>>(
        &self,
        store: &RaftStore,
        ask: impl FnOnce(Peer) -> F,
    ) -> RenewResponse {
        let members = store.known_members();
        if members.len() <= 1 {
            return RenewResponse::Alone;
        }
        let mut leader = store.leader();
        let Some(number) = *leader.borrow_and_update() else { return RenewResponse::Refused };
        let asked = async {
            if number == store.number() {
                return Some(self.answer(store, self.own.as_str()).await);
            }
            ask(members.into_iter().find(|peer| peer.number == number)?).await
        };
        let told = tokio::select! {
            told = asked => told,
            // The previous leader may never respond.
            _ = leader.changed() => None,
        };
        told.and_then(|told| told.granted).map_or(RenewResponse::Refused, RenewResponse::Granted)
    }

    fn lock(&self) -> MutexGuard<'_, Option<LeaseTable>> {
        self.roster.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Handles a renewal request as the leader. Confirms leadership with a quorum first, so a
    /// deposed leader grants nothing.
    pub async fn answer(&self, store: &RaftStore, node: &str) -> LeaseResponse {
        let leader = *store.leader().borrow();
        let nothing = LeaseResponse { granted: None, leader };
        let begun = self.lock().is_some();
        if !begun || !store.confirm_leading().await {
            return nothing;
        }
        // Read the store under the lock, so that the node cannot be declared lost in between.
        let mut roster = self.lock();
        let Some(roster) = roster.as_mut() else { return nothing };
        LeaseResponse {
            granted: roster.ask(&store.snapshot(), node, self.clocks.monotonic()),
            leader,
        }
    }

    fn judge(&self, store: &RaftStore) -> Vec<HealthChange> {
        let mut roster = self.lock();
        let Some(roster) = roster.as_mut() else { return Vec::new() };
        roster.judge(
            &store.snapshot(),
            self.own.as_str(),
            self.clocks.monotonic(),
            self.clocks.now(),
        )
    }

    /// Whether the in-memory lease state belongs to the latest leader tenure.
    fn is_current(&self, store: &RaftStore) -> bool {
        let roster = self.lock();
        roster.as_ref().is_some_and(|it| health::is_current(&store.snapshot(), it.tenure()))
    }
}

/// Records the health of all nodes for as long as this node is the leader.
pub async fn watch_nodes(leases: Arc<Leases>, store: Arc<RaftStore>, term: CancellationToken) {
    term.run_until_cancelled(monitor_leases(&leases, &store)).await;
    *leases.lock() = None;
}

async fn monitor_leases(leases: &Leases, store: &RaftStore) {
    loop {
        if leases.is_current(store) {
            check_leases(leases, store).await;
        } else {
            let begun = begin(leases, store).await;
            *leases.lock() = begun.map(|tenure| LeaseTable::new(tenure, leases.clocks.monotonic()));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn check_leases(leases: &Leases, store: &RaftStore) {
    let verdicts = leases.judge(store);
    let commits = verdicts.iter().map(|verdict| store.commit_leading(verdict.txn.clone()));
    for (verdict, outcome) in verdicts.iter().zip(join_all(commits).await) {
        match outcome {
            Some(Ok(_)) => {
                if let Some(roster) = leases.lock().as_mut() {
                    roster.stored(verdict);
                }
            }
            // The next check decides again.
            None | Some(Err(CommitError::Precondition { .. })) => {}
            Some(Err(error)) => {
                warn!(%error, node = verdict.node, "cannot store a node's health state");
            }
        }
    }
}

async fn begin(leases: &Leases, store: &RaftStore) -> Option<Revision> {
    let txn = health::begin(leases.own.as_str(), leases.clocks.now());
    let txn = txn
        .inspect_err(|error| warn!(%error, "cannot record the start of the leader's tenure"))
        .ok()?;
    let begun = store.commit_leading(txn).await?;
    begun.inspect_err(|error| warn!(%error, "cannot record the start of the leader's tenure")).ok()
}
