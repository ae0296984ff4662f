//! The restart policy: chooses the action after a guest exits. Pure.

use novacron_model::compute::vm::{ExitCause, RestartPolicy};
use novacron_model::{Seconds, Time};

/// Maximum back-off between two attempts.
pub const BACK_OFF_MAX: Seconds = Seconds(60);

/// A guest that ran this long before it crashed restarts with the shortest back-off.
pub const STABLE_RUN: Seconds = Seconds(600);

/// The action to take after a guest exits.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Consequence {
    /// The VM stays stopped; this is not a failure.
    Stopped,
    /// The VM stays failed until a user starts it again.
    Failed,
    /// Starts again at once; not counted as a restart.
    Start,
    /// Starts again after this pause.
    Retry(Seconds),
}

/// The action after a guest that should be running exits. `restarts` is the number of earlier
/// policy restarts that still count.
pub fn after_exit(policy: RestartPolicy, cause: ExitCause, restarts: u32) -> Consequence {
    let retry = Consequence::Retry(back_off(restarts));
    match (cause, policy) {
        (ExitCause::Requested | ExitCause::HostBoot | ExitCause::Lease, _) => Consequence::Start,
        (ExitCause::Guest, RestartPolicy::Always) => retry,
        (ExitCause::Guest, _) => Consequence::Stopped,
        (ExitCause::Crash, RestartPolicy::Never) => Consequence::Failed,
        (ExitCause::Crash, _) => retry,
    }
}

/// Earlier restarts that still count for a run that has just ended.
pub fn counted(restarts: u32, started: Option<Time>, now: Time) -> u32 {
    let stable = started.is_some_and(|started| now.since(started) >= STABLE_RUN.0 * 1000);
    if stable { 0 } else { restarts }
}

/// 1, 2, 4 … seconds, at most [`BACK_OFF_MAX`].
pub fn back_off(restarts: u32) -> Seconds {
    let doubled = 1_u64.checked_shl(restarts).unwrap_or(u64::MAX);
    Seconds(doubled.min(BACK_OFF_MAX.0))
}

/// The pause before another attempt to open locked disks: shortest while the previous node
/// kills its frozen guest, and short for three minutes, which is twice the default lease of an NFS
/// server.
pub fn lock_retry(attempts: u32) -> Seconds {
    match attempts {
        0 => Seconds(1),
        1..60 => Seconds(3),
        _ => BACK_OFF_MAX,
    }
}

/// Milliseconds until an attempt that is due at `due`. A wall clock that was set back cannot extend
/// the wait beyond the maximum back-off.
pub fn wait(due: Time, now: Time) -> u64 {
    let left = due.since(now);
    if left > BACK_OFF_MAX.0 * 1000 { 0 } else { left }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn back_off_doubles_up_to_a_minute() {
        let pauses: Vec<u64> = (0..9).map(|n| back_off(n).0).collect();
        assert_eq!(pauses, [1, 2, 4, 8, 16, 32, 60, 60, 60]);
        assert_eq!(back_off(u32::MAX), BACK_OFF_MAX);
    }

    #[test]
    fn each_policy_decides_by_exit_cause() {
        use Consequence::{Failed, Retry, Start, Stopped};
        use ExitCause::{Crash, Guest, HostBoot, Lease, Requested};
        use RestartPolicy::{Always, Never, OnFailure};
        let table = [
            (OnFailure, Guest, Stopped),
            (OnFailure, Crash, Retry(Seconds(1))),
            (Always, Guest, Retry(Seconds(1))),
            (Always, Crash, Retry(Seconds(1))),
            (Never, Guest, Stopped),
            (Never, Crash, Failed),
            (Never, HostBoot, Start),
            (Never, Lease, Start),
            (OnFailure, HostBoot, Start),
            (Never, Requested, Start),
        ];
        for (policy, cause, consequence) in table {
            assert_eq!(after_exit(policy, cause, 0), consequence, "{policy:?} {cause:?}");
        }
    }

    #[test]
    fn ten_minutes_of_uptime_reset_the_restart_count() {
        let started = Some(Time(1_000));
        assert_eq!(counted(5, started, Time(1_000 + 599_999)), 5);
        assert_eq!(counted(5, started, Time(1_000 + 600_000)), 0);
        assert_eq!(counted(5, None, Time(i64::MAX)), 5);
    }

    #[test]
    fn a_clock_set_back_delays_nothing() {
        assert_eq!(wait(Time(10_000), Time(4_000)), 6_000);
        assert_eq!(wait(Time(10_000), Time(20_000)), 0);
        assert_eq!(wait(Time(100_000_000), Time(0)), 0);
    }
}
