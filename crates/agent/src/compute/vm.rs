//! VMs: one actor owns one guest.
//!
//! Decisions are pure and separate ([`decide`](mod@decide) and its callees). [`actor`] observes,
//! decides, reports and acts, one step at a time.

pub(crate) mod actor;
mod boot_loader;
pub(crate) mod bridges;
pub(crate) mod claim;
mod container;
mod cpu;
pub mod decide;
mod drain;
mod effect;
mod effect_log;
mod events;
mod fencing;
pub(crate) mod firmware;
mod generation_id;
mod guest_agent;
mod guest_network;
mod hotplug;
mod hotplug_plan;
mod initial_runtime;
mod io_recovery;
mod lease;
pub(crate) mod lost_snapshots;
pub(crate) mod machine;
mod migration;
mod migration_effects;
pub(crate) mod observe;
mod outcome;
mod platform;
mod policy;
mod running;
pub(crate) mod snapshot;
mod snapshot_disks;
mod snapshot_memory;
mod start_order;
pub(crate) mod stopped;
pub(crate) mod storage_migration;
mod suspend;
mod suspend_effects;
mod tuning;
mod unattend;
mod unresponsive;
pub mod view;

#[cfg(test)]
mod tests;

pub(crate) use decide::is_idle;
pub(crate) use migration::is_part_of_migration;
pub(crate) use observe::handle as handle_of;
