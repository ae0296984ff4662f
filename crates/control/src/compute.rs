//! Virtual machines: their lifecycle, placement and migration.

pub mod balance;
pub mod capacity;
mod device_class;
pub(crate) mod failover;
pub mod group;
pub mod hypervisor;
pub mod import;
pub(crate) mod migration;
pub(crate) mod profile;
pub mod scheduler;
pub mod search;
pub mod vm;
