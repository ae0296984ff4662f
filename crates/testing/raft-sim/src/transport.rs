//! The simulated transport: delivers a request and its response, subject to the faults set on the
//! [`SimNetwork`].

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use novacron_raft::{CallError, Peer, Peers, RaftStore};
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::SimNetwork;

/// Interval for polling whether a member's process has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The transport of one incarnation of a member.
#[derive(Clone)]
pub struct SimTransport {
    pub(crate) from: u64,
    pub(crate) incarnation: u64,
    pub(crate) network: SimNetwork,
}

impl SimTransport {
    /// Runs `work` on another member and returns its result.
    pub async fn call_member<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        to: u64,
        within: Duration,
        work: impl FnOnce(Arc<RaftStore>) -> F,
    ) -> Result<T, CallError> {
        let (from, until) = (self.from, Instant::now() + within);
        let unreachable = || CallError::NotSent("unreachable".to_owned());
        let member =
            self.network.member(to).filter(|_| self.is_current()).ok_or_else(unreachable)?;
        if self.network.request_is_lost(from, to) {
            return Err(self.lost_message_error(until, unreachable()).await);
        }
        // A slow request is still delivered after the caller has timed out.
        let response = tokio::spawn(self.network.transport(to).serve(from, work(member)));
        let response = timeout_at(until, response).await.map_err(|_| timed_out())?;
        match response.expect("no panic") {
            Some(response) if !self.network.response_is_lost(from, to) => Ok(response),
            _ => Err(self
                .lost_message_error(
                    until,
                    CallError::NoResponse("the response was lost".to_owned()),
                )
                .await),
        }
    }

    /// Simulates the member's process exiting by itself.
    pub fn exit(&self) {
        if self.is_current() {
            self.network.disconnect(self.from);
        }
    }

    fn is_current(&self) -> bool {
        self.network.incarnation(self.from) == self.incarnation
    }

    /// The caller's error for a lost message: immediate, or a timeout if losses are silent.
    async fn lost_message_error(&self, until: Instant, loss: CallError) -> CallError {
        if !self.network.is_silent() {
            return loss;
        }
        sleep_until(until).await;
        timed_out()
    }

    /// The server side; `None` if the member exited before it could respond.
    async fn serve<T>(self, caller: u64, work: impl Future<Output = T>) -> Option<T> {
        let network = &self.network;
        network.wait_unpaused(caller).await;
        network.simulate_latency().await;
        network.wait_unpaused(self.from).await;
        let response = self.is_current().then_some(work)?.await;
        network.wait_unpaused(self.from).await;
        let response = self.is_current().then_some(response);
        network.simulate_latency().await;
        network.wait_unpaused(caller).await;
        response
    }
}

fn timed_out() -> CallError {
    CallError::NoResponse("too slow".to_owned())
}

impl Peers for SimTransport {
    fn call<'a>(
        &'a self,
        to: &'a Peer,
        request: Vec<u8>,
        within: Duration,
    ) -> BoxFuture<'a, Result<Bytes, CallError>> {
        let (from, access_check, grant_all) =
            (self.from, self.network.access_check(), self.network.grants_all_votes());
        let is_too_large = self.network.is_too_large(from, to.number, request.len());
        let response = move |member: Arc<RaftStore>| async move {
            if !access_check(&member, from) {
                return Err(io::Error::other("members only"));
            }
            let response = member.handle_request(&request).await?;
            Ok(if grant_all { granted(&request, response) } else { response })
        };
        async move {
            if is_too_large {
                sleep(within).await;
                return Err(timed_out());
            }

            let response = self.call_member(to.number, within, response).await?;
            let response = response.map_err(|error| CallError::NoResponse(error.to_string()))?;
            if self.network.is_too_large(to.number, from, response.len()) {
                sleep(within).await;
                return Err(timed_out());
            }
            Ok(Bytes::from(response))
        }
        .boxed()
    }

    fn exited<'a>(&'a self, peer: &'a Peer) -> BoxFuture<'a, ()> {
        async move {
            while !(self.is_current() && self.network.has_exited(self.from, peer.number)) {
                sleep(POLL_INTERVAL).await;
            }
        }
        .boxed()
    }
}

/// Rewrites the response to a vote request as granted; other responses are unchanged.
fn granted(request: &[u8], response: Vec<u8>) -> Vec<u8> {
    let head = |message: &[u8]| serde_json::from_slice::<Value>(&message[4..]).ok();
    let (Some(call), Some(mut reply)) = (head(request), head(&response)) else { return response };
    if let (Some(vote), Some(reply_ok)) = (call.pointer("/Vote/vote"), reply.get_mut("Ok")) {
        reply_ok["vote"] = vote.clone();
        reply_ok["vote_granted"] = Value::Bool(true);
    } else if call.get("PreVote").is_some() {
        reply = Value::Bool(true);
    } else {
        return response;
    }
    let text = reply.to_string();
    let length = u32::try_from(text.len()).expect("fits");
    [&length.to_le_bytes(), text.as_bytes()].concat()
}
