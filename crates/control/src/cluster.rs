//! Nodes, cluster membership and leases.

pub mod bmc;
pub mod bootstrap;
pub mod data_key;
pub mod fence;
pub mod health;
pub mod join_token;
pub mod maintenance;
pub mod member;
pub mod node;
pub mod settings;
pub mod user_objects;
pub mod worker;
