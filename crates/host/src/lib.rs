//! The local machine: hardware discovery, load, processes and the fencing watchdogs.

pub mod hardware;
pub mod metrics;
pub mod process;
pub mod watchdog;
