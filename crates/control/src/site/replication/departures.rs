//! Keeps the VMs that have left a replication in its health, until someone acknowledges that.
//!
//! A mistyped label is enough to end a VM's protection. Each site notices and acknowledges for
//! itself, so that an attacker at the source cannot clear the standby's alert.

use std::collections::BTreeSet;

use novacron_model::site::replication::{ReplicatedVmHealth, ReplicationState, VMS_MAX};
use novacron_model::{Error, Level, Name, Object, Replication, Result, Time, Vm, key};
use novacron_store::{Txn, object};
use uuid::Uuid;

use super::planner::ReplicationPass;
use super::require_same_ownership;
use crate::admission::{Admitted, Request, check_not_deleting, require_unchanged_record};

/// The hidden section with the [`Departures`] that were last acknowledged. Writer: admission.
const ACKNOWLEDGED: &str = "acknowledged";

/// The ID of each VM, and when it left. A VM that returns and leaves again is another departure.
type Departures = BTreeSet<(Uuid, Time)>;

fn departure_of(vm: &ReplicatedVmHealth) -> Option<(Uuid, Time)> {
    vm.id.zip(vm.left_at)
}

fn stored_entries(replication: &Object<Replication>) -> &[ReplicatedVmHealth] {
    replication.status.health.as_ref().map_or(&[], |health| &health.vms)
}

/// Confirms that the VMs which have left are no longer to be replicated.
pub fn acknowledge(
    request: &mut Request<'_>,
    replication: &Object<Replication>,
) -> Result<Admitted> {
    check_not_deleting(replication)?;
    let name = replication.name();
    let departures: Departures =
        stored_entries(replication).iter().filter_map(departure_of).collect();
    if departures.is_empty() {
        return Err(Error::conflict(format!("no VM has left replication \"{name}\"")));
    }

    let mut txn = Txn::new();
    let state = request.state;
    let replication_key = require_same_ownership(&mut txn, state, replication)?;
    object::put_section(&mut txn, state, &replication_key, ACKNOWLEDGED, &departures, Vec::new())?;

    // The name of a deleted VM would keep the replication failed.
    let scope = request.scope::<Vm>();
    let is_deleted = |name: &Name| {
        let has_left = |vm: &ReplicatedVmHealth| vm.left_at.is_some() && vm.name == name.as_str();
        stored_entries(replication).iter().any(has_left)
            && state.get(&key::object::<Vm>(scope, name.as_str())).is_none()
    };
    let mut new = replication.clone();
    new.spec.vms.retain(|name| !is_deleted(name));
    if new != *replication {
        request.put_changed(&mut txn, replication, &new, None)?;
    }

    let text = format!("the VMs that have left replication \"{name}\" were acknowledged");
    request.record_event(&mut txn, "replication.acknowledged", &replication.reference(), text)?;
    Ok(Admitted::done(txn))
}

impl ReplicationPass<'_> {
    /// Adds to `vms` the stored entries of the VMs that are no longer members. A new VM may have the
    /// same name as one of them.
    pub(super) fn add_departures(&mut self, vms: &mut Vec<ReplicatedVmHealth>) -> Result<()> {
        if self.is_deleting() {
            return Ok(());
        }

        let members: BTreeSet<Uuid> = vms.iter().filter_map(|vm| vm.id).collect();
        let acknowledged: Departures = self.controller.section(ACKNOWLEDGED)?.unwrap_or_default();
        let is_missing = |vm: &&ReplicatedVmHealth| {
            vm.id.is_some_and(|id| !members.contains(&id))
                && departure_of(vm).is_none_or(|departure| !acknowledged.contains(&departure))
        };

        for stored in stored_entries(self.replication).iter().filter(is_missing).take(VMS_MAX) {
            vms.push(match stored.left_at {
                Some(_) => stored.clone(),
                None => self.record_departure(stored)?,
            });
        }
        vms.sort_by(|first, second| first.name.cmp(&second.name));
        Ok(())
    }

    fn record_departure(&mut self, member: &ReplicatedVmHealth) -> Result<ReplicatedVmHealth> {
        let name = self.replication.name();
        let text = format!("VM \"{}\" has left replication \"{name}\"", member.name);
        self.controller.record_event(Level::Warning, "replication.vm-left", text)?;

        // The event is recorded once, also if the commit is repeated.
        let replication_key = key::object::<Replication>(Some(self.controller.scope()), name);
        let health_key = key::section(&replication_key, "health");
        require_unchanged_record(&mut self.controller.txn, self.controller.state, &health_key);

        let reason = format!(
            "it has left the replication, as after a deletion or a change of its labels; if that was \
             intended, run `novacron replication acknowledge {name}`"
        );
        Ok(ReplicatedVmHealth {
            name: member.name.clone(),
            id: member.id,
            state: ReplicationState::Failed,
            reason: Some(reason),
            left_at: Some(self.controller.now),
            ..ReplicatedVmHealth::default()
        })
    }
}
