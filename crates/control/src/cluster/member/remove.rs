//! Removes a member together with its node.
//!
//! Objects on the node block the removal. A forced removal, for a machine that will not return,
//! proceeds anyway: its VMs, volumes and images stay listed on it, can be deleted without it, and
//! release their allocation one by one. VMs that can run elsewhere move when they are started.

use novacron_model::storage::{image, pool};
use novacron_model::{
    Bmc, Error, Image, Member, Name, Network, Node, Object, Pool, Result, Vm, Volume, key, network,
};
use novacron_store::{Precondition, Snapshot, Txn, object};

use super::{check_other_voters, numbers};
use crate::admission::{Admitted, DeleteOptions, ProjectRef, Request, display_keys};
use crate::cluster::{bmc, fence};
use crate::compute::vm::is_live;
use crate::events::display_ref;
use crate::index::{self, row};
use crate::storage::san;

/// Removes a member with its node, its BMC and its reports on other objects. The node must be empty
/// unless the removal is forced; its VMs, volumes and images then stay listed on it.
pub(super) fn remove(
    request: &mut Request<'_>,
    member: &Object<Member>,
    options: DeleteOptions,
) -> Result<Admitted> {
    let state = request.state;
    let name = member.name();
    check_other_voters(state, member, "name")?;

    // A removal frees more space than it uses, so it may commit when the store's disk is full.
    let mut txn = Txn::new().allow_when_store_full();

    // Both checks can add preconditions to `txn`: that a fenced node has not returned by the
    // commit, or that an empty one is still empty.
    if options.force {
        check_no_shared_writes(state, &mut txn, member)?;
    } else {
        check_empty(state, &mut txn, name)?;
    }

    // Every membership change rewrites the record of member numbers, so only one of two concurrent
    // removals commits. Otherwise each could count on the other member to remain as a voter.
    numbers::touch(&mut txn, state)?;
    object::remove(&mut txn, state, None, member);
    if let Some(node) = object::get::<Node>(state, None, name)? {
        object::remove(&mut txn, state, None, &node);
    }
    bmc::remove_with_node(&mut txn, state, name)?;
    delete_node_reports(&mut txn, state, name);

    let member_ref = member.reference();
    let text = format!("{} was removed with its node", display_ref(&member_ref));
    request.record_event(&mut txn, "member.removed", &member_ref, text)?;
    Ok(Admitted::done(txn))
}

/// Refuses a forced removal if the node may still write to storage that other nodes use. Such a
/// node must first be fenced (confirmed to be off), which is impossible after its removal. For a
/// fenced node, this adds to `txn` the precondition that it has not returned by the commit.
fn check_no_shared_writes(state: &Snapshot, txn: &mut Txn, member: &Object<Member>) -> Result<()> {
    let name = member.name();
    let Some(node) = object::get::<Node>(state, None, name)? else { return Ok(()) };
    if node.status.is_off() {
        fence::require_still_lost(txn, state, name);
        return Ok(());
    }

    let hint = format!(
        "drain the node; or power it off, and confirm that with `novacron node fence {name}`"
    );

    // An awaited member has not returned since a cluster recovery. The changes that the recovery
    // has discarded may have started any VM there, so the list of its VMs proves nothing. A guest
    // on a SAN pool needs no node lease, so only fencing proves that it has stopped.
    if member.status.awaited.is_some() && san::has_pool(state) {
        let message = format!("node \"{name}\" may still be writing to a SAN pool");
        return Err(Error::conflict(message).hint(hint));
    }

    // After the removal, a VM with a disk in a pool that outlives the node could start elsewhere,
    // and two guests would write to that disk.
    let vms = object::try_indexed::<Vm>(state, index::NODE, name)?;
    for vm in vms.iter().filter(|vm| is_live(vm)) {
        if let Some(pool) = surviving_pool(state, vm)? {
            let vm = display_ref(&vm.reference());
            let message =
                format!("{vm} may still run on node \"{name}\" and write to pool \"{pool}\"");
            return Err(Error::conflict(message).hint(hint));
        }
    }
    Ok(())
}

/// A pool with a disk of the VM that remains usable without the VM's node.
fn surviving_pool(state: &Snapshot, vm: &Object<Vm>) -> Result<Option<Name>> {
    let project = ProjectRef::of(state, vm)?.uid;
    for name in vm.spec.disks.iter().filter_map(|disk| disk.volume.as_ref()) {
        let Some(volume) = object::get::<Volume>(state, Some(project), name.as_str())? else {
            continue;
        };
        let pool = object::get::<Pool>(state, None, volume.spec.pool.as_str())?;
        if pool.is_some_and(|pool| pool.spec.survives_node_loss()) {
            return Ok(Some(volume.spec.pool));
        }
    }
    Ok(None)
}

/// Requires that the node has no objects, now or at commit.
pub(super) fn check_empty(state: &Snapshot, txn: &mut Txn, node: &str) -> Result<()> {
    let indexes = [index::NODE, index::REPLICA];
    let mut objects = indexes.map(|index| state.indexed(index, node, "")).concat();
    objects.sort();
    objects.dedup();
    if objects.is_empty() {
        for (key, value) in indexes.map(|index| row(index, node)) {
            txn.preconditions.push(Precondition::NoIndex(key, value));
        }
        return Ok(());
    }

    let message = match vms_on(state, node).len() {
        0 => format!("node \"{node}\" holds {}", display_keys(&objects)),
        1 => format!("node \"{node}\" runs 1 VM"),
        vms => format!("node \"{node}\" runs {vms} VMs"),
    };
    let pronoun = if objects.len() == 1 { "it" } else { "them" };
    Err(Error::conflict(message).hint(format!("move or delete {pronoun} first")))
}

pub(super) fn vms_on(state: &Snapshot, node: &str) -> Vec<Object<Vm>> {
    object::indexed::<Vm>(state, index::NODE, node)
}

/// Deletes the node's status sections on other objects.
fn delete_node_reports(txn: &mut Txn, state: &Snapshot, node: &str) {
    let report_lists = [
        (network::NODES, key::prefix::<Network>(None)),
        (network::uplink::NODES, key::prefix::<novacron_model::Uplink>(None)),
        (network::security_group::NODES, key::prefix::<novacron_model::SecurityGroup>(None)),
        (pool::NODES, key::prefix::<Pool>(None)),
        (image::COPIES, key::prefix::<Image>(None)),
        (bmc::checks::CHECKS, key::prefix::<Bmc>(None)),
    ];
    for (list, prefix) in report_lists {
        let section = format!("{list}/{node}");
        let reports = state.scan(&prefix, &prefix);
        let reports = reports.filter(|record| record.key.section() == Some(&section));
        txn.deletes.extend(reports.map(|record| record.key.clone()));
    }
}
