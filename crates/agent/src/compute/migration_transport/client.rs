//! Opens the source's connections to the target of a migration.

use std::fmt::Display;
use std::sync::Arc;

use novacron_model::compute::vm::Migration;
use novacron_model::network::Cidr;
use novacron_model::{Error, Name, Result};
use novacron_store::Key;
use novacron_store::version::CLEARTEXT_MIGRATION;
use tokio::time::timeout;
use tokio_util::either::Either;
use uuid::Uuid;

use super::relay::PeerStream;
use super::{RESPONSE_TIMEOUT, StreamKind, StreamRequest, StreamResponse};
use crate::cluster::rpc::PeerRequest;
use crate::cluster::rpc::frame::{read_json, write_json};
use crate::compute::access::Duplex;
use crate::config::PeerClient;
use crate::node::Node;

pub(super) struct TargetClient {
    peers: Arc<dyn PeerClient>,
    trusted_network: Option<Cidr>,
    pub key: Key,
    pub task: Uuid,
    pub to: Name,
}

impl TargetClient {
    pub fn new(node: &Node, key: &Key, migration: &Migration) -> Self {
        let trusted_network = match node.config.host.trusted_network {
            Some(network) if node.has_version(CLEARTEXT_MIGRATION) => Some(network),
            _ => None,
        };
        Self {
            peers: node.config.peers.clone(),
            trusted_network,
            key: key.clone(),
            task: migration.task,
            to: migration.to.clone(),
        }
    }

    /// Opens an encrypted connection, and waits until the target accepts the request.
    pub async fn connect(&self, kind: StreamKind) -> Result<Box<dyn Duplex>> {
        let connect = async { self.request(self.peers.call_for_data(&self.to).await?, kind).await };
        self.within_timeout(connect).await
    }

    /// Like [`Self::connect`], for memory. It is encrypted unless both nodes trust their network.
    pub async fn connect_pipe(&self, kind: StreamKind) -> Result<PeerStream> {
        let connect = async {
            if let Some(trusted) = self.trusted_network
                && let Some(socket) = self.peers.cleartext_pipe(&self.to, trusted).await?
            {
                return self.request(socket, kind).await.map(Either::Left);
            }
            self.request(self.peers.pipe(&self.to).await?, kind).await.map(Either::Right)
        };
        self.within_timeout(connect).await
    }

    async fn request<C: Duplex>(&self, mut connection: C, kind: StreamKind) -> Result<C> {
        let request = StreamRequest { vm: self.key.clone(), task: self.task, kind };
        let written = write_json(&mut connection, &PeerRequest::MigrationStream(request)).await;
        written.map_err(|error| self.not_accepted(error))?;

        let response: StreamResponse =
            read_json(&mut connection).await.map_err(|error| self.not_accepted(error))?;
        response.refused.map_or(Ok(connection), Err)
    }

    async fn within_timeout<T>(&self, connect: impl Future<Output = Result<T>>) -> Result<T> {
        let connected = timeout(RESPONSE_TIMEOUT, connect).await;
        connected.map_err(|_| self.not_accepted("the request timed out"))?
    }

    fn not_accepted(&self, why: impl Display) -> Error {
        Error::unavailable(format!("node \"{}\" did not accept the guest: {why}", self.to))
    }
}
