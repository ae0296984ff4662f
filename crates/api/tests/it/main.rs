//! The API over real sockets, on a store in memory.

#![expect(clippy::unwrap_used, reason = "a test that cannot go on panics")]

mod auth;
mod backups;
mod bodies;
mod cluster;
mod exports;
mod figures;
mod graphql;
mod guests;
mod handed;
mod harness;
mod history;
mod keys;
mod metrics_aliases;
mod objects;
mod owasp;
mod paging;
mod placement;
mod quotas;
mod rates;
mod rights;
mod sign_in;
mod tenants;
mod tls;
mod usage;
mod users;
mod watches;
