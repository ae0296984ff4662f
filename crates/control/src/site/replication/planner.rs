//! The planner of a replication. It brings the VMs in line with the selector and the ownership.

use std::collections::BTreeMap;

use novacron_model::backup::dr_plan::DrRun;
use novacron_model::site::replication::ReplicationOwnership;
use novacron_model::site::report::EndedReplication;
use novacron_model::{DrPlan, Level, Object, Replication, Result, Seconds, Time};
use novacron_store::{Snapshot, object};

use super::{OWNERSHIP, ReplicatedVm, check_vms_decodable, ownership, plan_of, site_of, vms_of};
use crate::controller::Controller;
use crate::plan::Plan;
use crate::site::report;

/// Nodes, volumes and tasks do not wake the planner.
const POLL_INTERVAL: Seconds = Seconds(10);
const BUSY_POLL_INTERVAL: Seconds = Seconds(1);

/// One reconciliation. Each step does nothing if an earlier one has written something.
pub(super) struct ReplicationPass<'a> {
    pub controller: Controller<'a>,
    pub replication: &'a Object<Replication>,
    pub ownership: &'a ReplicationOwnership,
    pub plan: Option<Object<DrPlan>>,
    pub vms: Vec<ReplicatedVm>,
    /// Why a step was refused, by the VM's name.
    pub errors: BTreeMap<String, String>,
}

pub(crate) fn plan(state: &Snapshot, replication_key: &str, now: Time) -> Result<Plan> {
    let Some(replication) = object::by_key::<Replication>(state, replication_key)? else {
        return Ok(Plan::default());
    };

    let mut pass = ReplicationPass {
        controller: Controller::new(state, &replication, now)?,
        replication: &replication,
        ownership: ownership(&replication)?,
        plan: plan_of(state, &replication)?,
        vms: vms_of(state, &replication),
        errors: BTreeMap::new(),
    };
    pass.update_members();
    let steps = [
        ReplicationPass::add_members,
        ReplicationPass::advance_handover,
        ReplicationPass::finish_deletion,
        ReplicationPass::keep_points,
        ReplicationPass::update_health,
    ];
    for step in steps {
        if pass.controller.txn.is_empty() {
            step(&mut pass)?;
        }
    }

    let is_holding = pass.vms.iter().any(|member| member.section.held && !member.section.orphaned);
    let is_busy = is_holding || pass.run().is_some() || pass.ownership.active_handover().is_some();
    let interval = if is_busy { BUSY_POLL_INTERVAL } else { POLL_INTERVAL };
    Ok(match pass.controller.finish(&[OWNERSHIP]) {
        Some(txn) => Plan::commit(txn),
        None => Plan::wake(now.plus(interval)),
    })
}

impl ReplicationPass<'_> {
    /// The test or failover that is in progress here.
    pub fn run(&self) -> Option<&DrRun> {
        self.plan.as_ref()?.status.run.as_ref()
    }

    pub fn is_deleting(&self) -> bool {
        self.replication.meta.deleting.is_some()
    }

    /// Removes a deleted replication and its DR plan, once all its VMs are ordinary ones.
    fn finish_deletion(&mut self) -> Result<()> {
        let has_copies = self.plan.as_ref().is_some_and(|plan| plan.status.kept_test().is_some());
        if !self.is_deleting() || !self.vms.is_empty() || self.run().is_some() || has_copies {
            return Ok(());
        }

        let state = self.controller.state;
        check_vms_decodable(state, self.replication)?;

        let scope = Some(self.controller.scope());
        let txn = &mut self.controller.txn;
        txn.frees = true;
        object::remove(txn, state, scope, self.replication);
        if let Some(plan) = &self.plan {
            object::remove(txn, state, scope, plan);
        }

        if let Some(site) = site_of(state, self.replication)? {
            let ReplicationOwnership { id, epoch, role, .. } = *self.ownership;
            report::record_ended(txn, state, &site, EndedReplication { id, epoch, role })?;
        }

        let text = format!("replication \"{}\" was deleted", self.replication.name());
        self.controller.record_event(Level::Info, "replication.deleted", text)
    }
}
