//! Access to the host that the daemon runs on: [`hardware`] discovery, usage [`metrics`],
//! [`mounts`], kernel [`features`], [`devices`] for passthrough, the fencing [`watchdog`], disk
//! health from [`smart`] and [`raid`], the cache of [`zfs`], the operating [`system`], and the
//! [`commands`] that update and reboot it.

pub mod commands;
pub mod devices;
pub mod features;
pub mod hardware;
pub mod metrics;
pub mod mounts;
pub mod raid;
pub mod smart;
pub mod system;
pub mod watchdog;
pub mod zfs;
