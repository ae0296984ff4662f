//! The fencing watchdog (`novacron keeper`): kills guests when their node's lease expires, even if
//! the daemon is dead or hung.
//!
//! ```text
//!  daemon ── lease, guests ──▶ <data>/keeper/ ◀── poll ── two watchdogs ── kill ──▶ guests
//! ```
//!
//! The daemon records which guests depend on the lease and when it expires; [`files`] defines the
//! format. The watchdogs are separate processes that [`watch`] only the clock and that directory.
//! They outlive the daemon, never wait for a response, and restart each other. All their state is
//! in the directory, so a new daemon or watchdog continues from it.
//!
//! A guest is registered *before* its vCPUs run, and the lease is checked afterwards: either the
//! lease has already expired, or a watchdog sees the guest when it does.

mod files;
mod process;
mod watch;

use std::time::Duration;

use async_trait::async_trait;
use novacron_model::Result;
use novacron_model::cluster::lease::Lease;

use novacron_model::compute::guest::Handle;

pub use process::ProcessWatchdog;
pub use watch::{HostReset, NoReset, SysrqReset, watch};

/// The daemon's interface to its fencing watchdogs.
#[async_trait]
pub trait FencingWatchdog: Send + Sync + 'static {
    /// Time since boot, including time spent suspended.
    fn now(&self) -> Duration;

    /// Replaces the lease that registered guests depend on.
    async fn set(&self, lease: Lease) -> Result<()>;

    /// Registers a guest to be killed when the lease expires. Idempotent.
    async fn guard(&self, guest: &Handle) -> Result<()>;

    /// Unregisters a guest, so that it keeps running regardless of the lease. Idempotent.
    async fn release(&self, guest: &Handle) -> Result<()>;

    fn guards(&self, guest: &Handle) -> bool;

    /// Whether any guest is registered.
    fn is_needed(&self) -> bool;

    /// Whether this guest was killed because a lease expired.
    fn was_fenced(&self, guest: &Handle) -> bool;
}
