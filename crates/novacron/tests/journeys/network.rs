//! Managed networks, bridges and port forwards.

pub mod bridges;
pub mod fixture;
pub mod isolation;
pub mod ports;
pub mod routing;
pub mod two_tier;
