//! Carries out an action through the admission of VMs, so that members obey the same rules and
//! quotas as the VMs of the group's owner.

use std::collections::BTreeMap;

use novacron_model::autoscaling::group::{LABEL, MemberPhase, MemberSpread, ScalingMember};
use novacron_model::autoscaling::template::TemplateRef;
use novacron_model::compute::vm::{Run, VmSpec, VmState};
use novacron_model::request::{Draft, DraftMeta, StopRequest};
use novacron_model::{Error, Group, Level, Name, Object, Result, Vm, key};
use novacron_store::{Txn, object};
use uuid::Uuid;

use super::Context;
use super::choose::Action;
use crate::admission::{Admitted, DeleteOptions, Request, Resource, commit_error};
use crate::autoscaling::group::{member_prefix, spread_name};
use crate::autoscaling::template;
use crate::compute::vm;
use crate::tenancy::quota;

impl Context<'_> {
    /// Returns the transaction of an action, and updates the members. An error changes nothing.
    pub(super) fn act(&mut self, action: &Action) -> Result<Txn> {
        match action {
            Action::Create { template, reserve } => self.create(template, *reserve),
            Action::Activate(position) => self.activate(*position),
            Action::Pause(position) => {
                let txn = self.update(*position, |vm| vm.spec.run = Run::Paused)?;
                self.mark_ready(*position, MemberPhase::Warm);
                Ok(txn)
            }
            Action::Remove(position, reason) => self.remove(*position, reason, Level::Info),
            Action::Replace(position, reason) => {
                let member = self.fleet.members[*position].clone();
                let txn = self.remove(*position, reason, Level::Warning)?;
                self.count_failure(&member, reason);
                Ok(txn)
            }
            Action::Delete(position) => self.delete(*position),
            Action::Update(position) => {
                let wanted = self.wanted_vm(*position);
                self.update(*position, |vm| *vm = wanted.unwrap_or_else(|| vm.clone()))
            }
        }
    }

    /// Returns the transaction that creates a member's VM from a template version, and adds the
    /// member to `self.fleet`. With `reserve`, it joins the warm pool: the spare members that are
    /// booted and then paused until the group grows.
    fn create(&mut self, version: &TemplateRef, reserve: bool) -> Result<Txn> {
        let project = self.project.meta.uid;
        let definition = template::definition(self.state, project, version)?;
        let (name, sequence) = self.next_member_name()?;

        let mut labels = definition.labels;
        labels.insert(LABEL.to_owned(), self.group.name().to_owned());
        // Only a member in service gets the labels by which the load balancer selects it.
        self.apply_selector(&mut labels, !reserve);
        let meta = DraftMeta { name: name.to_string(), labels, ..DraftMeta::default() };
        let draft = Draft { meta, spec: self.member_spec(definition.vm.clone())? };
        // The template's spec is passed too, so that admission accepts its encrypted secrets.
        let txn =
            self.admit(|request| vm::create_with_secrets(request, draft, Some(&definition.vm)))?;

        // Admission chooses the VM's UID, so it is read from the result.
        let after = self.state.after(&txn).map_err(|error| commit_error(&error))?;
        let uid = object::expect::<Vm>(&after, Some(project), name.as_str())?.meta.uid;

        // The status changes only after the last step that can fail, because the caller goes on to
        // another action after an error.
        let role = if reserve { " for the warm pool" } else { "" };
        let text = format!("member \"{name}\" is created from {version}{role}");
        self.add_event(Level::Info, "scaling-group.member_added", text);

        self.fleet.sequence = sequence;
        self.fleet.members.push(ScalingMember {
            name,
            uid,
            template: version.clone(),
            phase: MemberPhase::Pending,
            since: self.now,
            reserve,
            ready: None,
        });
        Ok(txn)
    }

    /// The next member name that no VM has, and the number in it.
    fn next_member_name(&self) -> Result<(Name, u64)> {
        let project = Some(self.project.meta.uid);
        let name_of = |number: u64| format!("{}{number}", member_prefix(&self.group.meta));

        let mut sequence = self.fleet.sequence + 1;
        while self.state.get(&key::object::<Vm>(project, &name_of(sequence))).is_some() {
            sequence += 1;
        }
        Ok((Name::new(name_of(sequence))?, sequence))
    }

    /// Adds the group's placement rule, and the hot-plug limits that vertical scaling needs.
    fn member_spec(&self, mut spec: VmSpec) -> Result<VmSpec> {
        let spread = Name::new(spread_name(self.group.name()))?;
        let spread_key = key::object::<Group>(Some(self.project.meta.uid), spread.as_str());
        if self.group.spec.spread != MemberSpread::None
            && self.state.get(&spread_key).is_some()
            && !spec.groups.contains(&spread)
        {
            spec.groups.push(spread);
        }

        if let Some(bounds) = &self.group.spec.policy.vertical {
            let max_cpus = bounds.max_cpus.map(|bound| bound.max(spec.cpus));
            let max_memory = bounds.max_memory.map(|bound| bound.max(spec.memory));
            spec.max_cpus = spec.max_cpus.max(max_cpus);
            spec.max_memory = spec.max_memory.max(max_memory);
        }
        Ok(spec)
    }

    /// Puts a member of the warm pool into service.
    fn activate(&mut self, position: usize) -> Result<Txn> {
        let txn = self.update(position, |vm| {
            vm.spec.run = Run::Running;
            let in_service = true;
            self.apply_selector(&mut vm.meta.labels, in_service);
        })?;

        let member = &mut self.fleet.members[position];
        member.reserve = false;
        let was_paused = member.phase == MemberPhase::Warm;
        let text = format!("member \"{}\" is taken from the warm pool", member.name);
        self.add_event(Level::Info, "scaling-group.member_added", text);

        if was_paused {
            self.set_phase(position, MemberPhase::Starting);
        }
        Ok(txn)
    }

    /// Begins to remove a member. One that may have connections is stopped, for which its node
    /// first waits until the load balancers have drained it. Any other is deleted at once.
    fn remove(&mut self, position: usize, reason: &str, level: Level) -> Result<Txn> {
        let member = self.fleet.members[position].clone();
        let vm = self.existing_vm(position)?;

        // A guest that is still booting would ignore the request to shut down.
        let has_served = !member.reserve && member.ready.is_some();
        let needs_drain =
            has_served && vm.status.state == VmState::Running && !self.is_on_lost_node(vm);
        let txn = if needs_drain {
            let body = StopRequest { timeout: None, force: true };
            let txn = self.admit(|request| vm::stop(request, vm, &body))?;
            self.set_phase(position, MemberPhase::Draining);
            txn
        } else {
            self.delete(position)?
        };

        let text = format!("member \"{}\" is removed: {reason}", member.name);
        self.add_event(level, "scaling-group.member_removed", text);
        Ok(txn)
    }

    fn delete(&mut self, position: usize) -> Result<Txn> {
        let vm = self.existing_vm(position)?;
        let options = DeleteOptions { force: true, unprotect: false };
        let txn = self.admit(|request| Vm::delete(request, vm, options))?;
        self.set_phase(position, MemberPhase::Deleting);
        Ok(txn)
    }

    fn update(&self, position: usize, change: impl FnOnce(&mut Object<Vm>)) -> Result<Txn> {
        let old = self.existing_vm(position)?;
        let mut new = old.clone();
        change(&mut new);
        self.admit(|request| Vm::update(request, old, new))
    }

    fn existing_vm(&self, position: usize) -> Result<&Object<Vm>> {
        let member = &self.fleet.members[position];
        self.vm(member).ok_or_else(|| Error::not_found("vm", member.name.as_str()))
    }

    /// The labels by which the load balancer should select members. They stay as they are while
    /// the load balancer cannot be found.
    pub(super) fn selector(&self) -> BTreeMap<String, String> {
        match &self.balancer {
            Some(balancer) => balancer.selector.clone(),
            None if self.group.spec.load_balancer.is_some() => self.fleet.selector.clone(),
            None => BTreeMap::new(),
        }
    }

    /// Removes the labels of the load balancer's previous and current selectors, and gives the
    /// current ones to a member that is in service.
    fn apply_selector(&self, labels: &mut BTreeMap<String, String>, in_service: bool) {
        let selector = self.selector();
        labels.retain(|name, value| {
            self.fleet.selector.get(name) != Some(&*value) && selector.get(name) != Some(&*value)
        });

        // If the load balancer selects by the group's label, a warm member must not have it.
        if !selector.contains_key(LABEL) {
            labels.insert(LABEL.to_owned(), self.group.name().to_owned());
        }
        if in_service {
            labels.extend(selector);
        }
    }

    /// Returns a member's VM with the labels and size that it should have, or `None` if it has them
    /// already or is being removed. A migrating VM also yields `None`, because its spec must not
    /// change until the migration ends.
    ///
    /// A member whose template version is unreadable, or that has no hot-plug limits, keeps its
    /// size but still gets its labels.
    pub(super) fn wanted_vm(&self, position: usize) -> Option<Object<Vm>> {
        let member = &self.fleet.members[position];
        let is_leaving = matches!(member.phase, MemberPhase::Draining | MemberPhase::Deleting);
        let old = self.vm(member)?;
        if is_leaving || old.status.migration.is_some() {
            return None;
        }

        // The load balancer selects members by label, and must not select those of the warm pool.
        let mut labels = old.meta.labels.clone();
        self.apply_selector(&mut labels, !member.reserve);

        // With vertical scaling, the autoscaler decides one size for all serving members.
        let project = self.project.meta.uid;
        let mut cpus = old.spec.cpus;
        let mut memory = old.spec.memory;
        if let Some(decided) = &self.group.status.autoscaler
            && (decided.cpus.is_some() || decided.memory.is_some())
            && member.phase == MemberPhase::Serving
            && self.group.spec.policy.vertical.is_some()
            && let Some(max_cpus) = old.spec.max_cpus
            && let Some(max_memory) = old.spec.max_memory
            && let Ok(base) = template::definition(self.state, project, &member.template)
        {
            // The template's size is the lower bound. The hot-plug limits are the upper bound,
            // because a member would need a restart to exceed them.
            if let Some(wanted) = decided.cpus {
                cpus = wanted.max(base.vm.cpus).min(max_cpus);
            }
            if let Some(wanted) = decided.memory {
                memory = wanted.max(base.vm.memory).min(max_memory);
            }
        }

        if labels == old.meta.labels && cpus == old.spec.cpus && memory == old.spec.memory {
            return None;
        }

        let mut new = old.clone();
        new.meta.labels = labels;
        new.spec.cpus = cpus;
        new.spec.memory = memory;
        Some(new)
    }

    /// Runs an admission for the group's owner, and checks the result against the quotas.
    fn admit(&self, admit: impl FnOnce(&mut Request<'_>) -> Result<Admitted>) -> Result<Txn> {
        let actor = self.actor();
        let mut count = 0;
        let mut fresh_uid = || {
            count += 1;
            self.derive_uid(count)
        };
        let mut request =
            Request::for_controller(&actor, self.state, self.now, &self.project, &mut fresh_uid);
        request.owner = &self.group.meta.owner;
        let txn = admit(&mut request)?.txn;

        // Charging a copy only checks the quotas. The whole plan is charged later.
        quota::charge(self.state, &mut txn.clone(), self.now)?;
        Ok(txn)
    }

    /// Derives a uid that is unique to this plan, because planners may not use randomness.
    fn derive_uid(&self, count: u64) -> Uuid {
        let (high, low) = self.group.meta.uid.as_u64_pair();
        let first = splitmix64(splitmix64(splitmix64(high ^ low) ^ self.state.revision()) ^ count);

        let mut tail = [0; 10];
        tail[..2].copy_from_slice(&splitmix64(first).to_be_bytes()[..2]);
        tail[2..].copy_from_slice(&first.to_be_bytes());

        let millis = u64::try_from(self.now.0).unwrap_or(0);
        uuid::Builder::from_unix_timestamp_millis(millis, &tail).into_uuid()
    }
}

/// The output function of the `SplitMix64` generator.
fn splitmix64(value: u64) -> u64 {
    let value = value.wrapping_add(0x9e37_79b9_7f4a_7c15);
    let value = (value ^ (value >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    let value = (value ^ (value >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    value ^ (value >> 31)
}
