//! The planner of a scaling group: reconciles its members with the desired size and template.
//!
//! Each plan updates the members' phases ([`observe`]), chooses what to do ([`choose`]) and changes
//! at most one VM, through ordinary admission ([`act`]). The VM and the list of members are written
//! in one transaction that requires the list to be unchanged, so a plan of a deposed leader cannot
//! add a second member.

mod act;
mod choose;
mod observe;

use std::collections::BTreeMap;

use novacron_model::autoscaling::group::{LABEL, MemberPhase, ScalingFleet, ScalingMember};
use novacron_model::autoscaling::template::TemplateRef;
use novacron_model::{
    Error, Group, Level, Object, Project, Result, ScalingGroup, Seconds, Template, Time, Vm, key,
};
use novacron_store::{Precondition, Snapshot, Txn, object};
use uuid::Uuid;

use super::balancer::{self, Balancer};
use super::group::spread_name;
use super::{FLEET, TEMPLATE_INDEX, template};
use crate::admission::{ProjectRef, require_unchanged, require_unchanged_record};
use crate::events::{self, EventDraft};
use crate::index::{self, Row, row};
use crate::plan::Plan;

/// Delay before an action that admission refused is tried again.
const RETRY_DELAY: Seconds = Seconds(5);

/// The state of one reconciliation.
struct Context<'a> {
    state: &'a Snapshot,
    now: Time,
    group: &'a Object<ScalingGroup>,
    group_key: &'a str,
    project: Object<Project>,
    /// The members' VMs, by uid.
    vms: BTreeMap<Uuid, Object<Vm>>,
    balancer: Option<Balancer>,
    wanted: TemplateRef,
    /// The status to store.
    fleet: ScalingFleet,
    events: Vec<PendingEvent>,
    wake: Option<Time>,
}

/// An event about the group, which is recorded with the plan's transaction.
struct PendingEvent {
    level: Level,
    kind: &'static str,
    text: String,
}

/// Updates the phases of a scaling group's member VMs, and plans the first action that passes
/// admission: the validation and quota checks that also apply to a user's request.
pub(crate) fn plan(state: &Snapshot, group_key: &str, now: Time) -> Result<Plan> {
    let Some(group) = object::by_key::<ScalingGroup>(state, group_key)? else {
        return Ok(Plan::default());
    };

    // `context.fleet` is a working copy of the members' status, which the plan stores.
    let mut context = Context::read(state, &group, group_key, now)?;
    if let Some(reason) = context.replication_hold() {
        context.fleet.blocked = Some(reason);
        return context.into_plan(None);
    }

    context.observe();
    if group.meta.deleting.is_some() && context.fleet.members.is_empty() {
        return context.remove_group().map(Plan::commit);
    }

    // A refused action must not hold up the others. The status shows only the first reason why the
    // group is blocked. A plan changes at most one VM; the next plan chooses the remaining actions
    // again.
    let mut action = None;
    for candidate in context.choose() {
        match context.act(&candidate) {
            Ok(txn) => {
                action = Some(txn);
                break;
            }
            Err(error) => {
                context.fleet.blocked.get_or_insert(candidate.describe_failure(&error));
                context.wake_at(now.plus(RETRY_DELAY));
            }
        }
    }

    context.into_plan(action)
}

/// Whether the VM is changing sites, belongs to the other one, or has yet to start after a failover.
fn is_held_by_replication(vm: &Object<Vm>) -> bool {
    let section = vm.status.replication.as_ref();
    section.is_some_and(|section| !section.role.may_start() || section.was_running)
}

impl<'a> Context<'a> {
    /// Reads the group's members, the template version that it selects, and its load balancer.
    fn read(
        state: &'a Snapshot,
        group: &'a Object<ScalingGroup>,
        group_key: &'a str,
        now: Time,
    ) -> Result<Self> {
        let project_ref = ProjectRef::of(state, group)?;
        let scope = Some(project_ref.uid);
        let project = object::expect::<Project>(state, None, project_ref.name.as_str())?;

        // A VM that only has a former member's name is not the group's to change or delete.
        // `observe` later drops the members that have no entry in `vms`.
        let mut vms = BTreeMap::new();
        for member in &group.status.fleet.members {
            if let Some(vm) = object::get::<Vm>(state, scope, member.name.as_str())?
                && vm.meta.uid == member.uid
            {
                vms.insert(member.uid, vm);
            }
        }

        let name = group.spec.template.clone();
        let template_key = key::object::<Template>(scope, name.as_str());
        let template = object::get_spec::<Template>(state, &template_key)?;
        let template = template.ok_or_else(|| Error::not_found("template", name.as_str()))?;
        // A template's generation is the number of its latest version.
        let version = group.spec.template_version.unwrap_or(template.meta.generation);
        let wanted = TemplateRef { name, version };

        // The status carries over, except that each plan recomputes what blocks the group.
        let mut fleet = group.status.fleet.clone();
        fleet.wanted = Some(wanted.clone());
        fleet.blocked = None;

        // A missing load balancer shows in the status, and the members are still managed.
        let balancer = match balancer::find(state, project_ref.uid, &group.spec) {
            Ok(balancer) => balancer,
            Err(error) => {
                fleet.blocked = Some(error.message.clone());
                None
            }
        };

        Ok(Self {
            state,
            now,
            group,
            group_key,
            project,
            vms,
            balancer,
            wanted,
            fleet,
            events: Vec::new(),
            wake: None,
        })
    }

    fn vm(&self, member: &ScalingMember) -> Option<&Object<Vm>> {
        self.vms.get(&member.uid)
    }

    /// Why the group must change nothing: a replication has stopped a member, which may run at the
    /// other site. A replacement would run beside it, and a deletion would lose its unsent writes.
    fn replication_hold(&self) -> Option<String> {
        // A deleted group releases such members instead.
        if self.group.meta.deleting.is_some() {
            return None;
        }

        let vm = self.vms.values().find(|vm| is_held_by_replication(vm))?;
        let replication = &vm.status.replication.as_ref()?.replication;
        Some(format!("replication \"{replication}\" is moving or holding member \"{}\"", vm.name()))
    }

    fn is_protected(&self, member: &ScalingMember) -> bool {
        self.vm(member).is_some_and(|vm| vm.spec.protected)
    }

    /// The caller in the events of member VMs. No user or token can have this name.
    fn actor(&self) -> String {
        format!("scaling group {}", self.group.name())
    }

    fn add_event(&mut self, level: Level, kind: &'static str, text: String) {
        self.events.push(PendingEvent { level, kind, text });
    }

    /// Asks for another reconciliation at a time in the future.
    fn wake_at(&mut self, time: Time) {
        if time > self.now {
            self.wake = Some(self.wake.map_or(time, |earlier| earlier.min(time)));
        }
    }

    /// Whether `delay` has passed since a time. If not, the group is reconciled when it has.
    fn has_elapsed(&mut self, since: Time, delay: Seconds) -> bool {
        self.wake_at(since.plus(delay));
        since.plus(delay) <= self.now
    }

    fn set_phase(&mut self, position: usize, phase: MemberPhase) {
        let member = &mut self.fleet.members[position];
        member.phase = phase;
        member.since = self.now;
    }

    /// Joins the action, the new status and the events in one transaction, if anything has changed.
    fn into_plan(mut self, action: Option<Txn>) -> Result<Plan> {
        let before = &self.group.status.fleet;
        if action.is_none() && self.fleet == *before {
            return Ok(Plan { txn: None, wake: self.wake });
        }

        // The warning is recorded only when the group becomes blocked, not at each retry.
        if before.blocked.is_none()
            && let Some(reason) = self.fleet.blocked.clone()
        {
            self.add_event(Level::Warning, "scaling-group.blocked", reason);
        }

        let mut txn = action.unwrap_or_default();
        // A deletion must make progress even when the store is full.
        txn.frees |= self.group.meta.deleting.is_some();

        // The spec and the list of members must be unchanged. Otherwise a deposed leader and its
        // successor could each add a member for the same need.
        require_unchanged(&mut txn, Some(self.project.meta.uid), self.group);
        require_unchanged_record(&mut txn, self.state, &key::section(self.group_key, FLEET));

        let rows = self.index_rows();
        object::put_section(&mut txn, self.state, self.group_key, FLEET, &self.fleet, rows)?;
        self.record_events(&mut txn)?;

        // `self.wake` is not needed, because the control loop plans again after every commit.
        Ok(Plan::commit(txn))
    }

    /// Returns the index rows of the group's status. They wake the group when a member's VM
    /// changes, and block the deletion of the templates that it may still need, and of the images
    /// and networks of the versions from which it creates members.
    fn index_rows(&self) -> Vec<Row> {
        let project = Some(self.project.meta.uid);
        let members = &self.fleet.members;
        let mut rows = Vec::new();
        for member in members {
            rows.push(row(index::WAITS_ON, &key::object::<Vm>(project, member.name.as_str())));
        }

        // The stable version is the one that the group falls back to if the wanted one fails.
        for version in members.iter().map(|member| &member.template).chain(&self.fleet.stable) {
            let template_key = key::object::<Template>(project, version.name.as_str());
            rows.push(row(TEMPLATE_INDEX, &template_key));
        }

        // This cannot fail, because `read` has found the project in the same snapshot.
        if let Ok(project) = ProjectRef::of(self.state, self.group) {
            for version in std::iter::once(&self.wanted).chain(&self.fleet.stable) {
                // A missing or unreadable version yields no members, so it needs no rows. An error
                // would also stop the removal of members, and the group's deletion.
                let needed = template::dependency_rows(self.state, &project, version);
                rows.extend(needed.unwrap_or_default());
            }
        }

        rows.sort();
        rows.dedup();
        rows
    }

    fn record_events(&self, txn: &mut Txn) -> Result<()> {
        let actor = self.actor();
        for PendingEvent { level, kind, text } in &self.events {
            let text = format!("scaling group \"{}\": {text}", self.group.name());
            let object = Some(self.group.reference());
            let event = EventDraft { actor: &actor, level: *level, kind, object, text };
            events::note(txn, self.now, event)?;
        }
        Ok(())
    }

    /// Removes the group, and its placement group unless another VM uses that.
    fn remove_group(mut self) -> Result<Txn> {
        let state = self.state;
        let project = Some(self.project.meta.uid);
        let mut txn = Txn::new().allow_when_store_full();
        require_unchanged_record(&mut txn, state, &key::section(self.group_key, FLEET));
        object::remove(&mut txn, state, project, self.group);

        // Without the label, a placement group of this name is the user's own.
        if let Some(spread) = object::get::<Group>(state, project, &spread_name(self.group.name()))?
            && spread.meta.labels.contains_key(LABEL)
            && state.indexed(index::GROUP, &spread.meta.uid.to_string(), "").is_empty()
        {
            let (name, value) = row(index::GROUP, &spread.meta.uid);
            txn.preconditions.push(Precondition::NoIndex(name, value));
            object::remove(&mut txn, state, project, &spread);
        }

        self.add_event(Level::Info, "scaling-group.deleted", "it was deleted".to_owned());
        self.record_events(&mut txn)?;
        Ok(txn)
    }
}
