//! Nodes, cluster membership and leases.
//!
//! Every node keeps renewing a lease with the leader, and `health` derives the node's health from
//! it. `bmc::fencing` decides when a lost node is powered off.
//!
//! An update or a shutdown of the cluster is one task. Its steps are pure functions of the store
//! and of Raft's view of the voters (`host_operation`), and the `host-operations` service commits
//! them on the leader. A step puts a request on a node, whose agent runs the matching command from
//! its own settings, once (`crates/agent/src/cluster/host_command.rs`).

pub mod bmc;
pub mod bootstrap;
pub mod ca_rotation;
pub mod data_key;
pub mod fence;
pub mod ha_suspension;
pub mod health;
pub mod host_operation;
pub mod hosting;
pub mod join_token;
pub mod maintenance;
pub mod member;
pub mod node;
pub mod settings;
pub mod shutdown;
pub mod update;
pub mod user_objects;
pub mod validation;
pub mod worker;
