//! Membership, workers and high availability.

pub mod disk_failure;
pub mod failover;
pub mod faults;
pub mod fencing;
pub mod forwarding;
mod join;
pub mod membership;
pub mod partitions;
pub mod power_cuts;
pub mod power_fencing;
pub mod restarts;
pub mod stolen_worker;
pub mod three_machines;
pub mod workers;
