//! Connects this cluster to the sites that it is paired with.
//!
//! Every replica that has an agent is a [`gateway`] while a site exists. The leader keeps one
//! [`link`] to each site. Agents open their connections through the [`SiteConnector`].

mod connector;
mod gateway;
mod link;
mod protocol;

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use novacron_agent::AgentHandle;
use novacron_cluster::{address, clock};
use novacron_control::{commit_error, site};
use novacron_leader::leader_flag;
use novacron_model::site::SiteGateway;
use novacron_model::{Error, Member, Name, Object, Result, Site};
use novacron_raft::RaftStore;
use novacron_store::{CommitError, Snapshot, Store, Txn, object};
use tokio::net::TcpListener;
use tokio_util::task::AbortOnDropHandle;
use uuid::Uuid;

pub use self::connector::SiteConnector;

const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub struct Sites {
    pub node: Name,
    pub store: Arc<RaftStore>,
    pub connector: Arc<SiteConnector>,
    /// Absent on a witness.
    pub agent: Option<AgentHandle>,
    pub listen: SocketAddr,
    pub advertise: Option<String>,
}

/// The open port of a gateway.
struct Listener {
    address: String,
    _task: AbortOnDropHandle<()>,
}

impl Sites {
    /// Runs until it is dropped.
    pub async fn run(self: Arc<Self>) {
        let is_leader = leader_flag(&self.store);
        let mut listener = None;
        let mut links: HashMap<Uuid, AbortOnDropHandle<()>> = HashMap::new();

        loop {
            let sites = object::list::<Site>(&self.store.snapshot(), None);
            let is_linked =
                |uid: &Uuid| is_leader() && sites.iter().any(|site| site.meta.uid == *uid);
            links.retain(|uid, task| is_linked(uid) && !task.is_finished());
            for uid in sites.iter().map(|site| site.meta.uid).filter(is_linked) {
                let spawn = || AbortOnDropHandle::new(tokio::spawn(link::run(self.clone(), uid)));
                links.entry(uid).or_insert_with(spawn);
            }

            if sites.is_empty() {
                listener = None;
            } else if let Err(error) = self.serve(&sites, &mut listener).await {
                tracing::debug!(%error, "cannot record this node as a gateway; retrying");
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Listens for the sites, and lets the hosts that have booted since this one start their VMs.
    async fn serve(
        self: &Arc<Self>,
        sites: &[Object<Site>],
        listener: &mut Option<Listener>,
    ) -> Result<()> {
        let Some(agent) = &self.agent else { return Ok(()) };
        let mut error = None;
        if listener.is_none() {
            match self.bind(agent).await {
                Ok(bound) => *listener = Some(bound),
                Err(cause) => error = Some(format!("node \"{}\": {}", self.node, cause.message)),
            }
        }

        let address = listener.as_ref().map(|listener| listener.address.clone());
        let gateway = SiteGateway { node: self.node.clone(), address, error };
        for site in sites {
            let state = self.store.snapshot();
            self.commit(site::record_gateway(&state, site, &gateway, clock::now())?).await?;
            if site::admitted_boots(&state, site)?.contains(agent.boot_id()) {
                self.commit(Some(site::admit_boots(&state, site)?)).await?;
            }
        }
        Ok(())
    }

    async fn bind(self: &Arc<Self>, agent: &AgentHandle) -> Result<Listener> {
        let listen = self.listen;
        let failed = |error| Error::unavailable(format!("cannot listen on {listen}: {error}"));
        let socket = TcpListener::bind(listen).await.map_err(failed)?;
        let bound = socket.local_addr().map_err(failed)?;
        let mut address = address::advertised(self.advertise.as_deref(), bound)?;

        // A host without a default route is best reached as its own cluster reaches it.
        if self.advertise.is_none()
            && bound.ip().is_unspecified()
            && address::is_loopback(&address)
            && let Some(member) =
                object::get::<Member>(&self.store.snapshot(), None, self.node.as_str())?
            && let Some((host, _)) = member.spec.address.rsplit_once(':')
        {
            address = format!("{host}:{}", bound.port());
        }

        tracing::info!(%bound, address, "listening for other sites");
        let task = tokio::spawn(gateway::run(self.clone(), agent.clone(), socket));
        Ok(Listener { address, _task: AbortOnDropHandle::new(task) })
    }

    /// Returns `false` if a concurrent change has made the transaction stale.
    async fn commit(&self, txn: Option<Txn>) -> Result<bool> {
        let Some(txn) = txn.filter(|txn| !txn.is_empty()) else { return Ok(true) };
        match self.store.commit(txn).await {
            Ok(_) => Ok(true),
            Err(CommitError::Precondition { .. }) => Ok(false),
            Err(error) => Err(commit_error(&error)),
        }
    }
}

fn find_site(state: &Snapshot, uid: Uuid) -> Result<Object<Site>> {
    site::find(state, uid)?.ok_or_else(|| Error::conflict("the pairing was deleted"))
}
