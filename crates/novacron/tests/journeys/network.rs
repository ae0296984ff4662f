//! Managed networks, bridges and port forwards.

mod balancer;
pub mod bridges;
pub mod fixture;
pub mod isolation;
pub mod ports;
pub mod routing;
pub mod two_tier;
pub mod vlan;
