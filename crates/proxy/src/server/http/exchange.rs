//! The accounting of one request, from its head until the end of its response.

use std::net::IpAddr;
use std::rc::Rc;
use std::time::Instant;

use super::Session;
use super::forwarded::Forwarded;
use crate::server::connection::Phase;
use crate::server::limits::Violation;
use crate::server::statistics::Record;
use crate::server::target::Lease;

/// The status that is logged for a request that the client has abandoned.
const CLIENT_CLOSED: u16 = 499;
/// The most bytes of a method, host or path in the access log.
const LOGGED_MAX: usize = 256;

pub(super) struct Exchange {
    pub session: Rc<Session>,
    pub started: Instant,
    /// Empty if the access log is off.
    request: String,
    pub status: Option<u16>,
    pub lease: Option<Lease>,
    pub sent_bytes: u64,
    pub forwarded: Option<Forwarded>,
    /// Why the request was rejected.
    pub violation: Option<Violation>,
}

impl Exchange {
    pub fn begin(session: Rc<Session>) -> Self {
        let connection = &session.connection;
        connection.requests.set(connection.requests.get() + 1);
        connection.bytes_since_request.set(0);
        connection.enter(Phase::Http);

        Self {
            session,
            started: Instant::now(),
            request: String::new(),
            status: None,
            lease: None,
            sent_bytes: 0,
            forwarded: None,
            violation: None,
        }
    }

    pub fn client(&self) -> IpAddr {
        let peer = self.session.connection.client.get().ip();
        self.forwarded.map_or(peer, |forwarded| forwarded.client)
    }

    /// Whether the client has used HTTPS.
    pub fn is_secure(&self) -> bool {
        self.forwarded.and_then(|forwarded| forwarded.is_secure).unwrap_or(self.session.is_secure)
    }

    /// Copies what the access log needs, so that it does not keep the request's buffer alive.
    pub fn describe(&mut self, method: &str, host: &str, path: &str) {
        let parts = [method, host, path].map(|part| &part[..part.floor_char_boundary(LOGGED_MAX)]);
        self.request = parts.join(" ");
    }
}

impl Drop for Exchange {
    /// Counts and logs the request, whether it was answered or abandoned.
    fn drop(&mut self) {
        let connection = &self.session.connection;
        let duration = self.started.elapsed();
        connection.requests.set(connection.requests.get() - 1);
        if connection.phase() == Phase::Http {
            // The idle timeout counts from the end of the request.
            connection.enter(Phase::Http);
        }
        if self.status.is_none() {
            connection.count_cancellation();
        }

        let statistics = &connection.server.statistics;
        let status = self.status.unwrap_or(CLIENT_CLOSED);
        statistics.count_response(status, duration);
        if let Some(violation) = self.violation {
            statistics.count_rejection(violation);
        }

        if !self.request.is_empty() {
            let record = Record {
                client: self.client(),
                request: std::mem::take(&mut self.request),
                status,
                target: self.lease.as_ref().map(|lease| lease.0.name.borrow().clone()),
                sent_bytes: self.sent_bytes,
                started: self.started,
                duration,
                violation: self.violation,
            };
            connection
                .server
                .shared
                .log
                .append(record, connection.server.millis_at(self.started + duration));
        }
    }
}
