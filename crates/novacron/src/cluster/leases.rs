//! How a question for a further lease travels between members. What is answered is [`novacron_leader`]'s.

use std::sync::Arc;

use async_trait::async_trait;
use http_body_util::{BodyExt, Limited};
use hyper::Request;
use hyper::body::Incoming;
use novacron_agent::lease::{Answer, Lessor};
use novacron_leader::Told;
use novacron_model::Member as Listed;
use novacron_pki::member_name;
use novacron_raft::wire::{Links, full};
use novacron_raft::{Peer, RaftStore};
use novacron_store::{Store, object};

use super::Member;

/// Where members ask for a further lease.
pub const LEASE: &str = "/member/lease";
/// Of a question and of its answer.
const BYTES_MAX: usize = 1024;

/// The way to whoever leads.
pub struct Line(pub Arc<Member>);

#[async_trait]
impl Lessor for Line {
    async fn renew(&self) -> Answer {
        let Ok(store) = self.0.store() else { return Answer::Refused };
        let (links, own) = (&self.0.around.links, self.0.name.as_str());
        self.0.leases.renew(store, |peer| async move { ask(links, &peer, own).await }).await
    }
}

/// Asks a member for a further lease of node `own`.
pub async fn ask(links: &Links, peer: &Peer, own: &str) -> Option<Told> {
    let uri = format!("https://{}{LEASE}", member_name(peer.number));
    let request = Request::post(uri).body(full(own.to_owned())).ok()?;
    let answer = links.request(peer, request).await.ok()?;
    let body = Limited::new(answer.into_body(), BYTES_MAX).collect().await.ok()?;
    // A refusal in plain words is no answer.
    serde_json::from_slice(&body.to_bytes()).ok()
}

/// The node that asks, if it is the member whose number the caller has shown.
pub async fn asking(store: &RaftStore, number: u64, body: Incoming) -> Option<String> {
    let name = Limited::new(body, BYTES_MAX).collect().await.ok()?.to_bytes();
    let name = std::str::from_utf8(&name).ok()?;
    let member = object::get::<Listed>(&store.snapshot(), None, name).ok()??;
    (member.spec.number == number).then(|| name.to_owned())
}
