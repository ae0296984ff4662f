//! Exponential backoff after failed sign-ins: the first few cause no delay, then each doubles it.

use novacron_model::identity::user::SignInLock;
use novacron_model::{Code, Error, Seconds, Time};

/// Consecutive failures allowed per user before backoff starts, to tolerate typing errors.
pub const FREE_FOR_USER: u32 = 5;
/// The same per IP address, which many users may share.
pub const FREE_FOR_ADDRESS: u32 = 20;
const WAIT_MAX: Seconds = Seconds(15 * 60);
/// Failures are forgotten this long after the last lock expires.
const RESET_AFTER: Seconds = Seconds(60 * 60);

/// The lock after one more failure.
pub fn next(before: Option<&SignInLock>, free: u32, now: Time) -> SignInLock {
    let counted = before.filter(|lock| !is_forgotten(lock, now)).map_or(0, |lock| lock.failures);
    let failures = counted.saturating_add(1);
    let wait = match failures.checked_sub(free) {
        None | Some(0) => Seconds(0),
        Some(excess) => Seconds(2_u64.saturating_pow(excess - 1)).min(WAIT_MAX),
    };
    SignInLock { failures, until: now.plus(wait) }
}

/// The end of a lock that is in force.
pub fn locked_until(lock: &SignInLock, now: Time) -> Option<Time> {
    Some(lock.until).filter(|until| *until > now && !is_forgotten(lock, now))
}

/// The error for a sign-in attempt during the backoff.
pub fn too_early(until: Time, now: Time) -> Error {
    let wait = until.since(now).div_ceil(1000).max(1);
    Error::new(Code::TooMany, "too many failed sign-in attempts").hint(format!("wait {wait} s"))
}

/// Whether a lock is long over, or was set by a clock that was far ahead.
pub fn is_forgotten(lock: &SignInLock, now: Time) -> bool {
    lock.until.plus(RESET_AFTER) <= now || lock.until > now.plus(WAIT_MAX).plus(RESET_AFTER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_lock_set_by_a_wrong_clock_does_not_last() {
        let now = Time(1_000_000);
        let lock = |wait| SignInLock { failures: 20, until: now.plus(wait) };

        assert_eq!(locked_until(&lock(WAIT_MAX), now), Some(now.plus(WAIT_MAX)));
        assert_eq!(locked_until(&lock(Seconds(86_400)), now), None);
    }

    #[test]
    fn backoff_doubles_up_to_15_minutes_and_then_expires() {
        let (mut lock, now) = (None, Time(1_000_000));
        let mut waits = Vec::new();
        for _ in 0..17 {
            let after = next(lock.as_ref(), 5, now);
            waits.push(after.until.since(now) / 1000);
            lock = Some(after);
        }
        assert_eq!(waits, [0, 0, 0, 0, 0, 1, 2, 4, 8, 16, 32, 64, 128, 256, 512, 900, 900]);
        let later = now.plus(Seconds(900 + 3600));
        assert_eq!(next(lock.as_ref(), 5, later).failures, 1);
    }
}
