//! REST, GraphQL, authentication, streams and the console's static files.
//!
//! Everything here translates: a request becomes a call of `control`'s admission and a commit, an
//! object of the store becomes JSON. What must reach into a node (serial lines, files, uploads)
//! goes through a [`Gateway`]; how the cluster is now, a [`Cluster`] knows.
//!
//! ```text
//!  server ─▶ relay ─▶ auth::guard ─▶ access ─▶ rest, graphql ─▶ resource ─▶ control's admission ─▶ store
//!                                                    └────────▶ watch ◀─────────────────────────────┘
//! ```

pub mod audit;
pub mod auth;
pub mod authz;
pub mod cluster;
pub mod config;
mod console;
mod entropy;
mod forward;
pub mod gateway;
pub mod graphql;
pub mod history;
mod keys;
pub mod metrics;
pub mod nodes;
pub mod openapi;
pub mod problem;
mod rate_limit;
mod relay;
pub mod resource;
pub mod resource_metrics;
pub mod rest;
pub mod route_table;
pub mod server;
pub mod state;
mod trace;
mod verbs;
pub mod watch;

pub use cluster::{Cluster, Invite};
pub use config::{ApiConfig, Readiness, TlsFiles};
pub use console::ConsoleFiles;
pub use entropy::sha256_hex;
pub use gateway::Gateway;
pub use history::{History, Streams};
pub use keys::Keys;
pub use nodes::{Nodes, Upstream, ask};
pub use openapi::openapi;
pub use rate_limit::RateLimits;
pub use server::names::is_public_url;
pub use server::{ForMembers, ServerHandle, serve};

/// The cookie that lets a browser in, for a quarter of an hour.
pub const SESSION_COOKIE: &str = "novacron_session";
/// The cookie that renews it.
pub const REFRESH_COOKIE: &str = "novacron_refresh";
