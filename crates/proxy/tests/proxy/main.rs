//! A real proxy on loopback, with test servers as its targets.

#![expect(clippy::unwrap_used, reason = "a fixture that cannot be built fails the test")]

mod acme;
mod client;
mod fixture;
mod forwarded;
mod host;
mod http;
mod lifecycle;
mod protection;
mod sign_in;
mod target;
mod target_tls;
mod threads;
mod transport;
