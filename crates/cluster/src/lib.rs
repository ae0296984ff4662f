//! A node's place in its cluster: joining, membership, node-to-node RPC, and the supervision of the
//! node's services.
//!
//! ```text
//!  joining ─▶ membership ─┬─▶ Member: holds a replica and the cluster's keys
//!                         └─▶ Worker: holds neither, until it is promoted
//!  both:    peers ─▶ outgoing connections      port, peer_services, route ◀── incoming requests
//!           service ─▶ starts, restarts and stops the node's background services
//!  Member:  rpc, worker_rpc ◀── requests from members, joining nodes and workers
//!           removal ─▶ detects that the member was removed
//!           check_in ─▶ announces its address, and finds out why it has no leader
//!           leases ─▶ node liveness, and the right to run HA guests
//!           keys ─▶ distributes the cluster's keys
//!           ca_rotation ─▶ replaces the CA on all members; each keeps its part in trusted_cas
//!           status ─▶ cluster status for the API
//!  Worker:  replica_link ─▶ the replicas, one of which feeds the worker's store
//! ```
//!
//! A single node does not open the cluster port. The port opens with the first join token, with
//! `--cluster-listen`, or when the cluster has other members.
//!
//! # Joining
//!
//! A node presents a join token, persists the response, and then applies it (`joining`). It becomes
//! a `Member` or a `Worker`.
//!
//! # Transport
//!
//! Members communicate over one port (`docs/decisions/0010-members-speak-http2.md`). It carries
//! Raft's RPCs on a connection of their own (`docs/decisions/0015-dedicated-raft-connection.md`),
//! and the API requests that only one node can serve (`crates/api/src/forward.rs`).
//!
//! # Workers
//!
//! A worker's agent uses a `RemoteStore`, which holds only the objects that concern its node. Any
//! member with a replica can feed it (`replica_link`, `crates/store/src/view.rs`).
//! `novacron_control::cluster::worker` defines what a worker may read and write, and the replica
//! applies these rules to the node that the worker's certificate names.
//!
//! A worker's API relays requests with the caller's own credentials (`crates/api/src/relay.rs`).
//! See `docs/decisions/0016-workers-receive-state-diffs.md`.

pub mod address;
mod ca_rotation;
mod check_in;
pub mod clock;
mod error;
pub mod files;
pub mod identity;
mod images;
mod joining;
mod key_file;
mod keys;
mod leases;
mod member;
mod membership;
mod messages;
mod peer_services;
mod peers;
pub mod planned_restart;
mod port;
mod registration;
mod removal;
mod replica_link;
pub mod route;
mod rpc;
pub mod service;
mod status;
mod trusted_cas;
mod worker;
mod worker_rpc;

use std::net::SocketAddr;
use std::sync::Arc;

use novacron_agent::cluster::lease::LeaseClient;
use novacron_agent::{PeerClient, Secrets};
use novacron_model::Name;

pub use check_in::Isolation;
pub use joining::{check_unused, finish_join, has_joined, join, refuse_user_objects};
pub use member::Member;
pub use membership::Membership;
pub use peer_services::{PeerCaller, PeerServices};
pub use peers::{NodeRouter, PeerDirectory};
pub use registration::register_node;
pub use removal::wait_for_removal;
pub use replica_link::ReplicaLink;
pub use status::ReplicaClusterApi;
pub use worker::{Worker, WorkerClusterApi, join_as_worker};

/// The settings that determine how a node appears in its cluster.
#[derive(Debug, Clone)]
pub struct ClusterConfig {
    /// The node's name. Default: derived from the host name.
    pub name: Option<Name>,
    /// Listen address of the cluster port.
    pub listen: SocketAddr,
    /// `HOST` or `HOST:PORT`. Default: the source address of the default route.
    pub advertise: Option<String>,
}

/// The cluster services that an agent depends on. Replicas and workers implement them differently.
pub struct AgentDeps {
    pub node: Name,
    pub neighbours: Arc<dyn PeerClient>,
    pub lessor: Arc<dyn LeaseClient>,
    pub secrets: Arc<dyn Secrets>,
}
