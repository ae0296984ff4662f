//! An agent's connections to its store, the leader and other agents. They have the same faults as
//! Raft's links.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use futures::future::BoxFuture;
use novacron_agent::cluster::lease::{LeaseClient, RenewResponse};
use novacron_agent::{ByteStream, Duplex, PeerClient};
use novacron_leader::{LeaseResponse, Leases, Renewal};
use novacron_model::{Error, Name, Result};
use novacron_raft::{Peer, RaftStore};
use novacron_raft_sim::{SimNetwork, SimTransport};
use novacron_store::{CommitError, Revision, Selection, Snapshot, Store, Txn, Watch};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, duplex, split};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::{TestCluster, name, number};
use crate::recording_driver::Gate;

/// A connection that is idle for this long is closed.
const IDLE_TIMEOUT: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Bytes in flight per stream.
const WINDOW: usize = 64 << 10;

/// Each member's lease service.
pub type LeaseServices = Arc<Mutex<BTreeMap<u64, Arc<Leases>>>>;

/// A store whose daemon can be paused before a commit, or before it sees the result.
pub struct PausableStore {
    pub store: Arc<RaftStore>,
    pub gate: Gate,
}

impl Store for PausableStore {
    fn snapshot(&self) -> Snapshot {
        self.store.snapshot()
    }

    fn watch(&self, what: Selection, from: Revision) -> Watch {
        self.store.watch(what, from)
    }

    fn commit(&self, txn: Txn) -> BoxFuture<'_, Result<Revision, CommitError>> {
        async move {
            self.gate.pass().await;
            let done = self.store.commit(txn).await;
            sleep(Duration::from_millis(1)).await;
            self.gate.pass().await;
            done
        }
        .boxed()
    }
}

pub struct SimLeaseClient {
    pub store: Arc<RaftStore>,
    transport: SimTransport,
    network: SimNetwork,
    lease_services: LeaseServices,
}

impl SimLeaseClient {
    pub fn of(cluster: &TestCluster, member_id: u64) -> Self {
        let (network, lease_services) = (cluster.network.clone(), cluster.lease_services.clone());
        Self {
            store: network.member(member_id).unwrap(),
            transport: network.transport(member_id),
            network,
            lease_services,
        }
    }

    fn leases(&self, of: u64) -> Arc<Leases> {
        self.lease_services.lock().unwrap()[&of].clone()
    }

    async fn call_leader(&self, leader: Peer, renewal: Renewal) -> Option<LeaseResponse> {
        let leases = self.leases(leader.number);
        let handler =
            |store: Arc<RaftStore>| async move { leases.handle_renewal(&store, &renewal).await };
        self.transport.call_member(leader.number, IDLE_TIMEOUT, handler).await.ok()
    }
}

#[async_trait]
impl LeaseClient for SimLeaseClient {
    async fn renew(&self) -> RenewResponse {
        let member_id = self.store.number();
        self.network.wait_unpaused(member_id).await;
        self.leases(member_id)
            .renew(&self.store, |leader, renewal| self.call_leader(leader, renewal))
            .await
    }
}

pub struct SimPeerClient {
    member_id: u64,
    network: SimNetwork,
    direct: Arc<dyn PeerClient>,
}

impl SimPeerClient {
    pub fn of(cluster: &TestCluster, member_id: u64) -> Self {
        Self {
            member_id,
            network: cluster.network.clone(),
            direct: cluster.options.peers.of(&name(member_id)),
        }
    }

    async fn connect(&self, node: &Name) -> Result<()> {
        let connected = self
            .network
            .transport(self.member_id)
            .call_member(number(node), IDLE_TIMEOUT, |_| async {})
            .await;
        connected.map_err(|error| Error::unavailable(error.to_string()))
    }
}

#[async_trait]
impl PeerClient for SimPeerClient {
    async fn image(&self, node: &Name, pool: &str, image: Uuid) -> Result<ByteStream> {
        self.connect(node).await?;
        self.direct.image(node, pool, image).await
    }

    async fn call(&self, node: &Name) -> Result<Box<dyn Duplex>> {
        self.connect(node).await?;
        let (local, near) = duplex(WINDOW);
        let (near, far) = (split(near), split(self.direct.call(node).await?));
        let stream = Stream { network: self.network.clone(), ends: [self.member_id, number(node)] };
        tokio::spawn(async move {
            tokio::try_join!(stream.pump(near.0, far.1), stream.pump(far.0, near.1))
        });
        Ok(Box::new(local))
    }
}

/// A TCP-like stream: it stalls while its link is cut, and breaks if that lasts.
struct Stream {
    network: SimNetwork,
    ends: [u64; 2],
}

impl Stream {
    async fn pump(
        &self,
        mut from: impl AsyncRead + Unpin,
        mut to: impl AsyncWrite + Unpin,
    ) -> io::Result<()> {
        let (mut piece, mut last) = (vec![0; WINDOW], None);
        loop {
            let length = from.read(&mut piece).await?;
            // Data that follows immediately shares the latency of the previous chunk.
            if last != Some(Instant::now()) {
                timeout(IDLE_TIMEOUT, self.simulate_latency()).await?;
            }
            if length == 0 {
                return to.shutdown().await;
            }
            to.write_all(&piece[..length]).await?;
            last = Some(Instant::now());
        }
    }

    async fn simulate_latency(&self) {
        let [one, other] = self.ends;
        self.network.simulate_latency().await;
        self.network.wait_unpaused(one).await;
        self.network.wait_unpaused(other).await;
        while self.network.is_cut(one, other) {
            sleep(POLL_INTERVAL).await;
        }
    }
}
