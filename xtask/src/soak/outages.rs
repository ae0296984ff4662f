//! Kills the daemons in turn, and knows whether that excuses a failed operation.

use std::thread::sleep;
use std::time::{Duration, Instant};

use anyhow::Result;
use novacron_lab::Lab;
use parking_lot::Mutex;

use super::cluster::{NODES, SPARED};

/// Each quarter of an hour has the same kills.
const INTERVAL: Duration = Duration::from_secs(150);
/// One is shorter than a node's lease, and after the other the node counts as lost.
const DOWNTIMES: [Duration; 2] = [Duration::from_secs(1), Duration::from_secs(20)];
/// How long after a kill operations may still fail: a fenced guest has to boot again.
const RECOVERY: Duration = Duration::from_secs(55);

#[derive(Default)]
pub struct Outages {
    last_kill_at: Mutex<Option<Instant>>,
}

impl Outages {
    pub fn kill_daemons(&self, lab: &mut Lab, end: Instant) -> Result<()> {
        let victims = NODES.into_iter().filter(|node| *node != SPARED).cycle();
        let mut due_at = Instant::now() + INTERVAL / 2;
        for (node, downtime) in victims.zip(DOWNTIMES.into_iter().cycle()) {
            if due_at > end {
                break;
            }
            sleep(due_at.saturating_duration_since(Instant::now()));
            *self.last_kill_at.lock() = Some(Instant::now());
            lab.kill(node)?;
            sleep(downtime);
            lab.start(node)?;
            lab.ready(node)?;
            due_at += INTERVAL;
        }
        Ok(())
    }

    /// Whether an outage overlaps the time from `started_at` until now.
    pub fn overlap(&self, started_at: Instant) -> bool {
        let last_kill_at = self.last_kill_at.lock();
        last_kill_at.is_some_and(|killed_at| started_at < killed_at + RECOVERY)
    }
}
