//! Applies one hot-plug change to a live guest.

use novacron_driver::Hotplug;
use novacron_model::compute::vm::{Disk, LiveChange};
use novacron_model::{Error, Result};
use uuid::Uuid;

use super::effect::{EffectContext, live};
use super::{claim, machine};

/// The uid of the volume that the change affects, if it still exists.
pub(super) fn volume(scene: EffectContext<'_>, change: &LiveChange) -> Option<Uuid> {
    match change {
        LiveChange::Attach(disk) | LiveChange::Detach(disk) => {
            let volume = machine::volume_of(scene.at, scene.family, disk).ok()?;
            Some(volume.meta.uid)
        }
        LiveChange::Medium(_) | LiveChange::Ports { .. } => None,
    }
}

pub(super) async fn perform(scene: EffectContext<'_>, change: &LiveChange) -> Result<()> {
    let hotplug = scene.node.config.hypervisor.hotplug().ok_or_else(cannot)?;
    let EffectContext { node, at, family, vm, .. } = scene;
    match change {
        LiveChange::Attach(disk) => attach(scene, hotplug, disk).await,
        LiveChange::Detach(disk) => {
            let path = machine::disk_path(node, at, family, disk).await?;
            hotplug.detach(live(scene)?, &path).await
        }
        LiveChange::Medium(cdrom) => {
            let drive = machine::cdrom(node, at, family, &vm.spec, cdrom).await?;
            hotplug.change_medium(live(scene)?, &drive).await
        }
        LiveChange::Ports { nic, ends, begins, .. } => {
            let (ends, begins) = (machine::forwards(ends), machine::forwards(begins));
            hotplug.change_forwards(live(scene)?, *nic, &ends, &begins).await
        }
    }
}

async fn attach(scene: EffectContext<'_>, hotplug: &dyn Hotplug, disk: &Disk) -> Result<()> {
    // The volume's size or limits may have changed while this actor waited for its lock.
    let at = scene.node.store.snapshot();
    let EffectContext { node, family, vm, .. } = scene;
    let drive = machine::drive(node, &at, family, vm, disk).await?;
    claim::make(node, &at, family, vm, std::slice::from_ref(disk)).await?;
    hotplug.attach(live(scene)?, &drive).await
}

fn cannot() -> Error {
    Error::unsupported("this node's driver does not support hot-plug")
}
