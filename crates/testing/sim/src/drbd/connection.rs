//! Connections between simulated copies: the handshake, resyncs, and the loss of a peer.

use std::time::Duration;

use novacron_model::Bytes;
use novacron_storage::replica::{Activity, Connection, DiskState, Link};
use tokio::time::Instant;

use super::State;
use super::copy::{BLANK, Copy, CopyId, Kernel};

const DETECTION_TIME: Duration = Duration::from_secs(5);
const RESYNC_TIME: Duration = Duration::from_millis(1500);

/// What a handshake decides.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Direction {
    Equal,
    /// The index of the copy that the other is resynced from.
    From(usize),
    Refused,
}

/// DRBD's comparison of generation identifiers, disk states and roles.
fn compare(copies: [&Copy; 2]) -> Direction {
    let [Some(first), Some(second)] = copies.map(|copy| copy.kernel.as_ref()) else {
        return Direction::Refused;
    };
    let kernels = [first, second];
    let only = |holds: &dyn Fn(usize) -> bool| match [holds(0), holds(1)] {
        [true, false] => Some(0),
        [false, true] => Some(1),
        _ => None,
    };
    if let Some(diskless) = (0..2).find(|&side| !copies[side].has_disk()) {
        let Kernel { resource, is_in_resync_generation, device_generation, .. } = kernels[diskless];
        let is_other = copies[1 - diskless].generations.current != *device_generation;
        let is_useless = resource.is_primary && (is_other || *is_in_resync_generation);
        return if is_useless { Direction::Refused } else { Direction::Equal };
    }
    let current = copies.map(|copy| copy.generations.current);
    let descends = |side: usize| {
        let (own, other) = (&copies[side].generations, current[1 - side]);
        other == BLANK || own.bitmap == Some(other) || own.history.contains(&other)
    };
    let source = if copies.iter().any(|copy| copy.is_inconsistent) {
        only(&|side| !copies[side].is_inconsistent)
    } else if current[0] != current[1] {
        only(&descends).or_else(|| only(&|side| kernels[1 - side].discards_data))
    } else if copies.iter().any(|copy| copy.is_crashed_primary) {
        let crashed = || only(&|side| copies[side].is_crashed_primary);
        only(&|side| kernels[side].resource.is_primary).or_else(crashed).or(Some(0))
    } else {
        return Direction::Equal;
    };
    let may_be_target = |side: usize| {
        let resource = &kernels[side].resource;
        !resource.is_primary || resource.disk != DiskState::UpToDate
    };
    source.filter(|source| may_be_target(1 - source)).map_or(Direction::Refused, Direction::From)
}

impl State {
    fn kernel(&mut self, id: &CopyId) -> Option<&mut Kernel> {
        self.copies.get_mut(id)?.kernel.as_mut()
    }

    /// The peer, if both copies are configured for each other and can exchange packets.
    fn reachable_peer(&self, id: &CopyId) -> Option<CopyId> {
        let target = |id: &CopyId| {
            let resource = self.copies.get(id)?.resource()?;
            let peer =
                resource.settings.peer.as_ref().filter(|_| resource.link != Link::StandAlone)?;
            let other = (id.0, peer.node.clone());
            (self.copies.get(&other)?.endpoint == peer.endpoint).then_some(other)
        };
        let peer = target(id).filter(|peer| target(peer).as_ref() == Some(id))?;
        self.is_cut.as_ref().is_none_or(|is_cut| !is_cut(&id.1, &peer.1)).then_some(peer)
    }

    /// The peer, if the connection to it works.
    pub(super) fn connected_peer(&self, id: &CopyId) -> Option<CopyId> {
        let is_connected = |id: &CopyId| {
            self.copies[id].resource().is_some_and(|resource| resource.connection().is_some())
        };
        self.reachable_peer(id).filter(|peer| is_connected(id) && is_connected(peer))
    }

    /// Whether two complete copies have histories that DRBD refuses to reconcile.
    pub(super) fn has_diverged(&self, ids: [&CopyId; 2]) -> bool {
        let [Some(first), Some(second)] = ids.map(|id| self.copies.get(id)) else { return false };
        [first, second].iter().all(|copy| copy.has_disk() && !copy.is_inconsistent)
            && first.generations.current != second.generations.current
            && compare([first, second]) == Direction::Refused
    }

    /// Lets time pass for every resource.
    pub(super) fn advance(&mut self) {
        let now = Instant::now();
        for id in &self.copies.keys().cloned().collect::<Vec<_>>() {
            let (reachable, connected) = (self.reachable_peer(id), self.connected_peer(id));
            let is_waiting = |peer: &CopyId| {
                self.copies[peer]
                    .resource()
                    .is_some_and(|resource| resource.link == Link::Connecting)
            };
            let waiting = reachable.filter(is_waiting);
            let Some(kernel) = self.kernel(id) else { continue };
            match (kernel.resource.link, connected, waiting) {
                (Link::Connecting, _, Some(peer)) => self.handshake([id, &peer]),
                (Link::Connected(_), Some(peer), _) => {
                    kernel.silent_since = None;
                    if kernel.busy_until.is_some_and(|end| end <= now) {
                        self.finish_activity([id, &peer]);
                    }
                    self.refresh(id);
                }
                (Link::Connected(_), None, _) => {
                    let silent_since = *kernel.silent_since.get_or_insert(now);
                    if now >= silent_since + DETECTION_TIME {
                        self.lose_peer(id, Link::Connecting);
                    }
                }
                _ => {}
            }
        }
    }

    fn handshake(&mut self, ids: [&CopyId; 2]) {
        let copies = ids.map(|id| &self.copies[id]);
        let [Some(first), Some(second)] = copies.map(Copy::resource) else { return };
        let allows_two = [first, second].map(|resource| resource.settings.allows_two_primaries);
        let is_compatible = allows_two[0] == allows_two[1]
            && (allows_two[0] || !(first.is_primary && second.is_primary));
        let direction = if is_compatible { compare(copies) } else { Direction::Refused };
        let meets_rebooted_peer = [(0, first, second), (1, second, first)]
            .into_iter()
            .find(|(_, own, peer)| {
                own.is_suspended
                    && own.disk == DiskState::UpToDate
                    && peer.disk == DiskState::Consistent
            })
            .map(|(side, ..)| side);
        if let Some(side) = meets_rebooted_peer.filter(|_| direction == Direction::Equal) {
            return self.complete_held_write(ids[side]);
        }
        self.establish(ids, direction);
    }

    /// The kernel cannot resend to a peer that has rebooted, and completes the write without it.
    /// That is a failure unless the local disk has the write.
    fn complete_held_write(&mut self, id: &CopyId) {
        let fresh = self.next_number();
        let Some(copy) = self.copies.get_mut(id) else { return };
        copy.start_generation(fresh);
        if let Some(kernel) = &mut copy.kernel {
            kernel.is_held_completed = kernel.held.is_some_and(|held| copy.writes.contains(&held));
        }
    }

    fn establish(&mut self, ids: [&CopyId; 2], direction: Direction) {
        for (side, id) in ids.into_iter().enumerate() {
            let Some(copy) = self.copies.get_mut(id) else { continue };
            let Some(kernel) = &mut copy.kernel else { continue };
            let Kernel { resource, discards_data, is_in_resync_generation, .. } = kernel;
            if direction == Direction::Refused {
                resource.link = Link::StandAlone;
                continue;
            }
            *discards_data = false;
            copy.is_inconsistent |= direction == Direction::From(1 - side);
            *is_in_resync_generation |= direction == Direction::From(1 - side);
            resource.disk = match resource.disk {
                DiskState::Diskless => DiskState::Diskless,
                _ if copy.is_inconsistent => DiskState::Inconsistent,
                _ => DiskState::UpToDate,
            };
            let (peer_disk, activity) = (DiskState::Changing, Activity::Idle);
            resource.link =
                Link::Connected(Connection { is_peer_primary: false, peer_disk, activity });
            resource.is_suspended = false;
        }
        let is_resync = matches!(direction, Direction::From(_));
        self.start_activity(ids[0], if is_resync { Activity::Resync } else { Activity::Idle });
    }

    /// Compares the copies after one was attached during a connection. A refusal detaches it again.
    pub(super) fn negotiate_again(&mut self, id: &CopyId) {
        let peer = self.connected_peer(id);
        let direction = peer.as_ref().map(|peer| compare([&self.copies[id], &self.copies[peer]]));
        match peer.zip(direction).filter(|(_, direction)| *direction != Direction::Refused) {
            Some((peer, direction)) => {
                let was_suspended = [id, &peer].map(|id| self.copies[id].is_suspended());
                self.establish([id, &peer], direction);
                // Held I/O is released only by the primary's own disk, if that is up to date.
                for (side, was_suspended) in [id, &peer].into_iter().zip(was_suspended) {
                    let Some(Kernel { resource, .. }) = self.kernel(side) else { continue };
                    let is_released = side == id && resource.disk == DiskState::UpToDate;
                    resource.is_suspended = was_suspended && !is_released;
                }
            }
            None => self
                .kernel(id)
                .into_iter()
                .for_each(|kernel| kernel.resource.disk = DiskState::Diskless),
        }
    }

    pub(super) fn start_activity(&mut self, id: &CopyId, activity: Activity) {
        for side in self.connected_peer(id).iter().chain([id]) {
            let Some(kernel) = self.kernel(side) else { continue };
            kernel.busy_until = (activity != Activity::Idle).then(|| Instant::now() + RESYNC_TIME);
            kernel.resource.out_of_sync = Bytes::mib(u64::from(activity == Activity::Resync));
            if let Link::Connected(connection) = &mut kernel.resource.link {
                connection.activity = activity;
            }
        }
        self.refresh(id);
    }

    fn finish_activity(&mut self, ids: [&CopyId; 2]) {
        let target = (0..2).find(|&side| self.copies[ids[side]].is_inconsistent);
        if let Some(source) = target.map(|target| &self.copies[ids[1 - target]]) {
            let (writes, mut generations) = (source.writes.clone(), source.generations.clone());
            generations.history.extend(generations.bitmap.take());
            for id in ids {
                let Some(copy) = self.copies.get_mut(id) else { continue };
                (copy.writes, copy.generations) = (writes.clone(), generations.clone());
                copy.is_inconsistent = false;
                copy.is_crashed_primary = false;
                let Some(kernel) = &mut copy.kernel else { continue };
                kernel.resource.disk = DiskState::UpToDate;
                kernel.has_written_without_disk = false;
                kernel.is_in_resync_generation = false;
            }
        }
        self.start_activity(ids[0], Activity::Idle);
    }

    /// Tells both ends of a connection each other's role and disk state. One that serves a diskless
    /// primary starts a new generation, also if that disk failed while the link was silent.
    pub(super) fn refresh(&mut self, id: &CopyId) {
        let Some(peer) = self.connected_peer(id) else { return };
        for [own, other] in [[id, &peer], [&peer, id]] {
            let Some(seen) = self.copies[other].resource().cloned() else { continue };
            let generation = self.copies[other].generations.current;
            let fresh = self.next_number();
            let Some(copy) = self.copies.get_mut(own) else { continue };
            let Some(kernel) = &mut copy.kernel else { continue };
            if let Link::Connected(connection) = &mut kernel.resource.link {
                connection.is_peer_primary = seen.is_primary;
                connection.peer_disk = seen.disk;
            }
            if seen.disk == DiskState::UpToDate {
                kernel.device_generation = generation;
            }
            if seen.disk == DiskState::Diskless && seen.is_primary {
                copy.start_generation(fresh);
            }
        }
    }

    pub(super) fn disconnect(&mut self, id: &CopyId) {
        if let Some(peer) = self.connected_peer(id) {
            self.lose_peer(&peer, Link::Connecting);
        }
        self.lose_peer(id, Link::StandAlone);
    }

    /// A primary holds its writes, unless its peer was inconsistent or is fenced already.
    fn lose_peer(&mut self, id: &CopyId, link: Link) {
        let (fresh, ignores_fencing) = (self.next_number(), self.ignores_fencing);
        let Some(copy) = self.copies.get_mut(id) else { return };
        let Some(kernel) = &mut copy.kernel else { return };
        let connection = kernel.resource.connection();
        kernel.resource.link = link;
        kernel.silent_since = None;
        let Some(connection) = connection.filter(|_| kernel.resource.is_primary) else { return };
        let may_continue = connection.peer_disk == DiskState::Inconsistent
            || copy.is_peer_fenced
            || ignores_fencing;
        if may_continue && !kernel.resource.disk.is_behind() {
            copy.start_generation(fresh);
        } else {
            kernel.resource.is_suspended = true;
        }
    }
}
