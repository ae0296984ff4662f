//! An agent's ways to its store, to the leader and to other agents. They suffer what Raft's lines suffer.

use std::collections::BTreeMap;
use std::io;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use futures::future::BoxFuture;
use novacron_agent::cluster::lease::{LeaseClient, RenewResponse};
use novacron_agent::{ByteStream, Duplex, PeerClient};
use novacron_leader::{LeaseResponse, Leases};
use novacron_model::{Error, Name, Result};
use novacron_raft::{Peer, RaftStore};
use novacron_raft_sim::{SimNetwork, SimTransport};
use novacron_store::{CommitError, Revision, Selection, Snapshot, Store, Txn, Watch};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, duplex, split};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::{Lab, name, number};
use crate::recording_driver::Gate;

/// A connection that shows no sign of life for so long is given up.
const SILENCE: Duration = Duration::from_secs(8);
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// Bytes that are on their way in a stream.
const WINDOW: usize = 64 << 10;

/// Who answers for each member.
pub type Lessors = Arc<Mutex<BTreeMap<u64, Arc<Leases>>>>;

/// A daemon may stand still before a commit, or before it hears of it.
pub struct ToStore {
    pub store: Arc<RaftStore>,
    pub gate: Gate,
}

impl Store for ToStore {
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

pub struct ToLeader {
    pub store: Arc<RaftStore>,
    line: SimTransport,
    board: SimNetwork,
    lessors: Lessors,
}

impl ToLeader {
    pub fn of(lab: &Lab, own: u64) -> Self {
        let (board, lessors) = (lab.board.clone(), lab.lessors.clone());
        Self { store: board.member(own).unwrap(), line: board.line(own), board, lessors }
    }

    fn leases(&self, of: u64) -> Arc<Leases> {
        self.lessors.lock().unwrap()[&of].clone()
    }

    async fn ask(&self, leader: Peer) -> Option<LeaseResponse> {
        let (leases, node) = (self.leases(leader.number), name(self.store.number()));
        let answer =
            |there: Arc<RaftStore>| async move { leases.answer(&there, node.as_str()).await };
        self.line.carry(leader.number, SILENCE, answer).await.ok()
    }
}

#[async_trait]
impl LeaseClient for ToLeader {
    async fn renew(&self) -> RenewResponse {
        let own = self.store.number();
        self.board.awake(own).await;
        self.leases(own).renew(&self.store, |leader| self.ask(leader)).await
    }
}

pub struct ToNeighbours {
    own: u64,
    board: SimNetwork,
    direct: Arc<dyn PeerClient>,
}

impl ToNeighbours {
    pub fn of(lab: &Lab, own: u64) -> Self {
        Self { own, board: lab.board.clone(), direct: lab.options.neighbours.of(&name(own)) }
    }

    async fn connect(&self, node: &Name) -> Result<()> {
        let met = self.board.line(self.own).carry(number(node), SILENCE, |_| async {}).await;
        met.map_err(|error| Error::unavailable(error.to_string()))
    }
}

#[async_trait]
impl PeerClient for ToNeighbours {
    async fn image(&self, node: &Name, pool: &str, image: Uuid) -> Result<ByteStream> {
        self.connect(node).await?;
        self.direct.image(node, pool, image).await
    }

    async fn call(&self, node: &Name) -> Result<Box<dyn Duplex>> {
        self.connect(node).await?;
        let (ours, near) = duplex(WINDOW);
        let (near, far) = (split(near), split(self.direct.call(node).await?));
        let stream = Stream { board: self.board.clone(), ends: [self.own, number(node)] };
        tokio::spawn(async move {
            tokio::try_join!(stream.pump(near.0, far.1), stream.pump(far.0, near.1))
        });
        Ok(Box::new(ours))
    }
}

/// As TCP has it: it stalls while its line is cut, and breaks if that lasts.
struct Stream {
    board: SimNetwork,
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
            // What follows at once has travelled with what came before.
            if last != Some(Instant::now()) {
                timeout(SILENCE, self.travel()).await?;
            }
            if length == 0 {
                return to.shutdown().await;
            }
            to.write_all(&piece[..length]).await?;
            last = Some(Instant::now());
        }
    }

    async fn travel(&self) {
        let [one, other] = self.ends;
        self.board.travel().await;
        self.board.awake(one).await;
        self.board.awake(other).await;
        while self.board.is_cut(one, other) {
            sleep(POLL_INTERVAL).await;
        }
    }
}
