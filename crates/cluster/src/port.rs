//! The cluster port, which is opened only when there are other nodes.

use std::net::SocketAddr;
use std::sync::Arc;

use novacron_base::task::spawn;
use novacron_model::Result;
use novacron_pki::Identity;
use novacron_raft::transport::{self, Handler};
use tokio::net::TcpListener;
use tokio::sync::Mutex;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::ClusterConfig;
use crate::address;
use crate::error::{Context, internal};

pub struct Port {
    listen: SocketAddr,
    advertise: Option<String>,
    /// The advertised address, once the port is open.
    open: Mutex<Option<String>>,
    /// Stops serving other members. Cancelled after everything that depends on them has stopped.
    pub stop: CancellationToken,
}

impl Port {
    pub fn new(config: &ClusterConfig) -> Self {
        Self {
            listen: config.listen,
            advertise: config.advertise.clone(),
            open: Mutex::new(None),
            stop: CancellationToken::new(),
        }
    }

    /// Opens the port if necessary. Returns the advertised address and whether this call opened it.
    pub async fn open(
        &self,
        identity: &Identity,
        handler: Arc<dyn Handler>,
    ) -> Result<(String, bool)> {
        let mut open = self.open.lock().await;
        if let Some(address) = &*open {
            return Ok((address.clone(), false));
        }

        let listener = TcpListener::bind(self.listen).await.with_context(|| {
            format!(
                "cannot listen for other nodes on {}; choose another with --cluster-listen",
                self.listen
            )
        })?;
        let bound = listener.local_addr().map_err(internal)?;
        let address = address::advertised(self.advertise.as_deref(), bound)?;

        spawn(transport::serve(listener, identity.server()?, handler, self.stop.clone()));
        info!(%bound, %address, "listening for other nodes");
        *open = Some(address.clone());
        Ok((address, true))
    }

    /// The advertised address; empty while the port is closed.
    pub async fn address(&self) -> String {
        self.open.lock().await.clone().unwrap_or_default()
    }
}
