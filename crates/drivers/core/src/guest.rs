//! A started guest: its handle, its observed state and its events.

use futures::stream::{BoxStream, StreamExt};
use novacron_model::compute::driver::Driver;
use novacron_model::compute::vm::GuestAgent;
use novacron_model::units::Time;
use serde::{Deserialize, Serialize};
use tokio::sync::broadcast::{self, error::RecvError};
use uuid::Uuid;

use crate::MigrationProgress;

/// Identifies a started guest, even across daemon restarts. Stored with the VM.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handle {
    pub driver: String,
    pub uid: Uuid,
    pub epoch: u64,
    /// The driver's own identifier of this run of the guest. No other code interprets it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub id: String,
    /// The guest's process on this host; zero if it has none.
    #[serde(default)]
    pub pid: u32,
    /// Clock ticks after boot at which the process started (field 22 of `/proc/PID/stat`).
    #[serde(default)]
    pub start_ticks: u64,
    /// The host's boot id when the guest started; empty if the guest survives a reboot of it.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub boot_id: String,
}

impl Handle {
    /// The handle of a guest that is not a process of this host.
    pub fn opaque(driver: Driver, uid: Uuid, epoch: u64, id: impl Into<String>) -> Self {
        let (driver, id) = (driver.as_str().to_owned(), id.into());
        Self { driver, uid, epoch, id, pid: 0, start_ticks: 0, boot_id: String::new() }
    }

    /// The ID of the guest's process on this host, if it has one.
    pub fn process(&self) -> Option<u32> {
        (self.pid != 0).then_some(self.pid)
    }
}

/// The state of a guest as observed by its driver.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Observed {
    pub phase: Phase,
    /// When the guest's process was started.
    pub started: Option<Time>,
    /// An optional one-sentence explanation (`paused: the pool's disk is full`).
    pub reason: Option<String>,
    pub agent: Option<GuestAgent>,
    /// The current or latest outgoing migration since the guest started.
    pub transfer: Option<MigrationProgress>,
    /// An incoming post-copy migration has not delivered all memory yet. While the hypervisor is
    /// blocked on missing pages and does not respond, the phase is [`Phase::Incoming`].
    pub partial: bool,
}

impl Observed {
    /// The observation of a guest that has no process.
    pub fn absent(reason: Option<String>) -> Self {
        let phase = Phase::Absent;
        Self { phase, started: None, reason, agent: None, transfer: None, partial: false }
    }
}

/// The run state of a guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Phase {
    /// No process.
    Absent,
    Running,
    /// Paused by a user.
    Paused,
    /// Paused by the hypervisor after a disk write failed (usually for lack of space).
    PausedOnIoError,
    /// The guest has powered itself off; the process waits to be destroyed.
    ShutDown,
    /// The guest panicked or the hypervisor cannot continue.
    Crashed,
    /// The process is waiting for an incoming migration.
    Incoming,
    /// The guest has been fully migrated to another host. It resumes here only after a rollback.
    Migrated,
    /// The guest is the source of a post-copy migration and never resumes here. The process serves
    /// its memory to the target.
    PostCopySource,
}

/// How to shut down a guest.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Stop {
    /// Press the power button; returns at once.
    PowerButton,
    /// Ask the guest agent, where there is one; returns at once.
    Agent,
}

/// A hint that a guest's state may have changed and should be observed again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct GuestEvent {
    pub uid: Uuid,
    /// QMP's name of the event, or `EXITED`, `AGENT`.
    pub name: String,
}

/// Adapts a driver's event channel to a stream. A subscriber that lags loses only hints, which is
/// harmless: it observes the guest anyway.
pub fn event_stream(events: broadcast::Receiver<GuestEvent>) -> BoxStream<'static, GuestEvent> {
    futures::stream::unfold(events, |mut events| async {
        loop {
            match events.recv().await {
                Ok(event) => return Some((event, events)),
                Err(RecvError::Lagged(_)) => {}
                Err(RecvError::Closed) => return None,
            }
        }
    })
    .boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The agent compares stored handles as JSON, so an old one must be written back unchanged.
    #[test]
    fn a_handle_of_the_first_release_is_preserved() {
        let stored = serde_json::json!({
            "driver": "qemu", "uid": Uuid::nil(), "epoch": 3, "pid": 42, "start_ticks": 7,
            "boot_id": "b",
        });
        let handle: Handle = serde_json::from_value(stored.clone()).unwrap();
        assert_eq!(handle.process(), Some(42));
        assert_eq!(serde_json::to_value(handle).unwrap(), stored);
        assert_eq!(Handle::opaque(Driver::Xen, Uuid::nil(), 1, "5").process(), None);
    }
}
