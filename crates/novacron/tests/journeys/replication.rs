//! Replicated pools with real DRBD, on nested test hosts.

mod disks;
mod encryption;
mod failover;
mod links;
mod maintenance;
mod migration;
mod outages;
mod site;
mod volumes;
