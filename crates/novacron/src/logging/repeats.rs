//! Limits the warnings and errors that openraft repeats for as long as a peer is unreachable. A
//! voter without a quorum would otherwise log one for each peer at every election.
//!
//! NovaCron's own lines are never limited: two from one statement may concern different objects.

use std::collections::HashMap;
use std::fmt::Debug;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::callsite::Identifier;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// The pause between two lines of one statement and peer. It doubles while the statement repeats, so
/// that a long outage does not push the failover out of the ring.
const PAUSE_MIN: Duration = Duration::from_mins(1);
const PAUSE_MAX: Duration = Duration::from_mins(16);

#[derive(Default)]
pub struct RepeatLimit {
    statements: Mutex<HashMap<(Identifier, Peer), Repeats>>,
}

struct Repeats {
    seen_at: Instant,
    due_at: Instant,
    next_pause: Duration,
}

impl Repeats {
    fn new(now: Instant) -> Self {
        Self { seen_at: now, due_at: now, next_pause: PAUSE_MIN }
    }

    /// Records an occurrence, and returns whether to log it.
    fn admit(&mut self, now: Instant) -> bool {
        let is_new_outage = now.duration_since(self.seen_at) >= PAUSE_MIN;
        if is_new_outage {
            *self = Self::new(now);
        }
        self.seen_at = now;
        if now < self.due_at {
            return false;
        }

        self.due_at = now + self.next_pause;
        self.next_pause = PAUSE_MAX.min(2 * self.next_pause);
        true
    }
}

/// The field `target`, in which openraft names the peer; empty if there is none.
#[derive(Default, PartialEq, Eq, Hash)]
struct Peer(String);

impl Visit for Peer {
    fn record_debug(&mut self, field: &Field, value: &dyn Debug) {
        if field.name() == "target" {
            self.0 = format!("{value:?}");
        }
    }
}

impl<S: Subscriber> Layer<S> for RepeatLimit {
    fn event_enabled(&self, event: &Event<'_>, _context: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if *metadata.level() > Level::WARN || !metadata.target().starts_with("openraft") {
            return true;
        }

        let mut peer = Peer::default();
        event.record(&mut peer);
        let key = (metadata.callsite(), peer);

        let now = Instant::now();
        self.statements.lock().entry(key).or_insert_with(|| Repeats::new(now)).admit(now)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_pause_grows_during_an_outage_and_ends_with_it() {
        let start = Instant::now();
        let mut repeats = Repeats::new(start);
        let mut admit = |second: u64| repeats.admit(start + Duration::from_secs(second));

        let logged: Vec<u64> = (0..3000).filter(|second| admit(*second)).collect();
        assert_eq!(logged, [0, 1, 3, 7, 15, 31, 47].map(|minute: u64| minute * 60));
        assert!(admit(3060));
    }
}
