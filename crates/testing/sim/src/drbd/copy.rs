//! One simulated copy: what is on its disk, and what its kernel holds until the next boot.

use std::collections::BTreeSet;
use std::fmt;

use novacron_driver_sim::SimWorld;
use novacron_model::{Bytes, Name};
use novacron_storage::replica::{DiskState, Endpoint, Link, LocalCopy, Resource, Settings};
use tokio::time::Instant;
use uuid::Uuid;

/// A volume and a node.
pub(super) type CopyId = (Uuid, Name);

/// The generation of metadata that was just created, and that of a copy of all zeros.
pub(super) const BLANK: u64 = 0;
pub(super) const ZEROS: u64 = u64::MAX;

#[expect(clippy::struct_excessive_bools, reason = "they are independent flags")]
pub(super) struct Copy {
    pub world: SimWorld,
    pub endpoint: Endpoint,
    pub size: Bytes,
    pub writes: BTreeSet<u64>,
    pub generations: Generations,
    pub is_inconsistent: bool,
    pub is_crashed_primary: bool,
    pub has_failed: bool,
    pub is_peer_fenced: bool,
    pub kernel: Option<Kernel>,
}

/// DRBD's generation identifiers.
#[derive(Debug, Clone, Default)]
pub(super) struct Generations {
    pub current: u64,
    /// The peer's generation, since which the bitmap has tracked the writes.
    pub bitmap: Option<u64>,
    pub history: Vec<u64>,
}

#[derive(Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent flags")]
pub(super) struct Kernel {
    pub boot_id: String,
    pub resource: Resource,
    pub discards_data: bool,
    /// Since when the connected peer has been silent.
    pub silent_since: Option<Instant>,
    /// When the running resync or verification ends.
    pub busy_until: Option<Instant>,
    /// A write that is on the local disk only, and has not been acknowledged.
    pub held: Option<u64>,
    /// The held write has been completed without the peer.
    pub is_held_completed: bool,
    pub has_written_without_disk: bool,
    /// The device has the generation of an unfinished resync, which is not that of the peer's data.
    pub is_in_resync_generation: bool,
    /// The generation of the peer's data, as last seen. A diskless primary accepts no other.
    pub device_generation: u64,
}

impl Kernel {
    pub fn new(boot_id: String, size: Bytes) -> Self {
        let resource = Resource {
            is_primary: false,
            is_suspended: false,
            disk: DiskState::Diskless,
            size,
            link: Link::StandAlone,
            out_of_sync: Bytes(0),
            settings: Settings::default(),
        };
        Self {
            boot_id,
            resource,
            discards_data: false,
            silent_since: None,
            busy_until: None,
            held: None,
            is_held_completed: false,
            has_written_without_disk: false,
            is_in_resync_generation: false,
            device_generation: BLANK,
        }
    }
}

impl Copy {
    pub fn resource(&self) -> Option<&Resource> {
        self.kernel.as_ref().map(|kernel| &kernel.resource)
    }

    pub fn observe(&self) -> LocalCopy {
        LocalCopy {
            endpoint: Some(self.endpoint.clone()),
            size: Some(self.size),
            has_failed: self.has_failed,
            is_peer_fenced: self.is_peer_fenced,
            resource: self.resource().cloned(),
        }
    }

    pub fn apply_reboot(&mut self) {
        let boot_id = self.world.boot_id();
        if let Some(lost) = self.kernel.take_if(|kernel| kernel.boot_id != boot_id) {
            let resource = lost.resource;
            self.is_crashed_primary |= resource.is_primary && resource.disk != DiskState::Diskless;
        }
    }

    pub fn is_suspended(&self) -> bool {
        self.resource().is_some_and(|resource| resource.is_suspended)
    }

    pub fn has_disk(&self) -> bool {
        self.resource().is_some_and(|resource| resource.disk != DiskState::Diskless)
    }

    /// Records that writes no longer reach the peer, unless that is on record already.
    pub fn start_generation(&mut self, fresh: u64) {
        let is_usable = self.resource().is_some_and(|resource| !resource.disk.is_behind());
        let generations = &mut self.generations;
        if generations.bitmap.is_none() && is_usable {
            generations.bitmap = Some(std::mem::replace(&mut generations.current, fresh));
            self.kernel.iter_mut().for_each(|kernel| kernel.device_generation = fresh);
        }
    }

    /// Whether a guest of this machine has the volume open.
    pub fn is_open(&self, volume: Uuid) -> bool {
        let mut files = self.world.guests().into_iter().flat_map(|vm| self.world.open_files(vm));
        files.any(|file| file.file_stem().is_some_and(|stem| *stem == *volume.to_string()))
    }
}

impl fmt::Debug for Copy {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let last = self.writes.last();
        write!(f, "{:?}, {:?}, last write {last:?}", self.observe(), self.generations)
    }
}
