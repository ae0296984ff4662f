//! Commit notifications. Openraft would send one RPC per commit immediately, and send the next
//! entries only after its response. Those entries carry the commit index anyway, so the
//! notification is delayed briefly to piggyback on them, unless a writer on another member is
//! waiting for this commit.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};

use crate::message::{AppendResponse, Request, decode, encode};
use crate::network::LastContact;
use crate::peers::{Peer, Peers};
use crate::types::TypeConfig;

type Append = AppendEntriesRequest<TypeConfig>;

/// How long a notification waits for entries to piggyback on.
const PAUSE: Duration = Duration::from_millis(2);
/// A member that has not responded for this long is contacted immediately: it may be gone.
const RECENT: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_millis(350);

/// The number of writers on other members that wait for their commit to be applied there.
#[derive(Default)]
pub struct RemoteWaiters(AtomicUsize);

/// A guard that counts one such writer until it is dropped.
pub struct Waits<'a>(&'a RemoteWaiters);

impl RemoteWaiters {
    pub fn wait(&self) -> Waits<'_> {
        self.0.fetch_add(1, Ordering::Relaxed);
        Waits(self)
    }

    fn is_none(&self) -> bool {
        self.0.load(Ordering::Relaxed) == 0
    }
}

impl Drop for Waits<'_> {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The pending commit notification for one member.
pub struct CommitNotifier {
    peers: Arc<dyn Peers>,
    heard: Arc<LastContact>,
    awaited: Arc<RemoteWaiters>,
    peer: Peer,
    late: Mutex<Late>,
}

#[derive(Default)]
struct Late {
    news: Option<Append>,
    waiting: bool,
}

impl CommitNotifier {
    pub fn new(
        peers: Arc<dyn Peers>,
        heard: Arc<LastContact>,
        awaited: Arc<RemoteWaiters>,
        peer: Peer,
    ) -> Arc<Self> {
        Arc::new(Self { peers, heard, awaited, peer, late: Mutex::default() })
    }

    /// Whether this RPC can be deferred. If it can, this schedules it.
    pub fn can_wait(self: &Arc<Self>, rpc: &Append) -> bool {
        let recent = self.heard.within(self.peer.number, RECENT);
        if !rpc.entries.is_empty() || !recent || !self.awaited.is_none() {
            self.lock().news = None;
            return false;
        }
        let waiting = {
            let mut late = self.lock();
            late.news = Some(rpc.clone());
            std::mem::replace(&mut late.waiting, true)
        };
        if !waiting {
            tokio::spawn(self.clone().tell());
        }
        true
    }

    async fn tell(self: Arc<Self>) {
        tokio::time::sleep(PAUSE).await;
        let news = {
            let mut late = self.lock();
            late.waiting = false;
            late.news.take()
        };
        let Some(Ok(message)) = news.map(|news| encode(&Request::Append(news), &[])) else {
            return;
        };
        // If the member has a new leader, its response to the next append or heartbeat says so.
        let Ok(answer) = self.peers.call(&self.peer, message, TIMEOUT).await else { return };
        let answer = decode::<AppendResponse>(&answer);
        if answer.is_ok_and(|(answer, _)| matches!(answer, Ok(AppendEntriesResponse::Success))) {
            self.heard.note(self.peer.number);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Late> {
        self.late.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
