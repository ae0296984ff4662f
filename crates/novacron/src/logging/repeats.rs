//! Limits the warnings and errors that openraft repeats for as long as a peer is unreachable. A
//! voter without a quorum would otherwise log one for each peer at every election.

use std::collections::HashMap;
use std::fmt::Debug;
use std::time::{Duration, Instant};

use parking_lot::Mutex;
use tracing::callsite::Identifier;
use tracing::field::{Field, Visit};
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// Each of openraft's log statements is written at most once for each peer in this time.
const INTERVAL: Duration = Duration::from_mins(1);

#[derive(Default)]
pub struct RepeatLimit {
    last_logged: Mutex<HashMap<(Identifier, Peer), Instant>>,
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
        let mut last_logged = self.last_logged.lock();
        let key = (metadata.callsite(), peer);
        let is_due = last_logged.get(&key).is_none_or(|time| time.elapsed() >= INTERVAL);
        if is_due {
            last_logged.insert(key, Instant::now());
        }
        is_due
    }
}
