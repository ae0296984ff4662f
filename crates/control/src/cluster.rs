//! Nodes, cluster membership and leases.

pub mod bmc;
pub mod bootstrap;
pub mod ca_rotation;
pub mod data_key;
pub mod fence;
pub mod ha_suspension;
pub mod health;
pub mod host_operation;
pub mod join_token;
pub mod maintenance;
pub mod member;
pub mod node;
pub mod settings;
pub mod shutdown;
pub mod update;
pub mod user_objects;
pub mod worker;
