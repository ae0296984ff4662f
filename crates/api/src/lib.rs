//! REST, GraphQL, authentication, streams and the console's static files.
//!
//! This crate only translates: a request becomes a call to admission in `control` and a commit, and
//! a stored object becomes JSON. Operations that need a node (consoles, files, uploads) go through
//! [`Agents`]; live cluster state comes from a [`Cluster`].
//!
//! Features are grouped by the same areas as in `control`: `compute`, `storage`, `network`,
//! `backup`, `autoscaling`, `monitoring`, `cluster`, `identity`, `tenancy` and `task`. The other
//! modules serve all of them.
//!
//! Each operation is defined once, next to its handler, and `endpoints` lists them all. Its route,
//! OpenAPI entry, GraphQL field and permission check are derived from that definition.
//!
//! ```text
//!  server ─▶ relay ─▶ auth::guard ─▶ authz ──▶ rest, graphql ─▶ resource ─▶ control's admission ─▶ store
//!                                                    └────────▶ watch ◀─────────────────────────────┘
//! ```

pub mod agents;
pub mod audit;
pub mod auth;
pub mod authz;
mod autoscaling;
mod backup;
pub mod cluster;
pub mod compute;
pub mod config;
mod console;
mod endpoints;
mod entropy;
mod forward;
mod graphql;
pub mod identity;
pub mod monitoring;
mod network;
pub mod nodes;
pub mod openapi;
mod operation;
pub mod problem;
mod rate_limit;
mod relay;
pub mod resource;
mod rest;
pub mod route_table;
pub mod server;
mod site;
pub mod state;
mod storage;
mod task;
mod tenancy;
mod trace;
mod verbs;
pub mod watch;

pub use agents::Agents;
pub use cluster::ca_rotation::ClusterCa;
pub use cluster::keys::Keys;
pub use cluster::{Cluster, Invite};
pub use compute::sources;
pub use config::{ApiConfig, Readiness, ServedCertificate, TlsFiles};
pub use console::ConsoleFiles;
pub use entropy::sha256_hex;
pub use monitoring::history::{History, Streams};
pub use monitoring::metrics;
pub use nodes::{Nodes, Upstream, get_from_node};
pub use openapi::openapi;
pub use rate_limit::RateLimits;
pub use server::names::is_public_url;
pub use server::standby::StandbyServer;
pub use server::{MemberApi, ServerHandle, serve};

/// The cookie with a browser's access token, valid for 15 minutes.
pub const SESSION_COOKIE: &str = "novacron_session";
/// The cookie with a browser's refresh token.
pub const REFRESH_COOKIE: &str = "novacron_refresh";
