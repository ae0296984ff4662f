//! Decides the next step for this node's copy of a replicated volume. Pure.
//!
//! The rules keep one invariant: every copy in the replica set has every acknowledged write.
//!
//! * A primary writes without its peer only while the peer is marked as fenced. The mark is set
//!   after a commit that removes the peer from the set, and cleared before one that adds it.
//! * A copy whose disk has failed leaves the set before it is attached again.
//! * A secondary whose host has rebooted never takes over without its peer.
//! * Only a copy outside the set gives up its data for that of its peer.

use novacron_model::storage::replication::{
    ReplicaPlacement, ReplicaReport, ReplicaSet, ReplicaVerification, ReplicationSettings,
    grown_device_size,
};
use novacron_model::{Bytes, Name, Seconds, Time};
use novacron_storage::replica::{
    Action, Activity, AttachCondition, Connection, DiskState, InitialContent, Link, LocalCopy,
    Peer, Resource,
};

/// All inputs of a decision.
#[derive(Debug, Clone, Copy)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent observations")]
pub(super) struct View<'a> {
    pub node: &'a Name,
    /// The store makes this node the primary.
    pub is_location: bool,
    /// The volume's VM has a process.
    pub has_guest: bool,
    pub placement: &'a ReplicaPlacement,
    pub set: &'a ReplicaSet,
    pub settings: ReplicationSettings,
    pub copy: &'a LocalCopy,
    /// This node has reported the copy as created.
    pub was_created: bool,
    pub boot_id: &'a str,
    /// The stored one, which may be from an earlier boot.
    pub own_report: Option<&'a ReplicaReport>,
    /// Present once the peer has reported where it listens.
    pub peer: Option<&'a Peer>,
    pub peer_report: Option<&'a ReplicaReport>,
    pub virtual_size: Bytes,
    pub image_end: Bytes,
    /// The peer has had time to connect since this node lost it, or came up.
    pub has_waited_for_peer: bool,
    /// This node has started a verification on the present connection.
    pub is_verifying: bool,
    pub now: Time,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    Do(Action),
    Commit(ReplicaSet),
    /// Commit this set, and then mark the peer as fenced.
    FencePeer(ReplicaSet),
}

/// The steps that are due, the most urgent first. Each is safe whether or not the ones before it
/// have been taken.
pub(super) fn due_steps(view: &View<'_>) -> Vec<Step> {
    let resource = view.copy.resource.as_ref();
    if !view.placement.nodes.contains(view.node) {
        let is_primary = resource.filter(|resource| resource.is_primary);
        let is_vouched_for = !view.set.current.is_empty() && !view.set.is_unconfirmed;
        // A replaced copy can be promoted until its successor has been filled.
        let is_superseded = is_vouched_for && view.set.current.len() == view.placement.nodes.len();
        let may_delete = is_superseded || view.placement.nodes.is_empty();
        let delete =
            (view.copy.endpoint.is_some() && may_delete).then_some(Step::Do(Action::Delete));
        return Vec::from_iter(is_primary.map_or(delete, |resource| release(view, resource)));
    }
    let mut steps = Vec::from_iter(clear_fence(view).or_else(|| update_set(view)));
    if let Some(resource) = resource {
        let rules = [fence_peer, release, promote, disconnect];
        steps.extend(rules.iter().filter_map(|rule| rule(view, resource)));
    }
    // A connection that DRBD refuses because the disk is detached must not delay the attach.
    steps.extend([create, extend, attach].iter().filter_map(|rule| rule(view)).map(Step::Do));
    if let Some(resource) = resource {
        steps.extend([connect, configure].iter().filter_map(|rule| rule(view, resource)));
    }
    if let Some(resource) = resource.filter(|resource| resource.is_primary && view.is_location) {
        steps.extend([grow, verify].iter().filter_map(|rule| rule(view, resource)));
    }
    steps
}

impl View<'_> {
    fn is_current(&self) -> bool {
        self.set.contains(self.node)
    }

    fn is_peer_current(&self) -> bool {
        self.set.has_other_than(self.node)
    }

    /// The set is known, and this copy is not in it.
    pub fn is_stale(&self) -> bool {
        !self.is_current() && self.is_peer_current()
    }

    /// Whether this node knows that its copy lacks writes, or cannot read it.
    fn is_behind(&self) -> bool {
        let is_missing = self.copy.size.is_none() && self.was_created;
        let disk = self.copy.resource.as_ref().map(|resource| resource.disk);
        let is_excused = self.set.is_forced && disk == Some(DiskState::Outdated);
        is_missing || self.copy.has_failed || disk.is_some_and(DiskState::is_behind) && !is_excused
    }

    /// See [`ReplicaReport::secondary_boot_id`].
    pub fn secondary_boot_id(&self) -> Option<&str> {
        // The target of a migration is a primary too, but gets its writes from the source.
        if self.is_location
            && self.copy.resource.as_ref().is_some_and(|resource| resource.is_primary)
        {
            return None;
        }

        // A stale copy may be resynced while its daemon is down.
        if self.is_stale() || self.is_in_sync() {
            return Some(self.boot_id);
        }
        self.own_report?.secondary_boot_id.as_deref()
    }

    /// DRBD 8.4 completes a flush without waiting for the peer's disk. After a power cut, a
    /// secondary can therefore lack the last writes, and only its primary knows which.
    fn may_lack_unflushed_writes(&self) -> bool {
        self.secondary_boot_id().is_some_and(|boot| boot != self.boot_id) && !self.set.is_forced
    }

    fn is_configured_for_peer(&self, resource: &Resource) -> bool {
        let configured = resource.settings.peer.as_ref();
        let is_same = |(configured, peer): (&Peer, &Peer)| {
            configured.node == peer.node && configured.endpoint == peer.endpoint
        };
        configured.zip(self.peer).is_some_and(is_same)
    }

    /// The connection, unless it leads to a copy that has been replaced.
    fn connection(&self) -> Option<Connection> {
        let resource = self.copy.resource.as_ref()?;
        resource.connection().filter(|_| self.is_configured_for_peer(resource))
    }

    /// Whether a replaced copy can still get writes. If this disk fails, only that copy has them.
    pub fn is_linked_to_replaced_copy(&self) -> bool {
        let linked = self.copy.resource.as_ref().filter(|own| own.link != Link::StandAlone);
        let peer = linked.and_then(|resource| resource.settings.peer.as_ref());
        peer.is_some_and(|peer| !self.placement.nodes.contains(&peer.node))
    }

    fn wants_two_primaries(&self) -> bool {
        self.placement.migration_target.is_some()
    }

    fn is_migration_target(&self) -> bool {
        !self.is_location && self.placement.migration_target.as_ref() == Some(self.node)
    }

    /// Whether a primary here must step down. The one that has the volume's guest never does, since
    /// that would complete its held writes: it reconnects instead.
    fn must_release(&self, resource: &Resource) -> bool {
        let is_cut_off = self.is_stale() && self.connection().is_none() && !self.is_behind();
        let is_wanted = self.is_location || self.is_migration_target() && !is_cut_off;
        resource.is_primary && !(is_wanted && self.placement.nodes.contains(self.node))
    }

    /// Whether both copies are equal and stay so.
    fn is_in_sync(&self) -> bool {
        let resource = self.copy.resource.as_ref();
        let is_settled = |connection: Connection| {
            connection.peer_disk == DiskState::UpToDate && connection.activity != Activity::Resync
        };
        resource.is_some_and(|resource| resource.disk == DiskState::UpToDate)
            && !self.copy.has_failed
            && self.connection().is_some_and(is_settled)
    }

    /// Whether a finished verification has found blocks that differ. A new connection resyncs them.
    fn needs_repair(&self, resource: &Resource) -> bool {
        let is_idle =
            self.connection().is_some_and(|connection| connection.activity == Activity::Idle);
        let has_differences = resource.out_of_sync > Bytes(0) && !self.is_verifying;
        self.is_location && resource.is_primary && self.is_in_sync() && is_idle && has_differences
    }

    /// Whether the old primary has lost the cluster, but not this connection. Its daemon may be gone,
    /// so it cannot be expected to step down.
    fn is_peer_deposed(&self) -> bool {
        let is_primary = self.copy.resource.as_ref().is_some_and(|own| own.is_primary);
        self.connection().is_some_and(|connection| connection.is_peer_primary)
            && self.is_location
            && self.is_current()
            && !self.is_peer_current()
            && !is_primary
    }

    /// Whether this is a primary that works on its peer's disk. It attaches its own only after it
    /// has stepped down: if the link failed during the attach, DRBD would wait for the guest's held
    /// writes forever.
    pub fn depends_on_peer(&self) -> bool {
        let resource = self.copy.resource.as_ref();
        let peer_disk = resource.and_then(Resource::connection).map(|peer| peer.peer_disk);
        resource.is_some_and(|own| own.is_primary && own.disk == DiskState::Diskless)
            && (self.is_stale() || peer_disk == Some(DiskState::UpToDate))
    }

    /// Whether this is a primary that may have finished a resync that the store has not recorded.
    /// It would complete its held writes once the peer has booted.
    fn may_overtake_peer(&self) -> bool {
        let resource = self.copy.resource.as_ref();
        self.is_stale()
            && self.connection().is_none()
            && resource.is_some_and(|own| own.is_primary && own.disk != DiskState::Diskless)
    }

    /// Whether the copy that is connected may join the set.
    fn can_rejoin(&self) -> bool {
        let resource = self.copy.resource.as_ref();
        self.is_in_sync()
            && !self.is_peer_deposed()
            && resource.is_some_and(|own| !own.is_primary || own.out_of_sync == Bytes(0))
    }

    fn with_current(&self, nodes: &[&Name]) -> ReplicaSet {
        let is_unconfirmed = self.set.is_unconfirmed && self.is_linked_to_replaced_copy();
        ReplicaSet { is_unconfirmed, ..self.set.with_current(nodes, self.now) }
    }
}

fn clear_fence(view: &View<'_>) -> Option<Step> {
    let must_clear = !view.is_location || view.is_peer_current() || view.can_rejoin();
    (view.copy.is_peer_fenced && must_clear).then_some(Step::Do(Action::SetPeerFenced(false)))
}

/// Removes the copies that are behind from the set, and adds those that have caught up.
fn update_set(view: &View<'_>) -> Option<Step> {
    let (own, resource) = (view.node, view.copy.resource.as_ref());
    let peer = view.placement.peer_of(own);
    let peer_disk = view.connection().map(|connection| connection.peer_disk);
    let is_peer_behind = peer_disk.is_some_and(DiskState::is_behind);
    let is_up_to_date =
        resource.is_some_and(|own| own.disk == DiskState::UpToDate) && !view.is_behind();
    let is_served_by_peer = view.is_behind() && peer_disk == Some(DiskState::UpToDate);
    let current = match view.set.current.len() {
        _ if !view.is_location => return None,
        2 if view.is_behind() && is_peer_behind => vec![],
        2 if view.is_behind() => return Some(Step::Commit(view.set.without(own, view.now))),
        2 if is_peer_behind => vec![own],
        1 if view.may_overtake_peer() => vec![],
        0 | 1 if view.can_rejoin() && !view.copy.is_peer_fenced => vec![own, peer?],
        0 if is_up_to_date && is_peer_behind => vec![own],
        0 | 1 if is_served_by_peer && !view.is_peer_current() => vec![peer?],
        // It was writing alone with the consent of the state that has since been replaced.
        0 if is_up_to_date && view.copy.is_peer_fenced && resource?.is_primary => vec![own],
        _ => return None,
    };
    Some(Step::Commit(view.with_current(&current)))
}

/// Lets the primary, or the node that is about to become it, write without its peer.
fn fence_peer(view: &View<'_>, resource: &Resource) -> Option<Step> {
    let is_alone = view.connection().is_none() || view.needs_repair(resource);
    let is_usable = !view.is_behind() && resource.disk != DiskState::Changing;
    if !view.is_location || !view.is_current() || !is_usable || !is_alone {
        return None;
    }
    if view.copy.is_peer_fenced {
        let may_resume = resource.is_suspended && !view.is_peer_current();
        return may_resume.then_some(Step::Do(Action::Resume));
    }
    // A connection lets DRBD check which copy is newer, and keeps both current.
    let is_urgent = resource.is_primary || !view.is_peer_current() || view.has_waited_for_peer;
    if is_urgent && view.may_lack_unflushed_writes() {
        return Some(Step::Commit(view.with_current(&[])));
    }
    is_urgent.then(|| Step::FencePeer(view.with_current(&[view.node])))
}

/// Steps down. A deposed primary first completes its held I/O, so that its killed guest can exit.
fn release(view: &View<'_>, resource: &Resource) -> Option<Step> {
    let is_obsolete = view.is_stale() || !view.placement.nodes.contains(view.node);
    // A migration waits for its target's copy, so the target cannot wait for the migration.
    let is_unused = !view.has_guest || view.is_migration_target();
    let may_repair = view.is_stale() && view.depends_on_peer() && is_unused;
    let action = match resource.link {
        _ if !view.must_release(resource) => return may_repair.then_some(Step::Do(Action::Demote)),
        Link::Connecting if is_obsolete => Action::Disconnect,
        Link::StandAlone if is_obsolete && resource.is_suspended => Action::Resume,
        _ => Action::Demote,
    };
    Some(Step::Do(action))
}

fn promote(view: &View<'_>, resource: &Resource) -> Option<Step> {
    let is_usable = !view.is_behind() && resource.disk != DiskState::Changing;
    let may_promote = match view.connection() {
        _ if resource.is_primary || !view.is_current() || !is_usable => false,
        Some(connection) if view.is_location => !connection.is_peer_primary,
        None if view.is_location => view.copy.is_peer_fenced && resource.connection().is_none(),
        _ => {
            let peer_agrees = view.peer_report.is_some_and(|report| report.allows_two_primaries);
            let is_allowed = resource.settings.allows_two_primaries && peer_agrees;
            let serves_peer = resource.disk == DiskState::UpToDate
                && view.connection().is_some_and(|peer| peer.peer_disk == DiskState::Diskless);
            view.is_migration_target() && (view.is_in_sync() || serves_peer) && is_allowed
        }
    };
    let is_forced = resource.disk == DiskState::Outdated;
    may_promote.then_some(Step::Do(Action::Promote { is_forced }))
}

fn disconnect(view: &View<'_>, resource: &Resource) -> Option<Step> {
    let is_outdated = match resource.link {
        Link::StandAlone => return None,
        Link::Connecting => resource.settings.peer.as_ref() != view.peer,
        Link::Connected(_) => !view.is_configured_for_peer(resource),
    };
    let is_repairing = view.needs_repair(resource) && view.copy.is_peer_fenced;
    // DRBD attaches only a disk with the generation of the primary's unfinished resync.
    let blocks_attach = attach(view).is_some()
        && view.connection().is_some_and(|connection| {
            connection.is_peer_primary && connection.peer_disk == DiskState::Inconsistent
        });
    // After both disks have failed, attaching the peer's releases no I/O. A new connection does.
    let holds_needlessly = resource.is_suspended
        && resource.connection().is_some_and(|connection| {
            [resource.disk, connection.peer_disk].contains(&DiskState::UpToDate)
        });
    (is_outdated || view.is_peer_deposed() || is_repairing || blocks_attach || holds_needlessly)
        .then_some(Step::Do(Action::Disconnect))
}

fn connect(view: &View<'_>, resource: &Resource) -> Option<Step> {
    let peer = view.peer.filter(|_| resource.link == Link::StandAlone)?;
    let has_data = resource.is_primary || resource.disk != DiskState::Diskless;
    let is_large_enough = view.is_current() || view.copy.size >= Some(view.set.device_size);
    let is_deposed = view.must_release(resource) && view.is_stale();
    // The promotion starts a new generation, which DRBD then prefers to the old primary's.
    let is_taking_over = view.is_location
        && view.is_current()
        && !view.is_peer_current()
        && !resource.is_primary
        && !view.is_behind();
    // A primary that holds its writes completes them on its own disk when a rebooted peer connects.
    let has_disk = |report: &ReplicaReport| view.is_peer_current() || !report.has_failed();
    let could_end_hold = resource.disk == DiskState::Consistent
        && view.is_current()
        && !view.is_location
        && view.peer_report.is_some_and(|report| report.is_primary && has_disk(report));
    let must_wait = is_deposed || is_taking_over || could_end_hold || view.may_overtake_peer();
    (has_data && (is_large_enough || resource.is_primary) && !must_wait).then(|| {
        Step::Do(Action::Connect {
            peer: peer.clone(),
            allows_two_primaries: view.wants_two_primaries(),
            discards_data: view.is_stale() && !resource.is_primary,
        })
    })
}

fn configure(view: &View<'_>, resource: &Resource) -> Option<Step> {
    let has_two_primaries = resource.is_primary
        && resource.connection().is_some_and(|connection| connection.is_peer_primary);
    let wanted = view.wants_two_primaries() || has_two_primaries;
    if resource.link != Link::StandAlone && resource.settings.allows_two_primaries != wanted {
        return Some(Step::Do(Action::AllowTwoPrimaries(wanted)));
    }
    let rate = view.settings.resync_rate;
    (resource.disk != DiskState::Diskless && resource.settings.resync_rate != rate)
        .then_some(Step::Do(Action::SetResyncRate(rate)))
}

fn create(view: &View<'_>) -> Option<Action> {
    let content = if view.placement.skips_initial_sync && !view.was_created {
        InitialContent::Zeros
    } else if view.is_stale() {
        InitialContent::Unknown
    } else if view.is_peer_current() {
        // It leaves the set first.
        return None;
    } else {
        InitialContent::Existing
    };
    view.copy.size.is_none().then_some(Action::Create { size: view.set.device_size, content })
}

fn extend(view: &View<'_>) -> Option<Action> {
    (view.copy.size? < view.set.device_size).then_some(Action::Extend(view.set.device_size))
}

fn attach(view: &View<'_>) -> Option<Action> {
    let disk = view.copy.resource.as_ref().map(|resource| resource.disk);
    let is_detached =
        view.copy.size.is_some() && disk.is_none_or(|disk| disk == DiskState::Diskless);
    let is_primary = view.copy.resource.as_ref().is_some_and(|resource| resource.is_primary);
    let is_doubtful = view.set.doubts_failed_member(is_primary, view.peer_report);
    let must_leave_set =
        view.is_behind() && view.is_current() && (view.is_peer_current() || is_doubtful);
    let condition = match view.copy.resource.as_ref().map(|resource| resource.link) {
        // After an unfinished resync, DRBD refuses the connection until the disk is attached.
        Some(Link::StandAlone) if view.depends_on_peer() => Some(AttachCondition::UnfinishedResync),
        _ if view.depends_on_peer() => return None,
        Some(Link::Connected(_)) if view.is_stale() => Some(AttachCondition::FreeSpace),
        _ => None,
    };
    (is_detached && !must_leave_set)
        .then_some(Action::Attach { resync_rate: view.settings.resync_rate, condition })
}

/// Keeps the device larger than the image on it. Both logical volumes grow before the device does.
fn grow(view: &View<'_>, resource: &Resource) -> Option<Step> {
    let wanted = view.set.device_size;
    if let Some(device_size) = grown_device_size(wanted, view.virtual_size, view.image_end) {
        return Some(Step::Commit(ReplicaSet { device_size, ..view.set.clone() }));
    }
    let is_ready = match resource.connection() {
        Some(connection) => {
            let has_peer_grown = view.peer_report.is_some_and(|report| report.size >= wanted);
            connection.activity == Activity::Idle && has_peer_grown
        }
        None => view.copy.is_peer_fenced && !resource.is_suspended,
    };
    let is_due = resource.size < wanted && view.copy.size >= Some(wanted) && !view.is_behind();
    let is_alone = resource.connection().is_none();
    (is_due && is_ready).then_some(Step::Do(Action::Resize { is_alone }))
}

fn verify(view: &View<'_>, resource: &Resource) -> Option<Step> {
    let is_idle = view.connection().is_some_and(|connection| connection.activity == Activity::Idle);
    if !is_idle || !view.is_in_sync() || view.set.current.len() < 2 {
        return None;
    }
    if view.is_verifying {
        let finished_at = view.now;
        let result = ReplicaVerification { finished_at, mismatched_bytes: resource.out_of_sync };
        return Some(Step::Commit(ReplicaSet { verification: Some(result), ..view.set.clone() }));
    }
    let last = view.set.verification.map(|verification| verification.finished_at);
    let interval = view.settings.verify_interval;
    let is_scheduled = interval != Seconds(0)
        && view.now >= last.unwrap_or(view.placement.created_at).plus(interval);
    let is_due = is_scheduled || view.placement.verify_requested_at > last;
    let is_busy = view.wants_two_primaries() || resource.size < view.set.device_size;
    (is_due && !is_busy).then_some(Step::Do(Action::Verify))
}
