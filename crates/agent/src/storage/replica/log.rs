//! Logs what happens to one copy: the actions on it, the changes of its DRBD state, and resyncs.
//! An actor polls and retries, so only what is new is logged at info level.

use novacron_model::Name;
use novacron_storage::replica::{Action, Activity, DiskState, Resource};
use tokio::time::Instant;
use tracing::{debug, info};

use super::decide::View;

/// What has been logged about a copy.
#[derive(Default)]
pub(super) struct ReplicaLog {
    state: Option<DeviceState>,
    resync_started_at: Option<Instant>,
    set_generation: u64,
    /// The actions since the replica set last changed, or both copies were last in sync.
    actions: Vec<Action>,
}

/// The part of a DRBD resource's state whose changes are logged.
#[derive(Clone, Copy, PartialEq, Eq)]
struct DeviceState {
    is_primary: bool,
    is_suspended: bool,
    disk: DiskState,
    /// Absent without a connection.
    peer_disk: Option<DiskState>,
}

impl ReplicaLog {
    /// Logs what has changed since the last observation.
    pub fn observation(&mut self, view: &View<'_>) {
        if view.set.generation != self.set_generation {
            self.set_generation = view.set.generation;
            self.forget_actions();
        }

        if let Some(resource) = &view.copy.resource {
            self.state_change(view, resource);
            self.resync_change(view, resource);
        }
    }

    /// Logs an action that is about to be taken, with the roles that the store has assigned.
    pub fn action(&mut self, view: &View<'_>, action: &Action) {
        if self.actions.contains(action) {
            debug!(action = describe(action), "repeating a change of the volume's copy");
            return;
        }

        self.actions.push(action.clone());
        info!(
            action = describe(action),
            peer = peer_name(view),
            assigned_primary = view.is_location,
            in_replica_set = view.set.contains(view.node),
            "changing the volume's copy"
        );
    }

    /// Makes every action count as new again.
    pub fn forget_actions(&mut self) {
        self.actions.clear();
    }

    fn state_change(&mut self, view: &View<'_>, resource: &Resource) {
        let state = DeviceState {
            is_primary: resource.is_primary,
            is_suspended: resource.is_suspended,
            disk: resource.disk,
            peer_disk: resource.connection().map(|connection| connection.peer_disk),
        };
        let is_transient = [Some(state.disk), state.peer_disk].contains(&Some(DiskState::Changing));
        if is_transient || self.state == Some(state) {
            return;
        }

        self.state = Some(state);
        info!(
            primary = state.is_primary,
            disk = ?state.disk,
            io_held = state.is_suspended,
            peer = peer_name(view),
            connected = state.peer_disk.is_some(),
            peer_disk = state.peer_disk.map(tracing::field::debug),
            "observed a new state of the volume's copy"
        );
    }

    fn resync_change(&mut self, view: &View<'_>, resource: &Resource) {
        let peer = peer_name(view);
        let bytes = resource.out_of_sync.0;
        let activity = resource.connection().map(|connection| connection.activity);

        if activity == Some(Activity::Resync) {
            if self.resync_started_at.is_none() {
                self.resync_started_at = Some(Instant::now());
                info!(peer, bytes, "a resync has started");
            }
        } else if let Some(started_at) = self.resync_started_at.take() {
            let seconds = started_at.elapsed().as_secs();
            if view.is_in_sync() {
                info!(peer, seconds, "a resync has finished");
            } else {
                info!(peer, seconds, remaining_bytes = bytes, "a resync was interrupted");
            }
        }
    }
}

fn peer_name<'a>(view: &View<'a>) -> Option<&'a str> {
    view.placement.peer_of(view.node).map(Name::as_str)
}

/// Names an action for the log. Its `Debug` output would include the peer's key.
pub(super) fn describe(action: &Action) -> &'static str {
    match action {
        Action::Create { .. } => "create",
        Action::Extend(_) => "extend the logical volume",
        Action::Resize { .. } => "resize the device",
        Action::Attach { .. } => "attach the disk",
        Action::SetResyncRate(_) => "set the resync rate",
        Action::Connect { discards_data: false, .. } => "connect",
        Action::Connect { discards_data: true, .. } => "connect, preferring the peer's data",
        Action::Disconnect => "disconnect",
        Action::AllowTwoPrimaries(true) => "allow two primaries",
        Action::AllowTwoPrimaries(false) => "allow only one primary",
        Action::Promote { is_forced: false } => "promote",
        Action::Promote { is_forced: true } => "promote an outdated disk",
        Action::Demote => "demote",
        Action::SetPeerFenced(true) => "fence the peer",
        Action::SetPeerFenced(false) => "unfence the peer",
        Action::Resume => "resume held I/O",
        Action::Verify => "start a verification",
        Action::Delete => "delete",
    }
}
