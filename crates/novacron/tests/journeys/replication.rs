//! Replicated pools with real DRBD, on two nested test hosts.

mod failover;
mod faults;
mod site;
mod volumes;
mod writes;
