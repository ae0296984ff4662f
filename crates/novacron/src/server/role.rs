//! The steps of start-up and shutdown that differ between a replica and a worker.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result, bail};
use novacron_base::task::spawn;
use novacron_cluster::{
    AgentDeps, Member, Membership, PeerDirectory, PeerServices, Worker, clock, identity,
    planned_restart,
};
use novacron_control::cluster::member::was_assigned;
use novacron_model::{Error, Name};
use novacron_raft::RaftStore;
use novacron_store::{CommitError, RemoteStore, Store};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use uuid::Uuid;

use super::{Args, Node};
use crate::config::Config;
use crate::data_dir::DataDir;
use crate::state;

/// Delay between attempts to reach a leader.
const LEADER_RETRY_DELAY: Duration = Duration::from_millis(200);
/// How long a worker waits for a voter before it logs a warning.
const SYNC_WARNING_DELAY: Duration = Duration::from_secs(3);

/// How this node takes part in its cluster, and its store.
pub enum Role {
    /// A voter, learner or witness, which holds the whole state.
    Replica { member: Arc<Member>, store: Arc<RaftStore> },
    /// A worker, which holds the part of the state that a replica streams to it.
    Worker { worker: Arc<Worker>, store: Arc<RemoteStore> },
}

/// The result of [`Role::sync`].
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SyncOutcome {
    Synced,
    /// The cluster knows this node by a name other than its host name. That name is now stored,
    /// and the daemon must restart to use it.
    NameRecovered,
}

impl Role {
    /// Opens the store for the role in the data directory, after joining if `--join` was given.
    pub async fn open(args: &Args, config: &Config, data: &DataDir) -> Result<Self> {
        let cluster = config.cluster_config();
        novacron_cluster::finish_join(data.path())?;
        if let Some(invitation) = &args.join {
            novacron_cluster::join(&cluster, data.path(), invitation).await?;
        }

        let membership = Membership::load(&cluster, data.path())?;
        if !membership.worker {
            let member = || Ok(Member::new(&cluster, data.path(), membership)?);
            let (store, member) = state::open_store(config, data, member).await?;
            member.serve_from(store.clone());
            return Ok(Self::Replica { member, store });
        }

        if args.sim.is_some() {
            bail!("--sim cannot be used: this node is a worker of an existing cluster");
        }
        let path = data.path().to_owned();
        let guests = Box::new(move || guest_uids(&path));
        let worker = Worker::open(&cluster, data.path(), &membership, guests)?;
        worker.listen().await?;

        let store = RemoteStore::new(worker.link.clone());
        worker.peers.set_store(store.clone());
        Ok(Self::Worker { worker, store })
    }

    /// Waits until the store is up to date and this node is a registered member. With
    /// `force_listen`, a replica opens its cluster port even if it has no peers.
    pub async fn sync(&self, node: &Node, force_listen: bool) -> Result<SyncOutcome> {
        match self {
            Self::Replica { member, store } => {
                sync_replica(node, member, store, force_listen).await
            }
            Self::Worker { worker, store } => {
                if tokio::time::timeout(SYNC_WARNING_DELAY, store.wait_for_data()).await.is_err() {
                    let addresses = worker.link.replica_addresses().join(", ");
                    let message = "this node is waiting for a voter: none serves the cluster state";
                    let hint = format!("check that the voters at {addresses} run and have quorum");
                    warn!("{message}; {hint}");
                    node.status.set_waiting(Error::unavailable(message).hint(hint));
                    store.wait_for_data().await;
                }
                Ok(SyncOutcome::Synced)
            }
        }
    }

    /// A token that is cancelled after `requested`, once this node may begin to stop.
    pub fn shutdown_after(&self, requested: CancellationToken) -> CancellationToken {
        let Self::Replica { member, store } = self else { return requested };
        let shutdown = CancellationToken::new();
        let node = member.name.clone();
        let store = store.clone();
        let trigger = shutdown.clone();

        spawn(async move {
            requested.cancelled().await;
            if let Err(error) = planned_restart::before_stop(&store, &node).await {
                warn!(%error, "HA guests on other nodes may be frozen until this node returns");
            }
            trigger.cancel();
        });
        shutdown
    }

    /// Renews a worker's credentials, and returns once it has been promoted to a replica. Never
    /// returns on a replica.
    pub async fn run_until_promoted(&self) {
        match self {
            Self::Replica { .. } => std::future::pending().await,
            Self::Worker { worker, store } => worker.run_until_promoted(&**store).await,
        }
    }

    /// Closes the cluster port, then the store. Returns an error if the store had failed.
    pub async fn close(&self) -> Result<()> {
        let failure = self.store_failure();
        match self {
            Self::Replica { member, store } => {
                member.close();
                store.shutdown().await;
            }
            Self::Worker { worker, store } => {
                worker.close();
                store.close();
            }
        }

        match failure {
            Some(reason) => bail!("{reason}; stopping because this node's state may be stale"),
            None => Ok(()),
        }
    }

    /// Why the replica has failed, if it has.
    pub fn store_failure(&self) -> Option<String> {
        match self {
            Self::Replica { store, .. } => store.health().failed,
            Self::Worker { .. } => None,
        }
    }

    pub fn store(&self) -> Arc<dyn Store> {
        match self {
            Self::Replica { store, .. } => store.clone(),
            Self::Worker { store, .. } => store.clone(),
        }
    }

    /// `None` on a worker.
    pub fn member(&self) -> Option<&Member> {
        match self {
            Self::Replica { member, .. } => Some(member),
            Self::Worker { .. } => None,
        }
    }

    pub fn peers(&self) -> &Arc<PeerDirectory> {
        match self {
            Self::Replica { member, .. } => &member.peers,
            Self::Worker { worker, .. } => &worker.peers,
        }
    }

    pub fn peer_services(&self) -> &PeerServices {
        match self {
            Self::Replica { member, .. } => &member.peer_services,
            Self::Worker { worker, .. } => &worker.peer_services,
        }
    }

    pub fn agent_deps(&self) -> AgentDeps {
        match self {
            Self::Replica { member, .. } => member.agent_deps(),
            Self::Worker { worker, .. } => worker.agent_deps(),
        }
    }
}

/// Opens the cluster port if there are other members, waits until the replica has caught up, and
/// registers this member.
async fn sync_replica(
    node: &Node,
    member: &Arc<Member>,
    store: &RaftStore,
    force_listen: bool,
) -> Result<SyncOutcome> {
    let data = node.data.path();
    let listens = force_listen || member.has_others()?;

    // Old members of a restored state may still connect, with their own cluster's higher terms.
    if listens && !Membership::is_marked_restored(data)? {
        member.listen().await?;
    }

    while !store.catch_up().await {
        tokio::time::sleep(LEADER_RETRY_DELAY).await;
    }

    let is_founder = member.number == 1;
    let is_new = store.snapshot().scan("project/", "").next().is_none();
    bootstrap(store).await?;
    if is_new && is_founder {
        crate::network::create_default(&node.config.network, store).await?;
    }
    member.adopt_restored_state(data).await?;

    let was_removed = member.peers.member(member.number).is_none()
        && was_assigned(&store.snapshot(), member.number);
    if was_removed {
        // The node was removed, but Raft may still need its vote to complete that. The check-in
        // service then stops the daemon.
        return std::future::pending().await;
    }

    // A founder without a configured name is named after its host, which may have been renamed.
    if let Some(listed) = member.peers.member(member.number)
        && listed.name() != member.name.as_str()
        && is_founder
        && node.config.name.is_none()
    {
        Membership::save_founder_name(data, &Name::new(listed.name())?)?;
        info!(name = listed.name(), "the host name has changed; the node keeps its name");
        return Ok(SyncOutcome::NameRecovered);
    }

    if listens {
        member.listen().await?;
    }
    // A node that has just joined is a member before its replica shows that.
    member.register().await?;

    if let Err(error) = planned_restart::after_start(store, &member.name).await {
        warn!(%error, "HA stays suspended until the time for this restart has run out");
    }

    // The node must start on a full disk too; the name is then recovered from the state.
    if is_founder && let Err(error) = Membership::save_founder_name(data, &member.name) {
        warn!(%error, "cannot store the node's name");
    }
    Ok(SyncOutcome::Synced)
}

/// Creates the default project, pool and network.
async fn bootstrap(store: &dyn Store) -> Result<()> {
    loop {
        let mut fresh = identity::fresh_uid;
        let txn = novacron_control::bootstrap(&store.snapshot(), clock::now(), &mut fresh)?;
        if txn.is_empty() {
            return Ok(());
        }

        match store.commit(txn).await {
            Ok(_) => return Ok(()),
            Err(CommitError::Precondition { .. }) => {}
            Err(error) => return Err(error).context("cannot create the default objects"),
        }
    }
}

/// UIDs of guests that may be running on this node.
fn guest_uids(data: &Path) -> Vec<String> {
    let entries = std::fs::read_dir(data.join("run")).into_iter().flatten().flatten();
    let names = entries.filter_map(|entry| entry.file_name().into_string().ok());
    names.filter(|name| Uuid::parse_str(name).is_ok()).collect()
}
