//! Failed sign-ins that the store does not count: per address, and per unknown user name. Unknown
//! names must lock out like real ones, or they could be distinguished. Each node counts in memory.

use std::collections::BTreeMap;
use std::net::IpAddr;

use novacron_control::identity::user::backoff::{self, FREE_FOR_ADDRESS, FREE_FOR_USER};
use novacron_model::Time;
use novacron_model::identity::user::SignInLock;
use parking_lot::{Mutex, MutexGuard};

const SOURCES_MAX: usize = 10_000;

#[derive(Debug, Default)]
pub struct Attempts(Mutex<BTreeMap<Source, SignInLock>>);

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub enum Source {
    /// For IPv6, the /64 network: a client usually controls all of its addresses.
    Address(IpAddr),
    Name(String),
}

impl Source {
    pub fn address(address: IpAddr) -> Self {
        match address.to_canonical() {
            IpAddr::V6(v6) => Self::Address(IpAddr::V6((u128::from(v6) >> 64 << 64).into())),
            v4 @ IpAddr::V4(_) => Self::Address(v4),
        }
    }
}

impl Attempts {
    /// The time until which this source is locked out.
    pub fn locked(&self, source: &Source, now: Time) -> Option<Time> {
        backoff::locked_until(self.lock().get(source)?, now)
    }

    /// Counts a failed sign-in. A full table evicts the source whose lockout ends first.
    pub fn failed(&self, source: Source, now: Time) {
        let mut locks = self.lock();
        if locks.len() >= SOURCES_MAX {
            locks.retain(|_, lock| !backoff::is_forgotten(lock, now));
        }
        if locks.len() >= SOURCES_MAX {
            let first = locks.iter().min_by_key(|(_, lock)| lock.until);
            if let Some(first) = first.map(|(source, _)| source.clone()) {
                locks.remove(&first);
            }
        }

        let free_attempts = match source {
            Source::Address(_) => FREE_FOR_ADDRESS,
            Source::Name(_) => FREE_FOR_USER,
        };
        let lock = backoff::next(locks.get(&source), free_attempts, now);
        locks.insert(source, lock);
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Source, SignInLock>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn address_is_locked_out_with_its_ipv6_network() {
        let (attempts, now) = (Attempts::default(), Time(1_000_000));
        let one = Source::address("2001:db8::1".parse().unwrap());
        let neighbour = Source::address("2001:db8::2".parse().unwrap());
        let other = Source::address("10.0.0.1".parse().unwrap());
        for _ in 0..FREE_FOR_ADDRESS {
            attempts.failed(one.clone(), now);
        }
        assert_eq!(attempts.locked(&one, now), None);
        attempts.failed(neighbour.clone(), now);
        assert!(attempts.locked(&one, now).is_some());
        assert!(attempts.locked(&neighbour, now).is_some());
        assert_eq!(attempts.locked(&other, now), None);
    }

    #[test]
    fn memory_is_bounded() {
        let (attempts, now) = (Attempts::default(), Time(1_000_000));
        for name in 0..SOURCES_MAX + 10 {
            attempts.failed(Source::Name(name.to_string()), now);
        }
        assert_eq!(attempts.lock().len(), SOURCES_MAX);
    }
}
