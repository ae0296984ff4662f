//! Leadership confirmation for linearizable reads. One round of requests to the other voters serves
//! all callers that are waiting.
//!
//! ```text
//!  confirm ─▶ waiting ──round──▶ "do you still hold my vote?" ─▶ quorum ─▶ all waiting callers
//!               ▲                                                  │
//!               └───────────────── the next round ─────────────────┘
//! ```
//!
//! A voter responds from the vote in its log, bypassing the Raft core; it grants a vote only after
//! the log has stored it. So while a majority holds the leader's vote, no other leader was elected,
//! and this member's applied state is the newest (Ongaro, 2014, section 6.4).

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use futures::stream::FuturesUnordered;
use novacron_base::task::spawn;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::oneshot;

use crate::log::Durable;
use crate::members::Voters;
use crate::message::{ConfirmResponse, Request, decode, encode};
use crate::network::LastContact;
use crate::peers::{Peer, Peers};
use crate::types::{Raft, Vote};

/// Timeout for a voter's response.
const TIMEOUT: Duration = Duration::from_millis(350);
/// At first only enough voters for a quorum are asked; the rest are asked after this delay.
const FALLBACK_DELAY: Duration = Duration::from_millis(10);
/// Voters that have responded to anything within this time are asked first.
const RECENT: Duration = Duration::from_secs(2);

pub struct Reads {
    raft: Raft,
    log: Durable,
    peers: Arc<dyn Peers>,
    last_contact: Arc<LastContact>,
    waiting: Mutex<Waiting>,
}

#[derive(Default)]
struct Waiting {
    /// Callers that arrived since the last round began.
    next: Vec<oneshot::Sender<Option<Vote>>>,
    running: bool,
}

impl Reads {
    pub fn new(
        raft: Raft,
        log: Durable,
        peers: Arc<dyn Peers>,
        last_contact: Arc<LastContact>,
    ) -> Arc<Self> {
        Arc::new(Self { raft, log, peers, last_contact, waiting: Mutex::default() })
    }

    /// This member's leader vote, confirmed by a majority after the call began.
    pub async fn confirm(self: &Arc<Self>) -> Option<Vote> {
        let (reply, receiver) = oneshot::channel();
        let is_first = {
            let mut waiting = self.lock();
            waiting.next.push(reply);
            !std::mem::replace(&mut waiting.running, true)
        };

        if is_first {
            // Use a separate task, because the first caller may be cancelled.
            spawn(self.clone().run_rounds());
        }
        receiver.await.ok().flatten()
    }

    /// Runs rounds while callers are waiting.
    async fn run_rounds(self: Arc<Self>) {
        loop {
            let callers = {
                let mut waiting = self.lock();
                waiting.running = !waiting.next.is_empty();
                std::mem::take(&mut waiting.next)
            };
            if callers.is_empty() {
                return;
            }

            let confirmed = self.confirm_with_quorum().await;
            for reply in callers {
                let _ = reply.send(confirmed);
            }
        }
    }

    /// Confirms that this member is still the leader, for a linearizable read. It asks the other
    /// voters whether their stored vote (term and candidate) is still this leader's. If that holds
    /// for a quorum, no other leader has been elected, and the vote is returned.
    ///
    /// Returns `None` if this member is not the leader, or if too few voters confirm in time.
    async fn confirm_with_quorum(&self) -> Option<Vote> {
        let vote = self.log.leading()?;
        let request = encode(&Request::Confirm(vote), &[]).ok()?;

        // There are two sets of voters during a membership change, and otherwise one. Half of each
        // set makes a majority with this member. Only that many voters are asked at first, and
        // those that have responded recently are preferred.
        let mut voters = Voters::known_to(&self.raft);
        voters.others.sort_by_key(|peer| !self.last_contact.within(peer.number, RECENT));
        let needed: usize = voters.sets.iter().map(|set| set.len() / 2).sum();
        let (preferred, mut not_asked) = voters.others.split_at(needed.min(voters.others.len()));
        let mut responses: FuturesUnordered<_> =
            preferred.iter().map(|peer| self.holds_vote(peer, &request)).collect();

        let mut granted = BTreeSet::from([vote.leader_id.node_id]);
        let mut fallback_delay = std::pin::pin!(tokio::time::sleep(FALLBACK_DELAY));
        while !voters.is_quorum(&granted) {
            let confirmed_by = tokio::select! {
                Some(response) = responses.next() => response,
                () = &mut fallback_delay, if !not_asked.is_empty() => None,
                // Every voter has been asked, and has responded or timed out.
                else => return None,
            };

            if let Some(voter) = confirmed_by {
                granted.insert(voter);
            } else {
                // A voter has refused, failed or is slow, so the quorum may need any of the rest.
                for peer in std::mem::take(&mut not_asked) {
                    responses.push(self.holds_vote(peer, &request));
                }
            }
        }

        // Returning drops the outstanding calls, whose responses no longer matter.
        Some(vote)
    }

    /// The voter's number, if it still holds the vote.
    async fn holds_vote(&self, peer: &Peer, request: &[u8]) -> Option<u64> {
        let response = self.peers.call(peer, request.to_vec(), TIMEOUT).await.ok()?;
        let (holds_vote, _) = decode::<ConfirmResponse>(&response).ok()?;
        holds_vote.then_some(peer.number)
    }

    fn lock(&self) -> MutexGuard<'_, Waiting> {
        self.waiting.lock()
    }
}
