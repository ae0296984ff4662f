//! Access to the host that the daemon runs on: [`hardware`] discovery, usage [`metrics`],
//! pidfd-based [`process`] handles, and the fencing [`watchdog`].

pub mod hardware;
pub mod metrics;
pub mod process;
pub mod watchdog;
