//! Removes a member together with its node.
//!
//! Objects on the node block the removal. A forced removal, for a machine that will not return,
//! proceeds anyway: its VMs, volumes and images stay listed on it, can be deleted without it, and
//! release their allocation one by one.

use novacron_model::storage::{image, pool};
use novacron_model::{Error, Image, Member, Network, Node, Object, Pool, Result, Vm, key, network};
use novacron_store::{Precondition, Snapshot, Txn, object};

use super::{check_others, numbers};
use crate::admission::{Admitted, DeleteOptions, Request, named};
use crate::events::display_ref;
use crate::index::{self, row};

pub(super) fn remove(
    request: &mut Request<'_>,
    member: &Object<Member>,
    options: DeleteOptions,
) -> Result<Admitted> {
    let (at, name) = (request.at, member.name());
    check_others(at, member, "name")?;
    let mut txn = Txn::new().freeing();
    if !options.force {
        check_empty(at, &mut txn, name)?;
    }
    numbers::touch(&mut txn, at)?;
    object::remove(&mut txn, at, None, member);
    if let Some(node) = object::get::<Node>(at, None, name)? {
        object::remove(&mut txn, at, None, &node);
    }
    forget_reports(&mut txn, at, name);
    let about = member.reference();
    let text = format!("{} was removed with its node", display_ref(&about));
    request.note(&mut txn, "member.removed", &about, text)?;
    Ok(Admitted::done(txn))
}

/// Requires that the node has no objects, now or at commit.
pub(super) fn check_empty(at: &Snapshot, txn: &mut Txn, node: &str) -> Result<()> {
    let held = at.indexed(index::NODE, node, "");
    if held.is_empty() {
        let (key, value) = row(index::NODE, node);
        txn.preconditions.push(Precondition::NoIndex(key, value));
        return Ok(());
    }
    let message = match vms_on(at, node).len() {
        0 => format!("node \"{node}\" holds {}", named(&held)),
        1 => format!("node \"{node}\" runs 1 VM"),
        vms => format!("node \"{node}\" runs {vms} VMs"),
    };
    let them = if held.len() == 1 { "it" } else { "them" };
    Err(Error::conflict(message).hint(format!("move or delete {them} first")))
}

pub(super) fn vms_on(at: &Snapshot, node: &str) -> Vec<Object<Vm>> {
    object::indexed::<Vm>(at, index::NODE, node)
}

/// Deletes the node's status sections on networks, pools and image copies.
fn forget_reports(txn: &mut Txn, at: &Snapshot, node: &str) {
    let told = [
        (network::NODES, key::prefix::<Network>(None)),
        (pool::NODES, key::prefix::<Pool>(None)),
        (image::COPIES, key::prefix::<Image>(None)),
    ];
    for (list, prefix) in told {
        let section = format!("{list}/{node}");
        let reports = at.scan(&prefix, &prefix);
        let reports = reports.filter(|record| record.key.section() == Some(&section));
        txn.deletes.extend(reports.map(|record| record.key.clone()));
    }
}
