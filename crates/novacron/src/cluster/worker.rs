//! This node as a worker: a member without a replica of the state. It holds neither the CA key nor
//! the data key. It presents a certificate that a voter signed, and asks a voter for any operation
//! that needs a key.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use async_trait::async_trait;
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::{Method, Request, Response, StatusCode};
use novacron_agent::AgentHandle;
use novacron_api::{Cluster, ForMembers, Invite};
use novacron_model::{ClusterView, Error, JoinString, Member as Listed, Name, key};
use novacron_pki::{Identity, MemberKey};
use novacron_raft::RaftStore;
use novacron_raft::transport::{Body, Caller, Handler, PeerConnections, refuse};
use novacron_store::{Selection, Snapshot, Store, object};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use tokio::time::{Instant, sleep, sleep_until, timeout};
use tracing::warn;

use super::images::IMAGES;
use super::messages::{CERTIFICATE, CLUSTER, Contact, Credentials, KEYS, to_bytes, to_text};
use super::peers::PeerDirectory;
use super::port::Port;
use super::services::{PeerCaller, PeerServices};
use super::uplink::{Guests, Uplink};
use super::{CERT_RENEWAL_INTERVAL, Membership, joining, keys, membership};
use crate::config::Config;
use crate::nodes::AgentDeps;

/// Delay before retrying a failed request to a voter.
const AGAIN: Duration = Duration::from_secs(10);
/// How long to wait for an unknown caller to appear in the local state. The patch that lists it may
/// still be in transit.
const NEWS: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub struct Worker {
    data: PathBuf,
    number: u64,
    key: MemberKey,
    identity: Identity,
    pub around: Arc<PeerDirectory>,
    inside: PeerServices,
    port: Port,
    pub uplink: Arc<Uplink>,
}

impl Worker {
    pub fn open(
        config: &Config,
        data: &Path,
        membership: &Membership,
        guests: Guests,
    ) -> Result<Arc<Self>> {
        let credentials = stored(data)?;
        let key = MemberKey::load_or_create(&membership::key_file(data))?;
        let identity = identify(&credentials, &key)?;
        let links = Arc::new(PeerConnections::new(identity.client()?));
        let (name, address) = (membership.name.clone(), joining::own_address(config)?);
        let uplink = Uplink::new(name, address, guests, links.clone());
        uplink.know(&credentials.copies, membership.number);
        Ok(Arc::new(Self {
            data: data.to_owned(),
            number: membership.number,
            key,
            identity,
            around: PeerDirectory::new(links),
            inside: PeerServices::default(),
            port: Port::new(config),
            uplink: Arc::new(uplink),
        }))
    }

    pub async fn listen(self: &Arc<Self>) -> Result<()> {
        let door = Arc::new(WorkerRpcHandler { worker: self.clone() });
        self.port.open(&self.identity, door).await.map(drop)
    }

    /// Stops serving other members.
    pub fn close(&self) {
        self.port.end.cancel();
    }

    pub fn serve(&self, api: ForMembers, agent: AgentHandle) {
        self.inside.serve_api(api);
        self.inside.serve_agent(agent);
    }

    pub fn agent_deps(&self) -> AgentDeps {
        AgentDeps {
            node: self.uplink.node.clone(),
            neighbours: self.around.clone(),
            lessor: self.uplink.clone(),
            secrets: self.uplink.clone(),
        }
    }

    /// Keeps the worker's certificate and list of replicas up to date. Returns once the node has
    /// been promoted and its data directory is that of a replica.
    pub async fn keep(&self, store: &dyn Store) {
        let (mut known, mut due) = (None, Instant::now());
        loop {
            let at = store.snapshot();
            let members = Selection::Prefix(key::prefix::<Listed>(None));
            let mut changes = store.watch(members, at.revision());
            let now = copies(&at);
            if known.as_ref() != Some(&now) {
                if let Err(error) = self.renew().await {
                    warn!(%error, "the node's certificate was not renewed");
                    sleep(AGAIN).await;
                    continue;
                }
                (known, due) = (Some(now), Instant::now() + CERT_RENEWAL_INTERVAL);
            }
            let own = self.around.member(self.number);
            if own.is_some_and(|own| own.spec.replica && own.spec.role.may_vote()) {
                let Err(error) = self.take_keys().await else { return };
                warn!(%error, "failed to fetch the cluster's keys for promotion to voter");
                due = Instant::now() + AGAIN;
            }
            tokio::select! {
                () = sleep_until(due) => known = None,
                Some(_) = changes.next() => {}
            }
        }
    }

    /// Fetches and stores the cluster's keys. The membership is written last, so a node that
    /// crashes earlier starts as a worker and retries.
    async fn take_keys(&self) -> Result<()> {
        let keys = self.uplink.ask(KEYS, &()).await?;
        keys::adopt(&self.data, &stored(&self.data)?.ca, &keys)?;
        let name = self.uplink.node.clone();
        Membership { name, number: self.number, worker: false }.write(&self.data)
    }

    async fn renew(&self) -> Result<()> {
        let key = to_text(self.key.public().as_bytes());
        let credentials: Credentials = self.uplink.ask(CERTIFICATE, &key).await?;
        self.identity.renew(&self.key, certificate(&credentials)?)?;
        self.uplink.know(&credentials.copies, 0);
        membership::write(&membership::credentials_file(&self.data), &credentials)
    }
}

/// Joins as a worker that accepts no connections, and returns its uplink. `data` holds its key.
pub async fn join_as_worker(
    data: &Path,
    name: Name,
    own: String,
    token: &JoinString,
) -> Result<Uplink> {
    let admission = joining::ask(own.clone(), data, name.clone(), token).await?;
    let credentials = admission.worker.context("the join token is not a worker token")?;
    let key = MemberKey::load_or_create(&membership::key_file(data))?;
    let links = Arc::new(PeerConnections::new(identify(&credentials, &key)?.client()?));
    let uplink = Uplink::new(name, own, Box::new(Vec::<String>::new), links);
    uplink.know(&credentials.copies, admission.number);
    Ok(uplink)
}

fn stored(data: &Path) -> Result<Credentials> {
    let file = membership::credentials_file(data);
    membership::read(&file)?
        .with_context(|| format!("{} is missing: join the cluster again", file.display()))
}

/// Builds the node's TLS identity from its credentials.
fn identify(credentials: &Credentials, key: &MemberKey) -> Result<Identity> {
    let ca = CertificateDer::from_pem_slice(credentials.ca.as_bytes());
    let ca = ca.context("the certificate of the cluster's CA is damaged")?;
    Ok(Identity::new(ca, key, certificate(credentials)?)?)
}

fn certificate(credentials: &Credentials) -> Result<CertificateDer<'static>> {
    let der = to_bytes(&credentials.certificate).context("the node's certificate is damaged")?;
    Ok(CertificateDer::from(der))
}

/// The replicas listed in this node's view of the state.
fn copies(at: &Snapshot) -> Vec<Contact> {
    let members = object::list::<Listed>(at, None).into_iter();
    let copies = members.filter(|member| member.spec.replica);
    copies
        .map(|member| Contact { number: member.spec.number, address: member.spec.address })
        .collect()
}

/// The RPC handler of a worker's cluster port, which serves its API, its agent and its images.
struct WorkerRpcHandler {
    worker: Arc<Worker>,
}

impl Handler for WorkerRpcHandler {
    fn handle(
        self: Arc<Self>,
        caller: Caller,
        request: Request<Incoming>,
    ) -> BoxFuture<'static, Response<Body>> {
        async move {
            let known = match caller {
                Caller::Member(number) => timeout(NEWS, self.peer_caller(number)).await.ok(),
                Caller::Stranger => None,
            };
            let Some(visitor) = known else {
                return refuse(StatusCode::FORBIDDEN, "this node does not know the calling member");
            };
            match (request.method(), request.uri().path()) {
                (&Method::CONNECT, _) => self.worker.inside.tunnel(visitor, request),
                (&Method::GET, path) if path.starts_with(IMAGES) => {
                    self.worker.inside.image(path.trim_start_matches(IMAGES)).await
                }
                _ => refuse(StatusCode::NOT_FOUND, "no such endpoint"),
            }
        }
        .boxed()
    }

    fn store(&self, _member: u64) -> Option<Arc<RaftStore>> {
        None
    }
}

impl WorkerRpcHandler {
    /// Waits until the member with this number appears in the local state.
    async fn peer_caller(&self, number: u64) -> PeerCaller {
        loop {
            if let Some(member) = self.worker.around.member(number) {
                let node = Name::new(member.name()).ok();
                return PeerCaller { node, replica: member.spec.replica };
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Implements the API's `Cluster` trait for a worker by querying a replica.
pub struct WorkerClusterApi(pub Arc<Uplink>);

#[async_trait]
impl Cluster for WorkerClusterApi {
    async fn view(&self) -> ClusterView {
        let seen = self.0.ask(CLUSTER, &()).await;
        seen.unwrap_or_else(|_| ClusterView::of(None, 0, Vec::new()))
    }

    async fn invite(&self, _loopback: bool) -> novacron_model::Result<Invite> {
        Err(Error::unsupported("a worker cannot issue join tokens")
            .hint("run `novacron cluster token create` on a voter"))
    }

    async fn catch_up(&self) -> bool {
        false
    }
}
