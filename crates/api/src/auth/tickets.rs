//! Tickets, which open one WebSocket for clients that cannot set headers. A ticket is kept in
//! memory, is valid for one use within 30 seconds, and acts as the caller who requested it.

use std::collections::BTreeMap;

use axum::http::Uri;
use novacron_model::{Error, Result, Seconds, Time};
use parking_lot::{Mutex, MutexGuard};

use super::Caller;
use crate::entropy;

pub const LIFETIME: Seconds = Seconds(30);
/// Maximum number of unused tickets.
const WAITING_MAX: usize = 10_000;

#[derive(Debug, Default)]
pub struct Tickets(Mutex<BTreeMap<String, Waiting>>);

#[derive(Debug)]
struct Waiting {
    caller: Caller,
    /// The only path that it opens.
    path: String,
    expires: Time,
}

impl Tickets {
    /// Issues a ticket for one path; returns it with its expiry time.
    pub fn issue(&self, caller: &Caller, path: &str, now: Time) -> Result<(String, Time)> {
        let ticket = entropy::random_secret()?;
        let expires = now.plus(LIFETIME);

        let mut waiting = self.lock();
        waiting.retain(|_, unused| unused.expires > now);
        if waiting.len() >= WAITING_MAX {
            return Err(Error::unavailable("too many unused tickets"));
        }

        let caller = caller.clone();
        let entry = Waiting { caller, path: path.to_owned(), expires };
        waiting.insert(entropy::sha256_hex(&ticket), entry);
        Ok((ticket, expires))
    }

    /// Consumes the request's ticket and returns its caller, if it is valid for the path.
    pub fn redeem(&self, uri: &Uri, now: Time) -> Option<Caller> {
        let pairs = form_urlencoded::parse(uri.query()?.as_bytes());
        let ticket = pairs.into_iter().find(|(name, _)| name == "ticket")?.1;

        let waiting = self.lock().remove(&entropy::sha256_hex(ticket.as_bytes()))?;
        let is_valid = waiting.path == uri.path() && waiting.expires > now;
        is_valid.then_some(waiting.caller)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<String, Waiting>> {
        self.0.lock()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_ticket_opens_its_path_once_within_its_time() {
        let (tickets, caller, now) = (Tickets::default(), Caller::peer(0), Time(1_000_000));
        let open = |ticket: &str, path: &str, time: Time| {
            tickets.redeem(&format!("{path}?ticket={ticket}").parse().unwrap(), time).is_some()
        };
        let issue = || tickets.issue(&caller, "/a", now).unwrap().0;
        let ticket = issue();
        assert!(open(&ticket, "/a", now));
        assert!(!open(&ticket, "/a", now));
        assert!(!open(&issue(), "/b", now));
        assert!(!open(&issue(), "/a", now.plus(LIFETIME)));
        assert!(!open("x", "/a", now));
    }
}
