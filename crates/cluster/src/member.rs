//! This node as a member that holds a replica: its TLS identity, keys and cluster port.

use std::path::{Path, PathBuf};
use std::sync::{Arc, OnceLock};

use novacron_base::task::spawn;
use novacron_control::cluster::worker::WorkerPolicy;
use novacron_leader::Leases;
use novacron_model::cluster::member::MemberRole;
use novacron_model::{Error, JoinToken, Keyring, Member as MemberKind, Name, Object, Result};
use novacron_pki::{ANY_MEMBER, Authority, Identity, MemberKey, PublicKey, Purpose, member_name};
use novacron_raft::transport::PeerConnections;
use novacron_raft::{Options, RaftStore};
use novacron_store::{Store, ViewServer, object};
use tokio::sync::{Mutex, watch};

use crate::clock::HostClocks;
use crate::key_file::KeyFile;
use crate::port::Port;
use crate::trusted_cas::{MemberReport, RotationStep, TrustedCas};
use crate::{
    AgentDeps, ClusterConfig, Membership, PeerDirectory, PeerServices, leases, membership, rpc,
    worker_rpc,
};

/// This node as a cluster member that holds a replica of the state.
pub struct Member {
    pub name: Name,
    pub number: u64,
    pub(crate) authority: watch::Sender<Arc<Authority>>,
    authority_dir: PathBuf,
    /// Held while the CA or this member's certificate is replaced.
    trusted_cas: Mutex<TrustedCas>,
    pub(crate) identity: Identity,
    key: MemberKey,
    pub(crate) keys: Arc<KeyFile>,
    pub peers: Arc<PeerDirectory>,
    pub peer_services: PeerServices,
    pub(crate) port: Port,
    /// Serializes joins. Of concurrent joins planned on the same state, all but one would have to
    /// be planned again.
    pub(crate) join_lock: Mutex<()>,
    store: OnceLock<Arc<RaftStore>>,
    /// The partial views of the state that are streamed to workers.
    pub(crate) view_server: OnceLock<Arc<ViewServer>>,
    /// Triggers heartbeats to workers.
    pub(crate) heartbeats: watch::Sender<()>,
    pub leases: Arc<Leases>,
}

impl Member {
    /// Loads a replica's CA and keys from the data directory, and reissues its certificate. The
    /// cluster port stays closed, and the store unset until [`Self::serve_from`] is called.
    pub fn new(config: &ClusterConfig, data: &Path, membership: Membership) -> Result<Arc<Self>> {
        let Membership { name, number, .. } = membership;
        let authority_dir = data.join("tls");
        // Only a cluster's founder creates a CA here. A join has installed that of the cluster.
        let authority = Authority::load_or_create(&authority_dir)?;
        let key = MemberKey::load_or_create(&membership::key_file(data))?;

        let certificate = issue_certificate(&authority, &key.public(), number)?;
        let identity = Identity::new(authority.certificate().clone(), &key, certificate)?;
        let trusted_cas = TrustedCas::load(data, authority.pem(), identity.trust().clone())?;

        let connections = Arc::new(PeerConnections::new(identity.client()?));
        let leases = Leases::new(name.clone(), Arc::new(HostClocks));
        Ok(Arc::new(Self {
            name,
            number,
            authority: watch::Sender::new(Arc::new(authority)),
            authority_dir,
            trusted_cas: Mutex::new(trusted_cas),
            identity,
            key,
            // These are the cluster's data encryption keys, whereas `key` is this member's TLS key.
            keys: Arc::new(KeyFile::open(data)?),
            peers: PeerDirectory::new(connections),
            peer_services: PeerServices::default(),
            port: Port::new(config),
            join_lock: Mutex::default(),
            store: OnceLock::new(),
            view_server: OnceLock::new(),
            heartbeats: watch::Sender::new(()),
            leases,
        }))
    }

    /// The options and peer connections for opening this member's Raft store.
    pub fn store_options(&self) -> (Options, Arc<PeerConnections>) {
        // The founder is member 1; every node that joined has another number.
        let is_founder = self.number == 1;
        let options = Options { node: self.number, bootstrap: is_founder, ..Options::default() };
        (options, self.peers.connections.clone())
    }

    /// Stops serving other members.
    pub fn close(&self) {
        self.port.stop.cancel();
    }

    /// Starts answering peers from this store.
    pub fn serve_from(&self, store: Arc<RaftStore>) {
        self.peers.set_store(store.clone());

        let view_server = ViewServer::new(store.clone(), Arc::new(WorkerPolicy::default()));
        let server = view_server.clone();
        spawn(async move { server.run().await });

        // Set once, by the server that opened the store.
        let _ = self.view_server.set(view_server);
        let _ = self.store.set(store);
    }

    /// The keys that decrypt the cluster's secrets.
    pub fn keyring(&self) -> Keyring {
        self.keys.ring.clone()
    }

    /// The cluster services that this node's agent depends on.
    pub fn agent_deps(self: &Arc<Self>) -> AgentDeps {
        AgentDeps {
            node: self.name.clone(),
            neighbours: self.peers.clone(),
            lessor: Arc::new(leases::LeaseTransport(self.clone())),
            secrets: Arc::new(self.keys.ring.clone()),
        }
    }

    pub(crate) fn store(&self) -> Result<&Arc<RaftStore>> {
        self.store.get().ok_or_else(|| Error::unavailable("the store is not open yet"))
    }

    /// Whether this node is a witness, which votes but runs no VMs.
    pub fn is_witness(&self) -> Result<bool> {
        let state = self.store()?.snapshot();
        let listed = object::get::<MemberKind>(&state, None, self.name.as_str())?;
        Ok(listed.is_some_and(|listed| listed.spec.role == MemberRole::Witness))
    }

    /// Whether the cluster has other members, or a valid join token with which one may join.
    pub fn has_others(&self) -> Result<bool> {
        let store = self.store()?;
        let state = store.snapshot();
        let now = crate::clock::now();
        let valid =
            |token: &Object<JoinToken>| token.spec.expires.is_none_or(|expiry| expiry > now);

        let has_joined = self.number != 1;
        Ok(has_joined
            || store.known_members().len() > 1
            || object::list::<MemberKind>(&state, None).len() > 1
            || object::list::<JoinToken>(&state, None).iter().any(valid))
    }

    /// Opens the cluster port if it is not open yet, and returns the advertised address.
    pub async fn listen(self: &Arc<Self>) -> Result<String> {
        let handler = Arc::new(rpc::ReplicaRpcHandler { member: self.clone() });
        let (address, is_new) = self.port.open(&self.identity, handler).await?;
        if is_new {
            spawn(worker_rpc::send_heartbeats(self.clone()));
        }
        Ok(address)
    }

    fn renew_certificate(&self, authority: &Authority) -> Result<()> {
        let certificate = issue_certificate(authority, &self.key.public(), self.number)?;
        self.identity.renew(authority.certificate(), &self.key, certificate)
    }

    /// The CA that issues certificates now.
    pub(crate) fn authority(&self) -> Arc<Authority> {
        self.authority.borrow().clone()
    }

    /// Takes this replica's part in one step of a CA rotation.
    pub(crate) async fn take_rotation_step(&self, step: RotationStep) -> Result<MemberReport> {
        let mut trusted_cas = self.trusted_cas.lock().await;
        trusted_cas.apply(&step)?;

        if let RotationStep::Switch { ca, key, .. } = step {
            let key = key.ok_or_else(|| Error::conflict("it has become a replica meanwhile"))?;
            // It is parsed first, so that a malformed CA never replaces the stored one.
            let authority = Authority::parse(&ca, &key)?;
            Authority::store(&self.authority_dir, &ca, &key)?;
            self.renew_certificate(&authority)?;
            self.authority.send_replace(Arc::new(authority));
            tracing::info!(serial = trusted_cas.serial(), "switched to the new cluster CA");
        }

        let key_fingerprint = self.key.public().fingerprint();
        Ok(MemberReport { serial: trusted_cas.serial(), key_fingerprint, is_worker: false })
    }
}

fn issue_certificate(
    authority: &Authority,
    key: &PublicKey,
    number: u64,
) -> Result<rustls::pki_types::CertificateDer<'static>> {
    let names = vec![member_name(number), ANY_MEMBER.to_owned()];
    authority.issue(key, names, Purpose::Member)
}
