//! A started guest: its observed state and its events.

use futures::stream::{BoxStream, StreamExt};
use novacron_model::compute::vm::GuestAgent;
use novacron_model::units::Time;
use tokio::sync::broadcast::{self, error::RecvError};
use uuid::Uuid;

use crate::MigrationProgress;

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
