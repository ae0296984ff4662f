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
    node_name: Name,
    pub(crate) clocks: Arc<dyn Clocks>,
    /// The lease state of all nodes; `None` unless this member is the leader.
    table: Mutex<Option<LeaseTable>>,
}

impl Leases {
    pub fn new(node_name: Name, clocks: Arc<dyn Clocks>) -> Arc<Self> {
        Arc::new(Self { node_name, clocks, table: Mutex::default() })
    }

    /// The wall clock of this member.
    pub fn clock(&self) -> Arc<dyn Clock> {
        self.clocks.clone()
    }

    /// The wall clock and the monotonic clock of this member.
    pub fn clocks(&self) -> Arc<dyn Clocks> {
        self.clocks.clone()
    }

    /// Renews this node's lease. If another member is the leader, `call_leader` calls
    /// [`Leases::handle_renewal`] on that member.
    pub async fn renew<F: Future<Output = Option<LeaseResponse>>>(
        &self,
        store: &RaftStore,
        call_leader: impl FnOnce(Peer) -> F,
    ) -> RenewResponse {
        let members = store.known_members();
        if members.len() <= 1 {
            return RenewResponse::Alone;
        }
        let mut leader = store.leader();
        let Some(number) = *leader.borrow_and_update() else { return RenewResponse::Refused };
        let request = async {
            if number == store.number() {
                return Some(self.handle_renewal(store, self.node_name.as_str()).await);
            }
            call_leader(members.into_iter().find(|peer| peer.number == number)?).await
        };
        let response = tokio::select! {
            response = request => response,
            // The previous leader may never respond.
            _ = leader.changed() => None,
        };
        response
            .and_then(|response| response.granted)
            .map_or(RenewResponse::Refused, RenewResponse::Granted)
    }

    fn lock(&self) -> MutexGuard<'_, Option<LeaseTable>> {
        self.table.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Handles a renewal request as the leader. Confirms leadership with a quorum first, so a
    /// deposed leader grants nothing.
    pub async fn handle_renewal(&self, store: &RaftStore, node: &str) -> LeaseResponse {
        let leader = *store.leader().borrow();
        let denied = LeaseResponse { granted: None, leader };
        let started = self.lock().is_some();
        if !started || !store.confirm_leading().await {
            return denied;
        }
        // Read the store under the lock, so that the node cannot be declared lost in between.
        let mut table = self.lock();
        let Some(table) = table.as_mut() else { return denied };
        LeaseResponse {
            granted: table.renew_lease(&store.snapshot(), node, self.clocks.monotonic()),
            leader,
        }
    }

    fn health_changes(&self, store: &RaftStore) -> Vec<HealthChange> {
        let mut table = self.lock();
        let Some(table) = table.as_mut() else { return Vec::new() };
        table.evaluate_health(
            &store.snapshot(),
            self.node_name.as_str(),
            self.clocks.monotonic(),
            self.clocks.now(),
        )
    }

    /// Whether the in-memory lease state belongs to the latest leader tenure.
    fn is_current(&self, store: &RaftStore) -> bool {
        let table = self.lock();
        table.as_ref().is_some_and(|it| health::is_current(&store.snapshot(), it.tenure()))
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
            let started = start_tenure(leases, store).await;
            *leases.lock() =
                started.map(|tenure| LeaseTable::new(tenure, leases.clocks.monotonic()));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

async fn check_leases(leases: &Leases, store: &RaftStore) {
    let changes = leases.health_changes(store);
    let commits = changes.iter().map(|change| store.commit_leading(change.txn.clone()));
    for (change, outcome) in changes.iter().zip(join_all(commits).await) {
        match outcome {
            Some(Ok(_)) => {
                if let Some(table) = leases.lock().as_mut() {
                    table.mark_committed(change);
                }
            }
            // The next check decides again.
            None | Some(Err(CommitError::Precondition { .. })) => {}
            Some(Err(error)) => {
                warn!(%error, node = change.node, "cannot store a node's health state");
            }
        }
    }
}

async fn start_tenure(leases: &Leases, store: &RaftStore) -> Option<Revision> {
    let txn = health::start_tenure(leases.node_name.as_str(), leases.clocks.now());
    let txn = txn
        .inspect_err(|error| warn!(%error, "cannot record the start of the leader's tenure"))
        .ok()?;
    let started = store.commit_leading(txn).await?;
    started
        .inspect_err(|error| warn!(%error, "cannot record the start of the leader's tenure"))
        .ok()
}
