//! Decides the next step for this node's copy of a replicated volume, without any I/O.
//!
//! [`due_steps`] applies a list of rules to a [`View`] of the store and of DRBD. Each rule is a
//! function that returns its step if that is due. `docs/decisions/0035-replica-sets.md` has the
//! design. The comments use these terms:
//!
//! | term | meaning |
//! |---|---|
//! | location | the node that the store makes the primary; its DRBD role may still differ |
//! | current | in the replica set, which is *unknown* while it is empty |
//! | stale | outside a set that has another copy |
//! | behind | known by its own node to lack writes or to be unreadable, whatever the set says |
//! | held writes | writes that a primary leaves unacknowledged because it has lost its peer |
//! | deposed | still a DRBD primary, although a failover has given the volume to another node |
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
    /// This node's stored report, which may be from an earlier boot.
    pub own_report: Option<&'a ReplicaReport>,
    /// Present once the peer has reported where it listens.
    pub peer: Option<&'a Peer>,
    pub peer_report: Option<&'a ReplicaReport>,
    /// The size of the disk that the guest sees.
    pub virtual_size: Bytes,
    /// How much of the device the qcow2 image used when it was last measured.
    pub image_end: Bytes,
    /// The peer has had time to connect since this node lost it, or came up.
    pub has_waited_for_peer: bool,
    /// This node has started a verification on the present connection.
    pub is_verifying: bool,
    /// The placement's `verify_requested_at` when this daemon last finished a verification.
    pub served_verify_request: Option<Time>,
    pub now: Time,
}

/// One thing for the copy's actor to do before it observes again.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) enum Step {
    /// Change the local copy.
    Do(Action),
    /// Replace the replica set in the store.
    Commit(ReplicaSet),
    /// Commit this set, and then mark the peer as fenced.
    FencePeer(ReplicaSet),
}

/// The steps that are due for this node's copy, the most urgent first. Each rule returns at most
/// one. The actor skips a step that is in a back-off, so no rule may assume that the steps before
/// its own have been taken.
pub(super) fn due_steps(view: &View<'_>) -> Vec<Step> {
    let mut steps = Vec::new();
    if !view.is_placed_here() {
        steps.extend(remove_copy(view));
        return steps;
    }

    // The fence is a local mark that lets this node write without its peer. It must be cleared
    // before the peer joins the replica set, which lists the copies with every acknowledged write.
    // So the set is not updated while `clear_fence` is due.
    steps.extend(clear_fence(view).or_else(|| update_set(view)));

    // These come early, because a guest's suspended writes and failovers wait for them. There is no
    // DRBD resource until the disk has been attached in this boot.
    let resource = view.resource();
    if let Some(resource) = resource {
        steps.extend(fence_peer(view, resource));
        steps.extend(demote(view, resource));
        steps.extend(promote(view, resource));
        steps.extend(disconnect(view, resource));
    }

    // The disk comes before the connection: one that DRBD refuses because the disk is detached must
    // not delay the attach.
    steps.extend(create_disk(view));
    steps.extend(extend_disk(view));
    steps.extend(attach_disk(view));

    let Some(resource) = resource else { return steps };
    steps.extend(connect(view, resource));
    steps.extend(configure(view, resource));

    // These concern both copies, so only one node takes them. A migration has two primaries, of
    // which only one is the volume's location.
    if resource.is_primary && view.is_location {
        steps.extend(grow_device(view, resource));
        steps.extend(verify(view, resource));
    }
    steps
}

impl View<'_> {
    /// The copy's DRBD resource; `None` until the disk has been attached in this boot.
    fn resource(&self) -> Option<&Resource> {
        self.copy.resource.as_ref()
    }

    fn disk(&self) -> Option<DiskState> {
        self.resource().map(|resource| resource.disk)
    }

    /// Whether DRBD has the primary role here, whatever the store says.
    fn is_primary(&self) -> bool {
        self.resource().is_some_and(|resource| resource.is_primary)
    }

    /// Whether this node is to keep a copy.
    fn is_placed_here(&self) -> bool {
        self.placement.nodes.contains(self.node)
    }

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
        let is_lost = self.was_created && self.copy.size.is_none();
        if is_lost || self.copy.has_failed {
            return true;
        }

        match self.disk() {
            // A user who forces a promotion accepts the loss of the missing writes.
            Some(DiskState::Outdated) => !self.set.is_forced,
            Some(disk) => disk.is_behind(),
            None => false,
        }
    }

    /// Whether both the store and DRBD allow a guest to rely on this copy.
    fn has_usable_data(&self, resource: &Resource) -> bool {
        self.is_current() && !self.is_behind() && resource.disk != DiskState::Changing
    }

    /// The boot in which this copy last got writes from its peer; see
    /// [`ReplicaReport::secondary_boot_id`].
    pub fn secondary_boot_id(&self) -> Option<&str> {
        // The target of a migration is a primary too, but gets its writes from the source.
        if self.is_location && self.is_primary() {
            return None;
        }

        // A stale copy may be resynced while its daemon is down.
        if self.is_stale() || self.is_in_sync() {
            return Some(self.boot_id);
        }
        self.own_report?.secondary_boot_id.as_deref()
    }

    /// Whether the host has rebooted since this copy last got writes as a secondary.
    ///
    /// DRBD 8.4 completes a flush without waiting for the peer's disk. After a power cut, a
    /// secondary can therefore lack the last writes, and only its primary knows which.
    fn may_lack_unflushed_writes(&self) -> bool {
        let has_rebooted = self.secondary_boot_id().is_some_and(|boot| boot != self.boot_id);
        has_rebooted && !self.set.is_forced
    }

    /// Whether DRBD is set up for the peer's present copy, at whatever address.
    fn is_configured_for_peer(&self, resource: &Resource) -> bool {
        let Some(configured) = &resource.settings.peer else { return false };
        let Some(peer) = self.peer else { return false };
        configured.node == peer.node && configured.endpoint == peer.endpoint
    }

    /// The connection to the peer. Unlike [`Resource::connection`], it ignores a connection to a
    /// copy that has been replaced.
    fn peer_connection(&self) -> Option<Connection> {
        let resource = self.resource()?;
        if self.is_configured_for_peer(resource) { resource.connection() } else { None }
    }

    /// The state of the peer's disk; `None` unless the peer is connected.
    fn peer_disk(&self) -> Option<DiskState> {
        self.peer_connection().map(|connection| connection.peer_disk)
    }

    fn is_peer_primary(&self) -> bool {
        self.peer_connection().is_some_and(|connection| connection.is_peer_primary)
    }

    /// Whether the peer is connected, and neither a resync nor a verification is running.
    fn is_connection_idle(&self) -> bool {
        self.peer_connection().is_some_and(|connection| connection.activity == Activity::Idle)
    }

    /// Whether a replaced copy can still get writes. If this disk fails, only that copy has them.
    pub fn is_linked_to_replaced_copy(&self) -> bool {
        let Some(resource) = self.resource() else { return false };
        let Some(configured) = &resource.settings.peer else { return false };
        resource.link != Link::StandAlone && !self.placement.nodes.contains(&configured.node)
    }

    /// Whether a live migration needs the device open on both nodes.
    fn wants_two_primaries(&self) -> bool {
        self.placement.migration_target.is_some()
    }

    fn is_migration_target(&self) -> bool {
        !self.is_location && self.placement.migration_target.as_ref() == Some(self.node)
    }

    /// Whether this is a primary that must step down. The one that has the volume's guest never
    /// does, since that would complete its held writes: it reconnects instead.
    fn must_demote(&self) -> bool {
        let is_cut_off = self.is_stale() && self.peer_connection().is_none() && !self.is_behind();
        let needs_role = self.is_location || (self.is_migration_target() && !is_cut_off);
        let may_be_primary = needs_role && self.is_placed_here();
        self.is_primary() && !may_be_primary
    }

    /// Whether both copies are equal and stay so.
    pub fn is_in_sync(&self) -> bool {
        let Some(connection) = self.peer_connection() else { return false };
        self.disk() == Some(DiskState::UpToDate)
            && !self.copy.has_failed
            && connection.peer_disk == DiskState::UpToDate
            && connection.activity != Activity::Resync
    }

    /// Whether a finished verification has found blocks that differ. Only a new connection resyncs
    /// them, so the primary fences its peer and then disconnects.
    fn needs_repair(&self, resource: &Resource) -> bool {
        let is_active_primary = self.is_location && resource.is_primary;
        let has_differences = resource.out_of_sync > Bytes(0) && !self.is_verifying;
        is_active_primary && has_differences && self.is_in_sync() && self.is_connection_idle()
    }

    /// Whether the store has given the volume to this copy alone, and DRBD has yet to promote it.
    fn is_taking_over(&self) -> bool {
        self.is_location && self.is_current() && !self.is_peer_current() && !self.is_primary()
    }

    /// Whether the old primary has lost the cluster, but not this connection. Its daemon may be
    /// gone, so it cannot be expected to step down.
    fn is_peer_deposed(&self) -> bool {
        self.is_taking_over() && self.is_peer_primary()
    }

    /// Whether this is a primary that works on its peer's disk. It attaches its own only after it
    /// has stepped down: if the link failed during the attach, DRBD would wait for the guest's held
    /// writes forever.
    pub fn depends_on_peer(&self) -> bool {
        let Some(resource) = self.resource() else { return false };
        let peer_disk = resource.connection().map(|connection| connection.peer_disk);
        let peer_has_data = self.is_stale() || peer_disk == Some(DiskState::UpToDate);
        resource.is_primary && resource.disk == DiskState::Diskless && peer_has_data
    }

    /// Whether this is a stale primary that has lost the set's only member. It may have finished a
    /// resync that the store has not recorded. It would then complete its held writes once the peer
    /// has booted, and have writes that the member lacks.
    fn may_overtake_peer(&self) -> bool {
        let is_primary_with_disk = self.is_primary() && self.disk() != Some(DiskState::Diskless);
        is_primary_with_disk && self.is_stale() && self.peer_connection().is_none()
    }

    /// Whether both copies may be in the set again.
    fn can_rejoin(&self) -> bool {
        let Some(resource) = self.resource() else { return false };
        // DRBD calls both disks up to date even after a verification has found differences.
        let has_differences = resource.is_primary && resource.out_of_sync > Bytes(0);
        self.is_in_sync() && !self.is_peer_deposed() && !has_differences
    }

    /// The set in which exactly these copies are current.
    fn with_current(&self, nodes: &[&Name]) -> ReplicaSet {
        // A confirmed set lets the replaced copy be deleted, so this copy must disconnect from it
        // first.
        let is_unconfirmed = self.set.is_unconfirmed && self.is_linked_to_replaced_copy();
        ReplicaSet { is_unconfirmed, ..self.set.with_current(nodes, self.now) }
    }
}

/// Demotes and deletes a copy that is no longer placed on this node.
fn remove_copy(view: &View<'_>) -> Option<Step> {
    if let Some(resource) = view.resource()
        && resource.is_primary
    {
        return demote(view, resource);
    }

    // While the set is unknown or unconfirmed, this copy may have the only good data. And a user
    // can still promote it until its successor has been filled.
    let is_set_confirmed = !view.set.current.is_empty() && !view.set.is_unconfirmed;
    let is_superseded = is_set_confirmed && view.set.current.len() == view.placement.nodes.len();
    let has_left_pool = view.placement.nodes.is_empty();

    let exists = view.copy.endpoint.is_some();
    if exists && (is_superseded || has_left_pool) {
        return Some(Step::Do(Action::Delete));
    }
    None
}

/// Withdraws the permission to write without the peer, once this node has lost the volume, or the
/// peer is in the set or about to join it.
fn clear_fence(view: &View<'_>) -> Option<Step> {
    let must_clear = !view.is_location || view.is_peer_current() || view.can_rejoin();
    if view.copy.is_peer_fenced && must_clear {
        return Some(Step::Do(Action::SetPeerFenced(false)));
    }
    None
}

/// Removes the copies that are behind from the set, and adds those that have caught up. Of the two
/// agents, only that of the location changes the set.
fn update_set(view: &View<'_>) -> Option<Step> {
    if !view.is_location {
        return None;
    }

    let set = match view.set.current.len() {
        // The only member may no longer be the newest copy. DRBD decides when both are connected.
        1 if view.may_overtake_peer() => view.with_current(&[]),
        0 | 1 => add_to_set(view)?,
        2 => remove_from_set(view)?,
        _ => return None,
    };
    Some(Step::Commit(set))
}

/// For a set with both copies: the set without those that are behind, if there are any.
fn remove_from_set(view: &View<'_>) -> Option<ReplicaSet> {
    let is_peer_behind = view.peer_disk().is_some_and(DiskState::is_behind);
    if view.is_behind() && is_peer_behind {
        Some(view.with_current(&[]))
    } else if view.is_behind() {
        // The peer's disk may have failed unnoticed, so `without` leaves the set unconfirmed.
        Some(view.set.without(view.node, view.now))
    } else if is_peer_behind {
        Some(view.with_current(&[view.node]))
    } else {
        None
    }
}

/// For a set with at most one copy: the new set, if DRBD shows that another copy has every write.
fn add_to_set(view: &View<'_>) -> Option<ReplicaSet> {
    let peer = view.placement.peer_of(view.node);

    // With the fence still marked, this node could acknowledge writes that the new member lacks.
    if view.can_rejoin() && !view.copy.is_peer_fenced {
        return Some(view.with_current(&[view.node, peer?]));
    }

    let only_peer_has_data = view.is_behind() && view.peer_disk() == Some(DiskState::UpToDate);
    if only_peer_has_data && !view.is_peer_current() {
        return Some(view.with_current(&[peer?]));
    }

    // This copy takes over an unknown set only with proof that the peer is not newer. Either DRBD
    // has compared the two, or a set that has since been replaced allowed this one to write alone.
    let is_up_to_date = view.disk() == Some(DiskState::UpToDate) && !view.is_behind();
    let is_peer_behind = view.peer_disk().is_some_and(DiskState::is_behind);
    let was_writing_alone = view.copy.is_peer_fenced && view.is_primary();
    if view.set.current.is_empty() && is_up_to_date && (is_peer_behind || was_writing_alone) {
        return Some(view.with_current(&[view.node]));
    }
    None
}

/// Lets the primary, or the node that is about to become it, write without its peer.
///
/// DRBD suspends a primary's writes when it loses its peer. Fencing removes the peer from the
/// replica set, which lists the *current* copies: those with every acknowledged write.
fn fence_peer(view: &View<'_>, resource: &Resource) -> Option<Step> {
    // A connected peer is fenced too if a verification has found blocks that differ: their repair
    // takes a reconnection, during which the guest must be able to write.
    let must_write_alone = view.peer_connection().is_none() || view.needs_repair(resource);
    if !view.is_location || !view.has_usable_data(resource) || !must_write_alone {
        return None;
    }

    // Resuming acknowledges writes that the peer lacks, so the peer must still be out of the set.
    if view.copy.is_peer_fenced {
        if resource.is_suspended && !view.is_peer_current() {
            return Some(Step::Do(Action::Resume));
        }
        return None;
    }

    // A secondary has no suspended writes, so it can give a current peer some time. A connection
    // lets DRBD check which copy is newer, and keeps both current.
    let waits_for_peer =
        !resource.is_primary && view.is_peer_current() && !view.has_waited_for_peer;
    if waits_for_peer {
        return None;
    }

    // If this host has rebooted since it was a secondary, its copy may lack the last writes, and
    // must not take over alone. It empties the set instead, which means that no copy is known to be
    // current; DRBD decides once both are connected.
    if view.may_lack_unflushed_writes() {
        return Some(Step::Commit(view.with_current(&[])));
    }
    Some(Step::FencePeer(view.with_current(&[view.node])))
}

/// Gives up the primary role, because the store says so or in order to repair the local disk.
fn demote(view: &View<'_>, resource: &Resource) -> Option<Step> {
    if view.must_demote() {
        // A deposed primary must complete its held I/O, so that its killed guest can exit and close
        // the device. It disconnects first, so that those writes cannot reach the current copy.
        let is_obsolete = view.is_stale() || !view.is_placed_here();
        let action = match resource.link {
            Link::Connecting if is_obsolete => Action::Disconnect,
            Link::StandAlone if is_obsolete && resource.is_suspended => Action::Resume,
            _ => Action::Demote,
        };
        return Some(Step::Do(action));
    }

    // A primary that works on its peer's disk steps down to attach its own, once no guest needs it.
    // A migration waits for its target's copy, so the target cannot wait for the migration.
    let is_unused = !view.has_guest || view.is_migration_target();
    if view.is_stale() && view.depends_on_peer() && is_unused {
        return Some(Step::Do(Action::Demote));
    }
    None
}

/// Makes a current copy a primary, on the volume's location or on the target of a live migration.
fn promote(view: &View<'_>, resource: &Resource) -> Option<Step> {
    if resource.is_primary || !view.has_usable_data(resource) {
        return None;
    }

    let may_promote = if view.is_location {
        match view.peer_connection() {
            Some(connection) => !connection.is_peer_primary,
            // Writing alone needs the fence. A connection to a replaced copy is dropped first.
            None => view.copy.is_peer_fenced && resource.connection().is_none(),
        }
    } else {
        may_become_second_primary(view, resource)
    };
    if !may_promote {
        return None;
    }

    // An outdated disk counts as usable only after a user has forced its promotion.
    let is_forced = resource.disk == DiskState::Outdated;
    Some(Step::Do(Action::Promote { is_forced }))
}

/// Whether this is the target of a live migration, and may be a primary beside the source.
fn may_become_second_primary(view: &View<'_>, resource: &Resource) -> bool {
    let peer_allows = view.peer_report.is_some_and(|report| report.allows_two_primaries);
    let both_allow = resource.settings.allows_two_primaries && peer_allows;

    // A guest can migrate away from a failed disk, to the copy that it is already working on.
    let serves_peer =
        resource.disk == DiskState::UpToDate && view.peer_disk() == Some(DiskState::Diskless);

    view.is_migration_target() && both_allow && (view.is_in_sync() || serves_peer)
}

/// Drops a connection that leads to the wrong peer, or that keeps the copy from making progress.
fn disconnect(view: &View<'_>, resource: &Resource) -> Option<Step> {
    // A changed address restarts an attempt to connect, but ends no connection that works.
    let has_wrong_peer = match resource.link {
        Link::StandAlone => return None,
        Link::Connecting => resource.settings.peer.as_ref() != view.peer,
        Link::Connected(_) => !view.is_configured_for_peer(resource),
    };

    // Only a new connection resyncs the blocks that a verification found to differ. The peer is
    // fenced first, so that the guest can write while it is disconnected.
    let is_repairing = view.needs_repair(resource) && view.copy.is_peer_fenced;

    // While it is connected to a primary with an unfinished resync, DRBD attaches only a disk whose
    // data generation UUID is that of the resync. So this node disconnects before it attaches.
    let blocks_attach = attach_disk(view).is_some()
        && view.is_peer_primary()
        && view.peer_disk() == Some(DiskState::Inconsistent);

    // After both disks have failed, I/O stays suspended even when the peer attaches its disk again.
    // Only a new connection resumes it.
    let has_good_disk = resource.connection().is_some_and(|connection| {
        resource.disk == DiskState::UpToDate || connection.peer_disk == DiskState::UpToDate
    });
    let is_io_stuck = resource.is_suspended && has_good_disk;

    // A deposed peer is still a primary although a failover has given the volume to this node. Its
    // daemon may be gone, so it cannot be expected to step down.
    if has_wrong_peer || view.is_peer_deposed() || is_repairing || blocks_attach || is_io_stuck {
        return Some(Step::Do(Action::Disconnect));
    }
    None
}

/// Connects to the peer. DRBD then compares the copies, and resyncs the older one.
fn connect(view: &View<'_>, resource: &Resource) -> Option<Step> {
    let peer = view.peer?;
    if resource.link != Link::StandAlone || must_stay_disconnected(view, resource) {
        return None;
    }

    // A secondary needs a disk with room for the resync. A primary can work on its peer's disk.
    let is_large_enough = view.is_current() || view.copy.size >= Some(view.set.device_size);
    let is_disk_ready = resource.disk != DiskState::Diskless && is_large_enough;
    if !resource.is_primary && !is_disk_ready {
        return None;
    }

    Some(Step::Do(Action::Connect {
        peer: peer.clone(),
        allows_two_primaries: view.wants_two_primaries(),
        // In a split brain, the copy outside the set loses.
        discards_data: view.is_stale() && !resource.is_primary,
    }))
}

/// Whether a connection could now leave a member of the set with the wrong data.
fn must_stay_disconnected(view: &View<'_>, resource: &Resource) -> bool {
    // The writes of a deposed primary's guest must not reach the current copy.
    let is_deposed = view.must_demote() && view.is_stale();

    // The promotion starts a new generation, which DRBD then prefers to the old primary's.
    let awaits_promotion = view.is_taking_over() && !view.is_behind();

    // A primary that holds its writes completes them on its own disk when a rebooted peer connects.
    // That peer would lack them, so it must leave the set first.
    let is_rebooted_member =
        resource.disk == DiskState::Consistent && view.is_current() && !view.is_location;
    let peer_may_complete_writes = view.peer_report.is_some_and(|report| {
        let may_have_disk = view.is_peer_current() || !report.has_failed();
        report.is_primary && may_have_disk
    });
    let would_miss_writes = is_rebooted_member && peer_may_complete_writes;

    is_deposed || awaits_promotion || would_miss_writes || view.may_overtake_peer()
}

/// Brings the options of the connection and of the disk up to date.
fn configure(view: &View<'_>, resource: &Resource) -> Option<Step> {
    // After a migration, two primaries stay allowed until one of them has stepped down.
    let has_two_primaries = resource.is_primary
        && resource.connection().is_some_and(|connection| connection.is_peer_primary);
    let must_allow = view.wants_two_primaries() || has_two_primaries;
    if resource.link != Link::StandAlone && resource.settings.allows_two_primaries != must_allow {
        return Some(Step::Do(Action::AllowTwoPrimaries(must_allow)));
    }

    let rate = view.settings.resync_rate;
    if resource.disk != DiskState::Diskless && resource.settings.resync_rate != rate {
        return Some(Step::Do(Action::SetResyncRate(rate)));
    }
    None
}

/// Creates the logical volume of a new copy, or of one that was lost.
fn create_disk(view: &View<'_>) -> Option<Step> {
    if view.copy.size.is_some() {
        return None;
    }

    let content = if view.placement.skips_initial_sync && !view.was_created {
        // The primary has tracked every write since the volume was all zeros.
        InitialContent::Zeros
    } else if view.is_stale() {
        InitialContent::Unknown
    } else if view.is_peer_current() {
        // An empty disk must not count as current, so this copy leaves the set first.
        return None;
    } else {
        // No other copy is known to have the data, so an empty disk must not replace this one.
        InitialContent::Existing
    };
    Some(Step::Do(Action::Create { size: view.set.device_size, content }))
}

/// Grows the logical volume to the size that the set requires of both copies.
fn extend_disk(view: &View<'_>) -> Option<Step> {
    if view.copy.size? < view.set.device_size {
        return Some(Step::Do(Action::Extend(view.set.device_size)));
    }
    None
}

/// The step that attaches the logical volume as DRBD's backing disk: after its creation, after a
/// boot, and after an I/O error. `None` if there is nothing to attach, or that is not safe yet.
fn attach_disk(view: &View<'_>) -> Option<Step> {
    let is_attached = view.disk().is_some_and(|disk| disk != DiskState::Diskless);
    let has_logical_volume = view.copy.size.is_some();
    if !has_logical_volume || is_attached {
        return None;
    }

    // The replica set lists the *current* copies: those recorded as having every acknowledged
    // write. The peer may have newer writes if it is in the set, or if it could have caught up and
    // written alone without the set recording that.
    let peer_may_be_newer = view.is_peer_current()
        || view.set.becomes_unknown_if_member_fails(view.is_primary(), view.peer_report);
    // The set can still list a copy that this node knows to be behind, as after a disk failure.
    // Attaching clears the local record of that failure. So the copy must first leave the set, or
    // it would seem to have the peer's writes too.
    let is_failed_member = view.is_behind() && view.is_current();
    if is_failed_member && peer_may_be_newer {
        return None;
    }

    // The attach fails unless its condition holds. The action checks that, because it takes I/O.
    let condition = match view.resource().map(|resource| resource.link) {
        // `depends_on_peer` means a diskless primary whose peer has the data. After an unfinished
        // resync, DRBD refuses to connect it until its disk is attached. The condition requires the
        // disk to be marked as inconsistent, so that DRBD cannot take it for an up-to-date one.
        Some(Link::StandAlone) if view.depends_on_peer() => Some(AttachCondition::UnfinishedResync),
        // In any other case, a primary that works on its peer's disk does not attach its own: if
        // the link failed meanwhile, DRBD would wait for the guest's suspended writes forever.
        _ if view.depends_on_peer() => return None,
        // A connected copy outside the set is resynced at once. That needs free space in the thin
        // pool, or the disk would fail again.
        Some(Link::Connected(_)) if view.is_stale() => Some(AttachCondition::FreeSpace),
        _ => None,
    };
    Some(Step::Do(Action::Attach { resync_rate: view.settings.resync_rate, condition }))
}

/// Keeps the device larger than the image on it. The primary commits the new size, each node
/// extends its logical volume, and then the primary resizes the device.
fn grow_device(view: &View<'_>, resource: &Resource) -> Option<Step> {
    let wanted = view.set.device_size;
    if let Some(device_size) = grown_device_size(wanted, view.virtual_size, view.image_end) {
        return Some(Step::Commit(ReplicaSet { device_size, ..view.set.clone() }));
    }

    let is_disk_ready = view.copy.size >= Some(wanted) && !view.is_behind();
    if resource.size >= wanted || !is_disk_ready {
        return None;
    }

    let can_resize = match resource.connection() {
        Some(connection) => {
            let has_peer_grown = view.peer_report.is_some_and(|report| report.size >= wanted);
            connection.activity == Activity::Idle && has_peer_grown
        }
        // A resize would wait for held writes, with a lock that every other `drbdsetup` needs.
        None => view.copy.is_peer_fenced && !resource.is_suspended,
    };
    if !can_resize {
        return None;
    }
    Some(Step::Do(Action::Resize { is_alone: resource.connection().is_none() }))
}

/// Starts a comparison of the two copies when one is due, and records its result.
fn verify(view: &View<'_>, resource: &Resource) -> Option<Step> {
    // A comparison is meaningful only if both DRBD and the stored replica set say that the two
    // copies are equal. The connection is idle if no resync or verification is running.
    if !view.is_connection_idle() || !view.is_in_sync() || view.set.current.len() < 2 {
        return None;
    }

    // The connection is idle again, so the verification that was started on it has finished. The
    // actor clears `is_verifying` for one that was interrupted.
    if view.is_verifying {
        let result =
            ReplicaVerification { finished_at: view.now, mismatched_bytes: resource.out_of_sync };
        return Some(Step::Commit(ReplicaSet { verification: Some(result), ..view.set.clone() }));
    }

    let verified_at = view.set.verification.map(|verification| verification.finished_at);
    let interval = view.settings.verify_interval;
    // An interval of zero turns scheduled verifications off.
    let is_scheduled = interval != Seconds(0)
        && view.now >= verified_at.unwrap_or(view.placement.created_at).plus(interval);
    // `None` is less than any time, so a request also counts if there was no verification before.
    // The two times may come from different clocks, so a served request can still look newer.
    let requested_at = view.placement.verify_requested_at;
    let is_requested = requested_at > verified_at && requested_at != view.served_verify_request;

    // A migration goes first, and so does a resize, which needs an idle connection.
    let is_busy = view.wants_two_primaries() || resource.size < view.set.device_size;
    if (is_scheduled || is_requested) && !is_busy {
        return Some(Step::Do(Action::Verify));
    }
    None
}

#[cfg(test)]
mod tests;
