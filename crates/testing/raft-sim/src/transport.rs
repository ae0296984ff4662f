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
    pub(crate) life: u64,
    pub(crate) board: SimNetwork,
}

impl SimTransport {
    /// Runs `work` on another member and returns its result.
    pub async fn carry<T: Send + 'static, F: Future<Output = T> + Send + 'static>(
        &self,
        to: u64,
        within: Duration,
        work: impl FnOnce(Arc<RaftStore>) -> F,
    ) -> Result<T, CallError> {
        let (from, until) = (self.from, Instant::now() + within);
        let no_way = || CallError::NotSent("no way there".to_owned());
        let member = self.board.member(to).filter(|_| self.lives()).ok_or_else(no_way)?;
        if self.board.request_is_lost(from, to) {
            return Err(self.miss(until, no_way()).await);
        }
        // A slow request is still delivered after the caller has timed out.
        let answer = tokio::spawn(self.board.line(to).serve(from, work(member)));
        let answer = timeout_at(until, answer).await.map_err(|_| too_slow())?;
        match answer.expect("no panic") {
            Some(answer) if !self.board.answer_is_lost(from, to) => Ok(answer),
            _ => Err(self.miss(until, CallError::NoAnswer("the answer was lost".to_owned())).await),
        }
    }

    /// Simulates the member's process exiting by itself.
    pub fn hang_up(&self) {
        if self.lives() {
            self.board.unplug(self.from);
        }
    }

    fn lives(&self) -> bool {
        self.board.life(self.from) == self.life
    }

    /// The caller's error for a lost message: immediate, or a timeout if losses are silent.
    async fn miss(&self, until: Instant, loss: CallError) -> CallError {
        if !self.board.is_silent() {
            return loss;
        }
        sleep_until(until).await;
        too_slow()
    }

    /// The server side; `None` if the member exited before it could respond.
    async fn serve<T>(self, caller: u64, work: impl Future<Output = T>) -> Option<T> {
        let board = &self.board;
        board.awake(caller).await;
        board.travel().await;
        board.awake(self.from).await;
        let answer = self.lives().then_some(work)?.await;
        board.awake(self.from).await;
        let answer = self.lives().then_some(answer);
        board.travel().await;
        board.awake(caller).await;
        answer
    }
}

fn too_slow() -> CallError {
    CallError::NoAnswer("too slow".to_owned())
}

impl Peers for SimTransport {
    fn call<'a>(
        &'a self,
        to: &'a Peer,
        request: Vec<u8>,
        within: Duration,
    ) -> BoxFuture<'a, Result<Bytes, CallError>> {
        let (from, door, lies) = (self.from, self.board.door(), self.board.grants_all_votes());
        let answer = move |member: Arc<RaftStore>| async move {
            if !door(&member, from) {
                return Err(io::Error::other("members only"));
            }
            let answer = member.answer(&request).await?;
            Ok(if lies { granted(&request, answer) } else { answer })
        };
        async move {
            let answer = self.carry(to.number, within, answer).await?;
            answer.map(Bytes::from).map_err(|error| CallError::NoAnswer(error.to_string()))
        }
        .boxed()
    }

    fn ended<'a>(&'a self, who: &'a Peer) -> BoxFuture<'a, ()> {
        async move {
            while !(self.lives() && self.board.has_ended(self.from, who.number)) {
                sleep(POLL_INTERVAL).await;
            }
        }
        .boxed()
    }
}

/// Rewrites the response to a vote request as granted; other responses are unchanged.
fn granted(request: &[u8], answer: Vec<u8>) -> Vec<u8> {
    let head = |message: &[u8]| serde_json::from_slice::<Value>(&message[4..]).ok();
    let (Some(asked), Some(mut said)) = (head(request), head(&answer)) else { return answer };
    let (Some(vote), Some(said_ok)) = (asked.pointer("/Vote/vote"), said.get_mut("Ok")) else {
        return answer;
    };
    said_ok["vote"] = vote.clone();
    said_ok["vote_granted"] = Value::Bool(true);
    let text = said.to_string();
    let length = u32::try_from(text.len()).expect("fits");
    [&length.to_le_bytes(), text.as_bytes()].concat()
}
