//! Transport for lease renewals between members. [`novacron_leader`] decides the response.

use std::sync::Arc;

use async_trait::async_trait;
use http_body_util::{BodyExt, Limited};
use hyper::Request;
use hyper::body::Incoming;
use novacron_agent::cluster::lease::{LeaseClient, RenewResponse};
use novacron_control::cluster::member::member_number;
use novacron_leader::{LeaseResponse, Renewal};
use novacron_pki::member_name;
use novacron_raft::transport::{PeerConnections, full};
use novacron_raft::{Peer, RaftStore};
use novacron_store::Store;

use crate::Member;

/// The endpoint for lease renewals.
pub const LEASE: &str = "/member/lease";
/// `true` or `false`. It is a header, because older leaders take the whole body for the node's name.
const RECEIVES_STATE: &str = "novacron-receives-state";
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
        let call =
            |peer, renewal| async move { request_renewal(connections, &peer, renewal).await };
        member.leases.renew(store, call).await
    }
}

/// Asks a member to renew a node's lease.
pub async fn request_renewal(
    connections: &PeerConnections,
    peer: &Peer,
    renewal: Renewal,
) -> Option<LeaseResponse> {
    let mut request = Request::post(format!("https://{}{LEASE}", member_name(peer.number)));
    if let Some(receives_state) = renewal.receives_state {
        request = request.header(RECEIVES_STATE, receives_state.to_string());
    }
    let request = request.body(full(renewal.node)).ok()?;
    let response = connections.request_promptly(peer, request).await.ok()?;

    let body = Limited::new(response.into_body(), BYTES_MAX).collect().await.ok()?;
    // A plain-text error does not parse, and counts as no response.
    novacron_model::json::from_bytes(&body.to_bytes()).ok()
}

/// The renewal in a request, if its node belongs to the member number in the caller's certificate.
pub async fn read_renewal(
    store: &RaftStore,
    number: u64,
    request: Request<Incoming>,
) -> Option<Renewal> {
    let header = request.headers().get(RECEIVES_STATE);
    let receives_state = header.and_then(|value| value.to_str().ok()?.parse().ok());

    let name = Limited::new(request.into_body(), BYTES_MAX).collect().await.ok()?.to_bytes();
    let name = std::str::from_utf8(&name).ok()?;

    let listed = member_number(&store.snapshot(), name).ok()??;
    (listed == number).then(|| Renewal { node: name.to_owned(), receives_state })
}
