//! This node's cluster membership: joining, serving peers, leases and keys.
//!
//! ```text
//!  joining ─▶ membership (member number) ─┬─▶ Member: holds a replica and the cluster's keys
//!                                         └─▶ Worker: holds neither, until it is promoted
//!  both:    around ─▶ connections to peers     port, inside ─▶ services offered to peers
//!  Member:  door ◀── RPCs from members, joining nodes and workers (`tending`)
//!           removal ─▶ shuts down once the member is removed
//!           leases ─▶ node liveness, and the right to run HA guests
//!           keys ─▶ distributes the cluster's keys
//!           view ─▶ cluster status for the API
//!  Worker:  uplink ─▶ the replicas, one of which feeds the worker's store
//! ```
//!
//! A single node does not open the cluster port. The port opens with the first join token, with
//! `--cluster-listen`, or when the cluster has other members.

mod address;
mod images;
mod joining;
mod keys;
mod leases;
mod membership;
mod messages;
mod peers;
mod port;
mod registration;
mod removal;
mod rpc;
mod services;
mod uplink;
mod view;
mod worker;
mod worker_rpc;

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use anyhow::Result;
use novacron_agent::AgentHandle;
use novacron_api::ForMembers;
use novacron_control::cluster::worker::WorkerPolicy;
use novacron_leader::Leases;
use novacron_model::cluster::member::MemberRole;
use novacron_model::{Error, JoinToken, Member as Listed, Name, Object};
use novacron_pki::{ANY_MEMBER, Authority, Identity, MemberKey, PublicKey, Purpose, member_name};
use novacron_raft::transport::PeerConnections;
use novacron_raft::{Options, RaftStore};
use novacron_store::{Store, ViewServer, object};
use tokio::sync::{Mutex, watch};
use tracing::warn;

use crate::clock::HostClocks;
use crate::config::Config;
use crate::data_dir::DataDir;
use crate::key_file::KeyFile;
use crate::nodes::AgentDeps;

pub use joining::{finish, join};
pub use membership::Membership;
pub use peers::NodeRouter;
pub use removal::stop_when_removed;
pub use view::ReplicaClusterApi as ApiDoor;
pub use worker::{Worker, WorkerClusterApi, join_as_worker};

use peers::PeerDirectory;
use port::Port;
use services::PeerServices;

/// Lifetime of a member's certificate.
const CERT_LIFETIME: Duration = Duration::from_hours(30 * 24);
/// Interval at which the certificate is renewed.
const CERT_RENEWAL_INTERVAL: Duration = Duration::from_hours(10 * 24);

/// This node as a cluster member that holds a replica of the state.
pub struct Member {
    pub name: Name,
    pub number: u64,
    authority: Authority,
    identity: Identity,
    key: MemberKey,
    pub keys: Arc<KeyFile>,
    pub around: Arc<PeerDirectory>,
    inside: PeerServices,
    port: Port,
    /// Serializes joins. Of concurrent joins planned on the same state, all but one would have to
    /// be planned again.
    enlisting: Mutex<()>,
    store: OnceLock<Arc<RaftStore>>,
    /// The partial views of the state that are streamed to workers.
    shares: OnceLock<Arc<ViewServer>>,
    /// Triggers heartbeats to workers.
    beats: watch::Sender<()>,
    pub leases: Arc<Leases>,
}

impl Member {
    /// Sets up the member's TLS identity. The key is stored in the data directory; the certificate
    /// is issued at each start.
    pub fn new(config: &Config, data: &DataDir, membership: Membership) -> Result<Arc<Self>> {
        let Membership { name, number, .. } = membership;
        let authority = Authority::load_or_create(&data.path().join("tls"))?;
        let key = MemberKey::load_or_create(&membership::key_file(data.path()))?;
        let certificate = certificate(&authority, &key.public(), number)?;
        let identity = Identity::new(authority.certificate().clone(), &key, certificate)?;
        let links = Arc::new(PeerConnections::new(identity.client()?));
        let leases = Leases::new(name.clone(), Arc::new(HostClocks));
        Ok(Arc::new(Self {
            name,
            number,
            authority,
            identity,
            key,
            keys: Arc::new(KeyFile::open(data.path())?),
            around: PeerDirectory::new(links),
            inside: PeerServices::default(),
            port: Port::new(config),
            enlisting: Mutex::default(),
            store: OnceLock::new(),
            shares: OnceLock::new(),
            beats: watch::Sender::new(()),
            leases,
        }))
    }

    /// The options and peer connections for opening this member's Raft store.
    pub fn store_options(&self) -> (Options, Arc<PeerConnections>) {
        // The founder is member 1; every node that joined has another number.
        let options = Options { node: self.number, found: self.number == 1, ..Options::default() };
        (options, self.around.links.clone())
    }

    /// Stops serving other members.
    pub fn close(&self) {
        self.port.end.cancel();
    }

    /// Starts answering peers from this store.
    pub fn serve_from(&self, store: Arc<RaftStore>) {
        self.around.know(store.clone());
        let shares = ViewServer::new(store.clone(), Arc::new(WorkerPolicy::default()));
        let sharing = shares.clone();
        tokio::spawn(async move { sharing.run().await });
        // Set once, by the server that opened the store.
        let _ = self.shares.set(shares);
        let _ = self.store.set(store);
    }

    /// Makes this node's API reachable by other members.
    pub fn serve_api(&self, api: ForMembers) {
        self.inside.serve_api(api);
    }

    /// Makes this node's agent reachable by other members' agents.
    pub fn serve_agent(&self, agent: AgentHandle) {
        self.inside.serve_agent(agent);
    }

    /// The cluster services that this node's agent depends on.
    pub fn agent_deps(self: &Arc<Self>) -> AgentDeps {
        AgentDeps {
            node: self.name.clone(),
            neighbours: self.around.clone(),
            lessor: Arc::new(leases::LeaseTransport(self.clone())),
            secrets: Arc::new(self.keys.ring.clone()),
        }
    }

    fn store(&self) -> novacron_model::Result<&Arc<RaftStore>> {
        self.store.get().ok_or_else(|| Error::unavailable("the store is not open yet"))
    }

    /// Whether this node is a witness, which votes but runs no VMs.
    pub fn is_witness(&self) -> novacron_model::Result<bool> {
        let at = self.store()?.snapshot();
        let own = object::get::<Listed>(&at, None, self.name.as_str())?;
        Ok(own.is_some_and(|own| own.spec.role == MemberRole::Witness))
    }

    /// Whether the cluster has other members, or a valid join token with which one may join.
    pub fn has_others(&self) -> novacron_model::Result<bool> {
        let store = self.store()?;
        let at = store.snapshot();
        let now = crate::clock::now();
        let valid = |token: &Object<JoinToken>| token.spec.expires.is_none_or(|end| end > now);
        Ok(self.number != 1
            || store.known_members().len() > 1
            || object::list::<Listed>(&at, None).len() > 1
            || object::list::<JoinToken>(&at, None).iter().any(valid))
    }

    /// Opens the cluster port if it is not open yet, and returns the advertised address.
    pub async fn listen(self: &Arc<Self>) -> Result<String> {
        let door = Arc::new(rpc::ReplicaRpcHandler { member: self.clone() });
        let (address, is_new) = self.port.open(&self.identity, door).await?;
        if is_new {
            tokio::spawn(self.clone().keep_certificate());
            tokio::spawn(worker_rpc::send_heartbeats(self.clone()));
        }
        Ok(address)
    }

    async fn keep_certificate(self: Arc<Self>) {
        while self
            .port
            .end
            .run_until_cancelled(tokio::time::sleep(CERT_RENEWAL_INTERVAL))
            .await
            .is_some()
        {
            let renewed = certificate(&self.authority, &self.key.public(), self.number)
                .and_then(|certificate| self.identity.renew(&self.key, certificate));
            if let Err(error) = renewed {
                warn!(%error, "the member's certificate was not renewed");
            }
        }
    }
}

fn certificate(
    authority: &Authority,
    key: &PublicKey,
    number: u64,
) -> novacron_model::Result<rustls::pki_types::CertificateDer<'static>> {
    let names = vec![member_name(number), ANY_MEMBER.to_owned()];
    authority.issue(key, names, Purpose::Member, CERT_LIFETIME)
}
