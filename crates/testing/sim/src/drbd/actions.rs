//! The effects of the agent's actions and of the guests' I/O, with DRBD's refusals.

use std::collections::BTreeSet;

use novacron_driver_sim::SimWorld;
use novacron_model::storage::replication::PORTS;
use novacron_model::{Bytes, Error, Result};
use novacron_storage::replica::{
    Action, Activity, AttachCondition, DiskState, Endpoint, InitialContent, Link,
};

use super::State;
use super::copy::{BLANK, Copy, CopyId, Generations, Kernel, ZEROS};

fn refused<T>(reason: &str) -> Result<T> {
    Err(Error::unavailable(format!("DRBD refuses: {reason}")))
}

impl State {
    pub(super) fn apply(&mut self, id: &CopyId, world: &SimWorld, action: &Action) -> Result<()> {
        if let Action::Create { size, content } = action {
            return self.create(id, world, *size, *content);
        }
        let Some(copy) = self.copies.get_mut(id) else { return refused("there is no such copy") };
        match action {
            Action::Extend(size) => copy.size = *size,
            Action::SetPeerFenced(is_fenced) => copy.is_peer_fenced = *is_fenced,
            Action::Attach { condition: Some(AttachCondition::UnfinishedResync), .. }
                if !copy.is_inconsistent =>
            {
                return refused("the disk is consistent");
            }
            Action::Attach { resync_rate, .. } => return self.attach(id, *resync_rate),
            Action::Delete if copy.is_open(id.0) => return refused("the device is open"),
            Action::Delete => {
                self.disconnect(id);
                self.copies.remove(id);
            }
            _ => return self.configure(id, action),
        }
        Ok(())
    }

    fn create(
        &mut self,
        id: &CopyId,
        world: &SimWorld,
        size: Bytes,
        content: InitialContent,
    ) -> Result<()> {
        if self.copies.contains_key(id) {
            return Ok(());
        }
        if content == InitialContent::Existing || self.broken.contains(&id.1) {
            return refused("the logical volume cannot be created");
        }
        let is_blank = content == InitialContent::Unknown;
        let copy = Copy {
            world: world.clone(),
            endpoint: Endpoint { port: *PORTS.start(), public_key: self.next_number().to_string() },
            size,
            writes: BTreeSet::new(),
            generations: Generations {
                current: if is_blank { BLANK } else { ZEROS },
                ..Generations::default()
            },
            is_inconsistent: is_blank,
            is_crashed_primary: false,
            has_failed: false,
            is_peer_fenced: false,
            kernel: None,
        };
        self.copies.insert(id.clone(), copy);
        Ok(())
    }

    pub(super) fn attach(&mut self, id: &CopyId, resync_rate: Bytes) -> Result<()> {
        let is_broken = self.broken.contains(&id.1);
        let Some(copy) = self.copies.get_mut(id).filter(|copy| !copy.has_disk()) else {
            return Ok(());
        };
        copy.is_peer_fenced &= copy.kernel.is_some();
        let kernel =
            copy.kernel.get_or_insert_with(|| Kernel::new(copy.world.boot_id(), copy.size));
        copy.has_failed |= is_broken;
        if is_broken {
            return refused("the disk cannot be read");
        }
        let resource = &mut kernel.resource;
        let is_connected = resource.connection().is_some();
        // A primary takes its disk back only if nothing was written without it, or if a resync has
        // given both a new generation. A secondary learns that generation from the primary.
        let has_missed_writes = kernel.has_written_without_disk && !kernel.is_in_resync_generation;
        let follows_resync = resource.connection().is_some_and(|connection| {
            connection.is_peer_primary && connection.peer_disk == DiskState::Inconsistent
        });
        let has_source =
            resource.connection().is_some_and(|peer| peer.peer_disk == DiskState::UpToDate);
        if resource.is_primary && !has_source && has_missed_writes || follows_resync {
            return refused("the disk has another generation than the device");
        }
        copy.has_failed = false;
        resource.settings.resync_rate = resync_rate;
        resource.disk = match (copy.is_inconsistent, resource.is_primary && !is_connected) {
            (true, _) => DiskState::Inconsistent,
            (false, true) => DiskState::UpToDate,
            (false, false) => DiskState::Consistent,
        };
        if is_connected {
            self.negotiate_again(id);
        }
        Ok(())
    }

    fn configure(&mut self, id: &CopyId, action: &Action) -> Result<()> {
        let fresh = self.next_number();
        let Some(copy) = self.copies.get_mut(id) else { return refused("there is no such copy") };
        let is_open = copy.is_open(id.0);
        let Some(kernel) = &mut copy.kernel else { return refused("the resource is down") };
        let resource = &mut kernel.resource;
        match action {
            Action::Resize { .. } => resource.size = copy.size,
            Action::SetResyncRate(rate) => resource.settings.resync_rate = *rate,
            Action::AllowTwoPrimaries(allow) => resource.settings.allows_two_primaries = *allow,
            Action::Connect { .. } if resource.link != Link::StandAlone => {
                return refused("it is connected already");
            }
            Action::Connect { peer, allows_two_primaries, discards_data } => {
                resource.link = Link::Connecting;
                resource.settings.peer = Some(peer.clone());
                resource.settings.allows_two_primaries = *allows_two_primaries;
                kernel.discards_data = *discards_data;
            }
            Action::Disconnect => self.disconnect(id),
            Action::Promote { is_forced } => return self.promote(id, *is_forced),
            Action::Demote if is_open => return refused("the device is open"),
            Action::Demote => {
                resource.is_primary = false;
                self.refresh(id);
            }
            Action::Resume => {
                resource.is_suspended = false;
                copy.start_generation(fresh);
            }
            Action::Verify => self.start_activity(id, Activity::Verify),
            other => return refused(&format!("{other:?} is no change of a resource")),
        }
        Ok(())
    }

    fn promote(&mut self, id: &CopyId, is_forced: bool) -> Result<()> {
        let fresh = self.next_number();
        let peer = self.connected_peer(id).and_then(|peer| self.copies[&peer].resource().cloned());
        let Some(copy) = self.copies.get_mut(id) else { return refused("there is no such copy") };
        let Some(Kernel { resource, discards_data, .. }) = &mut copy.kernel else {
            return refused("the resource is down");
        };
        let allows_two = |peer: &novacron_storage::replica::Resource| {
            peer.settings.allows_two_primaries && resource.settings.allows_two_primaries
        };
        match &peer {
            Some(peer) if peer.is_primary && !allows_two(peer) => return refused("two primaries"),
            None if resource.connection().is_some() => return refused("the peer does not answer"),
            None if !copy.is_peer_fenced => return refused("the peer is not fenced"),
            _ if resource.disk.is_behind() && !is_forced => return refused("no up-to-date disk"),
            _ => {}
        }
        resource.is_primary = true;
        resource.disk = DiskState::UpToDate;
        *discards_data = false;
        if peer.is_none_or(|peer| peer.disk == DiskState::Diskless) {
            copy.start_generation(fresh);
        }
        self.refresh(id);
        Ok(())
    }

    pub(super) fn read(&self, id: &CopyId) -> Option<&BTreeSet<u64>> {
        let copy = self.copies.get(id)?;
        let resource = copy.resource().filter(|own| own.is_primary && !own.is_suspended)?;
        if resource.disk == DiskState::UpToDate {
            return Some(&copy.writes);
        }
        let peer = &self.copies[&self.connected_peer(id)?];
        (peer.resource()?.disk == DiskState::UpToDate).then_some(&peer.writes)
    }

    pub(super) fn write(&mut self, id: &CopyId, number: u64) -> bool {
        let Some(kernel) = self.copies.get_mut(id).and_then(|copy| copy.kernel.as_mut()) else {
            return false;
        };
        if kernel.held == Some(number) && std::mem::take(&mut kernel.is_held_completed) {
            return true;
        }
        if !kernel.resource.is_primary || kernel.resource.is_suspended {
            return false;
        }
        let is_connected = kernel.resource.connection().is_some();
        kernel.held = Some(number);
        self.refresh(id);
        let peer = self.connected_peer(id);
        let stored =
            [Some(id), peer.as_ref()].map(|id| id.is_some_and(|id| self.store(id, number)));
        if let Some(kernel) = self.copies.get_mut(id).and_then(|copy| copy.kernel.as_mut()) {
            kernel.has_written_without_disk |= stored == [false, true];
            kernel.resource.is_suspended |= stored == [false, false] && peer.is_some();
        }
        // It waits for a peer that has become silent.
        stored.contains(&true) && (peer.is_some() || !is_connected)
    }

    /// Writes to one disk, and returns whether an up-to-date disk has the write.
    fn store(&mut self, id: &CopyId, number: u64) -> bool {
        let fresh = self.next_number();
        let (is_broken, peer) = (self.broken.contains(&id.1), self.connected_peer(id));
        let Some(copy) = self.copies.get_mut(id).filter(|copy| copy.has_disk()) else {
            return false;
        };
        let Some(Kernel { resource, .. }) = &mut copy.kernel else { return false };
        if !is_broken {
            copy.writes.insert(number);
            return resource.disk == DiskState::UpToDate;
        }
        resource.disk = DiskState::Diskless;
        copy.has_failed = true;
        if let Some(peer) = peer.and_then(|peer| self.copies.get_mut(&peer)) {
            peer.start_generation(fresh);
        }
        self.start_activity(id, Activity::Idle);
        false
    }
}
