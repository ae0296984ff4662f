//! The versions of a VM's virtual hardware. A change that a guest would notice comes with a new
//! version, so that an existing VM gets it only when its owner asks.

/// The version of a VM which has no `hardware_version`.
pub const FIRST: u32 = 1;
/// The version of a new VM.
pub const LATEST: u32 = 2;

/// A guest that is larger than a NUMA cell sees the host's topology.
pub const NUMA_TOPOLOGY: u32 = 2;
/// By default, Windows has the time to install updates while it shuts down.
pub const LONG_WINDOWS_SHUTDOWN: u32 = 2;
/// Windows gets the timers that it expects, and no guest is offered a sleep state.
pub const TIMERS_AND_NO_SLEEP: u32 = 2;
/// The guest has a VM generation ID.
pub const GENERATION_ID: u32 = 2;
