//! Routes a transaction to the leader from whichever member receives it.
//!
//! ```text
//!  commit ─┬─ this node leads ─▶ batch
//!          ├─ another leads ──▶ forward to it, then wait until the transaction is applied here too
//!          └─ no leader ──────▶ wait for an election, up to a deadline
//! ```
//!
//! A transaction is retried only when it certainly had no effect.

use std::sync::Arc;
use std::time::Duration;

use novacron_store::{CommitError, Revision};
use tokio::time::Instant;

use crate::batch::{self, Pipeline};
use crate::machine::Shared;
use crate::message::{CommitResponse, RequestRef, decode, encode};
use crate::peers::{CallError, Peer, Peers};
use crate::types::{Proposal, Raft};

/// How long a transaction waits for a leader to be elected.
const ELECTION_TIMEOUT: Duration = Duration::from_secs(10);
/// Timeout for the leader to commit a transaction.
const COMMIT_TIMEOUT: Duration = Duration::from_secs(15);
/// Delay before the leader is looked up again; an election ends it early.
const RETRY_DELAY: Duration = Duration::from_millis(100);

/// The components that routing a commit needs.
pub struct Route<'a> {
    pub raft: &'a Raft,
    pub pipeline: &'a Arc<Pipeline>,
    pub shared: &'a Shared,
    pub peers: &'a dyn Peers,
}

/// The leader, as this node sees it.
pub enum Leader {
    Local,
    Remote(Peer),
    Unknown,
}

impl Route<'_> {
    /// Commits a transaction through the leader, and waits for an election if there is none.
    pub async fn commit(&self, mut proposal: Proposal) -> Result<Revision, CommitError> {
        let deadline = Instant::now() + ELECTION_TIMEOUT;
        let mut updates = self.raft.server_metrics();

        loop {
            // Reset before the lookup, so that no election is missed.
            updates.mark_unchanged();
            match self.leader() {
                Leader::Local => match self.pipeline.commit(proposal).await {
                    batch::CommitResult::Done(outcome) => return outcome,
                    batch::CommitResult::NotLeader(returned) => proposal = returned,
                },
                Leader::Remote(peer) => {
                    // `None` means that the request was not sent, or that the peer no longer leads.
                    if let Some(outcome) = Box::pin(self.forward(&peer, &proposal)).await {
                        return outcome;
                    }
                }
                Leader::Unknown => {}
            }

            // No leader has accepted the transaction, so a retry cannot apply it twice. Give up if
            // this member's store has failed or is shutting down. The pipeline reports that as
            // `Unknown` even for a transaction that it never proposed, and so does this.
            if let Some(why) = self.pipeline.failure() {
                return Err(CommitError::Unknown(why));
            }
            if Instant::now() >= deadline {
                return Err(CommitError::NoLeader);
            }

            let election = async {
                // A stopped store sends no more updates. Wait out the delay then, instead of
                // spinning.
                if updates.changed().await.is_err() {
                    std::future::pending::<()>().await;
                }
            };
            // Look up the leader again after an election or after the delay, whichever is first.
            let _ = tokio::time::timeout(RETRY_DELAY, election).await;
        }
    }

    pub fn leader(&self) -> Leader {
        let metrics = self.raft.metrics();
        let current = metrics.borrow();
        match current.current_leader {
            None => Leader::Unknown,
            Some(number) if number == current.id => Leader::Local,
            Some(number) => match current.membership_config.membership().get_node(&number) {
                Some(node) => Leader::Remote(Peer { number, address: node.addr.clone() }),
                None => Leader::Unknown,
            },
        }
    }

    /// Forwards the transaction to the presumed leader, and returns its outcome once this member
    /// has caught up with it. `None` means that it certainly had no effect, and may be sent again.
    async fn forward(
        &self,
        peer: &Peer,
        proposal: &Proposal,
    ) -> Option<Result<Revision, CommitError>> {
        let message = match encode(&RequestRef::Commit(proposal), &[]) {
            Ok(message) => message,
            Err(error) => return Some(Err(CommitError::Unknown(error.to_string()))),
        };

        let response = match self.peers.call(peer, message, COMMIT_TIMEOUT).await {
            Ok(response) => response,
            Err(CallError::NotSent(_)) => return None,
            // The leader may have committed it, so it must not be sent again.
            Err(CallError::NoResponse(why)) => return Some(Err(CommitError::Unknown(why))),
        };

        match decode::<CommitResponse>(&response) {
            Err(error) => Some(Err(CommitError::Unknown(error.to_string()))),
            Ok((CommitResponse::NotLeader, _)) => None,
            Ok((CommitResponse::Done { outcome, revision }, _)) => {
                Some(self.wait_applied(outcome, revision).await)
            }
        }
    }

    /// Waits until this node has applied `revision`. A commit must be visible locally before its
    /// writer is notified, and a rejected writer must not retry on the same stale state.
    async fn wait_applied(
        &self,
        outcome: Result<Revision, CommitError>,
        revision: Revision,
    ) -> Result<Revision, CommitError> {
        let reached = self.shared.hub.reached(revision);
        let applied = tokio::time::timeout(COMMIT_TIMEOUT, reached).await.unwrap_or(false);

        if outcome.is_ok() && !applied {
            let why = "it was committed, but this node has not applied it yet";
            return Err(CommitError::Unknown(why.to_owned()));
        }
        outcome
    }
}
