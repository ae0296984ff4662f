//! Group commit: transactions that arrive while one Raft entry is in flight are batched into the
//! next entry, so one fdatasync serves all waiting writers.
//!
//! ```text
//!  commit ──▶ queue ──propose──▶ openraft ──applied──▶ result ─▶ each writer
//!                ▲                                       │
//!                └───────────── next batch ──────────────┘
//! ```
//!
//! Only a leader proposes. If this node is not the leader, queued transactions are returned to
//! their writers, which look for the leader (`commit`). If the leader is partitioned after
//! proposing, the outcome is reported as unknown, because another leader may still commit the
//! entry.

use std::collections::VecDeque;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::FutureExt;
use novacron_base::task::spawn;
use novacron_store::{CommitError, Revision};
use openraft::ServerState;
use openraft::raft::ClientWriteResult;
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, MissedTickBehavior};

use crate::types::{Batch, Proposal, Raft, TypeConfig};

/// A larger transaction is refused.
pub const MAX_TXN_BYTES: usize = 4 << 20;
/// A batch is closed once it has this many bytes.
const MAX_BATCH_BYTES: usize = 1 << 20;
/// Maximum number of transactions in a batch.
const MAX_BATCH: usize = 1024;
/// A batch up to this size is never split in favour of the next one.
const MIN_BATCH_LIMIT: usize = 32;
/// How often a leader that waits for its quorum checks that it is still the leader.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// A leader without quorum contact for this long reports that to its writers.
const QUORUM_TIMEOUT: Duration = Duration::from_secs(5);

/// The result of a proposed transaction.
pub enum CommitResult {
    Done(Result<Revision, CommitError>),
    /// The transaction was not proposed, because this node is not the leader.
    NotLeader(Proposal),
}

type Proposed = oneshot::Receiver<ClientWriteResult<TypeConfig>>;

/// The queue of transactions in front of openraft.
#[derive(Default)]
pub struct Pipeline {
    raft: OnceLock<Raft>,
    queue: Mutex<Queue>,
    /// Whether no transaction is pending; changed only under the queue's lock.
    idle: watch::Sender<bool>,
}

#[derive(Default)]
struct Queue {
    waiting: VecDeque<Pending>,
    proposing: bool,
    /// The number of transactions in the batch that was proposed last.
    last_batch_len: usize,
    /// Why the queue accepts no more transactions.
    closed: Option<String>,
}

struct Pending {
    proposal: Proposal,
    reply: oneshot::Sender<CommitResult>,
}

impl Pipeline {
    pub fn new() -> Arc<Self> {
        Arc::new(Self { idle: watch::Sender::new(true), ..Self::default() })
    }

    /// Starts sending batches to `raft`.
    pub fn start(&self, raft: Raft) {
        // Started once, by `open`.
        let _ = self.raft.set(raft);
    }

    /// Queues a transaction and waits for the result of its batch.
    pub async fn commit(self: &Arc<Self>, proposal: Proposal) -> CommitResult {
        let bytes = proposal.bytes();
        if bytes > MAX_TXN_BYTES {
            return CommitResult::Done(Err(CommitError::TooLarge { bytes, max: MAX_TXN_BYTES }));
        }

        let started = std::time::Instant::now();
        let (reply, receiver) = oneshot::channel();
        let must_propose = {
            let mut queue = self.lock();
            if let Some(why) = &queue.closed {
                return unknown_outcome(why.clone());
            }
            queue.waiting.push_back(Pending { proposal, reply });
            // Mark the pipeline as busy, so that `drain` waits for this transaction. The closure
            // returns the old value, so watchers are woken only if it was idle.
            self.idle.send_if_modified(|idle| std::mem::replace(idle, false));

            let is_batch_in_flight = queue.proposing;
            queue.proposing = true;
            !is_batch_in_flight
        };

        // While a batch is in flight, its completion proposes the next one.
        if must_propose {
            self.propose();
        }

        let result = receiver.await;
        metrics::histogram!("novacron_raft_commit_seconds").record(started.elapsed());
        // The reply channel is dropped if Raft stops, and the batch may have been written by then.
        result.unwrap_or_else(|_| unknown_outcome(self.failure().unwrap_or_default()))
    }

    /// Stops accepting transactions and waits until all accepted ones have a result.
    pub async fn drain(&self, why: &str) {
        self.lock().closed.get_or_insert_with(|| why.to_owned());
        // The sender lives as long as `self`.
        let _ = self.idle.subscribe().wait_for(|idle| *idle).await;
    }

    /// Stops accepting transactions and fails all queued ones with an unknown outcome.
    pub fn fail(&self, why: &str) {
        let waiting = {
            let mut queue = self.lock();
            queue.closed.get_or_insert_with(|| why.to_owned());
            self.take_waiting(&mut queue)
        };
        for pending in waiting {
            let _ = pending.reply.send(unknown_outcome(why.to_owned()));
        }
    }

    /// Returns queued transactions to their writers, because this node is not the leader.
    fn reject_not_leader(&self) {
        let waiting = {
            let mut queue = self.lock();
            self.take_waiting(&mut queue)
        };
        for pending in waiting {
            let _ = pending.reply.send(CommitResult::NotLeader(pending.proposal));
        }
    }

    fn take_waiting(&self, queue: &mut Queue) -> VecDeque<Pending> {
        queue.proposing = false;
        self.idle.send_replace(true);
        std::mem::take(&mut queue.waiting)
    }

    /// Why the queue accepts no more transactions, if it is closed.
    pub fn failure(&self) -> Option<String> {
        self.lock().closed.clone()
    }

    /// Passes the next batch to openraft, if any transactions are waiting.
    fn propose(self: &Arc<Self>) {
        let Some(raft) = self.raft.get() else {
            return self.fail("the store has not started");
        };
        if leadership_lost(raft, Duration::ZERO).is_some() {
            return self.reject_not_leader();
        }

        let Some((batch, replies)) = self.next_batch() else { return };
        // This awaits only the send into openraft's queue, which is unbounded.
        let Some(Ok(proposed)) = raft.client_write_ff(batch).now_or_never() else {
            return self.fail(STOPPED);
        };
        spawn(self.clone().complete_batch(raft.clone(), proposed, replies));
    }

    /// Takes the next batch from the queue, with the reply channel of each transaction. If nothing
    /// is waiting, it returns `None` and marks the queue as idle, so that the next writer proposes
    /// its own batch.
    fn next_batch(&self) -> Option<(Batch, Vec<oneshot::Sender<CommitResult>>)> {
        let mut queue = self.lock();

        // The writers of the last batch are likely to write again, so they count as active too.
        // Above `MIN_BATCH_LIMIT`, a batch takes at most half of the active writers, so that one
        // half prepares its next transactions while those of the other half are replicated.
        let writers = queue.waiting.len() + queue.last_batch_len;
        let limit = writers.div_ceil(2).clamp(MIN_BATCH_LIMIT, MAX_BATCH);

        let mut txns = Vec::new();
        let mut replies = Vec::new();
        let mut bytes = 0;
        while txns.len() < limit && bytes < MAX_BATCH_BYTES {
            let Some(pending) = queue.waiting.pop_front() else { break };
            bytes += pending.proposal.bytes();
            txns.push(pending.proposal);
            replies.push(pending.reply);
        }

        queue.last_batch_len = txns.len();
        queue.proposing = !txns.is_empty();
        self.idle.send_replace(!queue.proposing);

        if txns.is_empty() {
            return None;
        }
        Some((Batch { txns: txns.into() }, replies))
    }

    /// Delivers the results of one batch to its writers and proposes the next batch.
    async fn complete_batch(
        self: Arc<Self>,
        raft: Raft,
        proposed: Proposed,
        replies: Vec<oneshot::Sender<CommitResult>>,
    ) {
        let results = match wait_for_outcome(&raft, proposed).await {
            BatchOutcome::Written(outcomes) => outcomes,
            BatchOutcome::Unknown(why) => vec![Err(CommitError::Unknown(why)); replies.len()],
            // This drops `replies`, which the batch's writers report as an unknown outcome.
            BatchOutcome::Stopped => return self.fail(STOPPED),
        };

        let has_next_batch = !self.lock().waiting.is_empty();
        if has_next_batch {
            // Yielding lets Raft send the next batch before this batch's writers are woken, so that
            // the followers write it while those writers continue.
            self.propose();
            tokio::task::yield_now().await;
        }

        // Both lists are in the order of the batch's transactions. A writer may have stopped
        // waiting.
        for (reply, result) in replies.into_iter().zip(results) {
            let _ = reply.send(CommitResult::Done(result));
        }

        // This takes the transactions that have just arrived, or else marks the queue as idle.
        if !has_next_batch {
            self.propose();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Queue> {
        self.queue.lock()
    }
}

const STOPPED: &str = "the store has stopped; see its log";

enum BatchOutcome {
    Written(Vec<Result<Revision, CommitError>>),
    Unknown(String),
    Stopped,
}

/// Waits for a batch's outcome while this node is the leader and has quorum contact.
async fn wait_for_outcome(raft: &Raft, mut proposed: Proposed) -> BatchOutcome {
    let mut ticks = tokio::time::interval(POLL_INTERVAL);
    ticks.set_missed_tick_behavior(MissedTickBehavior::Delay);
    ticks.reset();

    let since = Instant::now();
    loop {
        tokio::select! {
            biased;
            written = &mut proposed => return match written {
                Ok(Ok(written)) => BatchOutcome::Written(written.data.0),
                Ok(Err(error)) => BatchOutcome::Unknown(error.to_string()),
                Err(_) => BatchOutcome::Stopped,
            },
            _ = ticks.tick() => if let Some(why) = leadership_lost(raft, since.elapsed()) {
                return BatchOutcome::Unknown(why);
            },
        }
    }
}

/// The reason, if any, to stop waiting for a commit after `waited`.
fn leadership_lost(raft: &Raft, waited: Duration) -> Option<String> {
    let metrics = raft.metrics();
    let current = metrics.borrow();
    if current.state != ServerState::Leader {
        return Some("this node is no longer the leader".to_owned());
    }

    // A leader that was partitioned right after its election has no quorum acknowledgement.
    let silence = current.millis_since_quorum_ack.map_or(waited, Duration::from_millis);
    let is_only_voter = current.membership_config.membership().voter_ids().count() == 1;
    if silence > QUORUM_TIMEOUT && !is_only_voter {
        return Some("this node cannot reach a quorum of voters".to_owned());
    }
    None
}

fn unknown_outcome(why: String) -> CommitResult {
    CommitResult::Done(Err(CommitError::Unknown(why)))
}
