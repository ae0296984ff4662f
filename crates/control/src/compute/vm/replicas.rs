//! What a VM with replicated volumes needs: a node with current copies, and room on the node of the
//! other copies.

use novacron_model::compute::vm::{Ha, Run, VmSpec};
use novacron_model::storage::replication::FailoverReservation;
use novacron_model::{Error, Name, Node, Object, Result, Time, Vm, Volume, key};
use novacron_store::{Key, ReadExt, Snapshot, Txn, object};

use super::disks::NewVolume;
use super::{PLACEMENT, hardware, is_live, migrate, node, reservation};
use crate::admission::{ProjectRef, require_unchanged, require_unchanged_record};
use crate::compute::capacity::{self, Capacity};
use crate::compute::scheduler;
use crate::index::{self, row};
use crate::plan::Plan;
use crate::storage::replication::{self, ReplicatedVolume};
use crate::storage::storage_placement::can_access;

/// Status section with the [`FailoverReservation`].
const RESERVATION: &str = "failover_reservation";

/// Refuses replicated and SAN volumes for drivers that cannot open qcow2 on a block device.
///
/// `created` are the volumes that the same transaction creates, which `state` does not have yet. A
/// volume that is in neither has no pool to check, and is skipped.
pub(super) fn check_driver(
    state: &Snapshot,
    project: &ProjectRef,
    spec: &VmSpec,
    created: &[NewVolume],
) -> Result<()> {
    if spec.driver.is_qemu() {
        return Ok(());
    }

    for name in spec.disks.iter().filter_map(|disk| disk.volume.as_ref()) {
        let stored = object::get::<Volume>(state, Some(project.uid), name.as_str())?;
        let mut new_volumes = created.iter().map(|(volume, _)| volume);
        let volume = new_volumes.find(|volume| volume.name() == name.as_str()).or(stored.as_ref());
        let Some(pool) = volume.map(|volume| &volume.spec.pool) else { continue };

        let is_san = crate::storage::san::is_san(state, pool);
        if is_san || replication::is_replicated(state, pool)? {
            let kind = if is_san { "SAN" } else { "replicated" };
            let message = format!("driver {} cannot use the {kind} volume \"{name}\"", spec.driver);
            return Err(Error::unsupported(message).at("spec.disks"));
        }
    }
    Ok(())
}

/// Plans for a VM with replicated volumes. If the VM should start but its node cannot provide a
/// volume, moves it to a node with current copies. Otherwise updates its failover reservation: the
/// CPUs and memory that are held for it on the node with the second copies.
pub(super) fn plan(state: &Snapshot, vm_key: &str, vm: &Object<Vm>, now: Time) -> Result<Plan> {
    let volumes = ReplicatedVolume::of_vm(state, vm)?;
    let Some(host) = node(vm) else { return Ok(Plan::default()) };

    let mut wake = None;
    let waits_to_start = vm.spec.run != Run::Stopped && !is_live(vm);
    if waits_to_start && lacks_a_volume(state, &volumes, host)? {
        match migrate::place_on_other_node(state, &ProjectRef::of(state, vm)?, vm, now)? {
            Ok(txn) => return Ok(Plan::commit(txn)),
            // The move is tried again later. Meanwhile the reservation is still kept up to date.
            Err(_no_node) => wake = Some(scheduler::next_retry(now)),
        }
    }

    let wanted = wanted_reservation(state, vm, &volumes)?;
    let current = vm.status.failover_reservation.as_ref();
    if wanted.as_ref().map(|(_, reservation)| reservation) == current {
        return Ok(Plan { txn: None, wake });
    }

    // There are two possible transactions: `release_only` drops the current reservation, and `txn`
    // replaces it. Committing either makes the planner run again, so neither needs `wake`.
    let mut txn = Txn::new();
    require_unchanged(&mut txn, Some(ProjectRef::of(state, vm)?.uid), vm);
    require_unchanged_record(&mut txn, state, &key::section(vm_key, PLACEMENT));
    // A release only deletes a record, so it is allowed when the store's disk is almost full.
    let mut release_only = txn.clone().allow_when_store_full();
    release_reservation(&mut release_only, state, vm_key, vm);
    let Some((peer, reservation)) = wanted else { return Ok(Plan::commit(release_only)) };

    // The replacement gives back the old CPUs and memory too. It need not delete the old
    // reservation's record, which `reserve` overwrites.
    txn.counters.clone_from(&release_only.counters);
    reserve(&mut txn, state, vm_key, &peer, &reservation)?;
    // `after` is a dry run of the commit, which fails if the peer's capacity would be exceeded.
    let fits_on_peer = state.after(&txn).is_ok();
    if fits_on_peer {
        return Ok(Plan::commit(txn));
    }

    // The new reservation does not fit. An old, smaller one on the right node is better than none,
    // but one on another node is useless.
    let is_on_wrong_node = current.is_some_and(|old| old.node != reservation.node);
    if is_on_wrong_node {
        Ok(Plan::commit(release_only))
    } else {
        Ok(Plan::wake(scheduler::next_retry(now)))
    }
}

/// Whether the node is up, but cannot provide one of the volumes. Failover handles lost nodes.
fn lacks_a_volume(state: &Snapshot, volumes: &[ReplicatedVolume], host: &Name) -> Result<bool> {
    for replicated in volumes {
        if !replicated.set.contains(host) || !can_access(&replicated.pool(state)?, host.as_str()) {
            return Ok(!replication::is_lost(state, host));
        }
    }
    Ok(false)
}

/// The node that the VM would fail over to and what it needs there, if it needs a reservation.
fn wanted_reservation(
    state: &Snapshot,
    vm: &Object<Vm>,
    volumes: &[ReplicatedVolume],
) -> Result<Option<(Object<Node>, FailoverReservation)>> {
    if vm.spec.ha != Ha::Restart || reservation::is_released(vm) {
        return Ok(None);
    }
    let Some(name) = volumes.iter().find_map(ReplicatedVolume::secondary) else { return Ok(None) };
    let Some(peer) = object::get::<Node>(state, None, name.as_str())? else { return Ok(None) };

    let resources = hardware::required_resources(vm, &vm.spec);
    let Capacity { cpu, memory } = capacity::charged_size(&peer, &resources);
    Ok(Some((peer, FailoverReservation { node: name.clone(), cpu, memory })))
}

/// Takes CPUs and memory on the peer. The commit fails if the peer lacks them.
pub(crate) fn reserve(
    txn: &mut Txn,
    state: &Snapshot,
    vm_key: &str,
    peer: &Object<Node>,
    reservation: &FailoverReservation,
) -> Result<()> {
    require_unchanged_record(txn, state, &key::section(vm_key, RESERVATION));
    txn.counters.extend(capacity::allocate_for_failover(peer, reservation));
    let rows = vec![row(index::FAILOVER, &reservation.node)];
    object::put_section(txn, state, vm_key, RESERVATION, reservation, rows)
}

/// Releases the VM's reservation on its peer. Call it before the VM is allocated anything there.
pub(crate) fn release_reservation(txn: &mut Txn, state: &Snapshot, vm_key: &str, vm: &Object<Vm>) {
    let section = key::section(vm_key, RESERVATION);
    require_unchanged_record(txn, state, &section);

    let Some(reservation) = &vm.status.failover_reservation else { return };
    txn.counters.extend(capacity::release_for_failover(reservation));
    let section = Key::from(section);
    if !txn.deletes.contains(&section) {
        txn.deletes.push(section);
    }
}

/// Why a running VM with `ha: restart` could not restart on its peer now, if it could not.
pub(super) fn failover_warning(state: &Snapshot, vm: &Object<Vm>) -> Option<String> {
    if vm.spec.ha != Ha::Restart || !is_live(vm) || vm.status.migration.is_some() {
        return None;
    }

    let volumes = ReplicatedVolume::of_vm(state, vm).ok()?;
    if let Some(degraded) = volumes.iter().find(|replicated| replicated.set.current.len() < 2) {
        let name = degraded.volume.name();
        return Some(format!("it cannot fail over until volume \"{name}\" has two current copies"));
    }

    let (_, wanted) = wanted_reservation(state, vm, &volumes).for_display()?;
    if vm.status.failover_reservation.as_ref() == Some(&wanted) {
        return None;
    }
    Some(format!("node \"{}\" has too little free CPU or memory to restart it", wanted.node))
}
