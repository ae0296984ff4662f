//! This node as a worker: a member without a replica of the state. It holds neither the CA key nor
//! the data key. It presents a certificate that a voter signed, and asks a voter for any operation
//! that needs a key.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use futures::future::BoxFuture;
use hyper::body::Incoming;
use hyper::{Method, Request, Response, StatusCode};
use novacron_api::{Cluster, Invite};
use novacron_model::{ClusterView, Error, JoinString, Member as MemberKind, Name, Result, key};
use novacron_pki::{Identity, MemberKey, Trust};
use novacron_raft::RaftStore;
use novacron_raft::transport::{Body, Caller, Handler, PeerConnections, full, refuse};
use novacron_store::{Selection, Snapshot, Store, object};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, UnixTime};
use rustls::server::danger::ClientCertVerifier;
use tokio::sync::Mutex;
use tokio::time::{sleep, timeout};
use tracing::{info, warn};

use crate::AgentDeps;
use crate::ClusterConfig;
use crate::check_in::{CHECK_IN, accept_address};
use crate::error::Context;
use crate::messages::{CERTIFICATE, CLUSTER, Credentials, KEYS, decode_base64, encode_base64};
use crate::peer_services::{PeerCaller, PeerServices};
use crate::peers::PeerDirectory;
use crate::port::Port;
use crate::replica_link::{GuestLister, ReplicaLink};
use crate::trusted_cas::{self, CA, MemberReport, RotationStep, TrustedCas};
use crate::{Membership, joining, keys, membership};

/// Delay before retrying a failed request to a voter.
const RETRY_DELAY: Duration = Duration::from_secs(10);
/// How long to wait for an unknown caller to appear in the local state. The patch that lists it may
/// still be in transit.
const UNKNOWN_CALLER_TIMEOUT: Duration = Duration::from_secs(3);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// This node as a cluster member without a replica.
pub struct Worker {
    data: PathBuf,
    number: u64,
    key: MemberKey,
    identity: Identity,
    /// Held while the certificate is replaced or the keys are fetched. `None` once the data
    /// directory is that of a replica.
    trusted_cas: Mutex<Option<TrustedCas>>,
    pub peers: Arc<PeerDirectory>,
    pub peer_services: PeerServices,
    port: Port,
    pub link: Arc<ReplicaLink>,
}

impl Worker {
    /// Loads the worker's TLS identity and prepares its link to the replicas, without connecting.
    ///
    /// A worker is a member without a copy of the Raft store. `guests` lists the VMs that may be
    /// running here, so that a replica can check whether they now belong to other nodes.
    pub fn open(
        config: &ClusterConfig,
        data: &Path,
        membership: &Membership,
        guests: GuestLister,
    ) -> Result<Arc<Self>> {
        let credentials = read_credentials(data)?;
        let key = MemberKey::load_or_create(&membership::key_file(data))?;
        let identity = tls_identity(&credentials, &key)?;
        let trusted_cas = TrustedCas::load(data, &credentials.ca, identity.trust().clone())?;

        let connections = Arc::new(PeerConnections::new(identity.client()?));
        let address = joining::advertised_address(config)?;
        let link = ReplicaLink::new(membership.name.clone(), address, guests, connections.clone());
        // The member number selects the first replica to use, which spreads the workers over them.
        link.set_replicas(&credentials.replicas, membership.number);

        Ok(Arc::new(Self {
            data: data.to_owned(),
            number: membership.number,
            key,
            identity,
            // It becomes `None` when the worker is promoted to a replica.
            trusted_cas: Mutex::new(Some(trusted_cas)),
            peers: PeerDirectory::new(connections),
            peer_services: PeerServices::default(),
            port: Port::new(config),
            link: Arc::new(link),
        }))
    }

    pub async fn listen(self: &Arc<Self>) -> Result<()> {
        let handler = Arc::new(WorkerRpcHandler { worker: self.clone() });
        self.port.open(&self.identity, handler).await.map(drop)
    }

    /// Stops serving other members.
    pub fn close(&self) {
        self.port.stop.cancel();
    }

    pub fn agent_deps(&self) -> AgentDeps {
        AgentDeps {
            node: self.link.node.clone(),
            neighbours: self.peers.clone(),
            lessor: self.link.clone(),
            secrets: self.link.clone(),
        }
    }

    /// Keeps the worker's certificate and its list of replicas (the members with a copy of the Raft
    /// store) up to date. Returns once the cluster has promoted this node to a replica, and its
    /// data directory has been converted for that role.
    pub async fn run_until_promoted(&self, store: &dyn Store) {
        let mut known_replicas = None;
        loop {
            let state = store.snapshot();
            let members = Selection::Prefix(key::prefix::<MemberKind>(None));
            let mut changes = store.watch(members, state.revision());

            // The credentials are renewed in the first round, and whenever the replicas change. A
            // renewal also stores the replicas' addresses, which the next start depends on.
            let replicas = listed_replicas(&state);
            if known_replicas.as_ref() != Some(&replicas) {
                // A CA rotation must not replace the certificate at the same time.
                let rotation_lock = self.trusted_cas.lock().await;
                let renewed = self.renew_credentials().await;
                drop(rotation_lock);

                if let Err(error) = renewed {
                    warn!(%error, "the node's certificate was not renewed");
                    sleep(RETRY_DELAY).await;
                    continue;
                }
                known_replicas = Some(replicas);
            }

            // The cluster promotes a worker by listing it as a replica with a role that may vote. A
            // replica requires both before it hands over the keys that `promote` fetches.
            let listed = self.peers.member(self.number);
            let is_promoted =
                listed.is_some_and(|listed| listed.spec.replica && listed.spec.role.may_vote());
            if is_promoted {
                let Err(error) = self.promote().await else { return };
                warn!(%error, "failed to fetch the cluster's keys for promotion to voter");
                sleep(RETRY_DELAY).await;
                continue;
            }

            if changes.next().await.is_none() {
                // The store has closed. Never return, because that would signal a promotion.
                return std::future::pending().await;
            }
        }
    }

    /// Fetches and stores the cluster's keys. The membership is written last, so a node that
    /// crashes earlier starts as a worker and retries.
    async fn promote(&self) -> Result<()> {
        let mut trusted_cas = self.trusted_cas.lock().await;
        let keys = self.link.call(KEYS, &()).await?;
        keys::install(&self.data, &read_credentials(&self.data)?.ca, &keys)?;

        let name = self.link.node.clone();
        Membership { name, number: self.number, worker: false }.write(&self.data)?;
        *trusted_cas = None;
        info!(node = %self.link.node, "stored the cluster's keys for promotion to voter");
        Ok(())
    }

    /// Takes this worker's part in one step of a CA rotation.
    async fn take_rotation_step(&self, step: RotationStep) -> Result<MemberReport> {
        let mut guard = self.trusted_cas.lock().await;
        let trusted_cas = guard.as_mut().ok_or_else(|| Error::conflict("it is being promoted"))?;
        trusted_cas.apply(&step)?;

        if let RotationStep::Switch { ca, .. } = step {
            self.renew_credentials().await?;
            if read_credentials(&self.data)?.ca != ca {
                return Err(Error::conflict("its replica has issued a certificate of another CA"));
            }
            info!(serial = trusted_cas.serial(), "switched to the new cluster CA");
        }

        let key_fingerprint = self.key.public().fingerprint();
        Ok(MemberReport { serial: trusted_cas.serial(), key_fingerprint, is_worker: true })
    }

    /// Fetches a new certificate and the list of replicas, and uses and stores them.
    async fn renew_credentials(&self) -> Result<()> {
        let key = encode_base64(self.key.public().as_bytes());
        let credentials: Credentials = self.link.call(CERTIFICATE, &key).await?;

        self.identity.renew(&authority(&credentials)?, &self.key, certificate(&credentials)?)?;
        self.link.set_replicas(&credentials.replicas, 0);
        membership::write(&membership::credentials_file(&self.data), &credentials)
    }
}

/// Joins as a worker that accepts no connections, and returns its link. `data` holds its key.
pub async fn join_as_worker(
    data: &Path,
    name: Name,
    address: String,
    token: &JoinString,
) -> Result<ReplicaLink> {
    let admission =
        joining::request_admission(address.clone(), data, name.clone(), None, token).await?;
    let credentials = admission.worker.context("the join token is not a worker token")?;

    let key = MemberKey::load_or_create(&membership::key_file(data))?;
    let identity = tls_identity(&credentials, &key)?;
    let connections = Arc::new(PeerConnections::new(identity.client()?));

    let link = ReplicaLink::new(name, address, Box::new(Vec::<String>::new), connections);
    link.set_replicas(&credentials.replicas, admission.number);
    Ok(link)
}

/// Whether this worker has a certificate that fits its key and is valid now.
pub fn has_usable_certificate(data: &Path) -> bool {
    let verify = || -> Result<bool> {
        let credentials = read_credentials(data)?;
        let key = MemberKey::load_or_create(&membership::key_file(data))?;
        let identity = tls_identity(&credentials, &key)?;
        let certificate = certificate(&credentials)?;
        Ok(identity.trust().verify_client_cert(&certificate, &[], UnixTime::now()).is_ok())
    };
    verify().unwrap_or(false)
}

fn read_credentials(data: &Path) -> Result<Credentials> {
    let file = membership::credentials_file(data);
    membership::read(&file)?.with_context(|| {
        format!("{} is missing: start with --join and a new token", file.display())
    })
}

/// Builds the node's TLS identity from its credentials.
fn tls_identity(credentials: &Credentials, key: &MemberKey) -> Result<Identity> {
    Identity::new(authority(credentials)?, key, certificate(credentials)?)
}

fn authority(credentials: &Credentials) -> Result<CertificateDer<'static>> {
    let ca = CertificateDer::from_pem_slice(credentials.ca.as_bytes());
    ca.context("the certificate of the cluster's CA is damaged")
}

fn certificate(credentials: &Credentials) -> Result<CertificateDer<'static>> {
    let der =
        decode_base64(&credentials.certificate).context("the node's certificate is damaged")?;
    Ok(CertificateDer::from(der))
}

/// The number, address and version of each replica in this node's view of the state. The version
/// counts because replicas of release 0.3 issue certificates that expire.
fn listed_replicas(state: &Snapshot) -> Vec<(u64, String, Option<u32>)> {
    let members = object::list::<MemberKind>(state, None).into_iter();
    let replicas = members.filter(|member| member.spec.replica);
    replicas
        .map(|member| (member.spec.number, member.spec.address, member.status.version))
        .collect()
}

/// The RPC handler of a worker's cluster port, which serves its API, its agent and its routes.
struct WorkerRpcHandler {
    worker: Arc<Worker>,
}

impl Handler for WorkerRpcHandler {
    /// Dispatches a request from another member. Except for a check-in, this worker's view of the
    /// store must list the caller.
    fn handle(
        self: Arc<Self>,
        caller: Caller,
        request: Request<Incoming>,
    ) -> BoxFuture<'static, Response<Body>> {
        async move {
            let unknown_caller =
                || refuse(StatusCode::FORBIDDEN, "this node does not know the calling member");
            let Caller::Member(number) = caller else { return unknown_caller() };

            // A replica checks in to announce its new address. A worker that has reached no replica
            // may have an empty view, so the certificate suffices. Only the caller's own address
            // changes.
            if request.uri().path() == CHECK_IN {
                accept_address(&self.worker.peers.connections, number, request.into_body()).await;
                return Response::new(full(Vec::new()));
            }

            // The caller may have just joined, and the update of the view may still be in transit.
            let Ok(peer) = timeout(UNKNOWN_CALLER_TIMEOUT, self.wait_for_caller(number)).await
            else {
                return unknown_caller();
            };

            if request.method() == Method::POST && request.uri().path() == CA {
                let take = |step| self.worker.take_rotation_step(step);
                return trusted_cas::serve(peer.replica, request.into_body(), take).await;
            }
            if request.method() == Method::CONNECT {
                return self.worker.peer_services.tunnel(peer, request);
            }
            match self.worker.peer_services.find_route(&request) {
                Some(route) => route.handle(peer, request.into_body()).await,
                None => refuse(StatusCode::NOT_FOUND, "no such endpoint"),
            }
        }
        .boxed()
    }

    fn store(&self, _member: u64) -> Option<Arc<RaftStore>> {
        None
    }

    fn trust(&self) -> Option<Arc<Trust>> {
        Some(self.worker.identity.trust().clone())
    }
}

impl WorkerRpcHandler {
    /// Waits until the member with this number appears in the local state.
    async fn wait_for_caller(&self, number: u64) -> PeerCaller {
        loop {
            if let Some(member) = self.worker.peers.member(number) {
                let node = Name::new(member.name()).ok();
                return PeerCaller { node, replica: member.spec.replica };
            }
            sleep(POLL_INTERVAL).await;
        }
    }
}

/// Implements the API's `Cluster` trait for a worker by querying a replica.
pub struct WorkerClusterApi(pub Arc<ReplicaLink>);

#[async_trait]
impl Cluster for WorkerClusterApi {
    async fn view(&self) -> ClusterView {
        let view = self.0.call(CLUSTER, &()).await;
        view.unwrap_or_else(|_| ClusterView::of(None, 0, Vec::new()))
    }

    async fn invite(&self, _loopback: bool) -> Result<Invite> {
        Err(Error::unsupported("a worker cannot issue join tokens")
            .hint("run `novacron cluster token create` on a voter"))
    }

    async fn catch_up(&self) -> bool {
        false
    }
}
