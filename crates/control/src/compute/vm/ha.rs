//! Checks the start order, and whether a VM can be restarted on another node when its node is lost.

use novacron_model::compute::vm::{Ha, VmSpec};
use novacron_model::{Error, Name, Pool, Result, Seconds, Volume};
use novacron_store::version::FIRMWARE_STATE;
use novacron_store::{Snapshot, object};

use super::disks::NewVolume;
use crate::admission::ProjectRef;
use crate::cluster::member::version;

const RESTART_ORDERS: std::ops::RangeInclusive<i32> = -1000..=1000;
const START_DELAY_MAX: Seconds = Seconds(3600);

/// Validates the start order, the driver's support for the VM's pools, and `spec.ha`. `created` are
/// the volumes that are created together with the VM.
pub(super) fn check(
    state: &Snapshot,
    project: &ProjectRef,
    spec: &VmSpec,
    created: &[NewVolume],
) -> Result<()> {
    if !RESTART_ORDERS.contains(&spec.restart_order) {
        let min = RESTART_ORDERS.start();
        let max = RESTART_ORDERS.end();
        let message = format!("the restart order must be between {min} and {max}");
        return Err(Error::invalid("spec.restart_order", message));
    }
    if spec.start_delay.is_some_and(|delay| delay > START_DELAY_MAX) {
        return Err(Error::invalid("spec.start_delay", "the start delay must be at most an hour"));
    }

    super::replicas::check_driver(state, project, spec, created)?;
    if spec.ha == Ha::None {
        return Ok(());
    }
    check_can_fail_over(state, project, spec, created)
}

/// Requires that the VM's disks and TPM state survive the loss of its node. `created` are the
/// volumes that the same transaction creates, which `state` does not have yet.
///
/// It does not check that volumes and pools exist, and skips those that do not.
fn check_can_fail_over(
    state: &Snapshot,
    project: &ProjectRef,
    spec: &VmSpec,
    created: &[NewVolume],
) -> Result<()> {
    for disk in &spec.disks {
        let Some(volume) = &disk.volume else { continue };
        let Some(pool) = pool_of(state, project, volume, created)? else { continue };
        let stored_pool = object::get::<Pool>(state, None, pool.as_str())?;

        if stored_pool.as_ref().is_some_and(|pool| !pool.spec.survives_node_loss()) {
            let message = format!(
                "disk \"{}\" is on local pool \"{pool}\"; move it to a shared or replicated pool",
                disk.name
            );
            return Err(Error::conflict(message).at("spec.ha"));
        }
        if let Some(problem) = stored_pool.and_then(|pool| pool.status.ha_problem()) {
            let message = format!("VMs in pool \"{pool}\" cannot fail over: {problem}");
            return Err(Error::conflict(message).at("spec.ha"));
        }
    }

    // From this cluster version on, the store has a copy of the TPM state for the next node.
    if spec.tpm {
        version::require(state, FIRMWARE_STATE, "failover of a VM with a TPM")
            .map_err(|error| error.at("spec.ha"))?;
    }
    Ok(())
}

/// The pool that decides whether a volume survives the loss of its node.
fn pool_of(
    state: &Snapshot,
    project: &ProjectRef,
    name: &Name,
    created: &[NewVolume],
) -> Result<Option<Name>> {
    let new = created.iter().find(|(volume, _)| volume.name() == name.as_str());
    if let Some((volume, _)) = new {
        return Ok(Some(volume.spec.pool.clone()));
    }

    let stored = object::get::<Volume>(state, Some(project.uid), name.as_str())?;
    let Some(volume) = stored else { return Ok(None) };

    // A volume that is moving must be safe in both pools. If its own is, the target decides.
    let pool = object::get::<Pool>(state, None, volume.spec.pool.as_str())?;
    let is_safe = pool.is_some_and(|pool| pool.spec.survives_node_loss());
    match volume.status.moving {
        Some(moving) if is_safe => Ok(Some(moving.to)),
        _ => Ok(Some(volume.spec.pool)),
    }
}

/// Whether the VM has forwarded host ports that would move to another node on failover.
pub(super) fn ports_move_on_failover(spec: &VmSpec) -> bool {
    spec.ha == Ha::Restart && spec.nics.iter().flatten().any(|nic| !nic.ports.is_empty())
}
