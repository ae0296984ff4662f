//! Admission of the disks of a Xen VM.

use novacron_model::compute::driver::Driver;
use novacron_model::compute::vm::VmSpec;
use novacron_model::storage::pool::PoolKind;
use novacron_model::{Error, Pool, Result, Volume};
use novacron_store::{Snapshot, object};

use super::disks::NewVolume;
use crate::admission::ProjectRef;

/// Refuses disks that Xen cannot serve; a VM of another driver always passes.
///
/// `created` are the volumes that the same transaction creates, which `state` does not have yet. It
/// does not check that volumes and pools exist, and skips those that do not.
pub(super) fn check_disks(
    state: &Snapshot,
    project: &ProjectRef,
    spec: &VmSpec,
    created: &[NewVolume],
) -> Result<()> {
    if spec.driver != Driver::Xen {
        return Ok(());
    }

    let refuse = |feature: String| {
        Err(Error::unsupported(format!("driver xen does not support {feature}")).at("spec.disks"))
    };
    for name in spec.disks.iter().filter_map(|disk| disk.volume.as_ref()) {
        let stored = object::get::<Volume>(state, Some(project.uid), name.as_str())?;
        let mut new_volumes = created.iter().map(|(volume, _)| volume);
        let new = new_volumes.find(|volume| volume.name() == name.as_str());
        let Some(volume) = new.or(stored.as_ref()) else { continue };

        if volume.spec.limits.is_some() {
            return refuse(format!("I/O limits, which volume \"{name}\" has"));
        }
        if volume.spec.is_encrypted() {
            return refuse(format!("encryption, which volume \"{name}\" has"));
        }

        let pool = object::get::<Pool>(state, None, volume.spec.pool.as_str())?;
        if pool.is_some_and(|pool| pool.spec.kind == PoolKind::Rbd) {
            return refuse(format!("RBD pools, which volume \"{name}\" is stored in"));
        }
    }
    Ok(())
}
