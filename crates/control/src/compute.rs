//! Virtual machines: their lifecycle, placement and migration.

pub mod balance;
pub mod capacity;
pub(crate) mod failover;
pub mod group;
pub(crate) mod migration;
pub mod scheduler;
pub mod vm;
