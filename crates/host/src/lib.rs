//! Operations on a single host: running guests, storing disks, building cloud-init media.
//!
//! This crate does not know the store and does not decide the desired state. `agent` calls it with
//! runtime types ([`Machine`], [`Observed`]) and reports the results.

pub mod catalogue;
pub mod cloud_init;
pub mod doctor;
pub mod hardware;
pub mod hypervisor;
pub mod image;
pub mod metrics;
pub mod network;
pub mod storage;
pub mod watchdog;

pub use hypervisor::{Capabilities, Handle, Hypervisor, Machine, Observed, Phase, Stop};
