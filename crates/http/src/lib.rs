//! Outbound HTTP. Only this crate builds `reqwest` clients, and each caller states its [`Policy`].
//!
//! Requests to the cluster's own API and members use `hyper` on their own connections, and the S3
//! client of backups belongs to `object_store`.

pub mod address;
mod policy;
mod response;
pub mod tls;

pub use policy::{Addresses, Options, Policy, Proxy, Redirect, Redirects, Timeouts, Trust};
pub use response::{BodyError, parse_retry_after, read_body, root_cause};

#[cfg(test)]
mod tests;
