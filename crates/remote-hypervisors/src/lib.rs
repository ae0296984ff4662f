//! The node service that drives the remote hypervisors assigned to its node.
//!
//! ```text
//!                 ┌─ feed ─────▶ nodes and discovered VMs
//!  one session ───┼─ vms ──────▶ operations on managed VMs, and their status
//!  per hypervisor └─ metrics ──▶ the node's time-series store
//! ```
//!
//! All decisions are pure functions in `control`. A session writes only while its node is the
//! hypervisor's `status.gateway`, and calls an operation only while that node also holds a lease.
//!
//! vSphere and Hyper-V hosts have no agent. Their drivers implement `RemoteHypervisor`, and this
//! service, `hypervisors`, calls them. It mirrors hosts as nodes, and VMs as `discovered-vm`
//! objects. `ManagedVm::next_step` in `crates/control/src/compute/vm/remote/decide.rs` compares a
//! managed VM with what the hypervisor reports, and returns one transaction or one operation. See
//! `docs/decisions/0034-specs-follow-remote-hypervisors.md`.

mod export;
mod feed;
mod metrics;
mod operation;
mod session;
mod tls;
mod vms;

use std::collections::BTreeMap;
use std::sync::Arc;

use async_trait::async_trait;
use novacron_base::task::spawn_blocking;
use novacron_driver::remote::{Endpoint, RemoteConnector, RemoteHypervisor};
use novacron_model::compute::driver::Driver;
use novacron_model::compute::hypervisor::HypervisorSpec;
use novacron_model::{Error, Hypervisor, Keyring, Name, Object, Result, Time, key};
use novacron_store::{Selection, Snapshot, Store, object};
use rustls::ClientConfig;
use tokio::task::JoinSet;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

pub use metrics::RemoteMetrics;
use session::Session;
pub use tls::client_config;

/// The node's lease with the cluster's leader.
#[async_trait]
pub trait NodeLease: Send + Sync + 'static {
    /// Renews the lease. If that succeeds, no other node takes over for the lease's duration.
    async fn renew(&self) -> bool;
}

/// Creates the driver of a kind of hypervisor, without connecting yet.
pub type NewDriver = fn(Driver, Endpoint, ClientConfig) -> Result<Arc<dyn RemoteHypervisor>>;

/// Opens connections to hypervisors.
#[derive(Clone)]
pub struct Connector {
    /// Decrypts the passwords.
    pub keys: Keyring,
    pub new_driver: NewDriver,
}

#[async_trait]
impl RemoteConnector for Connector {
    async fn connect(&self, spec: &HypervisorSpec) -> Result<Arc<dyn RemoteHypervisor>> {
        let password = spec.password.as_ref().map(|secret| self.keys.open(secret)).transpose()?;
        let endpoint = Endpoint {
            url: spec.url.clone(),
            user: spec.user.clone(),
            password: password.unwrap_or_default(),
        };

        let kind = spec.kind;
        let spec = spec.clone();
        // The host's CA certificates are read from disk.
        let tls = spawn_blocking(move || client_config(&spec)).await;
        let tls = tls.map_err(|error| Error::internal(error.to_string()))??;
        (self.new_driver)(kind, endpoint, tls)
    }
}

/// The `hypervisors` service of one node.
#[derive(Clone)]
pub struct RemoteHypervisors {
    pub node: Name,
    pub store: Arc<dyn Store>,
    pub lease: Arc<dyn NodeLease>,
    pub connector: Connector,
    pub metrics: Arc<RemoteMetrics>,
    pub now: fn() -> Time,
    pub fresh_uid: fn() -> Uuid,
}

/// A hypervisor's UID and generation, and the gateway's epoch. A session ends when one changes.
type SessionId = (Uuid, u64, u64);

impl RemoteHypervisors {
    /// Runs a session for each hypervisor that is assigned to this node, until `stop`.
    pub async fn run(&self, stop: CancellationToken) -> Result<()> {
        let mut running: BTreeMap<SessionId, CancellationToken> = BTreeMap::new();
        let mut sessions = JoinSet::new();

        while !stop.is_cancelled() {
            let state = self.store.snapshot();
            let assigned = self.assigned(&state);
            for (_, session_stop) in running.extract_if(.., |id, _| !assigned.contains_key(id)) {
                session_stop.cancel();
            }

            for (id, hypervisor) in assigned {
                running.entry(id).or_insert_with(|| {
                    let session_stop = stop.child_token();
                    sessions.spawn(
                        Session::new(self.clone(), &state, hypervisor).run(session_stop.clone()),
                    );
                    session_stop
                });
            }

            let selection = Selection::Prefix(key::prefix::<Hypervisor>(None));
            let mut watch = self.store.watch(selection, state.revision());
            tokio::select! {
                () = stop.cancelled() => {}
                changes = watch.next() => if changes.is_none() { return Ok(()) },
                Some(ended) = sessions.join_next() => {
                    ended.map_err(|error| Error::internal(format!("a session failed: {error}")))?;
                }
            }
        }

        while sessions.join_next().await.is_some() {}
        Ok(())
    }

    fn assigned(&self, state: &Snapshot) -> BTreeMap<SessionId, Object<Hypervisor>> {
        let own = |hypervisor: Object<Hypervisor>| {
            let gateway =
                hypervisor.status.gateway.as_ref().filter(|gateway| gateway.node == self.node)?;
            let id = (hypervisor.meta.uid, hypervisor.meta.generation, gateway.epoch);
            Some((id, hypervisor))
        };
        object::list::<Hypervisor>(state, None).into_iter().filter_map(own).collect()
    }
}
