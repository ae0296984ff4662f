//! The source's part of a planned failover: it shuts the guests down in reverse order, and gives the
//! VMs up when the standby has their last changes. Until then, any failure starts them again.

use novacron_model::compute::vm::Run;
use novacron_model::request::StopRequest;
use novacron_model::site::replicated_vm::{ReplicatedVmRole, ReplicationProgress, VmReplication};
use novacron_model::site::replication::{Handover, ReplicationOwnership, ReplicationRole};
use novacron_model::{Error, Level, Object, Replication, Result};

use super::members::is_done;
use super::planner::ReplicationPass;
use super::{OWNERSHIP, ReplicatedVm, check_link, check_vms_decodable, put_vm_section, vms_of};
use crate::compute::vm;
use crate::conflict::{self, Operation};
use crate::controller::{Controller, with_task};

/// Fails unless the standby has a recovery point of every VM, and nothing else is working on them.
///
/// A VM that has failed to start here is no obstacle, because the way back is its best remedy.
pub(in crate::site) fn check_can_hand_over(
    controller: &Controller<'_>,
    replication: &Object<Replication>,
) -> Result<()> {
    let state = controller.state;
    check_vms_decodable(state, replication)?;
    let mut members = vms_of(state, replication);
    members.retain(ReplicatedVm::is_recoverable);

    let refusal = |name: &str, reason: &str| Error::conflict(format!("VM \"{name}\": {reason}"));
    let mut standby_errors = replication.status.peer.iter().flat_map(|peer| &peer.vm_errors);
    if let Some((name, error)) = standby_errors.next() {
        return Err(refusal(name, error));
    }

    // A VM that is selected but cannot be replicated would be left behind.
    for entry in replication.status.health.iter().flat_map(|health| &health.vms) {
        let is_member = members.iter().any(|member| member.vm.name() == entry.name);
        if let Some(reason) =
            entry.reason.as_ref().filter(|_| !is_member && entry.left_at.is_none())
        {
            return Err(refusal(&entry.name, reason));
        }
    }

    for ReplicatedVm { vm, .. } in &members {
        controller.check_node(vm).map_err(|error| refusal(vm.name(), &error.message))?;
        conflict::admit_vm(state, Operation::HandOver, vm)?;

        let report = vm.status.current_replication_report();
        if let Some(error) = report.and_then(|report| report.error.as_ref()) {
            return Err(refusal(vm.name(), error));
        }
        let progress = report.map(|report| report.state);
        if !matches!(progress, Some(ReplicationProgress::Current | ReplicationProgress::Behind)) {
            return Err(Error::conflict(format!("VM \"{}\" is not synchronized yet", vm.name())));
        }
    }
    Ok(())
}

impl ReplicationPass<'_> {
    pub(super) fn advance_handover(&mut self) -> Result<()> {
        let Some(handover) = self.ownership.active_handover() else { return Ok(()) };
        let name = self.replication.name();
        let site = &self.replication.spec.site;

        let mut ownership = self.ownership.clone();
        match self.finish_vms(handover) {
            Ok(false) => return Ok(()),
            Ok(true) => {
                ownership.epoch += 1;
                ownership.role = ReplicationRole::Standby;
                let text = format!("replication \"{name}\" was handed over to site \"{site}\"");
                self.controller.record_event(Level::Info, "replication.handed-over", text)?;
            }
            Err(error) => {
                let text = format!("replication \"{name}\" is not handed over: {}", error.message);
                self.controller.record_event(Level::Warning, "replication.kept", text)?;
                let failed = Handover { error: Some(error.message), ..handover.clone() };
                ownership.handover = Some(failed);
            }
        }
        self.controller.store::<ReplicationOwnership>(OWNERSHIP, Some(&ownership), Vec::new())
    }

    /// Stops the next guest. Returns whether the standby has the last changes of all VMs.
    fn finish_vms(&mut self, handover: &Handover) -> Result<bool> {
        if self.is_deleting() {
            return Err(Error::conflict("the replication is being deleted"));
        }
        check_link(self.controller.state, self.replication, self.controller.now)?;
        check_vms_decodable(self.controller.state, self.replication)?;

        let mut members = self.vms.clone();
        members.retain(ReplicatedVm::is_recoverable);
        for member in &members {
            self.check_progress(member).map_err(|error| {
                Error::conflict(format!("VM \"{}\": {}", member.vm.name(), error.message))
            })?;
        }

        let running = members.iter().filter(|member| !vm::is_stopped(&member.vm));
        let Some(order) = running.map(|member| member.vm.spec.restart_order).max() else {
            return Ok(members.iter().all(|member| is_done(&member.vm)));
        };
        let is_next = |member: &&ReplicatedVm| {
            member.vm.spec.restart_order == order
                && member.vm.spec.run != Run::Stopped
                && member.section.stop_task.is_none()
        };
        if let Some(next) = members.iter().find(is_next) {
            self.stop(next, handover.force)?;
        }
        Ok(false)
    }

    fn check_progress(&self, member: &ReplicatedVm) -> Result<()> {
        let vm = &member.vm;
        if member.section.role != ReplicatedVmRole::Finishing {
            return Err(Error::conflict("its last failover has not ended"));
        }
        self.controller.check_node(vm)?;

        let stopped = member.section.stop_task.and_then(|task| self.controller.outcome(task));
        if !vm::is_stopped(vm) {
            stopped.transpose()?;
        }

        // The node reports an error only after its retries have failed for a while.
        match vm.status.current_replication_report().and_then(|report| report.error.as_ref()) {
            Some(error) => Err(Error::unavailable(error)),
            None => Ok(()),
        }
    }

    fn stop(&mut self, member: &ReplicatedVm, force: bool) -> Result<()> {
        let vm = &member.vm;
        let body = StopRequest { force, ..StopRequest::default() };
        let task = self.controller.submit(|request| with_task(vm::stop(request, vm, &body)?))?;

        let section = VmReplication { stop_task: Some(task), ..member.section.clone() };
        let state = self.controller.state;
        put_vm_section(&mut self.controller.txn, state, self.replication, vm.name(), &section)
    }
}
