//! A request's way to another member, and the answer's way back, through all that the [`Switchboard`] says is wrong.

use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::BoxFuture;
use novacron_raft::{CallError, Peer, Peers, RaftStore};
use serde_json::Value;
use tokio::time::{Instant, sleep, sleep_until, timeout_at};

use crate::Switchboard;

/// How often it is looked whether a member's process has ended.
const LOOK: Duration = Duration::from_millis(10);

/// One member's way out, in one of its lives.
#[derive(Clone)]
pub struct Line {
    pub(crate) from: u64,
    pub(crate) life: u64,
    pub(crate) board: Switchboard,
}

impl Line {
    /// Has another member do something, and brings what it says.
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
        // What is slow arrives all the same, when nobody waits for the answer any more.
        let answer = tokio::spawn(self.board.line(to).serve(from, work(member)));
        let answer = timeout_at(until, answer).await.map_err(|_| too_slow())?;
        match answer.expect("no panic") {
            Some(answer) if !self.board.answer_is_lost(from, to) => Ok(answer),
            _ => Err(self.miss(until, CallError::NoAnswer("the answer was lost".to_owned())).await),
        }
    }

    /// The member's process ends by itself.
    pub fn hang_up(&self) {
        if self.lives() {
            self.board.unplug(self.from);
        }
    }

    fn lives(&self) -> bool {
        self.board.life(self.from) == self.life
    }

    /// How a caller finds out about a loss.
    async fn miss(&self, until: Instant, loss: CallError) -> CallError {
        if !self.board.is_silent() {
            return loss;
        }
        sleep_until(until).await;
        too_slow()
    }

    /// The far end; `None`: it has ended before it could answer.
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

impl Peers for Line {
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
                sleep(LOOK).await;
            }
        }
        .boxed()
    }
}

/// The answer to a request for a vote, made into a yes; others as they are.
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
