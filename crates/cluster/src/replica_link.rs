//! A worker's connection to the replicas. It uses one replica at a time and fails over to the next
//! when that one disconnects or goes silent.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use novacron_agent::Secrets;
use novacron_agent::cluster::lease::{LeaseClient, RenewResponse};
use novacron_api::{Upstream, agents};
use novacron_leader::{LeaderSearch, Renewal};
use novacron_model::{Code, Error, Name, Result, Secret};
use novacron_pki::member_name;
use novacron_raft::transport::{PeerConnections, Service, full};
use novacron_raft::{CallError, Peer};
use novacron_store::view::{Committed, Patch, ViewVersion};
use novacron_store::{CommitError, Key, ReplicaClient, Revision, Txn, version};
use parking_lot::{Mutex, MutexGuard};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::codec::{FramedRead, LengthDelimitedCodec};
use tokio_util::io::StreamReader;
use tokio_util::sync::CancellationToken;
use tracing::{debug, info};

use crate::leases;
use crate::messages::{
    COMMIT, CommitRequest, Contact, DecryptRequest, FOLLOW, FollowRequest, SEAL, SECRET,
    WorkerRequest,
};

/// Delay before trying the next replica.
const FAILOVER_DELAY: Duration = Duration::from_millis(10);
/// Delay before trying all replicas again.
const RETRY_DELAY: Duration = Duration::from_millis(300);
/// A replica that is silent for this long is down or partitioned. All replicas are silent during a
/// leader election.
const IDLE_TIMEOUT: Duration = Duration::from_secs(6);
/// Allows for one silent replica, and for the connection to the next.
const STATE_TIMEOUT: Duration = Duration::from_secs(15);
/// How long a transaction waits for a replica to accept it.
const COMMIT_RETRY_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the replica may take to respond.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(20);
const RESPONSE_BYTES_MAX: usize = 16 << 20;
/// Maximum patch size. The first patch contains all the state that a node sees.
const FRAME_BYTES_MAX: usize = 256 << 20;

/// Returns the UIDs of guests that may currently be running on this node.
pub type GuestLister = Box<dyn Fn() -> Vec<String> + Send + Sync>;

/// A worker's client for the replicas: state stream, commits, leases, secrets and API tunnels.
pub struct ReplicaLink {
    pub node: Name,
    /// This node's advertised address.
    pub address: String,
    /// Sent with each new stream. The replica checks who owns these guests, because in its state
    /// they may belong to other nodes.
    guests: GuestLister,
    connections: Arc<PeerConnections>,
    replicas: Mutex<Replicas>,
    /// When a patch or a heartbeat last arrived.
    last_frame_at: Arc<Mutex<Instant>>,
    /// Cancelled when this node is removed from the cluster.
    pub removed: CancellationToken,
}

/// The known replicas.
#[derive(Default)]
struct Replicas {
    /// The replica in use comes first.
    known: VecDeque<Peer>,
    leader: LeaderSearch,
}

impl Replicas {
    fn rotate(&mut self) {
        if !self.known.is_empty() {
            self.known.rotate_left(1);
        }
    }

    /// The replica to ask for a lease.
    fn lease_target(&mut self) -> Option<Peer> {
        self.leader.next(&self.known)
    }
}

impl ReplicaLink {
    pub fn new(
        node: Name,
        address: String,
        guests: GuestLister,
        connections: Arc<PeerConnections>,
    ) -> Self {
        Self {
            node,
            address,
            guests,
            connections,
            replicas: Mutex::default(),
            last_frame_at: Arc::new(Mutex::new(Instant::now())),
            removed: CancellationToken::new(),
        }
    }

    /// Replaces the list of replicas. Workers with different numbers start with different replicas.
    pub(crate) fn set_replicas(&self, contacts: &[Contact], number: u64) {
        let mut known: VecDeque<Peer> = contacts
            .iter()
            .map(|Contact { number, address }| Peer { number: *number, address: address.clone() })
            .collect();

        // The replica in use stays in use if it is still listed.
        let mut replicas = self.lock();
        let in_use = replicas.known.front().map(|peer| peer.number);
        let start = match known.iter().position(|peer| Some(peer.number) == in_use) {
            Some(start) => start,
            None => usize::try_from(number).unwrap_or(0) % known.len().max(1),
        };
        known.rotate_left(start);
        replicas.known = known;
    }

    /// The addresses of the known replicas.
    pub fn replica_addresses(&self) -> Vec<String> {
        self.lock().known.iter().map(|peer| peer.address.clone()).collect()
    }

    fn lock(&self) -> MutexGuard<'_, Replicas> {
        self.replicas.lock()
    }

    fn current_replica(&self) -> Option<Peer> {
        self.lock().known.front().cloned()
    }

    /// Posts a request to a replica, and returns its response if the status is a success. Cancels
    /// the `removed` token if the replica reports that the cluster has removed this worker.
    async fn post(
        &self,
        peer: &Peer,
        path: &str,
        payload: &impl Serialize,
    ) -> std::result::Result<Response<Incoming>, CallError> {
        let not_sent = |error: &dyn std::fmt::Display| CallError::NotSent(error.to_string());
        let envelope = WorkerRequest { node: self.node.clone(), payload };
        let body = serde_json::to_vec(&envelope).map_err(|error| not_sent(&error))?;
        let request = Request::post(format!("https://{}{path}", member_name(peer.number)));
        let request = request.body(full(body)).map_err(|error| not_sent(&error))?;

        let response = self.connections.request(peer, request).await?;
        let status = response.status();
        if status.is_success() {
            return Ok(response);
        }

        let reason = match Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await {
            Ok(body) => String::from_utf8_lossy(&body.to_bytes()).into_owned(),
            Err(_) => status.to_string(),
        };

        if status == StatusCode::GONE {
            self.removed.cancel();
        }

        // `NotSent` tells the caller that the request is safe to repeat. That holds for a commit
        // too: once a replica has attempted one, it sends any outcome with a success status.
        Err(CallError::NotSent(reason))
    }

    /// Sends a request to the replica in use.
    pub(crate) async fn call<T: DeserializeOwned>(
        &self,
        path: &str,
        payload: &impl Serialize,
    ) -> Result<T> {
        let unavailable = |reason: &dyn std::fmt::Display| {
            Error::unavailable(format!("no replica responds: {reason}"))
        };
        let peer = self.current_replica().ok_or_else(|| unavailable(&"none is known"))?;

        let exchange = async {
            let response =
                self.post(&peer, path, payload).await.map_err(|error| unavailable(&error))?;
            let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
            let body = body.map_err(|error| unavailable(&error))?.to_bytes();
            novacron_model::json::from_bytes(&body).map_err(|error| unavailable(&error))
        };
        timeout(REQUEST_TIMEOUT, exchange).await.map_err(|_| unavailable(&"request timed out"))?
    }

    /// Streams patches from `peer` until it goes silent.
    async fn stream_from(
        &self,
        peer: &Peer,
        known: &ViewVersion,
    ) -> std::result::Result<BoxStream<'static, Patch>, CallError> {
        let follow = FollowRequest {
            address: self.address.clone(),
            known: known.clone(),
            guests: (self.guests)(),
            max_version: version::KNOWN,
        };

        let timed_out = |_| CallError::NotSent(format!("{peer} did not respond in time"));
        let response =
            timeout(IDLE_TIMEOUT, self.post(peer, FOLLOW, &follow)).await.map_err(timed_out)??;
        Ok(decode_patches(response.into_body(), self.last_frame_at.clone()))
    }

    /// Tries the replicas in turn until one streams its patches.
    async fn open_stream(&self, known: ViewVersion) -> BoxStream<'static, Patch> {
        loop {
            let count = self.lock().known.len();
            for _ in 0..count {
                let Some(peer) = self.current_replica() else { break };
                match self.stream_from(&peer, &known).await {
                    Ok(patches) => {
                        info!(%peer, "following the state of this replica");
                        return patches;
                    }
                    Err(error) => debug!(%peer, %error, "cannot follow this replica"),
                }
                self.lock().rotate();
            }

            sleep(RETRY_DELAY).await;
        }
    }

    /// Commits through the replica in use, and retries for as long as the request had no effect.
    async fn commit_with_retry(&self, since: Revision, txn: Txn) -> Committed {
        let deadline = Instant::now() + COMMIT_RETRY_TIMEOUT;
        let request = CommitRequest { since, txn };

        let error = loop {
            match self.commit_once(&request).await {
                Ok(committed) => return committed,
                // The replica may have committed it, so it must not be sent again.
                Err(CallError::NoResponse(reason)) => break CommitError::Unknown(reason),
                Err(CallError::NotSent(_)) if Instant::now() > deadline => {
                    break CommitError::NoLeader;
                }
                Err(CallError::NotSent(_)) => sleep(RETRY_DELAY).await,
            }
        };
        Committed { outcome: Err(error), revision: since }
    }

    async fn commit_once(
        &self,
        request: &CommitRequest,
    ) -> std::result::Result<Committed, CallError> {
        let Some(peer) = self.current_replica() else {
            return Err(CallError::NotSent("no replica is known".to_owned()));
        };

        let timed_out = |_| CallError::NoResponse(format!("{peer} did not respond in time"));
        timeout(REQUEST_TIMEOUT, self.send_commit(&peer, request)).await.map_err(timed_out)?
    }

    async fn send_commit(
        &self,
        peer: &Peer,
        request: &CommitRequest,
    ) -> std::result::Result<Committed, CallError> {
        let broken = |error: &dyn std::fmt::Display| CallError::NoResponse(error.to_string());
        let response = self.post(peer, COMMIT, request).await?;
        let body = Limited::new(response.into_body(), RESPONSE_BYTES_MAX).collect().await;
        let body = body.map_err(|error| broken(&error))?.to_bytes();
        novacron_model::json::from_bytes(&body).map_err(|error| broken(&error))
    }
}

/// Decodes the response to [`FOLLOW`].
fn decode_patches(body: Incoming, last_frame_at: Arc<Mutex<Instant>>) -> BoxStream<'static, Patch> {
    let chunks = body.into_data_stream().map(|chunk| chunk.map_err(std::io::Error::other));
    let codec = LengthDelimitedCodec::builder().max_frame_length(FRAME_BYTES_MAX).new_codec();
    let frames = FramedRead::new(StreamReader::new(chunks), codec).inspect(move |frame| {
        if frame.is_ok() {
            *last_frame_at.lock() = Instant::now();
        }
    });

    let patches = futures::stream::unfold(frames, async |mut frames| {
        loop {
            // A broken, late or missing frame all end the stream.
            let frame = timeout(IDLE_TIMEOUT, frames.next()).await.ok()??.ok()?;
            let is_heartbeat = frame.is_empty();
            if !is_heartbeat {
                let patch = novacron_model::json::from_bytes(&frame).ok()?;
                return Some((patch, frames));
            }
        }
    });
    patches.boxed()
}

impl ReplicaClient for ReplicaLink {
    fn subscribe(&self, known: ViewVersion) -> BoxFuture<'_, BoxStream<'static, Patch>> {
        async move {
            if known.revision > 0 {
                info!(revision = known.revision, "lost the state stream; trying the next replica");
                self.lock().rotate();
                sleep(FAILOVER_DELAY).await;
            }
            self.open_stream(known).await
        }
        .boxed()
    }

    fn commit(&self, since: Revision, txn: Txn) -> BoxFuture<'_, Committed> {
        let span = novacron_trace::Span::child("raft: commit through a replica");
        self.commit_with_retry(since, txn).inspect(move |_| drop(span)).boxed()
    }

    fn commit_timeout(&self) -> BoxFuture<'static, ()> {
        sleep(REQUEST_TIMEOUT).boxed()
    }
}

#[async_trait]
impl LeaseClient for ReplicaLink {
    async fn renew(&self) -> RenewResponse {
        let Some(peer) = self.lock().lease_target() else { return RenewResponse::Refused };
        let receives_state = Some(self.last_frame_at.lock().elapsed() < STATE_TIMEOUT);
        let renewal = Renewal { node: self.node.to_string(), receives_state };
        let response = leases::request_renewal(&self.connections, &peer, renewal).await;
        self.lock().leader.record(&peer, response.as_ref())
    }
}

#[async_trait]
impl Secrets for ReplicaLink {
    async fn open(&self, vm: &Key, secret: &Secret) -> Result<String> {
        self.call(SECRET, &DecryptRequest { vm: vm.clone(), secret: secret.clone() }).await
    }

    async fn seal(
        &self,
        state: &novacron_store::Snapshot,
        vm: &Key,
        plain: String,
    ) -> Result<Option<Secret>> {
        // Before this version, the replica may run a release that lacks the endpoint.
        if version::active(state.state()) < version::FIRMWARE_STATE {
            return Ok(None);
        }

        self.call(SEAL, &(vm, plain)).await
    }
}

#[async_trait]
impl Upstream for ReplicaLink {
    async fn connect(&self) -> Result<Box<dyn agents::Duplex>> {
        let known = self.lock().known.clone();
        let mut reason = Error::new(Code::Unavailable, "no replica is known");
        for peer in known {
            match self.connections.tunnel(&peer, Service::Api).await {
                Ok(stream) => return Ok(Box::new(stream)),
                Err(error) => reason = Error::unavailable(error.to_string()),
            }
        }
        Err(reason)
    }
}
