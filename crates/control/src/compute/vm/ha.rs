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

/// `created` are the volumes that are created together with the VM.
pub(super) fn check(
    state: &Snapshot,
    project: &ProjectRef,
    spec: &VmSpec,
    created: &[NewVolume],
) -> Result<()> {
    if !RESTART_ORDERS.contains(&spec.restart_order) {
        let (min, max) = (RESTART_ORDERS.start(), RESTART_ORDERS.end());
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
    for disk in &spec.disks {
        let Some(volume) = &disk.volume else { continue };
        let Some(pool) = pool_of(state, project, volume, created)? else { continue };
        let found = object::get::<Pool>(state, None, pool.as_str())?;
        if found.as_ref().is_some_and(|pool| !pool.spec.survives_node_loss()) {
            let message = format!(
                "disk \"{}\" is on local pool \"{pool}\"; move it to a shared or replicated pool",
                disk.name
            );
            return Err(Error::conflict(message).at("spec.ha"));
        }
        if let Some(problem) = found.and_then(|pool| pool.status.ha_problem()) {
            let message = format!("VMs in pool \"{pool}\" cannot fail over: {problem}");
            return Err(Error::conflict(message).at("spec.ha"));
        }
    }
    if spec.tpm {
        let allowed = version::require(state, FIRMWARE_STATE, "failover of a VM with a TPM");
        return allowed.map_err(|error| error.at("spec.ha"));
    }
    Ok(())
}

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
    // A volume that is moving must be safe in both pools.
    let pool = object::get::<Pool>(state, None, volume.spec.pool.as_str())?;
    let is_safe = pool.is_some_and(|pool| pool.spec.survives_node_loss());
    let target = volume.status.moving.map(|moving| moving.to).filter(|_| is_safe);
    Ok(Some(target.unwrap_or(volume.spec.pool)))
}

/// Whether the VM has forwarded host ports that would move to another node on failover.
pub(super) fn ports_move_on_failover(spec: &VmSpec) -> bool {
    spec.ha == Ha::Restart && spec.nics.iter().flatten().any(|nic| !nic.ports.is_empty())
}
