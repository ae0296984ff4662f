//! What the server is told when it starts.

use std::fmt;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use novacron_model::{Bytes, Error, Result};

use crate::cluster::{Cluster, Standalone};
use crate::console::ConsoleFiles;
use crate::gateway::ByteStream;
use crate::history::History;
use crate::keys::Keys;
use crate::nodes::{NoPeers, Nodes, Upstream};
use crate::rate_limit::RateLimits;

/// Everything that [`crate::serve`] needs beside the store and the gateway.
#[derive(Clone)]
pub struct ApiConfig {
    /// TCP addresses; port 0 lets the system choose.
    pub listen: Vec<SocketAddr>,
    /// Holds `api.sock` and `tls/`.
    pub data_dir: PathBuf,
    /// Further names under which browsers may reach this server.
    pub hosts: Vec<String>,
    /// Where browsers find this server, if that is not the first address.
    pub public_url: Option<String>,
    /// A group of the host whose members may use the socket beside root and the daemon's user.
    pub group: Option<String>,
    /// Certificate chain and key to serve with, in place of the own CA's.
    pub tls: Option<TlsFiles>,
    /// The node that answers, for `GET /v1/system`.
    pub node: String,
    /// Hosts and guests are simulated.
    pub simulated: bool,
    /// Seal secrets on their way into the store; a node without a copy of the state has none.
    pub keys: Option<Arc<dyn Keys>>,
    /// Free space of the store's disk, and whether only deletes are taken.
    pub store_space: StoreSpace,
    /// The whole state, as a file to begin anew from.
    pub backup: Backup,
    /// The way to the APIs of other nodes.
    pub nodes: Arc<dyn Nodes>,
    /// On a node without a copy of the state: the way to those that have one.
    pub upwards: Option<Arc<dyn Upstream>>,
    /// The cluster as it is now; unless set, of a server that no other can join.
    pub cluster: Arc<dyn Cluster>,
    /// What the streams have told; unless set, no more than the store itself keeps.
    pub history: Option<Arc<dyn History>>,
    /// How often it may be asked.
    pub rates: RateLimits,
    /// VMs that `/metrics` shows at most.
    pub metrics_vms: usize,
    /// The files of the web console; none by default.
    pub console: ConsoleFiles,
    /// Raised by the caller once the store is ready; until then everything answers 503.
    pub readiness: Readiness,
}

pub type Backup = Arc<dyn Fn() -> Result<ByteStream> + Send + Sync>;

pub type StoreSpace = Arc<dyn Fn() -> (Bytes, bool) + Send + Sync>;

/// PEM files.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TlsFiles {
    pub cert: PathBuf,
    pub key: PathBuf,
}

impl ApiConfig {
    /// No TCP address, nothing simulated, not ready.
    pub fn new(
        data_dir: impl Into<PathBuf>,
        node: impl Into<String>,
        keys: Option<Arc<dyn Keys>>,
    ) -> Self {
        let node = node.into();
        Self {
            listen: Vec::new(),
            data_dir: data_dir.into(),
            hosts: Vec::new(),
            public_url: None,
            group: None,
            tls: None,
            cluster: Arc::new(Standalone { node: node.clone() }),
            node,
            simulated: false,
            keys,
            store_space: Arc::new(|| (Bytes(0), false)),
            backup: Arc::new(|| Err(Error::unsupported("this server makes no backups"))),
            nodes: Arc::new(NoPeers),
            upwards: None,
            history: None,
            rates: RateLimits::default(),
            metrics_vms: 1000,
            console: &[],
            readiness: Readiness::default(),
        }
    }
}

impl fmt::Debug for ApiConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ApiConfig")
            .field("listen", &self.listen)
            .field("data_dir", &self.data_dir)
            .finish_non_exhaustive()
    }
}

/// Whether the store can answer. Clones share one state.
#[derive(Debug, Clone, Default)]
pub struct Readiness(Arc<AtomicBool>);

impl Readiness {
    pub fn set(&self, ready: bool) {
        self.0.store(ready, Ordering::Release);
    }

    pub fn is_ready(&self) -> bool {
        self.0.load(Ordering::Acquire)
    }
}
