//! Commit notifications. Openraft would send one RPC per commit immediately, and send the next
//! entries only after its response. Those entries carry the commit index anyway, so the
//! notification is delayed briefly to piggyback on them, unless a writer on another member is
//! waiting for this commit.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use novacron_base::task::spawn;
use openraft::raft::{AppendEntriesRequest, AppendEntriesResponse};
use parking_lot::{Mutex, MutexGuard};

use crate::message::{AppendResponse, Request, decode, encode};
use crate::network::LastContact;
use crate::peers::{Peer, Peers};
use crate::types::TypeConfig;

type Append = AppendEntriesRequest<TypeConfig>;

/// How long a notification waits for entries to piggyback on.
const PIGGYBACK_DELAY: Duration = Duration::from_millis(2);
/// A member that has not responded for this long is contacted immediately: it may be gone.
const RECENT: Duration = Duration::from_millis(100);
const TIMEOUT: Duration = Duration::from_millis(350);

/// The number of writers on other members that wait for their commit to be applied there.
#[derive(Default)]
pub struct RemoteWaiters(AtomicUsize);

/// A guard that counts one such writer until it is dropped.
pub struct WaiterGuard<'a>(&'a RemoteWaiters);

impl RemoteWaiters {
    pub fn wait(&self) -> WaiterGuard<'_> {
        self.0.fetch_add(1, Ordering::Relaxed);
        WaiterGuard(self)
    }

    fn is_empty(&self) -> bool {
        self.0.load(Ordering::Relaxed) == 0
    }
}

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        self.0.0.fetch_sub(1, Ordering::Relaxed);
    }
}

/// The pending commit notification for one member.
pub struct CommitNotifier {
    peers: Arc<dyn Peers>,
    last_contact: Arc<LastContact>,
    remote_waiters: Arc<RemoteWaiters>,
    peer: Peer,
    deferred: Mutex<Deferred>,
}

#[derive(Default)]
struct Deferred {
    notification: Option<Append>,
    is_scheduled: bool,
}

impl CommitNotifier {
    pub fn new(
        peers: Arc<dyn Peers>,
        last_contact: Arc<LastContact>,
        remote_waiters: Arc<RemoteWaiters>,
        peer: Peer,
    ) -> Arc<Self> {
        Arc::new(Self { peers, last_contact, remote_waiters, peer, deferred: Mutex::default() })
    }

    /// Schedules this RPC for later if it can wait. Returns `false` if the caller must send it now.
    pub fn try_defer(self: &Arc<Self>, rpc: &Append) -> bool {
        let is_responsive = self.last_contact.within(self.peer.number, RECENT);
        let can_wait = rpc.entries.is_empty() && is_responsive && self.remote_waiters.is_empty();
        if !can_wait {
            // This RPC carries the commit index, so it replaces a deferred notification.
            self.lock().notification = None;
            return false;
        }

        let was_scheduled = {
            let mut deferred = self.lock();
            deferred.notification = Some(rpc.clone());
            std::mem::replace(&mut deferred.is_scheduled, true)
        };
        if !was_scheduled {
            spawn(self.clone().send_deferred());
        }
        true
    }

    async fn send_deferred(self: Arc<Self>) {
        tokio::time::sleep(PIGGYBACK_DELAY).await;

        let notification = {
            let mut deferred = self.lock();
            deferred.is_scheduled = false;
            deferred.notification.take()
        };
        let Some(notification) = notification else { return };
        let Ok(message) = encode(&Request::Append(notification), &[]) else { return };

        // If the member has a new leader, its response to the next append or heartbeat says so.
        let Ok(response) = self.peers.call(&self.peer, message, TIMEOUT).await else { return };
        if let Ok((Ok(AppendEntriesResponse::Success), _)) = decode::<AppendResponse>(&response) {
            self.last_contact.record(self.peer.number);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Deferred> {
        self.deferred.lock()
    }
}
