//! The fencing watchdog (`novacron keeper`): stops guests when their node's lease expires, even if
//! the daemon is dead or hung.
//!
//! ```text
//!  daemon ── lease, guests ──▶ <data>/keeper/ ◀── poll ── two watchdogs ── freeze or kill ──▶ guests
//!     │                              ▲                                                         ▲
//!     └── thaw                       └── poll ── claim watcher ── kill, once claimed elsewhere ┘
//! ```
//!
//! The daemon records which guests depend on the lease and when it expires; [`files`] defines the
//! format. The watchdogs are separate processes that [`watch`] only the clock and that directory.
//! They outlive the daemon, never wait for a response, and restart each other. All their state is
//! in the directory, so a new daemon or watchdog continues from it.
//!
//! A guest is registered *before* its vCPUs run, and the lease is checked afterwards: either the
//! lease has already expired, or a watchdog sees the guest when it does.

mod claims;
mod files;
mod freezer;
mod locks;
mod process;
mod watch;

use std::time::Duration;

use async_trait::async_trait;
use novacron_model::Result;
use novacron_model::cluster::lease::Lease;
use novacron_model::compute::guest::Handle;
use uuid::Uuid;

pub use claims::{CLAIM_WATCHER_SLOT, watch_claims};
pub use process::ProcessWatchdog;
pub use watch::{HostReset, NoReset, SysrqReset, watch};

/// Identifies a guest's process uniquely within this boot.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct GuestProcess {
    pub uid: Uuid,
    pub pid: u32,
    pub start_ticks: u64,
}

impl From<&Handle> for GuestProcess {
    fn from(handle: &Handle) -> Self {
        Self { uid: handle.uid, pid: handle.pid, start_ticks: handle.start_ticks }
    }
}

/// What the watchdogs do to a guest when the lease expires.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum ExpiryAction {
    Kill,
    /// A claim on one of the guest's disks with a later epoch is that of a successor, for which the
    /// frozen guest is killed.
    Freeze {
        epoch: u64,
    },
}

/// The daemon's interface to its fencing watchdogs.
#[async_trait]
pub trait FencingWatchdog: Send + Sync + 'static {
    /// Time since boot, including time spent suspended.
    fn now(&self) -> Duration;

    /// Replaces the lease that registered guests depend on.
    async fn set(&self, lease: Lease) -> Result<()>;

    /// Registers a guest, or changes its action. It is never unwatched in between.
    async fn guard(&self, guest: GuestProcess, action: ExpiryAction) -> Result<()>;

    /// Unregisters a guest, so that it keeps running regardless of the lease. Idempotent. Fails for
    /// a frozen guest, which nothing would thaw.
    async fn release(&self, guest: GuestProcess) -> Result<()>;

    fn guards(&self, guest: GuestProcess) -> bool;

    /// Whether any guest is registered.
    fn is_needed(&self) -> bool;

    /// The registered guests that are frozen now.
    async fn frozen_guests(&self) -> Result<Vec<GuestProcess>>;

    /// Whether a file server has given up the locks of a frozen guest. Waits for as long as that
    /// server does not respond.
    async fn has_lost_locks(&self, guest: GuestProcess) -> Result<bool>;

    /// Lets a frozen guest continue, but only while the lease with this number is valid.
    async fn thaw(&self, guest: GuestProcess, lease_number: u64) -> Result<()>;

    /// Kills a frozen guest, and records the reason.
    async fn kill(&self, guest: GuestProcess, reason: &'static str) -> Result<()>;

    /// Why this guest was killed after a lease had expired, if it was. The text may be empty.
    fn kill_reason(&self, guest: GuestProcess) -> Option<String>;
}
