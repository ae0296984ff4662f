//! Replicated pools with real DRBD, on nested test hosts.

mod disks;
mod failover;
mod links;
mod migration;
mod site;
mod volumes;
