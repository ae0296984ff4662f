//! Managed networks, bridges and port forwards.

mod agreement;
pub mod balancer;
pub mod bridges;
mod checksums;
mod defaults;
mod egress;
pub mod encryption;
pub mod fixture;
pub mod flush;
mod host;
pub mod isolation;
pub mod ports;
mod routed;
pub mod routing;
mod settings;
mod spoofing;
mod static_addresses;
pub mod two_tier;
mod virtual_addresses;
pub mod vlan;
