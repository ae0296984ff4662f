//! The check-in of a replica that has no contact with a leader.
//!
//! The replica sends its address to the other replicas, so that Raft reaches it after an address
//! change. Their responses show whether it was removed, and which of them are down. A node of an
//! older release rejects the request, which still proves that it is up.

use std::time::Duration;

use futures::StreamExt;
use futures::future::join_all;
use http_body_util::{BodyExt, Limited};
use hyper::body::Incoming;
use hyper::{Request, Response, StatusCode};
use novacron_control::cluster::member::was_assigned;
use novacron_model::cluster::member::check_address;
use novacron_model::cluster::node::NodeState;
use novacron_model::{Error, Member as MemberKind, Node, Object, Result};
use novacron_pki::member_name;
use novacron_raft::transport::{Body, PeerConnections, full, refuse};
use novacron_raft::{Peer, RaftStore};
use novacron_store::{Store, object};
use serde::{Deserialize, Serialize};
use tokio::time::timeout;

use crate::Member;

/// The endpoint. The request's body is the caller's address, or empty while its port is closed.
pub const CHECK_IN: &str = "/member/check-in";
const BYTES_MAX: usize = 1024;
const LEADER_TIMEOUT: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// How many workers are notified concurrently.
const WORKER_CONCURRENCY: usize = 32;

/// Another replica's view of the caller.
#[derive(Debug, Clone, Copy, Default, Serialize, Deserialize)]
struct CheckInResponse {
    removed: bool,
    /// The responder is up to date with a leader.
    has_leader: bool,
}

/// Why a replica has no contact with a leader.
pub enum Isolation {
    Removed,
    /// The error's hint names members and addresses; its message does not.
    Waiting(Error),
}

impl Member {
    /// Whether a leader responds and this replica has applied all its commits.
    pub async fn has_leader(&self) -> bool {
        let Ok(store) = self.store() else { return false };
        timeout(LEADER_TIMEOUT, store.catch_up()).await.unwrap_or(false)
    }

    /// Announces this member's address to the other replicas, and tells from their responses why it
    /// has no contact with a leader: it was removed from the cluster, or it must wait.
    pub async fn check_in(&self) -> Result<Isolation> {
        let store = self.store()?;
        let address = self.port.address().await;

        let mut peers = store.known_members();
        peers.retain(|peer| peer.number != self.number);
        let calls = peers.iter().map(|peer| send_check_in(&self.peers.connections, peer, &address));
        // The responses are in the order of `peers`, with `None` for a peer that cannot be reached.
        let responses = join_all(calls).await;

        // A peer or the local store may show this member as removed. But a peer that was restored
        // from a backup reports that of all old members, even if their cluster still runs. So the
        // member stays if any replica that has a leader still counts it as a member.
        let is_confirmed_member =
            responses.iter().flatten().any(|response| response.has_leader && !response.removed);
        let is_reported_removed = responses.iter().flatten().any(|response| response.removed);
        if !is_confirmed_member && (is_reported_removed || is_removed(store, self.number)) {
            return Ok(Isolation::Removed);
        }

        let voters = store.known_voters();
        let mut down = Vec::new();
        for (peer, response) in peers.iter().zip(&responses) {
            if response.is_none() && voters.contains(&peer.number) {
                down.push(self.describe(peer));
            }
        }

        // A replica that knows no peers has just joined, and waits for the leader that admitted it.
        let leader_exists = is_confirmed_member || peers.is_empty();
        Ok(Isolation::Waiting(waiting_reason(&address, voters.len(), &down, leader_exists)))
    }

    /// Announces this member's address to the workers that are not responding. They may know only
    /// its previous address.
    pub async fn announce_to_workers(&self) -> Result<()> {
        let state = self.store()?.snapshot();
        let address = self.port.address().await;

        let is_silent = |member: &Object<MemberKind>| {
            let node = object::get::<Node>(&state, None, member.name()).ok().flatten();
            node.is_some_and(|node| {
                matches!(node.status.state, NodeState::Suspect | NodeState::Lost)
            })
        };
        let mut workers = object::list::<MemberKind>(&state, None);
        workers.retain(|member| !member.spec.replica && is_silent(member));

        let address = address.as_str();
        futures::stream::iter(workers)
            .for_each_concurrent(WORKER_CONCURRENCY, |worker| async move {
                let peer = Peer { number: worker.spec.number, address: worker.spec.address };
                send_check_in(&self.peers.connections, &peer, address).await;
            })
            .await;
        Ok(())
    }

    /// Handles the check-in of another member.
    pub(crate) async fn handle_check_in(&self, number: u64, body: Incoming) -> Response<Body> {
        let Ok(store) = self.store() else {
            return refuse(StatusCode::SERVICE_UNAVAILABLE, "this member is starting");
        };
        accept_address(&self.peers.connections, number, body).await;

        let has_leader = self.has_leader().await;
        let response = CheckInResponse { removed: is_removed(store, number), has_leader };
        match serde_json::to_vec(&response) {
            Ok(body) => Response::new(full(body)),
            Err(error) => refuse(StatusCode::INTERNAL_SERVER_ERROR, error.to_string()),
        }
    }

    /// `"a" at 10.0.0.1:7601`
    fn describe(&self, peer: &Peer) -> String {
        match self.peers.member(peer.number) {
            Some(member) => format!("\"{}\" at {}", member.name(), peer.address),
            None => peer.to_string(),
        }
    }
}

/// Uses the address in a check-in for new connections to the caller, and to no other member.
pub(crate) async fn accept_address(connections: &PeerConnections, number: u64, body: Incoming) {
    let Ok(body) = Limited::new(body, BYTES_MAX).collect().await else { return };
    let address = String::from_utf8_lossy(&body.to_bytes()).into_owned();
    if check_address("address", &address).is_ok() {
        connections.redirect(Peer { number, address });
    }
}

/// Returns `None` if the member cannot be reached.
async fn send_check_in(
    connections: &PeerConnections,
    peer: &Peer,
    address: &str,
) -> Option<CheckInResponse> {
    let uri = format!("https://{}{CHECK_IN}", member_name(peer.number));
    let request = Request::post(uri).body(full(address.to_owned())).ok()?;
    let response = timeout(REQUEST_TIMEOUT, connections.request(peer, request)).await.ok()?.ok()?;

    let body = Limited::new(response.into_body(), BYTES_MAX).collect();
    let body = timeout(REQUEST_TIMEOUT, body).await.ok()?.ok()?.to_bytes();
    // An older release rejects the request, which still proves that it is up.
    Some(novacron_model::json::from_bytes(&body).unwrap_or_default())
}

/// Whether a member was removed and its vote is no longer needed. Numbers are never reused, so a
/// stale replica cannot be wrong about this.
fn is_removed(store: &RaftStore, number: u64) -> bool {
    let state = store.snapshot();
    was_assigned(&state, number)
        && !store.known_voters().contains(&number)
        && object::list::<MemberKind>(&state, None)
            .iter()
            .all(|member| member.spec.number != number)
}

/// Explains to the operator why this node has no leader. `down` describes the unreachable voters.
fn waiting_reason(address: &str, voters: usize, down: &[String], leader_exists: bool) -> Error {
    if leader_exists {
        return Error::unavailable("this node is waiting for the leader to send it the state")
            .hint(format!(
                "if this lasts, check that the other nodes can connect to {address}, or restart \
                 this node with another advertised address (CLI: --advertise ADDRESS)"
            ));
    }

    let reachable = voters.saturating_sub(down.len());
    if reachable * 2 > voters {
        return Error::unavailable("this node is waiting for the voters to elect a leader")
            .hint(format!("if this lasts, check that the other nodes can connect to {address}"));
    }

    Error::unavailable(format!(
        "this node has no quorum: only {reachable} of {voters} voters can be reached"
    ))
    .hint(format!(
        "no response from {}; start them, or run `novacron cluster recover` if they are \
         permanently lost",
        down.join(", ")
    ))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_is_blamed_only_when_it_is_missing() {
        let down = ["a".to_owned(), "b".to_owned()];
        let reason = |down, leader_exists| waiting_reason("n:1", 3, down, leader_exists).message;
        assert!(reason(&down[..], false).contains("only 1 of 3 voters"));
        assert!(reason(&down[..1], false).contains("elect a leader"));
        assert!(reason(&down[..1], true).contains("waiting for the leader"));
    }
}
