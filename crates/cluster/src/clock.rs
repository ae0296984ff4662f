//! The system clocks: the only source of time for the rest of the daemon.

use std::sync::LazyLock;
use std::time::{Duration, Instant, SystemTime};

use novacron_agent::Clock;
use novacron_leader::Clocks;
use novacron_model::Time;

pub fn now() -> Time {
    let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    Time(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
}

/// The host's wall clock and monotonic clock, for the agent and the leader.
pub struct HostClocks;

impl Clock for HostClocks {
    fn now(&self) -> Time {
        now()
    }
}

impl Clocks for HostClocks {
    fn monotonic(&self) -> Duration {
        static START: LazyLock<Instant> = LazyLock::new(Instant::now);
        START.elapsed()
    }
}
