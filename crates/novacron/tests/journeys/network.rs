//! Bridges and port forwards.

pub mod bridges;
pub mod ports;
