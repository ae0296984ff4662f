//! Applies the conflict table to the objects that an operation concerns.

use std::borrow::Cow;

use novacron_model::compute::driver::Driver;
use novacron_model::storage::volume::VolumeState;
use novacron_model::{Error, Kind, Object, Result, Snapshot as VmSnapshot, Vm, Volume, key};
use novacron_store::{Precondition, Snapshot, Txn, object};
use uuid::Uuid;

use super::activity::{Detection, Marker};
use super::{Activity, Decision, Operation};
use crate::admission::{ProjectRef, require_unchanged, require_unchanged_record};
use crate::index;
use crate::storage::volume::ATTACHMENT;
use crate::storage::volume_copy::attached_vm;

/// A VM with its volumes, or a volume with its VM.
pub(crate) struct Subject<'a> {
    state: &'a Snapshot,
    project: Uuid,
    vm: Option<Cow<'a, Object<Vm>>>,
    volumes: Vec<Cow<'a, Object<Volume>>>,
}

impl<'a> Subject<'a> {
    pub fn vm(state: &'a Snapshot, vm: &'a Object<Vm>) -> Result<Self> {
        let project = ProjectRef::of(state, vm)?.uid;

        let mut volumes = Vec::new();
        for name in vm.spec.disks.iter().filter_map(|disk| disk.volume.as_ref()) {
            if let Some(volume) = object::get::<Volume>(state, Some(project), name.as_str())? {
                volumes.push(Cow::Owned(volume));
            }
        }
        Ok(Self { state, project, vm: Some(Cow::Borrowed(vm)), volumes })
    }

    pub fn volume(state: &'a Snapshot, volume: &'a Object<Volume>) -> Result<Self> {
        let project = ProjectRef::of(state, volume)?;
        let vm = attached_vm(state, &project, volume)?.map(Cow::Owned);
        Ok(Self { state, project: project.uid, vm, volumes: vec![Cow::Borrowed(volume)] })
    }

    pub fn driver(&self) -> Option<Driver> {
        self.vm.as_ref().map(|vm| vm.spec.driver)
    }

    /// Fails during an activity, with an error that describes it.
    pub fn check_no(&self, activity: Activity) -> Result<()> {
        match activity.detection() {
            Detection::Vm(check, _) => self.vm.iter().try_for_each(|vm| check(self.state, vm)),
            Detection::Volume(check, _) => {
                self.volumes.iter().try_for_each(|volume| check(self.state, volume))
            }
        }
    }

    pub fn has_any(&self, activities: &[Activity]) -> bool {
        activities.iter().any(|activity| self.check_no(*activity).is_err())
    }

    /// Whether a clone of one of the volumes has failed. It blocks its source until it is deleted.
    pub fn has_failed_copy(&self) -> bool {
        self.has_copy(|copy| copy.status.state == VolumeState::Failed)
    }

    /// Whether a clone reads one of the volumes itself, and not one of its snapshots.
    pub fn has_direct_copy(&self) -> bool {
        self.has_copy(|copy| {
            copy.status.copying.as_ref().is_some_and(|copying| copying.snapshot_uid.is_none())
        })
    }

    fn has_copy(&self, is_wanted: impl Fn(&Object<Volume>) -> bool) -> bool {
        self.volumes.iter().any(|volume| {
            let uid = volume.meta.uid.to_string();
            let copies = object::indexed::<Volume>(self.state, index::COPIES, &uid);
            copies.iter().any(&is_wanted)
        })
    }

    /// Refuses an operation that conflicts with an activity of these objects. Otherwise returns a
    /// transaction that fails if such an activity begins before its commit.
    pub fn admit(&self, operation: Operation) -> Result<Txn> {
        // The subject must still consist of these objects.
        let mut txn = Txn::new();
        self.require_no_marker(&mut txn, self.vm.as_slice(), Marker::Spec);
        self.require_no_marker(&mut txn, &self.volumes, Marker::Section(ATTACHMENT));

        for activity in operation.activities(Decision::Refuse) {
            self.require_no(&mut txn, activity)
                .map_err(|error| with_specific_hint(error, operation, activity))?;
        }

        txn.preconditions.dedup();
        Ok(txn)
    }

    /// Fails during an activity, and makes the commit fail if it begins in the meantime.
    pub fn require_no(&self, txn: &mut Txn, activity: Activity) -> Result<()> {
        self.check_no(activity)?;

        match activity.detection() {
            Detection::Vm(_, marker) => self.require_no_marker(txn, self.vm.as_slice(), marker),
            Detection::Volume(_, marker) => self.require_no_marker(txn, &self.volumes, marker),
        }
        Ok(())
    }

    /// Makes the commit fail if the marker is written for one of these objects in the meantime.
    ///
    /// A marker is the record or index row that is written when an activity, such as a backup,
    /// begins. The caller must check that the activity is not in progress already.
    fn require_no_marker<K: Kind>(
        &self,
        txn: &mut Txn,
        objects: &[Cow<'_, Object<K>>],
        marker: Marker,
    ) {
        let scope = Some(self.project);

        for target in objects {
            let uid = target.meta.uid.to_string();
            match marker {
                Marker::Spec => require_unchanged(txn, scope, target),
                Marker::Section(section) => {
                    let object_key = key::object::<K>(scope, target.name());
                    require_unchanged_record(txn, self.state, &key::section(&object_key, section));
                }
                Marker::Index(name) => {
                    txn.preconditions.push(Precondition::NoIndex(name.to_owned(), uid));
                }
                // The deletion of a snapshot writes the snapshot's record, not the VM's.
                Marker::SnapshotSpec => {
                    for snapshot in object::indexed::<VmSnapshot>(self.state, index::VM, &uid) {
                        require_unchanged(txn, scope, &snapshot);
                    }
                }
                // No request begins such an activity, so there is no write to conflict with.
                Marker::None => {}
            }
        }
    }
}

/// Replaces the activity's general hint where the operation has another way around the conflict.
fn with_specific_hint(error: Error, operation: Operation, activity: Activity) -> Error {
    match (operation, activity) {
        (Operation::CloneVolume, Activity::Guest) => {
            error.hint("stop it first, or clone one of its snapshots (CLI: --snapshot)")
        }
        (Operation::Archive, Activity::Guest) => error.hint("stop the VM, or detach the volume"),
        _ => error,
    }
}
