//! Adds VMs to a replication, moves each from role to role, and releases it.
//!
//! The replication's *ownership* says which site runs the VMs, and changes in one commit. Each VM's
//! role then follows it, one commit at a time. Only `Source` and `Ending` let a guest start.
//!
//! ```text
//!  ordinary ──▶ Source ◀──▶ Finishing ──▶ Standby ──▶ Promoting ──▶ Source
//!                │ │ ▲          │            ▲            │
//!                │ ▼ │          │            │            │
//!                │ Diverged ◀───┘            │            │
//!                │ │ └───────────────────────┘            │
//!                ▼ ▼                                      │
//!  ordinary ◀── Ending ◀──────────────────────────────────┘
//! ```
//!
//! | From | To | When |
//! |---|---|---|
//! | `Source` | `Finishing` | The other site has asked for a handover |
//! | `Source`, `Finishing` | `Diverged` | It has taken over without one |
//! | `Source` | `Ending` | The VM is no longer selected, or the replication is deleted |
//! | `Finishing` | `Source` | The handover was given up |
//! | `Finishing` | `Standby` | It has completed |
//! | `Standby` | `Promoting` | This site has taken over, or the replication is deleted |
//! | `Promoting` | `Source` | The journal is applied, and the VM has a recovery point |
//! | `Promoting` | `Ending` | It has none or is an orphan, or the replication is deleted |
//! | `Diverged` | `Standby` | A person has discarded the unsent writes |
//! | `Diverged` | `Source` | A person has failed back to them instead |
//! | `Diverged` | `Ending` | The replication is deleted, or an orphan's writes were to be discarded |
//!
//! An *orphan* is a copy whose VM the source no longer lists.
//!
//! Three rules hold whenever the leader dies:
//!
//! * A guest runs at one site. Its role forbids a start before its power is cut, and a standby
//!   becomes a source only after the ownership has come here.
//! * Data is overwritten only in the role `Standby`. A VM enters it after its last changes have
//!   reached the other site, or after a person has discarded them.
//! * No guest boots from an incomplete copy. A standby leaves its role through `Promoting`, which
//!   applies its journal and detaches the disks that are not in its recovery point, or in the
//!   earlier one that the failover asks for.
//!
//! A change of role raises the section's `generation`. The node reports the generation that it has
//! acted on, so a report about an earlier role is never taken for the end of this one's work.

use std::collections::BTreeSet;

use novacron_model::autoscaling::group;
use novacron_model::backup::boot_test;
use novacron_model::backup::dr_plan::{DrMode, DrVmState};
use novacron_model::compute::vm::{Disk, Run};
use novacron_model::site::replicated_vm::{
    self, JOURNAL_DISK, ReplicatedVmRole as VmRole, ReplicationProgress, VmReplication,
};
use novacron_model::site::replication::{ReplicationRole, VMS_MAX};
use novacron_model::{
    Bytes, Error, Name, Object, Replication, Result, Snapshot as VmSnapshot, Vm, key,
};
use novacron_store::{Key, ReadExt, Snapshot, Txn, object};

use super::planner::ReplicationPass;
use super::{ReplicatedVm, new_section, ownership, put_vm_section};
use crate::admission::{require_unchanged_record, rewrite};
use crate::compute::vm;
use crate::conflict::{self, Activity, Operation, Subject};
use crate::index;
use crate::site::{definition, former_standbys, standby};

/// Whether no VM is left that could start although this site is not the source.
pub(in crate::site) fn is_settled(state: &Snapshot, replication: &Object<Replication>) -> bool {
    if ownership(replication).is_ok_and(|ownership| ownership.role == ReplicationRole::Source) {
        return true;
    }

    // Only the sections are read, so that a standby need not be decodable.
    let from_first_key = "";
    let uid = replication.meta.uid.to_string();
    state.indexed(index::REPLICATION, &uid, from_first_key).iter().all(|vm_key| {
        object::section::<VmReplication>(state, vm_key.object_key(), replicated_vm::SECTION)
            .is_ok_and(|section| section.is_none_or(|section| section.role != VmRole::Source))
    })
}

impl ReplicationPass<'_> {
    /// Takes the next step for the first VM that has one. A step that is refused is recorded, and
    /// does not hold up the other VMs.
    pub(super) fn update_members(&mut self) {
        for member in self.vms.clone() {
            if member.vm.meta.deleting.is_some() {
                continue;
            }
            if let Err(error) = self.update_member(&member) {
                self.controller.txn = Txn::new();
                self.errors.insert(member.vm.name().to_owned(), error.message);
            }
            if !self.controller.txn.is_empty() {
                break;
            }
        }
    }

    fn update_member(&mut self, member: &ReplicatedVm) -> Result<()> {
        let ReplicatedVm { vm, section } = member;

        // The guest runs at the other site, so every further write here would be lost. There is no
        // clean shutdown, because it would only add writes, and answer clients meanwhile. This comes
        // first, so that the VM cannot move on to `Ending`, which would let it keep running.
        let is_elsewhere = matches!(section.role, VmRole::Standby | VmRole::Diverged);
        if is_elsewhere && vm.spec.run != Run::Stopped {
            return self.controller.submit(|request| Ok((vm::power_off(request, vm)?, ())));
        }

        let mut new = VmReplication {
            epoch: self.ownership.epoch,
            rpo: self.replication.spec.rpo,
            bandwidth: self.bandwidth_per_node(),
            ..section.clone()
        };
        match section.role {
            VmRole::Source => self.update_source(vm, &mut new),
            VmRole::Finishing => self.update_finishing(vm, &mut new)?,
            VmRole::Standby => self.update_standby(vm, &mut new)?,
            VmRole::Promoting => self.update_promoting(vm, &mut new)?,
            VmRole::Diverged => self.update_diverged(vm, &mut new)?,
            // A node that is down is not awaited: a bitmap that it leaves costs only memory.
            VmRole::Ending if is_done(vm) || !self.has_live_node(vm) => return self.release(vm),
            VmRole::Ending => {}
        }

        if new.role != section.role || new.held != section.held {
            new.generation += 1;
        }
        if new != *section {
            let state = self.controller.state;
            put_vm_section(&mut self.controller.txn, state, self.replication, vm.name(), &new)?;
            return Ok(());
        }

        // These submit requests, so they run only in a pass that leaves the section as it is.
        if section.role == VmRole::Standby {
            standby::update_journal(&mut self.controller, vm)?;
        }
        self.start_if_left_stopped(member)
    }

    /// A takeover is checked first. A VM that was deselected or deleted in the meantime must still
    /// stop, because the other site runs it. A failover starts its VMs whatever the selector says,
    /// because the other site has chosen that.
    fn update_source(&self, vm: &Object<Vm>, new: &mut VmReplication) {
        if self.ownership.role != ReplicationRole::Source {
            new.role = VmRole::Diverged;
            new.was_running |= vm.spec.run != Run::Stopped;
        } else if self.is_deleting() || (!self.selects(vm) && self.run().is_none()) {
            new.role = VmRole::Ending;
        } else if self.ownership.active_handover().is_some() {
            // One that is still waiting for its start after the last failover starts at the other site.
            new.role = VmRole::Finishing;
            new.was_running |= vm.spec.run != Run::Stopped;
        } else {
            new.excluded_disks.clone_from(&self.replication.spec.exclude_disks);
        }
    }

    /// The handover stops the guest and waits for its last changes. This acts on its outcome.
    fn update_finishing(&mut self, vm: &Object<Vm>, new: &mut VmReplication) -> Result<()> {
        if self.ownership.active_handover().is_some() {
            return Ok(());
        }

        new.stop_task = None;
        match self.ownership.role {
            ReplicationRole::Source => new.role = VmRole::Source,
            // The source commits the handover only after all VMs have sent their last changes.
            ReplicationRole::Standby if is_done(vm) => {
                new.role = VmRole::Standby;
                new.failover_point = reported_point(vm);
                definition::record_demotion(&mut self.controller, self.replication, vm)?;
            }
            // The other site may lack the last changes, so they must not be overwritten.
            ReplicationRole::Standby | ReplicationRole::Diverged => new.role = VmRole::Diverged,
        }
        Ok(())
    }

    /// A deletion also promotes, because the disks are between two points until the journal is
    /// applied. Otherwise this decides whether the disks are held for a copy or a snapshot.
    fn update_standby(&self, vm: &Object<Vm>, new: &mut VmReplication) -> Result<()> {
        if self.ownership.role == ReplicationRole::Source || self.is_deleting() {
            new.role = VmRole::Promoting;
            new.held = false;
            return Ok(());
        }

        let test = self.run().filter(|run| run.mode == DrMode::Test && run.finished.is_none());
        let awaits_copy = test.iter().flat_map(|run| &run.vms).any(|entry| {
            entry.name.as_str() == vm.name()
                && entry.state == DrVmState::Waiting
                && entry.uid.is_none()
                && entry.snapshot.is_none()
        });
        let subject = Subject::vm(self.controller.state, vm)?;
        // An orphan gets no more changes, so it stays held and can be cloned at any time.
        new.held = awaits_copy
            || new.orphaned
            || subject.has_any(&[Activity::SnapshotCreation])
            || (new.held && subject.has_direct_copy());
        Ok(())
    }

    /// Once the node has applied the journal, removes it and the disks that are not in the point.
    fn update_promoting(&mut self, vm: &Object<Vm>, new: &mut VmReplication) -> Result<()> {
        let earlier_disks = self.disks_for_rollback(vm)?;
        if vm.spec.journal_disk().is_some() {
            // A restored state may list a journal that was applied and deleted long ago.
            let is_lost = self.is_deleting() && standby::is_journal_lost(&self.controller, vm)?;
            if !is_done(vm) && vm::node(vm).is_some() && !is_lost {
                return Ok(());
            }

            let point = reported_point(vm).filter(|_| is_done(vm));
            let kept_disks = [earlier_disks.as_slice(), &new.excluded_disks].concat();
            let is_dropped = |disk: &str| match &point {
                _ if kept_disks.iter().any(|name| name.as_str() == disk) => false,
                Some(point) => !point.disks.contains_key(disk),
                // No guest must boot from an incomplete copy.
                None => disk == JOURNAL_DISK || is_done(vm),
            };
            self.controller.submit(|request| Ok((vm::drop_disks(request, vm, is_dropped)?, ())))?;
            new.failover_point = point;
        }

        // The source may not have heard of the deletion when someone starts this copy. An orphan has
        // no original that it could run beside.
        if self.is_deleting() && !new.orphaned {
            former_standbys::mark(&mut self.controller, vm)?;
        }

        // Such a VM must not become a source: it would be sent to the other site, over the original.
        let has_point = new.failover_point.is_some() || !earlier_disks.is_empty();
        if !has_point || new.orphaned || self.is_deleting() {
            new.role = VmRole::Ending;
            new.orphaned = true;
        } else {
            new.role = VmRole::Source;
            definition::record_promotion(&mut self.controller, vm)?;
        }
        Ok(())
    }

    /// The disks of the earlier point to which the failover will roll the VM back, if any.
    fn disks_for_rollback(&self, vm: &Object<Vm>) -> Result<Vec<Name>> {
        let failover = self.run().filter(|run| run.mode == DrMode::Failover);
        let mut entries = failover.into_iter().flat_map(|run| &run.vms);
        let entry = entries.find(|entry| entry.name.as_str() == vm.name());
        let Some(point) = entry.and_then(|entry| entry.snapshot.as_ref()) else {
            return Ok(Vec::new());
        };

        let name = format!("{}.{point}", vm.name());
        let scope = Some(self.controller.scope());
        let point = object::get::<VmSnapshot>(self.controller.state, scope, &name)?;
        let volumes = point.and_then(|point| point.status.data).map_or_default(|data| data.volumes);
        let is_in_point =
            |disk: &&Disk| disk.volume.as_ref().is_some_and(|name| volumes.contains(name));
        Ok(vm.spec.disks.iter().filter(is_in_point).map(|disk| disk.name.clone()).collect())
    }

    /// A diverged VM keeps its disks until a person chooses between the two sites' data.
    fn update_diverged(&mut self, vm: &Object<Vm>, new: &mut VmReplication) -> Result<()> {
        match self.ownership.role {
            ReplicationRole::Source => {
                // The disks match no point of the other site, so the next cycle compares them.
                new.role = VmRole::Source;
                new.orphaned = false;
                new.failover_point = None;
            }
            _ if self.is_deleting() => new.role = VmRole::Ending,
            ReplicationRole::Diverged => {}
            // The other site does not have this VM, so nothing replaces its data.
            ReplicationRole::Standby if new.orphaned => new.role = VmRole::Ending,
            ReplicationRole::Standby => {
                // A clone or a backup may still be saving the unsent writes. Saved memory would not
                // match the disks afterwards.
                let state = self.controller.state;
                let txn = &mut self.controller.txn;
                txn.merge(conflict::admit_vm(state, Operation::UpdateStandby, vm)?);
                vm::suspend::discard_outdated(state, txn, vm, self.controller.now)?;

                new.role = VmRole::Standby;
                new.failover_point = None;
                definition::record_demotion(&mut self.controller, self.replication, vm)?;
            }
        }
        Ok(())
    }

    /// Starts a guest that ran before a failover, if no run of the DR plan is left to do that: the
    /// failover was given up, or was cancelled too late.
    fn start_if_left_stopped(&mut self, member: &ReplicatedVm) -> Result<()> {
        let ReplicatedVm { vm, section } = member;
        if section.role != VmRole::Source || !section.was_running {
            return Ok(());
        }

        if vm.spec.run == Run::Stopped {
            if self.run().is_some() {
                return Ok(());
            }
            self.controller.submit(|request| Ok((vm::start(request, vm)?.txn, ())))?;
        }

        let started = VmReplication { was_running: false, ..section.clone() };
        let state = self.controller.state;
        put_vm_section(&mut self.controller.txn, state, self.replication, vm.name(), &started)
    }

    /// Makes the VM an ordinary one.
    fn release(&mut self, vm: &Object<Vm>) -> Result<()> {
        let state = self.controller.state;
        let scope = Some(self.controller.scope());
        let txn = &mut self.controller.txn;
        let vm_key = key::object::<Vm>(scope, vm.name());
        require_unchanged_record(txn, state, &key::section(&vm_key, replicated_vm::SECTION));
        for section in [replicated_vm::SECTION, replicated_vm::REPORT, definition::SECTION] {
            txn.deletes.push(Key::from(key::section(&vm_key, section)));
        }

        // A scaling group would delete a stopped member, and with it the writes that it never sent.
        let mut new = vm.clone();
        let is_diverged = self.ownership.role == ReplicationRole::Diverged;
        new.spec.protected |= is_diverged && vm.meta.labels.contains_key(group::LABEL);

        // An outdated or incomplete copy must not be selected, and sent to the other site.
        let is_orphaned = vm.status.replication.as_ref().is_some_and(|section| section.orphaned);
        if is_orphaned && self.replication.meta.deleting.is_none() {
            new.meta.labels.retain(|label, _| !self.replication.spec.selector.contains_key(label));

            let mut replication = self.replication.clone();
            replication.spec.vms.retain(|name| name.as_str() != vm.name());
            if replication != *self.replication {
                rewrite(txn, state, scope, self.replication, &replication, None)?;
            }
        }

        if new != *vm {
            rewrite(txn, state, scope, vm, &new, None)?;
        }
        Ok(())
    }

    /// Adds the VMs that the replication selects.
    pub(super) fn add_members(&mut self) -> Result<()> {
        let is_source = self.ownership.role == ReplicationRole::Source;
        // A VM that joined during a handover would have no recovery point when it ends.
        if !is_source || self.is_deleting() || self.ownership.active_handover().is_some() {
            return Ok(());
        }

        // A mistyped name must not look like a protected VM.
        for name in &self.replication.spec.vms {
            let vm_key = key::object::<Vm>(Some(self.controller.scope()), name.as_str());
            if self.controller.state.get(&vm_key).is_none() {
                self.errors.insert(name.to_string(), "no VM has this name".to_owned());
            }
        }

        let mut ids: BTreeSet<_> = self.vms.iter().map(|member| member.section.vm_id).collect();
        for vm in self.candidates() {
            let id = vm.spec.smbios_uuid.unwrap_or(vm.meta.uid);
            if let Err(error) = check_can_join(&vm, ids.contains(&id), ids.len()) {
                self.errors.insert(vm.name().to_owned(), error.message);
                continue;
            }

            ids.insert(id);
            let state = self.controller.state;
            let mut section = new_section(self.replication, id, VmRole::Source)?;
            // The report of an earlier replication may have been written after its end.
            let earlier = vm.status.replication_report.as_ref();
            section.generation += earlier.map_or(0, |report| report.generation);
            put_vm_section(&mut self.controller.txn, state, self.replication, vm.name(), &section)?;
        }
        Ok(())
    }

    /// The selected VMs that are not members.
    fn candidates(&self) -> Vec<Object<Vm>> {
        let state = self.controller.state;
        let spec = &self.replication.spec;
        let prefix = key::prefix::<Vm>(Some(self.controller.scope()));
        let mut found: BTreeSet<Key> =
            spec.vms.iter().map(|name| Key::from(format!("{prefix}{name}"))).collect();
        if let Some((label, value)) = spec.selector.first_key_value() {
            found.extend(state.indexed(&key::label_index(label), value, ""));
        }

        let members: BTreeSet<&str> = self.vms.iter().map(|member| member.vm.name()).collect();
        found.retain(|found| {
            found.as_str().strip_prefix(&prefix).is_some_and(|name| !members.contains(name))
        });

        let read = |found: &Key| object::by_key::<Vm>(state, found.as_str()).skip_undecodable();
        let is_wanted = |vm: &Object<Vm>| {
            self.selects(vm)
                && vm.meta.deleting.is_none()
                && vm.status.import.is_none()
                && !vm.status.is_site_copy()
        };
        found.iter().filter_map(read).filter(is_wanted).collect()
    }

    fn selects(&self, vm: &Object<Vm>) -> bool {
        self.replication.spec.selects(&vm.meta) && !vm.meta.labels.contains_key(boot_test::LABEL)
    }

    fn bandwidth_per_node(&self) -> Option<Bytes> {
        let total = self.replication.spec.bandwidth?;
        let nodes: BTreeSet<_> =
            self.vms.iter().filter_map(|member| vm::node(&member.vm)).collect();
        Some(Bytes(total.0 / nodes.len().max(1) as u64))
    }

    fn has_live_node(&self, vm: &Object<Vm>) -> bool {
        vm::node(vm).is_some() && self.controller.check_node(vm).is_ok()
    }
}

fn check_can_join(vm: &Object<Vm>, is_id_taken: bool, member_count: usize) -> Result<()> {
    let message = if let Some(other) = &vm.status.replication {
        format!("it belongs to replication \"{}\"", other.replication)
    } else if !vm.spec.driver.is_qemu() {
        format!("driver {} does not support replication", vm.spec.driver)
    } else if vm.spec.journal_disk().is_some() {
        format!("the disk name \"{JOURNAL_DISK}\" is reserved")
    } else if is_id_taken {
        "another VM of the replication has the same SMBIOS UUID".to_owned()
    } else if member_count >= VMS_MAX {
        format!("a replication has at most {VMS_MAX} VMs")
    } else {
        return Ok(());
    };
    Err(Error::conflict(message))
}

/// Whether the VM's node has done the work of its role.
pub(super) fn is_done(vm: &Object<Vm>) -> bool {
    let report = vm.status.current_replication_report();
    report.is_some_and(|report| report.state == ReplicationProgress::Done)
}

fn reported_point(vm: &Object<Vm>) -> Option<replicated_vm::ReplicationPoint> {
    vm.status.current_replication_report()?.point.clone()
}
