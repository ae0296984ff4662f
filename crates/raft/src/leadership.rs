//! What this member knows of the cluster's leadership, apart from the Raft core, which may be
//! waiting for the disk.

use std::time::Duration;

use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

/// A longer time without a leader is a loss of quorum. An election, and a second one after a split
/// vote, take less.
const QUORUM_LOSS: Duration = Duration::from_secs(5);

pub struct Leadership(Mutex<State>);

struct State {
    /// When a leader's message was last accepted, or this member started.
    followed_at: Instant,
    /// When this member last voted for another, or started.
    voted_at: Instant,
    /// When the cluster last had a leader, as far as this member knows.
    had_leader_at: Option<Instant>,
    /// When a loss of quorum ended, if this member has led ever since.
    quorum_returned_at: Option<Instant>,
    is_resigning: bool,
}

impl Leadership {
    pub fn new() -> Self {
        let now = Instant::now();
        Self(Mutex::new(State {
            followed_at: now,
            voted_at: now,
            had_leader_at: None,
            quorum_returned_at: None,
            is_resigning: false,
        }))
    }

    /// Records that a leader's message was accepted.
    pub fn record_leader_message(&self) {
        let mut state = self.lock();
        state.followed_at = Instant::now();
        state.had_leader_at = Some(state.followed_at);
        state.quorum_returned_at = None;
    }

    /// Records that this member has voted for another.
    pub fn record_vote(&self) {
        self.lock().voted_at = Instant::now();
    }

    /// Records that a majority has confirmed this member as the leader.
    pub fn record_confirmation(&self) {
        let now = Instant::now();
        let mut state = self.lock();
        if state.had_leader_at.is_none_or(|time| now - time > QUORUM_LOSS) {
            state.quorum_returned_at = Some(now);
        }
        state.had_leader_at = Some(now);
    }

    pub fn followed_at(&self) -> Instant {
        self.lock().followed_at
    }

    pub fn voted_at(&self) -> Instant {
        self.lock().voted_at
    }

    pub fn time_since_quorum_loss(&self) -> Option<Duration> {
        self.lock().quorum_returned_at.map(|time| time.elapsed())
    }

    /// Whether this leader is silent on purpose, so that the others elect a successor.
    pub fn is_resigning(&self) -> bool {
        self.lock().is_resigning
    }

    pub fn start_resignation(&self) -> Resignation<'_> {
        self.lock().is_resigning = true;
        Resignation(self)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock()
    }
}

/// Keeps the leader silent until it is dropped, also by a caller that is cancelled.
pub struct Resignation<'a>(&'a Leadership);

impl Drop for Resignation<'_> {
    fn drop(&mut self) {
        self.0.lock().is_resigning = false;
    }
}
