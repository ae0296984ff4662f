//! Removes a member together with its node.
//!
//! Objects on the node block the removal. A forced removal, for a machine that will not return,
//! proceeds anyway: its VMs, volumes and images stay listed on it, can be deleted without it, and
//! release their allocation one by one.

use novacron_model::storage::{image, pool};
use novacron_model::{
    Bmc, Error, Image, Member, Network, Node, Object, Pool, Result, Vm, key, network,
};
use novacron_store::{Precondition, Snapshot, Txn, object};

use super::{check_other_voters, numbers};
use crate::admission::{Admitted, DeleteOptions, Request, display_keys};
use crate::cluster::bmc;
use crate::events::display_ref;
use crate::index::{self, row};

pub(super) fn remove(
    request: &mut Request<'_>,
    member: &Object<Member>,
    options: DeleteOptions,
) -> Result<Admitted> {
    let (state, name) = (request.state, member.name());
    check_other_voters(state, member, "name")?;
    let mut txn = Txn::new().freeing();
    if !options.force {
        check_empty(state, &mut txn, name)?;
    }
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

/// Deletes the node's status sections on networks, uplinks, pools, image copies and BMCs.
fn delete_node_reports(txn: &mut Txn, state: &Snapshot, node: &str) {
    let report_lists = [
        (network::NODES, key::prefix::<Network>(None)),
        (network::uplink::NODES, key::prefix::<novacron_model::Uplink>(None)),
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
