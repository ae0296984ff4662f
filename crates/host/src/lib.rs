//! Access to the host that the daemon runs on: [`hardware`] discovery, usage [`metrics`],
//! [`mounts`], kernel [`features`], [`devices`] for passthrough, and the fencing [`watchdog`].

pub mod devices;
pub mod features;
pub mod hardware;
pub mod metrics;
pub mod mounts;
pub mod watchdog;
