//! Derives the phase of each member from its VM and its load balancer, and counts failures.

use novacron_model::autoscaling::group::{MemberCheck, MemberFailure, MemberPhase, ScalingMember};
use novacron_model::compute::vm::{Run, VmState};
use novacron_model::{Level, Node, Object, Seconds, Vm};
use novacron_store::{ReadExt, object};

use super::{Context, is_held_by_replication};
use crate::autoscaling::balancer::TargetHealth;
use crate::compute::vm;

/// How long a guest without an agent is given to boot.
const BOOT_WITHOUT_AGENT: Seconds = Seconds(60);
/// A member that was healthy for this long does not count against its template when it fails.
const PROVEN: Seconds = Seconds(600);
/// The delay after the first failure. It doubles with each further one.
const BACKOFF_MIN: u64 = 5;
const BACKOFF_MAX: u64 = 1800;
/// The delay after a failure of the stable version while a rollout is halted.
const BACKOFF_WHILE_HALTED: Seconds = Seconds(60);

/// The result of a member's health check.
pub(super) enum Health {
    Passing,
    /// No result yet.
    Unknown,
    Failing(String),
    /// The guest does not run, so there is nothing to drain.
    Down(String),
}

impl Context<'_> {
    /// Brings the list of members, their phases and the state of the rollout up to date.
    pub(super) fn observe(&mut self) {
        // The members that a deleted group must not delete become ordinary VMs.
        let must_stay = |vm: &Object<Vm>| vm.spec.protected || is_held_by_replication(vm);
        let is_deleting = self.group.meta.deleting.is_some();
        let members = std::mem::take(&mut self.fleet.members);
        let is_kept = |member: &ScalingMember| {
            self.vm(member).is_some_and(|vm| !(is_deleting && must_stay(vm)))
        };
        let members: Vec<_> = members.into_iter().filter(is_kept).collect();
        self.fleet.members = members;

        for position in 0..self.fleet.members.len() {
            self.observe_member(position);
        }

        self.update_stable();
        self.forget_failure();
    }

    /// Moves a member to the phase that its VM and its health call for. If the VM has no node yet,
    /// the reason is recorded as what blocks the group, unless something else already does.
    fn observe_member(&mut self, position: usize) {
        let member = self.fleet.members[position].clone();
        // `observe` has already dropped the members whose VM is gone.
        let Some(vm) = self.vm(&member) else { return };
        let is_deleting = vm.meta.deleting.is_some();
        let is_placed = vm::node(vm).is_some();
        let pending_reason = vm.status.reason.clone();
        let health = self.health(&member);

        match (member.phase, health) {
            (MemberPhase::Deleting, _) => {}
            _ if is_deleting => self.set_phase(position, MemberPhase::Deleting),
            (MemberPhase::Pending, _) if is_placed => {
                self.set_phase(position, MemberPhase::Starting);
            }
            (MemberPhase::Pending, _) => {
                if self.fleet.blocked.is_none()
                    && let Some(reason) = pending_reason
                {
                    let text = format!("member \"{}\" has no node: {reason}", member.name);
                    self.fleet.blocked = Some(text);
                }
            }
            // A member of the warm pool ends its start-up with `Action::Pause` instead.
            (MemberPhase::Starting, _) if !member.reserve && self.is_ready(&member) => {
                self.mark_ready(position, MemberPhase::Serving);
            }
            (MemberPhase::Serving, Health::Failing(reason) | Health::Down(reason)) => {
                let text = format!("member \"{}\" is unhealthy: {reason}", member.name);
                self.add_event(Level::Warning, "scaling-group.unhealthy", text);
                self.set_phase(position, MemberPhase::Unhealthy);
            }
            (MemberPhase::Unhealthy, Health::Passing) => {
                self.set_phase(position, MemberPhase::Serving);
            }
            // An unknown health changes no phase. The remaining transitions, such as the removal of
            // a member that never becomes ready, need an action and are left to `choose`.
            _ => {}
        }
    }

    /// Judges a member by its node, then by the state of its VM, then by the group's health check.
    ///
    /// `Down` means that the guest does not run, `Failing` that it may yet recover, and `Unknown`
    /// that there is no result to act on.
    pub(super) fn health(&self, member: &ScalingMember) -> Health {
        let Some(vm) = self.vm(member) else { return Health::Down("it is gone".to_owned()) };
        if self.is_on_lost_node(vm) {
            return Health::Down("its node is lost".to_owned());
        }

        let status = &vm.status;
        let describe_state = || match &status.reason {
            Some(reason) => format!("it is {}: {reason}", status.state),
            None => format!("it is {}", status.state),
        };
        match status.state {
            VmState::Running => {}
            VmState::Failed => return Health::Down(describe_state()),
            VmState::Stopped if vm.spec.run == Run::Stopped => {
                return Health::Down(describe_state());
            }
            // A guest that waits to be started, or that is migrating, has not failed.
            VmState::Stopped if self.waits_for_start_order(vm) => return Health::Unknown,
            _ if status.migration.is_some() => return Health::Unknown,
            _ => return Health::Failing(describe_state()),
        }

        let has_agent = status.runtime.as_ref().is_some_and(|runtime| runtime.agent.is_some());
        // A member of the warm pool is not a target of the load balancer.
        let balancer = if member.reserve { None } else { self.balancer.as_ref() };
        match (self.group.spec.health.check, balancer) {
            (MemberCheck::Auto, Some(balancer)) => match balancer.health(vm.name()) {
                TargetHealth::Healthy => Health::Passing,
                TargetHealth::Unknown => Health::Unknown,
                TargetHealth::Unhealthy => {
                    Health::Failing("it fails the load balancer's health check".to_owned())
                }
            },
            (MemberCheck::Agent, _) if !has_agent && status.migration.is_none() => {
                Health::Failing("its guest agent does not respond".to_owned())
            }
            // Otherwise it is enough that the VM runs. A silent agent is excused during a
            // migration.
            _ => Health::Passing,
        }
    }

    fn node_of(&self, vm: &Object<Vm>) -> Option<Object<Node>> {
        let name = vm::node(vm)?;
        object::get::<Node>(self.state, None, name.as_str()).skip_undecodable()
    }

    pub(super) fn is_on_lost_node(&self, vm: &Object<Vm>) -> bool {
        self.node_of(vm).is_some_and(|node| node.status.is_lost())
    }

    /// Whether the VM waits for others that start before it, after its host has booted.
    fn waits_for_start_order(&self, vm: &Object<Vm>) -> bool {
        let is_held = vm.status.runtime.as_ref().is_some_and(|runtime| runtime.held);
        is_held && self.node_of(vm).is_some_and(|node| node.status.active_hold().is_none())
    }

    /// Whether a starting member has booted, passes its health check and has warmed up. If it only
    /// needs more time, this schedules a reconciliation for the end of that time.
    pub(super) fn is_ready(&mut self, member: &ScalingMember) -> bool {
        let runtime = self.vm(member).and_then(|vm| vm.status.runtime.as_ref());
        let Some(runtime) = runtime else { return false };
        if !matches!(self.health(member), Health::Passing) {
            return false;
        }

        // A starting member that was ready before comes from the warm pool, and has warmed up
        // before it was paused.
        if member.ready.is_some() {
            return true;
        }

        // Without an agent or a load balancer, the check `auto` cannot tell when the guest has
        // booted. It then waits for a fixed time, which ends well before the start-up timeout.
        let settings = self.group.spec.health;
        let trusts_health_check = settings.check != MemberCheck::Auto
            || runtime.agent.is_some()
            || (self.balancer.is_some() && !member.reserve);
        let boot_time = Seconds(BOOT_WITHOUT_AGENT.0.min(settings.startup_timeout.0 / 2));
        let delay =
            if trusts_health_check { settings.warm_up } else { settings.warm_up.max(boot_time) };

        // The delay counts from the guest's start. But a node resets `runtime.started` whenever it
        // adopts the guest's process, as after a migration, and that must not restart the delay. So
        // the start is taken to be no later than the last change of the member's phase
        // (`member.since`) or of the VM's state (`runtime.since`).
        let last_change = member.since.max(runtime.since);
        let started = runtime.started.unwrap_or(member.since).min(last_change);
        self.has_elapsed(started, delay)
    }

    /// Ends a member's start-up, and measures it.
    pub(super) fn mark_ready(&mut self, position: usize, phase: MemberPhase) {
        let member = &mut self.fleet.members[position];
        if member.ready.is_none() {
            member.ready = Some(self.now);
            let measured = self.now.since(member.since).div_ceil(1000);

            // Follow a slower start at once and a faster one gradually: being late costs more.
            let previous = self.fleet.startup.map_or(measured, |startup| startup.0);
            let smoothed = (3 * previous + measured) / 4;
            self.fleet.startup = Some(Seconds(measured.max(smoothed)));
        }

        self.set_phase(position, phase);
    }

    /// Marks the wanted version as stable once it alone serves the group, and has served for the
    /// rollout's pause.
    ///
    /// The stable version of the template is the one that the group falls back to if a later one
    /// fails.
    fn update_stable(&mut self) {
        if self.fleet.stable.as_ref() == Some(&self.wanted) {
            return;
        }

        // A protected member is never replaced, so its old version must not hold up the rollout.
        let is_relevant = |member: &&ScalingMember| {
            !member.reserve
                && !matches!(member.phase, MemberPhase::Draining | MemberPhase::Deleting)
                && (member.template == self.wanted || !self.is_protected(member))
        };
        let members: Vec<_> = self.fleet.members.iter().filter(is_relevant).collect();
        if members.iter().any(|member| member.template != self.wanted) {
            return;
        }

        // The member that has served longest counts. Without a serving member, nothing is proven.
        let serving = members.iter().filter(|member| member.phase == MemberPhase::Serving);
        let Some(since) = serving.map(|member| member.since).min() else { return };
        if !self.has_elapsed(since, self.group.spec.rollout.pause) {
            return;
        }

        // A group's first version is not a rollout.
        let previous = self.fleet.stable.replace(self.wanted.clone());
        if previous.is_some() {
            let text = format!("{} was rolled out", self.wanted);
            self.add_event(Level::Info, "scaling-group.updated", text);
        }
        // The stable version must never be halted, because the group could then create no members.
        // The count of failures and the back-off stay until `forget_failure` clears them.
        if let Some(failure) = &mut self.fleet.failure {
            failure.halted = false;
        }
    }

    /// Failures are forgotten when their version is no longer used, or has worked for a while.
    fn forget_failure(&mut self) {
        let Some(failure) = self.fleet.failure.clone() else { return };
        let is_used = failure.template == self.wanted
            || self.fleet.stable.as_ref() == Some(&failure.template);
        let has_recovered = !failure.halted
            && self.fleet.count(MemberPhase::Starting) == 0
            && self.fleet.count(MemberPhase::Unhealthy) == 0
            && self.has_elapsed(failure.retry_at, PROVEN);

        if !is_used || has_recovered {
            self.fleet.failure = None;
        }
    }

    /// Counts a member that is removed because it failed, unless its template is not to blame.
    ///
    /// Each failure doubles the delay before the next member of that template version is created.
    /// Too many halt the version's rollout, and the group falls back to the stable version: the
    /// last one that served the whole group.
    pub(super) fn count_failure(&mut self, member: &ScalingMember, reason: &str) {
        // `since` is the start of the phase in which the member failed. The template is not to
        // blame if the member had been ready long before that, or if its node is lost. Only the
        // stable and the wanted version need a back-off, because no other gets new members.
        let was_proven = member.ready.is_some_and(|ready| ready.plus(PROVEN) <= member.since);
        let is_stable = self.fleet.stable.as_ref() == Some(&member.template);
        let is_lost = self.vm(member).is_some_and(|vm| self.is_on_lost_node(vm));
        let is_version_used = is_stable || member.template == self.wanted;
        if was_proven || is_lost || !is_version_used {
            return;
        }

        // The group has only one failure record. Replacing it would resume the halted rollout, so a
        // failure of the stable version only sets the time of the next attempt.
        if let Some(failure) = &mut self.fleet.failure
            && failure.halted
            && failure.template != member.template
        {
            failure.retry_at = self.now.plus(BACKOFF_WHILE_HALTED);
            return;
        }

        let earlier =
            self.fleet.failure.as_ref().filter(|failure| failure.template == member.template);
        let was_halted = earlier.is_some_and(|failure| failure.halted);
        let count = earlier.map_or(0, |failure| failure.count).saturating_add(1);

        // The stable version never halts, because the group has no other to fall back to. A halt
        // needs no delay, because it lets the stable version take over.
        let halted = !is_stable && count >= self.group.spec.rollout.max_failures;
        // The cap keeps the shift from overflowing.
        let doublings = (count - 1).min(16);
        let delay = if halted { 0 } else { (BACKOFF_MIN << doublings).min(BACKOFF_MAX) };

        let failure = MemberFailure {
            template: member.template.clone(),
            count,
            reason: format!("\"{}\": {reason}", member.name),
            retry_at: self.now.plus(Seconds(delay)),
            halted,
        };
        if halted && !was_halted {
            self.add_event(Level::Error, "scaling-group.halted", failure.describe());
        }
        self.fleet.failure = Some(failure);
    }
}
