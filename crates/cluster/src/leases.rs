//! Transport for lease renewals between members. [`novacron_leader`] decides the response.

use std::sync::Arc;

use async_trait::async_trait;
use http_body_util::{BodyExt, Limited};
use hyper::Request;
use hyper::body::Incoming;
use novacron_agent::cluster::lease::{LeaseClient, RenewResponse};
use novacron_leader::LeaseResponse;
use novacron_model::Member as MemberKind;
use novacron_pki::member_name;
use novacron_raft::transport::{PeerConnections, full};
use novacron_raft::{Peer, RaftStore};
use novacron_store::{Store, object};

use crate::Member;

/// The endpoint for lease renewals.
pub const LEASE: &str = "/member/lease";
/// Size limit of a request and of a response.
const BYTES_MAX: usize = 1024;

/// A replica's lease client, which sends renewals to the current leader.
pub struct LeaseTransport(pub Arc<Member>);

#[async_trait]
impl LeaseClient for LeaseTransport {
    async fn renew(&self) -> RenewResponse {
        let member = &self.0;
        let Ok(store) = member.store() else { return RenewResponse::Refused };

        let connections = &member.peers.connections;
        let node = member.name.as_str();
        member
            .leases
            .renew(store, |peer| async move { request_renewal(connections, &peer, node).await })
            .await
    }
}

/// Asks a member to renew the lease of node `node`.
pub async fn request_renewal(
    connections: &PeerConnections,
    peer: &Peer,
    node: &str,
) -> Option<LeaseResponse> {
    let uri = format!("https://{}{LEASE}", member_name(peer.number));
    let request = Request::post(uri).body(full(node.to_owned())).ok()?;
    let response = connections.request_promptly(peer, request).await.ok()?;

    let body = Limited::new(response.into_body(), BYTES_MAX).collect().await.ok()?;
    // A plain-text error does not parse, and counts as no response.
    novacron_model::json::from_bytes(&body.to_bytes()).ok()
}

/// The node named in the request, if it belongs to the member number in the caller's certificate.
pub async fn requesting_node(store: &RaftStore, number: u64, body: Incoming) -> Option<String> {
    let name = Limited::new(body, BYTES_MAX).collect().await.ok()?.to_bytes();
    let name = std::str::from_utf8(&name).ok()?;

    let member = object::get::<MemberKind>(&store.snapshot(), None, name).ok()??;
    (member.spec.number == number).then(|| name.to_owned())
}
