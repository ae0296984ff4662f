//! Connections from this node to the agents and APIs of other members.

use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::{Arc, OnceLock, Weak};

use async_trait::async_trait;
use futures::StreamExt;
use hyper::body::Incoming;
use hyper::{Method, Request, Response};
use novacron_agent::{ByteStream, Duplex, PeerClient};
use novacron_api::{Nodes, agents};
use novacron_model::cluster::member::data_endpoint;
use novacron_model::network::Cidr;
use novacron_model::{Error, Member as MemberKind, Name, Object, Result};
use novacron_pki::member_name;
use novacron_raft::Peer;
use novacron_raft::transport::{Body, PeerConnections, Service, Tunnel};
use novacron_store::{Snapshot, Store, object};
use tokio::net::TcpStream;
use uuid::Uuid;

use crate::error::internal;
use crate::images::IMAGES;
use crate::route;

/// Finds other members by name or number, and connects to them.
pub struct PeerDirectory {
    pub connections: Arc<PeerConnections>,
    /// The store in which members are looked up. A worker's store lists only the members that
    /// concern it.
    store: OnceLock<Arc<dyn Store>>,
    /// The name of this node.
    node: OnceLock<Name>,
}

impl PeerDirectory {
    pub fn new(connections: Arc<PeerConnections>) -> Arc<Self> {
        Arc::new_cyclic(|directory: &Weak<Self>| {
            let directory = directory.clone();
            let data_address = move |number| directory.upgrade()?.data_address(number);
            connections.fall_back_to(Box::new(data_address));
            Self { connections, store: OnceLock::new(), node: OnceLock::new() }
        })
    }

    /// Sets the store in which members are looked up.
    pub fn set_store(&self, store: Arc<dyn Store>) {
        // Set once, by the server that opened the store.
        let _ = self.store.set(store);
    }

    /// Sets the node whose data network carries bulk data.
    pub fn set_node(&self, node: Name) {
        // Set once, by the server that opened the store.
        let _ = self.node.set(node);
    }

    pub fn snapshot(&self) -> Result<Snapshot> {
        let store =
            self.store.get().ok_or_else(|| Error::unavailable("the store is not open yet"))?;
        Ok(store.snapshot())
    }

    pub fn peer(&self, node: &str) -> Result<Peer> {
        let member = object::expect::<MemberKind>(&self.snapshot()?, None, node)?;
        Ok(Peer { number: member.spec.number, address: member.spec.address })
    }

    /// Like [`Self::peer`], with the address for bulk data.
    fn data_peer(&self, node: &Name) -> Result<Peer> {
        let state = self.snapshot()?;
        let member = |name: &Name| object::expect::<MemberKind>(&state, None, name.as_str());
        let to = member(node)?;
        let own = self.node.get().and_then(|own| member(own).ok());

        let address = match own {
            Some(own) => data_endpoint(&own, &to),
            None => to.spec.address.clone(),
        };
        Ok(Peer { number: to.spec.number, address })
    }

    /// A member's address on the data network, if this node is on that network too.
    fn data_address(&self, number: u64) -> Option<String> {
        let own = self.node.get()?;
        let own = object::get::<MemberKind>(&self.snapshot().ok()?, None, own.as_str()).ok()??;
        own.status.data_address?;

        let member = self.member(number)?;
        let address = data_endpoint(&own, &member);
        if address == member.spec.address { None } else { Some(address) }
    }

    /// The member with this number, unless it has been removed.
    pub fn member(&self, number: u64) -> Option<Object<MemberKind>> {
        let members = object::list::<MemberKind>(&self.snapshot().ok()?, None);
        members.into_iter().find(|member| member.spec.number == number)
    }

    /// Sends a request to a node's cluster port; see [`route::path`]. The caller checks the status
    /// of the response and sets a timeout.
    pub async fn request(
        &self,
        node: &str,
        method: Method,
        path: &str,
        body: Body,
    ) -> Result<Response<Incoming>> {
        let peer = self.peer(node)?;
        let uri = format!("https://{}{path}", member_name(peer.number));
        let request = Request::builder().method(method).uri(uri).body(body).map_err(internal)?;

        let response = self.connections.request(&peer, request).await;
        response.map_err(|error| Error::unavailable(error.to_string()))
    }

    async fn tunnel(&self, node: &str, service: Service) -> Result<Tunnel> {
        let stream = self.connections.tunnel(&self.peer(node)?, service).await;
        stream.map_err(|error| Error::unavailable(error.to_string()))
    }
}

#[async_trait]
impl PeerClient for PeerDirectory {
    async fn image(&self, node: &Name, pool: &str, image: Uuid) -> Result<ByteStream> {
        let peer = self.data_peer(node)?;
        let path = format!("{}/{pool}/{image}", route::path(IMAGES));
        let files = self.connections.download(&peer, &path).await;
        let files = files.map_err(|error| Error::unavailable(error.to_string()))?;

        let broken = |error| Error::unavailable(format!("the connection broke: {error}"));
        Ok(files.map(move |chunk| chunk.map_err(broken)).boxed())
    }

    async fn call(&self, node: &Name) -> Result<Box<dyn Duplex>> {
        Ok(Box::new(self.tunnel(node.as_str(), Service::Agent).await?))
    }

    async fn call_for_data(&self, node: &Name) -> Result<Box<dyn Duplex>> {
        let stream = self.connections.tunnel(&self.data_peer(node)?, Service::Agent).await;
        Ok(Box::new(stream.map_err(|error| Error::unavailable(error.to_string()))?))
    }

    async fn pipe(&self, node: &Name) -> Result<Box<dyn Duplex>> {
        let stream = self.connections.pipe(&self.data_peer(node)?, Service::Agent).await;
        Ok(Box::new(stream.map_err(|error| Error::unavailable(error.to_string()))?))
    }

    async fn cleartext_pipe(&self, node: &Name, trusted: Cidr) -> Result<Option<TcpStream>> {
        let peer = self.data_peer(node)?;
        let is_on_trusted_network =
            peer.address.parse().is_ok_and(|address: SocketAddr| trusted.contains(address.ip()));
        if !is_on_trusted_network {
            return Ok(None);
        }

        let socket = self.connections.cleartext_pipe(&peer).await;
        socket.map_err(|error| Error::unavailable(error.to_string()))
    }
}

/// Routes API requests by node name, to a node in this process or to another member.
pub struct NodeRouter {
    pub peers: Arc<PeerDirectory>,
    /// Nodes whose agents run in this process.
    pub local_nodes: BTreeSet<String>,
}

#[async_trait]
impl Nodes for NodeRouter {
    fn serves(&self, node: &str) -> bool {
        self.local_nodes.contains(node)
    }

    async fn connect(&self, node: &str) -> Result<Box<dyn agents::Duplex>> {
        Ok(Box::new(self.peers.tunnel(node, Service::Api).await?))
    }
}
