//! Connections from this node to the agents and APIs of other members.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};

use async_trait::async_trait;
use futures::StreamExt;
use novacron_agent::{ByteStream, Duplex, PeerClient};
use novacron_api::{Nodes, gateway};
use novacron_model::{Error, Member as Listed, Name, Object, Result};
use novacron_raft::Peer;
use novacron_raft::transport::{PeerConnections, Service, Tunnel};
use novacron_store::{Snapshot, Store, object};
use uuid::Uuid;

use super::images::IMAGES;

pub struct PeerDirectory {
    pub links: Arc<PeerConnections>,
    /// The store in which members are looked up. A worker's store lists only the members that
    /// concern it.
    store: OnceLock<Arc<dyn Store>>,
}

impl PeerDirectory {
    pub fn new(links: Arc<PeerConnections>) -> Arc<Self> {
        Arc::new(Self { links, store: OnceLock::new() })
    }

    /// Sets the store in which members are looked up.
    pub fn know(&self, store: Arc<dyn Store>) {
        // Set once, by the server that opened the store.
        let _ = self.store.set(store);
    }

    pub fn at(&self) -> Result<Snapshot> {
        let store = self.store.get();
        store
            .map(|store| store.snapshot())
            .ok_or_else(|| Error::unavailable("the store is not open yet"))
    }

    pub fn peer(&self, node: &str) -> Result<Peer> {
        let member = object::expect::<Listed>(&self.at()?, None, node)?;
        Ok(Peer { number: member.spec.number, address: member.spec.address })
    }

    /// The member with this number, unless it has been removed.
    pub fn member(&self, number: u64) -> Option<Object<Listed>> {
        let members = object::list::<Listed>(&self.at().ok()?, None);
        members.into_iter().find(|member| member.spec.number == number)
    }

    async fn tunnel(&self, node: &str, service: Service) -> Result<Tunnel> {
        let stream = self.links.tunnel(&self.peer(node)?, service).await;
        stream.map_err(|error| Error::unavailable(error.to_string()))
    }
}

#[async_trait]
impl PeerClient for PeerDirectory {
    async fn image(&self, node: &Name, pool: &str, image: Uuid) -> Result<ByteStream> {
        let peer = self.peer(node.as_str())?;
        let files = self.links.download(&peer, &format!("{IMAGES}{pool}/{image}")).await;
        let files = files.map_err(|error| Error::unavailable(error.to_string()))?;
        let broken = |error| Error::unavailable(format!("the connection broke: {error}"));
        Ok(files.map(move |piece| piece.map_err(broken)).boxed())
    }

    async fn call(&self, node: &Name) -> Result<Box<dyn Duplex>> {
        Ok(Box::new(self.tunnel(node.as_str(), Service::Agent).await?))
    }

    async fn pipe(&self, node: &Name) -> Result<Box<dyn Duplex>> {
        let stream = self.links.pipe(&self.peer(node.as_str())?, Service::Agent).await;
        Ok(Box::new(stream.map_err(|error| Error::unavailable(error.to_string()))?))
    }
}

/// Routes API requests by node name, to a node in this process or to another member.
pub struct NodeRouter {
    pub around: Arc<PeerDirectory>,
    /// Nodes whose agents run in this process.
    pub here: BTreeSet<String>,
}

#[async_trait]
impl Nodes for NodeRouter {
    fn serves(&self, node: &str) -> bool {
        self.here.contains(node)
    }

    async fn connect(&self, node: &str) -> Result<Box<dyn gateway::Duplex>> {
        Ok(Box::new(self.around.tunnel(node, Service::Api).await?))
    }
}
