//! Limits the warnings and errors that openraft repeats for as long as a peer is unreachable. A
//! voter without a quorum would otherwise log one for each peer at every election.

use std::collections::HashMap;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use tracing::callsite::Identifier;
use tracing::{Event, Level, Subscriber};
use tracing_subscriber::layer::{Context, Layer};

/// Each of openraft's messages is logged at most once in this time.
const INTERVAL: Duration = Duration::from_mins(1);

#[derive(Default)]
pub struct RepeatLimit {
    last_logged: Mutex<HashMap<Identifier, Instant>>,
}

impl<S: Subscriber> Layer<S> for RepeatLimit {
    fn event_enabled(&self, event: &Event<'_>, _context: Context<'_, S>) -> bool {
        let metadata = event.metadata();
        if *metadata.level() > Level::WARN || !metadata.target().starts_with("openraft") {
            return true;
        }
        let mut last_logged = self.last_logged.lock().unwrap_or_else(PoisonError::into_inner);
        let callsite = metadata.callsite();
        let is_due = last_logged.get(&callsite).is_none_or(|time| time.elapsed() >= INTERVAL);
        if is_due {
            last_logged.insert(callsite, Instant::now());
        }
        is_due
    }
}
