//! What a VM's replication works on. Any change of it starts the work anew.

use novacron_driver::backup::DiskLayers;
use novacron_model::compute::vm::{Ha, Run, VmState};
use novacron_model::site::replicated_vm::{JOURNAL_DISK, ReplicatedVmRole, VmReplication};
use novacron_model::storage::volume::{VolumeSpec, VolumeState};
use novacron_model::{Error, Object, Result, Vm, Volume};
use novacron_store::{Key, ReadExt, Snapshot, object};
use uuid::Uuid;

use crate::backup::disks::layers_of;
use crate::cluster::lease::LeaseState;
use crate::cluster::rejoin;
use crate::compute::vm::{machine, stopped};
use crate::node::Node;

pub(super) struct Assignment {
    pub vm: Object<Vm>,
    pub section: VmReplication,
    /// Without excluded disks and views of backups, which are not replicated.
    pub disks: Vec<AssignedDisk>,
    pub journal: Option<AssignedDisk>,
    /// Why no work can be done now.
    pub blocker: Option<Error>,
    /// No guest runs, and none is about to.
    pub is_stopped: bool,
    has_site: bool,
}

pub(super) struct AssignedDisk {
    pub name: String,
    pub volume: Object<Volume>,
}

impl AssignedDisk {
    pub fn uid(&self) -> Uuid {
        self.volume.meta.uid
    }

    /// The size that a guest sees.
    pub fn size(&self) -> u64 {
        let actual = self.volume.status.data.as_ref().and_then(|data| data.size);
        actual.unwrap_or(self.volume.spec.size).0
    }

    /// Reads the volume again, because its key may have been rotated.
    pub async fn layers(&self, node: &Node, vm_key: &Key) -> Result<DiskLayers> {
        let state = node.store.snapshot();
        let project = Some(crate::node::project_of(vm_key)?);
        let current = object::get::<Volume>(&state, project, self.volume.name())?;
        let current = current.filter(|volume| {
            volume.meta.uid == self.uid() && volume.spec.pool == self.volume.spec.pool
        });
        let changed =
            || Error::conflict(format!("the volume of disk \"{}\" has changed", self.name));
        layers_of(node, &state, vm_key, &current.ok_or_else(changed)?).await
    }

    fn identity(&self) -> (&str, &str, Uuid, u64, &VolumeSpec) {
        (&self.name, self.volume.name(), self.uid(), self.size(), &self.volume.spec)
    }
}

impl Assignment {
    /// Returns `None` unless the VM is replicated and placed on this node.
    pub fn read(node: &Node, key: &Key) -> Option<Self> {
        let state = node.store.snapshot();
        let vm = object::by_key::<Vm>(&state, key.as_str()).skip_undecodable()?;
        let section = vm.status.replication.clone()?;
        let placement = vm.status.placement.as_ref()?;
        if placement.node.as_ref() != Some(&node.config.node) || vm.meta.deleting.is_some() {
            return None;
        }

        let volumes = machine::volumes(&state, key, &vm.spec.disks);
        let mut blocker = volumes.as_ref().err().cloned();
        let mut disks = Vec::new();
        for (disk, volume) in vm.spec.disks.iter().zip(volumes.unwrap_or_default()) {
            if !volume.status.is_read_only() && !vm.status.excludes_disk(&disk.name) {
                disks.push(AssignedDisk { name: disk.name.to_string(), volume });
            }
        }
        if blocker.is_none() {
            blocker = check_can_work(node, &state, &vm, &disks).err();
        }

        // These two roles work without their disks, if need be.
        if matches!(section.role, ReplicatedVmRole::Diverged | ReplicatedVmRole::Ending) {
            blocker.take_if(|_| vm.status.migration.is_none());
        }

        let journal = disks.iter().position(|disk| disk.name == JOURNAL_DISK);
        let journal = journal.map(|position| disks.remove(position));
        let has_site = super::site_key(&state, key, &section).is_ok_and(|site| site.is_some());
        let is_stopped = is_stopped(&vm);
        Some(Self { vm, section, disks, journal, blocker, is_stopped, has_site })
    }

    pub fn is_same_as(&self, other: &Self) -> bool {
        let settings = |assignment: &Self| {
            let VmReplication { generation, epoch, rpo, bandwidth, .. } = assignment.section;
            let placement_epoch =
                assignment.vm.status.placement.as_ref().map(|placed| placed.epoch);
            let has_firmware = assignment.vm.spec.has_firmware_state();
            (
                assignment.vm.meta.uid,
                placement_epoch,
                has_firmware,
                generation,
                epoch,
                rpo,
                bandwidth,
            )
        };
        settings(self) == settings(other)
            && self
                .all_disks()
                .map(AssignedDisk::identity)
                .eq(other.all_disks().map(AssignedDisk::identity))
            && self.blocker == other.blocker
            && self.is_stopped == other.is_stopped
            && self.has_site == other.has_site
    }

    pub fn all_disks(&self) -> impl Iterator<Item = &AssignedDisk> {
        self.disks.iter().chain(&self.journal)
    }

    pub fn volume_uids(&self) -> Vec<Uuid> {
        self.all_disks().map(AssignedDisk::uid).collect()
    }
}

fn is_stopped(vm: &Object<Vm>) -> bool {
    let has_stopped = vm.status.runtime.as_ref().is_some_and(|runtime| {
        matches!(runtime.state, VmState::Stopped | VmState::Failed)
            && runtime.done.restore >= vm.status.orders.restore
            && runtime.observed_generation >= vm.meta.generation
    });
    vm.spec.run == Run::Stopped && has_stopped
}

fn check_can_work(
    node: &Node,
    state: &Snapshot,
    vm: &Object<Vm>,
    disks: &[AssignedDisk],
) -> Result<()> {
    if vm.status.migration.is_some() {
        return Err(Error::conflict("it is paused for a migration"));
    }

    // Another node may have the disks open by now.
    if vm.spec.ha == Ha::Restart && node.leases.now() == LeaseState::Missing {
        return Err(Error::unavailable("its node has no lease from the cluster's leader"));
    }
    if vm.status.is_standby()
        && let Some(reason) = rejoin::start_blocker(node.name(), state)
    {
        return Err(Error::unavailable(reason));
    }

    // A restore may have rolled back only some of the disks so far.
    let restored = vm.status.runtime.as_ref().map_or(0, |runtime| runtime.done.restore);
    if restored < vm.status.orders.restore {
        return Err(Error::conflict("it is being restored to a snapshot"));
    }
    if vm.status.runtime.as_ref().is_some_and(stopped::is_left_by_failed_restore) {
        return Err(Error::conflict("its restore to a snapshot has failed"));
    }

    for AssignedDisk { volume, .. } in disks {
        let status = &volume.status;
        let is_here = status.location.as_ref().is_some_and(|at| at.node == node.config.node);
        let is_usable = matches!(status.state, VolumeState::Ready | VolumeState::Growing)
            && status.moving.is_none()
            && status.unfinished_restore().is_none()
            && status.search_requested_at.is_none();
        if !is_here || !is_usable {
            let cause = status.reason.as_ref().map_or_default(|why| format!(": {why}"));
            return Err(Error::conflict(format!(
                "volume \"{}\" is not ready{cause}",
                volume.name()
            )));
        }
    }
    Ok(())
}
