//! Spaces out the repetitions of an action: one that has failed, or whose effect did not last, such
//! as a connection that DRBD refuses or a disk that fails again.

use std::collections::HashMap;
use std::mem::{Discriminant, discriminant};
use std::time::Duration;

use novacron_base::Backoff;
use novacron_storage::replica::Action;
use tokio::time::Instant;

const FIRST_DELAY: Duration = Duration::from_millis(100);
const LONGEST_DELAY: Duration = Duration::from_secs(3);
/// For the actions that run LVM commands.
const LONGEST_DISK_DELAY: Duration = Duration::from_secs(30);

#[derive(Default)]
pub(super) struct Throttle(HashMap<Discriminant<Action>, (Instant, Backoff)>);

impl Throttle {
    /// The time before which the action must not be repeated, if that is still to come.
    pub fn blocked_until(&self, action: &Action) -> Option<Instant> {
        let (due, _) = self.0.get(&discriminant(action))?;
        (Instant::now() < *due).then_some(*due)
    }

    /// Delays the next action of the same kind, for longer with each attempt.
    pub fn record_attempt(&mut self, action: &Action) {
        let limit = match action {
            // Held writes wait for these.
            Action::SetPeerFenced(_) | Action::Resume => FIRST_DELAY,
            Action::Create { .. } | Action::Attach { .. } | Action::Extend(_) | Action::Delete => {
                LONGEST_DISK_DELAY
            }
            _ => LONGEST_DELAY,
        };

        let first = (Instant::now(), Backoff::new(FIRST_DELAY, limit));
        let (due, backoff) = self.0.entry(discriminant(action)).or_insert(first);
        *due = Instant::now() + backoff.next_delay();
    }

    pub fn reset(&mut self) {
        self.0.clear();
    }
}
