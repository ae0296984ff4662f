//! The UIDs behind the names in a VM spec that is stored for later use: in a snapshot, a backup or
//! a version of a template. Such a copy does not keep its networks, images and security groups from
//! being renamed or deleted.

use novacron_model::compute::vm::{Cdrom, Nic, VmSpec};
use novacron_model::{Image, Kind, Name, Network, Object, ObjectRef, Result, SecurityGroup, Vm};
use novacron_store::version::RECORDED_TARGETS;
use novacron_store::{Snapshot, Txn, object};
use uuid::Uuid;

use crate::cluster::member::version;

/// The status section of a snapshot or a backup. The API does not return it.
pub(crate) const SECTION: &str = "targets";

/// What the names of a spec meant when it was stored.
pub(crate) struct RecordedTargets<'a> {
    state: &'a Snapshot,
    project: Uuid,
    pub targets: Vec<ObjectRef>,
    /// The objects that were found under the name of a deleted target.
    pub replacements: Vec<ObjectRef>,
}

impl<'a> RecordedTargets<'a> {
    pub fn of_spec(state: &'a Snapshot, project: Uuid, spec: &VmSpec) -> Result<Self> {
        let mut recorded = Self { state, project, targets: Vec::new(), replacements: Vec::new() };
        recorded.add_devices(spec.nics.as_deref().unwrap_or_default(), &spec.cdroms)?;

        let disk_images = spec.disks.iter().filter_map(|disk| disk.image.as_ref());
        for image in spec.image.iter().chain(disk_images) {
            recorded.add::<Image>(image.as_str())?;
        }
        Ok(recorded)
    }

    /// Includes what only the running guest still has.
    pub fn of_vm(state: &'a Snapshot, project: Uuid, vm: &Object<Vm>) -> Result<Self> {
        let mut recorded = Self::of_spec(state, project, &vm.spec)?;
        if let Some(guest) =
            vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.as_ref())
        {
            recorded.add_devices(&guest.nics, &guest.cdroms)?;
        }
        Ok(recorded)
    }

    /// A copy from an older version, or from another cluster, has no targets and keeps its names.
    pub fn read(
        state: &'a Snapshot,
        project: Uuid,
        object_key: &str,
        section: &str,
    ) -> Result<Self> {
        let targets = object::section(state, object_key, section)?.unwrap_or_default();
        Ok(Self { state, project, targets, replacements: Vec::new() })
    }

    pub fn write(&self, txn: &mut Txn, object_key: &str, section: &str) -> Result<()> {
        if version::require(self.state, RECORDED_TARGETS, "").is_err() {
            return Ok(());
        }
        object::put_section(txn, self.state, object_key, section, &self.targets, Vec::new())
    }

    /// Gives each target the name that it has today.
    pub fn update_spec(&mut self, spec: &mut VmSpec) -> Result<()> {
        self.update_devices(spec.nics.as_deref_mut().unwrap_or_default(), &mut spec.cdroms)?;

        let disk_images = spec.disks.iter_mut().filter_map(|disk| disk.image.as_mut());
        for image in spec.image.iter_mut().chain(disk_images) {
            if let Some(name) = self.new_name::<Image>(image.as_str())? {
                *image = name.into();
            }
        }
        Ok(())
    }

    /// Like [`Self::update_spec`].
    pub fn update_devices(&mut self, nics: &mut [Nic], cdroms: &mut [Cdrom]) -> Result<()> {
        for nic in nics {
            self.update_names::<Network>(nic.network.as_mut_slice())?;
            self.update_names::<SecurityGroup>(&mut nic.security_groups)?;
        }

        for cdrom in cdroms {
            self.update_names::<Image>(cdrom.image.as_mut_slice())?;
        }
        Ok(())
    }

    fn update_names<K: Kind>(&mut self, names: &mut [Name]) -> Result<()> {
        for name in names {
            if let Some(new) = self.new_name::<K>(name.as_str())? {
                *name = new;
            }
        }
        Ok(())
    }

    /// `None` unless the target that had this name was renamed.
    fn new_name<K: Kind>(&mut self, name: &str) -> Result<Option<Name>> {
        let target =
            self.targets.iter().find(|target| target.kind == K::KIND && target.name == name);
        let Some(uid) = target.map(|target| target.uid) else { return Ok(None) };

        let scope = Some(self.project);
        let named = object::get::<K>(self.state, scope, name)?;
        if named.as_ref().is_some_and(|named| named.meta.uid == uid) {
            return Ok(None);
        }

        if let Some(renamed) = object::by_uid::<K>(self.state, scope, uid)? {
            return Name::new(renamed.name()).map(Some);
        }

        // The target was deleted, and another object may have taken its name.
        if let Some(replacement) = named {
            self.replacements.push(replacement.reference());
        }
        Ok(None)
    }

    fn add_devices(&mut self, nics: &[Nic], cdroms: &[Cdrom]) -> Result<()> {
        for nic in nics {
            if let Some(network) = &nic.network {
                self.add::<Network>(network.as_str())?;
            }
            for group in &nic.security_groups {
                self.add::<SecurityGroup>(group.as_str())?;
            }
        }

        for image in cdroms.iter().filter_map(|cdrom| cdrom.image.as_ref()) {
            self.add::<Image>(image.as_str())?;
        }
        Ok(())
    }

    fn add<K: Kind>(&mut self, name: &str) -> Result<()> {
        let Some(found) = object::get::<K>(self.state, Some(self.project), name)? else {
            return Ok(());
        };

        let target = found.reference();
        if !self.targets.contains(&target) {
            self.targets.push(target);
        }
        Ok(())
    }
}
