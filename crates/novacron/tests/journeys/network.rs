//! Managed networks, bridges and port forwards.

mod balancer;
pub mod bridges;
mod defaults;
pub mod fixture;
pub mod flush;
mod host;
pub mod isolation;
pub mod ports;
pub mod routing;
mod spoofing;
pub mod two_tier;
pub mod vlan;
