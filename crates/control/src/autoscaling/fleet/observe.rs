//! Derives the phase of each member from its VM and its load balancer, and counts failures.

use novacron_model::autoscaling::group::{MemberCheck, MemberFailure, MemberPhase, ScalingMember};
use novacron_model::compute::vm::{Run, VmState};
use novacron_model::{Level, Node, Object, Seconds, Vm};
use novacron_store::object;

use super::Context;
use crate::autoscaling::balancer::TargetHealth;
use crate::compute::vm;

/// How long a guest without an agent is given to boot.
const BOOT_WITHOUT_AGENT: Seconds = Seconds(60);
/// A member that was healthy for this long does not count against its template when it fails.
const PROVEN: Seconds = Seconds(600);
/// The delay after the first failure. It doubles with each further one.
const BACKOFF_MIN: u64 = 5;
const BACKOFF_MAX: u64 = 1800;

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
    pub(super) fn observe(&mut self) {
        let is_deleting = self.group.meta.deleting.is_some();
        let members = std::mem::take(&mut self.fleet.members);
        let is_kept = |member: &ScalingMember| {
            self.vm(member).is_some_and(|vm| !(is_deleting && vm.spec.protected))
        };
        let members: Vec<_> = members.into_iter().filter(is_kept).collect();
        self.fleet.members = members;
        for position in 0..self.fleet.members.len() {
            self.observe_member(position);
        }
        self.update_stable();
        self.forget_failure();
    }

    fn observe_member(&mut self, position: usize) {
        let member = self.fleet.members[position].clone();
        let Some(vm) = self.vm(&member) else { return };
        let (is_deleting, is_placed) = (vm.meta.deleting.is_some(), vm::node(vm).is_some());
        let (reason, health) = (vm.status.reason.clone(), self.health(&member));
        match (member.phase, health) {
            (MemberPhase::Deleting, _) => {}
            _ if is_deleting => self.set_phase(position, MemberPhase::Deleting),
            (MemberPhase::Pending, _) if is_placed => {
                self.set_phase(position, MemberPhase::Starting);
            }
            (MemberPhase::Pending, _) => {
                let waits = |reason| format!("member \"{}\" has no node: {reason}", member.name);
                self.fleet.blocked = self.fleet.blocked.take().or(reason.map(waits));
            }
            (MemberPhase::Starting, _) if !member.reserve && self.is_ready(&member) => {
                self.mark_ready(position, MemberPhase::Serving);
            }
            (MemberPhase::Serving, Health::Failing(reason) | Health::Down(reason)) => {
                let text = format!("member \"{}\" is unhealthy: {reason}", member.name);
                self.events.push((Level::Warning, "scaling-group.unhealthy", text));
                self.set_phase(position, MemberPhase::Unhealthy);
            }
            (MemberPhase::Unhealthy, Health::Passing) => {
                self.set_phase(position, MemberPhase::Serving);
            }
            _ => {}
        }
    }

    pub(super) fn health(&self, member: &ScalingMember) -> Health {
        let Some(vm) = self.vm(member) else { return Health::Down("it is gone".to_owned()) };
        if self.is_on_lost_node(vm) {
            return Health::Down("its node is lost".to_owned());
        }
        let status = &vm.status;
        let described = || match &status.reason {
            Some(reason) => format!("it is {}: {reason}", status.state),
            None => format!("it is {}", status.state),
        };
        match status.state {
            VmState::Running => {}
            VmState::Failed => return Health::Down(described()),
            VmState::Stopped if vm.spec.run == Run::Stopped => return Health::Down(described()),
            VmState::Stopped if self.awaits_its_turn(vm) => return Health::Unknown,
            _ if status.migration.is_some() => return Health::Unknown,
            _ => return Health::Failing(described()),
        }
        let has_agent = status.runtime.as_ref().is_some_and(|runtime| runtime.agent.is_some());
        let balancer = self.balancer.as_ref().filter(|_| !member.reserve);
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
            _ => Health::Passing,
        }
    }

    pub(super) fn is_on_lost_node(&self, vm: &Object<Vm>) -> bool {
        let node = vm::node(vm).map(|name| object::get::<Node>(self.state, None, name.as_str()));
        matches!(node, Some(Ok(Some(node))) if node.status.is_lost())
    }

    /// Whether the VM waits for others that start before it, after its host has booted.
    fn awaits_its_turn(&self, vm: &Object<Vm>) -> bool {
        let node = vm::node(vm).map(|name| object::get::<Node>(self.state, None, name.as_str()));
        vm.status.runtime.as_ref().is_some_and(|runtime| runtime.held)
            && matches!(node, Some(Ok(Some(node))) if node.status.held().is_none())
    }

    /// Whether a starting member has booted and passes its health check.
    pub(super) fn is_ready(&mut self, member: &ScalingMember) -> bool {
        let runtime = self.vm(member).and_then(|vm| vm.status.runtime.as_ref());
        let (Some(runtime), Health::Passing) = (runtime, self.health(member)) else { return false };
        if member.ready.is_some() {
            return true;
        }
        let settings = self.group.spec.health;
        let is_checked = settings.check != MemberCheck::Auto
            || runtime.agent.is_some()
            || (self.balancer.is_some() && !member.reserve);
        let unchecked = Seconds(BOOT_WITHOUT_AGENT.0.min(settings.startup_timeout.0 / 2));
        let delay = if is_checked { settings.warm_up } else { settings.warm_up.max(unchecked) };
        let started = runtime.started.unwrap_or(member.since).min(member.since.max(runtime.since));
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
            self.fleet.startup = Some(Seconds(measured.max((3 * previous + measured) / 4)));
        }
        self.set_phase(position, phase);
    }

    /// The wanted version is stable once it alone has served the group for the rollout's pause.
    fn update_stable(&mut self) {
        if self.fleet.stable.as_ref() == Some(&self.wanted) {
            return;
        }
        let is_relevant = |member: &&ScalingMember| {
            !member.reserve
                && !matches!(member.phase, MemberPhase::Draining | MemberPhase::Deleting)
                && (member.template == self.wanted || !self.is_protected(member))
        };
        let members: Vec<_> = self.fleet.members.iter().filter(is_relevant).collect();
        let serving = members.iter().filter(|member| member.phase == MemberPhase::Serving);
        let Some(since) = serving.map(|member| member.since).min() else { return };
        if members.iter().any(|member| member.template != self.wanted)
            || !self.has_elapsed(since, self.group.spec.rollout.pause)
        {
            return;
        }
        if self.fleet.stable.replace(self.wanted.clone()).is_some() {
            let text = format!("{} was rolled out", self.wanted);
            self.events.push((Level::Info, "scaling-group.updated", text));
        }
        if let Some(failure) = &mut self.fleet.failure {
            failure.halted = false;
        }
    }

    /// Failures are forgotten when their version is no longer used, or has worked for a while.
    fn forget_failure(&mut self) {
        let Some(failure) = self.fleet.failure.clone() else { return };
        let is_used = failure.template == self.wanted
            || self.fleet.stable.as_ref() == Some(&failure.template);
        let is_quiet = !failure.halted
            && self.fleet.count(MemberPhase::Starting) == 0
            && self.fleet.count(MemberPhase::Unhealthy) == 0
            && self.has_elapsed(failure.retry_at, PROVEN);
        if !is_used || is_quiet {
            self.fleet.failure = None;
        }
    }

    /// Counts a member that is removed because it failed, unless its template is not to blame.
    pub(super) fn count_failure(&mut self, member: &ScalingMember, reason: &str) {
        let was_proven = member.ready.is_some_and(|ready| ready.plus(PROVEN) <= member.since);
        let is_stable = self.fleet.stable.as_ref() == Some(&member.template);
        let is_lost = self.vm(member).is_some_and(|vm| self.is_on_lost_node(vm));
        if was_proven || is_lost || !(is_stable || member.template == self.wanted) {
            return;
        }
        let earlier = self.fleet.failure.as_ref();
        // A halted rollout stays halted; failures of the stable version then only delay.
        let halted_other = earlier.filter(|it| it.halted && it.template != member.template);
        if let Some(halted) = halted_other.cloned() {
            let retry_at = self.now.plus(Seconds(60));
            self.fleet.failure = Some(MemberFailure { retry_at, ..halted });
            return;
        }
        let earlier = earlier.filter(|failure| failure.template == member.template);
        let was_halted = earlier.is_some_and(|failure| failure.halted);
        let count = earlier.map_or(0, |failure| failure.count).saturating_add(1);
        let halted = !is_stable && count >= self.group.spec.rollout.max_failures;
        let delay = if halted { 0 } else { (BACKOFF_MIN << (count - 1).min(16)).min(BACKOFF_MAX) };
        let failure = MemberFailure {
            template: member.template.clone(),
            count,
            reason: format!("\"{}\": {reason}", member.name),
            retry_at: self.now.plus(Seconds(delay)),
            halted,
        };
        if halted && !was_halted {
            self.events.push((Level::Error, "scaling-group.halted", failure.describe()));
        }
        self.fleet.failure = Some(failure);
    }
}
