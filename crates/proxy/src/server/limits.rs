//! Connection and rate limits per address, per prefix and overall; the deny list; automatic bans.
//!
//! Both tables have a fixed capacity, so memory does not grow with the number of sources.

use std::cell::{Cell, RefCell};
use std::collections::HashMap;
use std::net::IpAddr;
use std::rc::Rc;

use ipnet::IpNet;

use crate::config::{Blocked, Config, Protection, Source};
use crate::unix_millis;

/// The most addresses and prefixes that are tracked, in addition to those with open connections.
const TRACKED_MAX: usize = 65_536;
const BANS_MAX: usize = 10_000;
/// The period over which violations are counted, in milliseconds.
const STRIKE_WINDOW: u64 = 60_000;
/// A client that exceeds a limit is rejected many times a second. At most one of those rejections
/// per this many milliseconds counts towards a ban, so that a short burst causes none.
const LIMIT_STRIKE_INTERVAL: u64 = 100;

/// Why a connection or request is rejected.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Violation {
    Blocked,
    Connections,
    ConnectionRate,
    RequestRate,
    SlowHeaders,
    SlowBody,
    SlowRead,
    Http2Flood,
    Malformed,
    HeadersTooLarge,
}

impl Violation {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Blocked => "blocked",
            Self::Connections => "connections",
            Self::ConnectionRate => "connection_rate",
            Self::RequestRate => "request_rate",
            Self::SlowHeaders => "slow_headers",
            Self::SlowBody => "slow_body",
            Self::SlowRead => "slow_read",
            Self::Http2Flood => "http2_flood",
            Self::Malformed => "malformed",
            Self::HeadersTooLarge => "headers_too_large",
        }
    }
}

/// A rate limit with a burst of one second, by the generic cell rate algorithm. It holds the time
/// at which the bucket is full again, in nanoseconds.
#[derive(Default)]
pub(super) struct Bucket(Cell<u64>);

impl Bucket {
    pub fn take(&self, rate: u32, now: u64) -> bool {
        if rate == 0 {
            return true;
        }
        let now = now * 1_000_000;
        let next = self.0.get().max(now) + 1_000_000_000 / u64::from(rate);
        let is_allowed = next <= now + 1_000_000_000;
        if is_allowed {
            self.0.set(next);
        }
        is_allowed
    }
}

/// The usage of an address, of a prefix, or of all sources.
#[derive(Default)]
struct Usage {
    open: Cell<u32>,
    connections: Bucket,
    requests: Bucket,
    strikes: Cell<u32>,
    first_strike: Cell<u64>,
    last_strike: Cell<u64>,
    banned: Cell<bool>,
}

impl Usage {
    fn is_idle(&self, now: u64) -> bool {
        let full_at = self.connections.0.get().max(self.requests.0.get());
        let has_strikes = self.strikes.get() > 0 && now < self.first_strike.get() + STRIKE_WINDOW;
        full_at <= now * 1_000_000 && !has_strikes
    }
}

/// One admitted connection. It counts against its source until it is dropped.
pub(super) struct Permit {
    address: Rc<Usage>,
    prefix: Rc<Usage>,
    exempt: Cell<bool>,
}

impl Permit {
    pub fn is_banned(&self) -> bool {
        self.address.banned.get() && !self.exempt.get()
    }
}

impl Drop for Permit {
    fn drop(&mut self) {
        for usage in [&self.address, &self.prefix] {
            usage.open.set(usage.open.get() - 1);
        }
    }
}

#[derive(Default)]
pub(super) struct Limiter {
    limits: Cell<Protection>,
    deny: RefCell<Vec<Blocked>>,
    allow: RefCell<Vec<Source>>,
    total: Usage,
    tracked: RefCell<HashMap<IpNet, Rc<Usage>>>,
    /// The size at which `tracked` is purged next.
    purge_at: Cell<usize>,
    bans: RefCell<HashMap<IpNet, Blocked>>,
}

/// The address and the prefix of a client.
fn networks(client: IpAddr) -> [IpNet; 2] {
    let lengths = if client.is_ipv4() { [32, 24] } else { [64, 48] };
    lengths.map(|length| IpNet::new_assert(client, length).trunc())
}

impl Limiter {
    pub fn configure(&self, config: &Config, inherited: Vec<Blocked>) {
        self.limits.set(config.protection);
        self.deny.replace(config.deny.clone());
        self.allow.replace([&config.allow[..], &config.xff_trusted_cidrs].concat());
        let mut bans = self.bans.borrow_mut();
        for ban in inherited {
            bans.entry(ban.source.0).or_insert(ban);
        }
        let overlaps = |banned: &IpNet, Source(allowed): &Source| {
            allowed.contains(banned) || banned.contains(allowed)
        };
        bans.retain(|banned, _| {
            config.protection.ban_after > 0
                && !self.allow.borrow().iter().any(|allowed| overlaps(banned, allowed))
        });
    }

    pub fn is_blocked(&self, client: IpAddr) -> bool {
        let applies = |blocked: &Blocked| blocked.applies_at(unix_millis());
        self.deny.borrow().iter().any(|denied| denied.source.contains(client) && applies(denied))
            || self.bans.borrow().get(&networks(client)[0]).is_some_and(applies)
    }

    /// Applies a changed allow list to an open connection.
    pub fn refresh(&self, client: IpAddr, permit: &Permit) {
        permit.exempt.set(self.allow.borrow().iter().any(|allowed| allowed.contains(client)));
    }

    /// Starts to count against a source that is not blocked, without checking a limit.
    pub fn track(&self, client: IpAddr) -> Result<Permit, Violation> {
        if self.is_blocked(client) {
            return Err(Violation::Blocked);
        }
        let [address, prefix] = networks(client).map(|network| self.usage(network));
        address.banned.set(false);
        for usage in [&address, &prefix] {
            usage.open.set(usage.open.get() + 1);
        }
        let permit = Permit { address, prefix, exempt: Cell::new(false) };
        self.refresh(client, &permit);
        Ok(permit)
    }

    /// Admits a connection. A source that can be forged is not `verified`, and is never banned.
    pub fn admit(&self, client: IpAddr, verified: bool, now: u64) -> Result<Permit, Violation> {
        let permit = self.track(client)?;
        let limits = self.limits.get();
        let check = |usage: &Usage, open: u32, rate: u32| match usage.open.get() {
            count if open > 0 && count > open => Err(Violation::Connections),
            _ if !usage.connections.take(rate, now) => Err(Violation::ConnectionRate),
            _ => Ok(()),
        };
        if !permit.exempt.get() {
            let (open, rate) = (limits.connections_per_address, limits.connection_rate_per_address);
            check(&permit.address, open, rate).inspect_err(|violation| {
                if verified {
                    self.strike(client, &permit, *violation, now);
                }
            })?;
            check(
                &permit.prefix,
                limits.connections_per_prefix,
                limits.connection_rate_per_prefix,
            )?;
        }
        check(&self.total, 0, limits.connection_rate).map(|()| permit)
    }

    /// Whether a request is within the rate limits. `client` is `None` for a forgeable source.
    pub fn admit_request(&self, client: Option<IpAddr>, permit: &Permit, now: u64) -> bool {
        let limits = self.limits.get();
        if !permit.exempt.get() {
            if !permit.address.requests.take(limits.request_rate_per_address, now) {
                if let Some(client) = client {
                    self.strike(client, permit, Violation::RequestRate, now);
                }
                return false;
            }
            if !permit.prefix.requests.take(limits.request_rate_per_prefix, now) {
                return false;
            }
        }
        self.total.requests.take(limits.request_rate, now)
    }

    /// Counts a violation against an address, and bans it after too many.
    pub fn strike(&self, client: IpAddr, permit: &Permit, violation: Violation, now: u64) {
        let (limits, usage) = (self.limits.get(), &permit.address);
        let (weight, interval) = match violation {
            Violation::Connections | Violation::ConnectionRate | Violation::RequestRate => {
                (1, LIMIT_STRIKE_INTERVAL)
            }
            // Each stands for many frames.
            Violation::Http2Flood => (10, 0),
            _ => (1, 0),
        };
        let is_repeat = usage.strikes.get() > 0 && now < usage.last_strike.get() + interval;
        if permit.exempt.get() || limits.ban_after == 0 || is_repeat || usage.banned.get() {
            return;
        }
        if usage.strikes.get() == 0 || now >= usage.first_strike.get() + STRIKE_WINDOW {
            usage.strikes.set(0);
            usage.first_strike.set(now);
        }
        usage.strikes.set(usage.strikes.get().saturating_add(weight));
        usage.last_strike.set(now);
        let mut bans = self.bans.borrow_mut();
        if usage.strikes.get() >= limits.ban_after && bans.len() < BANS_MAX {
            let [network, _] = networks(client);
            let until = Some(unix_millis().saturating_add_unsigned(limits.ban_for * 1000));
            let reason = violation.as_str().to_owned();
            bans.insert(network, Blocked { source: Source(network), until, reason });
            usage.strikes.set(0);
            usage.banned.set(true);
        }
    }

    fn usage(&self, network: IpNet) -> Rc<Usage> {
        let mut tracked = self.tracked.borrow_mut();
        if tracked.len() >= self.purge_at.get().max(TRACKED_MAX) {
            tracked.retain(|_, usage| Rc::strong_count(usage) > 1);
            self.purge_at.set(tracked.len() + TRACKED_MAX);
        }
        tracked.entry(network).or_default().clone()
    }

    /// Forgets idle sources and expired bans.
    pub fn sweep(&self, now: u64) {
        let mut tracked = self.tracked.borrow_mut();
        tracked.retain(|_, usage| Rc::strong_count(usage) > 1 || !usage.is_idle(now));
        let wanted = tracked.len() * 2;
        tracked.shrink_to(wanted);
        self.purge_at.set(self.purge_at.get().min(tracked.len() + TRACKED_MAX));
        let time = unix_millis();
        self.bans.borrow_mut().retain(|_, ban| ban.applies_at(time));
    }

    /// Oldest first.
    pub fn bans(&self) -> Vec<Blocked> {
        let mut bans: Vec<_> = self.bans.borrow().values().cloned().collect();
        bans.sort_by_key(|ban| (ban.until, ban.source.0));
        bans
    }
}

#[cfg(test)]
mod tests {
    use std::net::Ipv4Addr;

    use super::*;

    fn limiter(limits: Protection) -> Limiter {
        Limiter { limits: Cell::new(limits), ..Limiter::default() }
    }

    fn address(text: &str) -> IpAddr {
        text.parse().unwrap()
    }

    #[test]
    fn a_rate_allows_one_second_of_burst_and_then_refills() {
        let bucket = Bucket::default();
        let taken = |now| (0..1000).filter(|_| bucket.take(100, now)).count();
        assert_eq!([taken(0), taken(0), taken(100), taken(60_000)], [100, 0, 10, 100]);
    }

    #[test]
    fn a_prefix_limit_covers_its_addresses_and_no_others() {
        let limiter = limiter(Protection { connections_per_prefix: 2, ..Protection::default() });
        let admit = |text| limiter.admit(address(text), true, 0);
        let open = [admit("192.0.2.1").unwrap(), admit("192.0.2.2").unwrap()];
        assert_eq!(admit("192.0.2.3").err(), Some(Violation::Connections));
        assert!(admit("198.51.100.1").is_ok());
        drop(open);
        assert!(admit("192.0.2.3").is_ok());
    }

    #[test]
    fn an_ipv6_client_cannot_escape_its_limit_within_its_subnet() {
        let limiter = limiter(Protection { connections_per_address: 1, ..Protection::default() });
        let _open = limiter.admit(address("2001:db8::1"), true, 0).unwrap();
        assert!(limiter.admit(address("2001:db8::2"), true, 0).is_err());
        assert!(limiter.admit(address("2001:db8:0:1::1"), true, 0).is_ok());
    }

    #[test]
    fn only_a_sustained_excess_from_a_verified_source_is_banned() {
        let limits = Protection { ban_after: 5, ban_for: 60, ..Protection::default() };
        let limiter = limiter(Protection { connection_rate_per_address: 1, ..limits });
        let flood = |text, verified, millis| {
            (0..millis).for_each(|now| drop(limiter.admit(address(text), verified, now)));
            limiter.is_blocked(address(text))
        };
        assert!(!flood("192.0.2.1", true, 300));
        assert!(!flood("192.0.2.2", false, 900));
        assert!(flood("192.0.2.3", true, 900));
    }

    #[test]
    fn tables_stay_bounded_however_many_sources_there_are() {
        let limiter = limiter(Protection { ban_after: 1, ban_for: 60, ..Protection::default() });
        for number in 0..200_000_u32 {
            let client = IpAddr::V4(Ipv4Addr::from(number << 8));
            let permit = limiter.admit(client, true, 0).unwrap();
            limiter.strike(client, &permit, Violation::Malformed, 0);
            assert!(limiter.tracked.borrow().len() <= TRACKED_MAX + 2);
        }
        assert_eq!(limiter.bans().len(), BANS_MAX);
    }
}
