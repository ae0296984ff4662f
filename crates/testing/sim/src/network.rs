//! The in-process network between simulated machines.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use async_trait::async_trait;
use novacron_agent::{AgentHandle, ByteStream, Duplex, Opening, PeerClient, Pools};
use novacron_model::storage::pool::PoolSpec;
use novacron_model::{Error, Name, Result};
use parking_lot::{Mutex, MutexGuard};
use tokio::io::{self, AsyncWrite, DuplexStream, WriteHalf};
use tokio::time::{Sleep, sleep};
use uuid::Uuid;

use crate::cluster::SimNode;
use crate::pool::SimPools;

/// A connection's buffer size in bytes.
const BUFFER_BYTES: usize = 64 << 10;

/// Machines by node name. Clones share them.
#[derive(Clone, Default)]
pub struct SimPeerNetwork(Arc<Mutex<Machines>>);

#[derive(Default)]
struct Machines {
    pools: BTreeMap<Name, SimPools>,
    agents: BTreeMap<Name, AgentHandle>,
    partitioned: BTreeSet<Name>,
    flush_delay: Option<Duration>,
}

impl SimPeerNetwork {
    fn lock(&self) -> MutexGuard<'_, Machines> {
        self.0.lock()
    }

    /// Makes the node reachable by others.
    pub fn add(&self, node: &SimNode) {
        self.lock().pools.insert(node.name.clone(), node.pools.clone());
    }

    /// Partitions the node from all others.
    pub fn partition(&self, node: &Name) {
        self.lock().partitioned.insert(node.clone());
    }

    /// Ends the node's partition.
    pub fn heal(&self, node: &Name) {
        self.lock().partitioned.remove(node);
    }

    /// Makes the accepting side of new connections wait after each flush. Its data arrives at once,
    /// as if a busy host scheduled the writing task late.
    pub fn delay_flushes(&self, delay: Duration) {
        self.lock().flush_delay = Some(delay);
    }

    /// Routes new connections for the node to this agent.
    pub fn connect(&self, node: &Name, agent: &AgentHandle) {
        self.lock().agents.insert(node.clone(), agent.clone());
    }

    /// A node's client for reaching the other nodes.
    pub fn of(&self, node: &Name) -> Arc<dyn PeerClient> {
        Arc::new(Caller { network: self.clone(), node: node.clone() })
    }
}

struct Caller {
    network: SimPeerNetwork,
    node: Name,
}

impl Caller {
    fn reach<T: Clone>(
        &self,
        node: &Name,
        of: impl Fn(&Machines) -> &BTreeMap<Name, T>,
    ) -> Result<T> {
        let machines = self.network.lock();
        let unreachable = || Error::unavailable("it does not respond");
        if machines.partitioned.contains(node) || machines.partitioned.contains(&self.node) {
            return Err(unreachable());
        }
        of(&machines).get(node).cloned().ok_or_else(unreachable)
    }
}

#[async_trait]
impl PeerClient for Caller {
    async fn image(&self, node: &Name, pool: &str, image: Uuid) -> Result<ByteStream> {
        let pools = self.reach(node, |machines| &machines.pools)?;
        let (uid, spec) = (Uuid::nil(), PoolSpec::default());
        let opening = Opening {
            name: pool,
            uid,
            spec: &spec,
            node: node.as_str(),
            was_opened: false,
            all_pools: &[],
            coordinator: None,
        };
        pools.open(&opening).await?.require_images()?.send_image(image).await
    }

    async fn call(&self, node: &Name) -> Result<Box<dyn Duplex>> {
        let agent = self.reach(node, |machines| &machines.agents)?;
        let (local, remote) = io::duplex(BUFFER_BYTES);
        let remote: Box<dyn Duplex> = match self.network.lock().flush_delay {
            Some(delay) => {
                let (reader, writer) = io::split(remote);
                Box::new(io::join(reader, SlowFlush { writer, delay, timer: None }))
            }
            None => Box::new(remote),
        };

        agent.accept_peer(self.node.clone(), remote);
        Ok(Box::new(local))
    }
}

struct SlowFlush {
    writer: WriteHalf<DuplexStream>,
    delay: Duration,
    timer: Option<Pin<Box<Sleep>>>,
}

impl AsyncWrite for SlowFlush {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.writer).poll_write(context, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        let delay = self.delay;
        ready!(self.timer.get_or_insert_with(|| Box::pin(sleep(delay))).as_mut().poll(context));
        self.timer = None;
        Poll::Ready(Ok(()))
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.writer).poll_shutdown(context)
    }
}
