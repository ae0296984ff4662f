//! Derives the state of a replication from those of its VMs and its site.

use std::collections::BTreeMap;

use novacron_model::Result;
use novacron_model::backup::dr_plan::DrMode;
use novacron_model::site::replicated_vm::{
    ReplicatedVmRole, ReplicationProgress, VmReplicationReport,
};
use novacron_model::site::replication::{
    ReplicatedVmHealth, ReplicationHealth, ReplicationRole, ReplicationState as State,
};
use novacron_model::site::report::StandbyChecks;
use novacron_store::version::SITE_READINESS;

use super::planner::ReplicationPass;
use super::{ReplicatedVm, site_of};
use crate::cluster::member::version;
use crate::site::readiness::CHECKS;

impl ReplicationPass<'_> {
    pub(super) fn update_health(&mut self) -> Result<()> {
        let mut vms: BTreeMap<String, ReplicatedVmHealth> = BTreeMap::new();
        let mut checks: StandbyChecks = self.controller.section(CHECKS)?.unwrap_or_default();
        for member in self.vms.iter().filter(|member| member.is_recoverable()) {
            let standby = checks.remove(&member.section.vm_id);
            let health = ReplicatedVmHealth { standby, ..self.vm_health(member) };
            vms.insert(health.name.clone(), health);
        }

        let peer_errors = self.replication.status.peer.iter().flat_map(|peer| &peer.vm_errors);
        for (name, error) in peer_errors.chain(&self.errors) {
            let vm = vms.entry(name.clone()).or_default();
            vm.name.clone_from(name);
            vm.state = State::Failed;
            vm.reason = Some(error.clone());
        }

        let mut vms: Vec<ReplicatedVmHealth> = vms.into_values().collect();
        self.add_departures(&mut vms)?;
        let (state, reason) = self.overall_state(&vms)?;
        let health = ReplicationHealth { state, reason, vms };
        self.controller.store("health", Some(&health), Vec::new())
    }

    fn overall_state(&self, vms: &[ReplicatedVmHealth]) -> Result<(State, Option<String>)> {
        let site = &self.replication.spec.site;
        let peer = self.replication.status.peer.as_ref();
        let is_failing_over = self.ownership.active_handover().is_some()
            || self.ownership.has_handed_over()
            || self.run().is_some_and(|run| run.mode == DrMode::Failover);

        let (state, reason) = if self.ownership.role == ReplicationRole::Diverged {
            (State::Diverged, format!("site \"{site}\" has taken over; unsent writes are kept"))
        } else if site_of(self.controller.state, self.replication)?.is_none() {
            (State::Failed, format!("site \"{site}\" was deleted"))
        } else if is_failing_over {
            return Ok((State::FailingOver, None));
        } else if let Some(error) = peer.and_then(|peer| peer.error.as_ref()) {
            (State::Failed, format!("site \"{site}\" refuses it: {error}"))
        } else if peer.is_some_and(|peer| peer.role == Some(ReplicationRole::Diverged)) {
            (State::Behind, format!("site \"{site}\" has not discarded its unsent writes"))
        } else if peer.is_some_and(|peer| peer.role == Some(ReplicationRole::Standby))
            && self.ownership.role == ReplicationRole::Standby
        {
            let cause = "the state of one was restored from before a failover";
            (State::Failed, format!("neither site runs the VMs, because {cause}"))
        } else if let Some(worst) = vms.iter().rev().max_by_key(|vm| vm.state) {
            let reason = worst.reason.as_ref();
            return Ok((worst.state, reason.map(|why| format!("VM \"{}\": {why}", worst.name))));
        } else {
            (State::Pending, "it has no VMs".to_owned())
        };
        Ok((state, Some(reason)))
    }

    fn vm_health(&self, member: &ReplicatedVm) -> ReplicatedVmHealth {
        let vm = &member.vm;
        let report = vm.status.replication_report.as_ref();
        let error = report.and_then(|report| report.error.clone());

        let progress = report.map(|report| report.state);
        let (state, reason) = match (member.section.role, progress, self.controller.check_node(vm))
        {
            (ReplicatedVmRole::Diverged, ..) => (State::Diverged, None),
            (.., Err(error)) => (State::Behind, Some(error.message)),
            (ReplicatedVmRole::Finishing | ReplicatedVmRole::Promoting, ..) if error.is_none() => {
                (State::FailingOver, None)
            }
            (_, Some(ReplicationProgress::Behind), _) => (State::Behind, error),
            _ if error.is_some() => (State::Failed, error),
            (_, Some(ReplicationProgress::Syncing), _) => (State::Syncing, None),
            (_, Some(ReplicationProgress::Current), _) => (State::Current, None),
            (_, Some(ReplicationProgress::Done), _) => (State::Pending, None),
            (_, None, _) => (
                State::Pending,
                vm.status.placement.as_ref().and_then(|placement| placement.reason.clone()),
            ),
        };

        let point = report.and_then(VmReplicationReport::exact_point);
        let captured_at = point.map(|point| point.captured_at);
        let has_ids = version::is_active(self.controller.state, SITE_READINESS);
        ReplicatedVmHealth {
            name: vm.name().to_owned(),
            id: has_ids.then_some(member.section.vm_id),
            state,
            reason,
            captured_at,
            ..ReplicatedVmHealth::default()
        }
    }
}
