//! API rate limits: per address, token and user from the settings, and per quota subject.
//!
//! Each node counts in memory with the generic cell rate algorithm (ITU-T I.371), which stores one
//! theoretical arrival time per key. Callers on the unix socket are never limited.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::time::{Duration, Instant};

use novacron_control::tenancy::quota;
use novacron_model::tenancy::project::organization_of;
use novacron_model::tenancy::quota::QuotaSubject;
use novacron_model::{Code, Error, Name, ProjectName};
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use crate::auth::{Caller, ClientInfo, Credential};
use crate::identity::lockout::Source;
use crate::problem::{ApiError, ApiResult};
use crate::state::Api;

/// A client may send this period's worth of requests in one burst, as a console page does.
const BURST: Duration = Duration::from_secs(10);

/// Requests per second; 0 means unlimited.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default)]
pub struct RateLimits {
    /// Per token, and per session.
    pub token: u32,
    pub user: u32,
    pub address: u32,
}

impl Default for RateLimits {
    fn default() -> Self {
        Self { token: 200, user: 400, address: 1000 }
    }
}

#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
enum LimitKey {
    Address(Source),
    SignIn(Source),
    Token(Uuid),
    User(Uuid),
    Quota(QuotaSubject),
}

/// Counts a request against its address, before authentication.
pub(crate) fn of_address(api: &Api, address: IpAddr) -> ApiResult<()> {
    let key = LimitKey::Address(Source::address(address));
    api.limiter.take(&[(key, api.config.rates.address)], Instant::now())
}

/// Counts a request that contacts an identity provider; the limit is 1/50 of the address rate.
pub(crate) fn of_sign_in(api: &Api, client_info: ClientInfo) -> ApiResult<()> {
    let limit = client_info
        .source()
        .map(|from| (LimitKey::SignIn(from), api.config.rates.address.div_ceil(50)));
    api.limiter.take(limit.as_slice(), Instant::now())
}

/// Counts an operation. `project` is set only if the operation was permitted there, so that
/// outsiders can neither consume nor observe a project's quota.
pub(crate) fn of_caller(api: &Api, caller: &Caller, project: Option<&str>) -> ApiResult<()> {
    let Credential::Token(token) = &caller.credential else { return Ok(()) };
    let state = api.store.snapshot();
    let rates = api.config.rates;
    let user = caller.user.as_ref();

    let subjects = [
        user.map(|user| QuotaSubject::User(user.name.clone())),
        project.and_then(|name| ProjectName::new(name).ok()).map(QuotaSubject::Project),
        project
            .and_then(|name| Name::new(organization_of(name)).ok())
            .map(QuotaSubject::Organization),
        // The system quota covers only project operations, so an administrator can still stop a
        // flood.
        project.map(|_| QuotaSubject::System),
    ];

    let mut limits = vec![(LimitKey::Token(token.uid), rates.token)];
    limits.extend(user.map(|user| (LimitKey::User(user.uid), rates.user)));

    for subject in subjects.into_iter().flatten() {
        if let Some(rate) = quota::rate_limit(&state, &subject) {
            limits.push((LimitKey::Quota(subject), rate));
        }
    }

    api.limiter.take(&limits, Instant::now())
}

#[derive(Debug, Default)]
pub struct Limiter(Mutex<Ledger>);

#[derive(Debug, Default)]
struct Ledger {
    due: BTreeMap<LimitKey, Instant>,
    /// Number of entries left after idle ones were last pruned.
    kept: usize,
}

impl Limiter {
    /// Charges all limits or none: a rejected token does not consume its user's allowance.
    fn take(&self, limits: &[(LimitKey, u32)], now: Instant) -> ApiResult<()> {
        let mut ledger = self.0.lock();

        let mut next = Vec::new();
        for (key, rate) in limits.iter().filter(|(_, rate)| *rate > 0) {
            let from = ledger.due.get(key).map_or(now, |due| now.max(*due));
            let due = from + Duration::from_secs(1) / *rate;
            if due > now + BURST {
                return Err(too_many(key, *rate));
            }
            next.push((key.clone(), due));
        }
        ledger.due.extend(next);

        // Pruning only when the map has doubled keeps its average cost per request constant.
        if ledger.due.len() > 2 * ledger.kept {
            ledger.due.retain(|_, due| *due > now);
            ledger.kept = ledger.due.len();
        }
        Ok(())
    }
}

fn too_many(key: &LimitKey, rate: u32) -> ApiError {
    let (limited, setting) = match key {
        LimitKey::Address(_) | LimitKey::SignIn(_) => {
            ("an address".to_owned(), "`[rates] address`")
        }
        LimitKey::Token(_) => ("a token or session".to_owned(), "`[rates] token`"),
        LimitKey::User(_) => ("a user".to_owned(), "`[rates] user`"),
        LimitKey::Quota(subject) => (subject.display_name(), "the quota"),
    };

    let error = Error::new(
        Code::TooMany,
        format!("too many requests: {limited} is limited to {rate} per second"),
    );
    // Every rate is at least one request per second.
    ApiError::from(error.hint(format!("send fewer requests, or raise {setting}"))).retry_after(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token(number: u128) -> LimitKey {
        LimitKey::Token(Uuid::from_u128(number))
    }

    #[test]
    fn burst_is_allowed_and_then_the_rate_applies() {
        let (limiter, start) = (Limiter::default(), Instant::now());
        let taken = |limits: &[(LimitKey, u32)], seconds| {
            let now = start + Duration::from_secs(seconds);
            (0..1000).filter(|_| limiter.take(limits, now).is_ok()).count()
        };
        let user = (LimitKey::User(Uuid::nil()), 8);
        let one = [user.clone(), (token(1), 5)];
        assert_eq!(taken(&one, 0), 50);
        assert_eq!(taken(&[user, (token(2), 5)], 0), 30, "the rest of the user's allowance");
        assert_eq!(taken(&one, 1), 5);
        assert_eq!(taken(&one, 3600), 50, "idle time does not raise the burst");
        assert_eq!(taken(&[(token(3), 0)], 3600), 1000);
    }

    #[test]
    fn idle_keys_are_pruned() {
        let (limiter, start) = (Limiter::default(), Instant::now());
        for number in 0..1000 {
            limiter
                .take(&[(token(number.into()), 1)], start + Duration::from_secs(number))
                .unwrap();
        }
        assert!(limiter.0.lock().due.len() <= 2);
    }
}
