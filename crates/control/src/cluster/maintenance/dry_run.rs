//! Dry run of a drain, on a private copy of the state.

use std::collections::BTreeMap;

use novacron_model::cluster::node::Maintenance;
use novacron_model::compute::placement::{Rehearsal, Rehearsed};
use novacron_model::{Error, Node, Object, Result, Time, key};
use novacron_store::{Snapshot, Txn, object};
use uuid::Uuid;

use super::{MAINTENANCE, evacuate, requests};
use crate::commit_error;
use crate::compute::scheduler;

/// Where each VM of a node would go, in order, if the node were drained now.
pub fn dry_run_drain(at: &Snapshot, node: &Object<Node>, now: Time) -> Result<Rehearsal> {
    let why = Reasons::of(at, node)?;
    let mut world = closed(at, node, now)?;
    let mut vms = Vec::new();
    for vm in evacuate::placed(at, node.name()) {
        let going = vm.status.migration.as_ref().map(|migration| migration.to.clone());
        let (node, reason) = match going {
            Some(to) => (Some(to), None),
            None => match requests::dry_run_move(&world, &vm, None, now) {
                Ok((to, next)) => {
                    world = next;
                    (Some(to), None)
                }
                Err(error) => (None, Some(why.say(vm.meta.uid, &error))),
            },
        };
        vms.push(Rehearsed { vm: vm.reference(), node, reason });
    }
    let (all, stuck) = (vms.len(), vms.iter().filter(|each| each.node.is_none()).count());
    let summary = match (all, stuck) {
        (0, _) => format!("no VM is on node \"{}\"", node.name()),
        (_, 0) => format!("all VMs of node \"{}\" can leave it", node.name()),
        _ => format!("{stuck} of {all} VMs of node \"{}\" cannot leave it", node.name()),
    };
    Ok(Rehearsal { summary, vms })
}

/// A copy of the state in which the node is unschedulable.
fn closed(at: &Snapshot, node: &Object<Node>, now: Time) -> Result<Snapshot> {
    if node.status.is_in_maintenance() {
        return Ok(at.clone());
    }
    let wanted =
        Maintenance { task: Uuid::nil(), since: now, at_once: 1, stop: None, returning: false };
    let (mut txn, family) = (Txn::new(), key::object::<Node>(None, node.name()));
    object::put_section(&mut txn, at, &family, MAINTENANCE, &wanted, Vec::new())?;
    at.after(&txn).map_err(|error| commit_error(&error))
}

/// Why each VM has no target node; shorter than the errors from migration admission.
#[derive(Debug, Default)]
pub(super) struct Reasons(BTreeMap<Uuid, String>);

impl Reasons {
    pub fn of(at: &Snapshot, node: &Object<Node>) -> Result<Self> {
        let vms = scheduler::emptied(at, node)?.vms.into_iter();
        Ok(Self(vms.filter_map(|each| Some((each.vm.uid, each.reason?))).collect()))
    }

    pub fn say(&self, vm: Uuid, refusal: &Error) -> String {
        self.0.get(&vm).unwrap_or(&refusal.message).clone()
    }
}
