//! Chooses the actions for a group's members, most urgent first.

use std::cmp::Reverse;

use novacron_model::autoscaling::group::{MemberPhase, ScalingMember};
use novacron_model::autoscaling::template::TemplateRef;
use novacron_model::text::count;
use novacron_model::{Error, Seconds};

use super::Context;
use super::observe::Health;
use crate::compute::vm;

/// A member that has not stopped after this time is deleted anyway.
const DRAIN_MAX: Seconds = Seconds(3600);

/// A change of one VM. A `usize` is the member's position in the group.
pub(super) enum Action {
    Create {
        template: TemplateRef,
        reserve: bool,
    },
    /// Puts a member of the warm pool into service.
    Activate(usize),
    Pause(usize),
    /// Drains and deletes a member, for this reason.
    Remove(usize, String),
    /// Like `Remove`, and counts a failure.
    Replace(usize, String),
    Delete(usize),
    /// Changes a member's labels and size to the wanted ones.
    Update(usize),
}

impl Action {
    pub(super) fn describe_failure(&self, error: &Error) -> String {
        let verb = match self {
            Self::Create { .. } => "created",
            Self::Activate(_) => "resumed",
            Self::Pause(_) => "paused",
            Self::Remove(..) | Self::Replace(..) | Self::Delete(_) => "removed",
            Self::Update(_) => "changed",
        };
        format!("a member cannot be {verb}: {}", error.message)
    }
}

impl Context<'_> {
    /// The actions to try in order. The first one that admission accepts is taken.
    pub(super) fn choose(&mut self) -> Vec<Action> {
        let all = 0..self.fleet.members.len();
        let mut actions: Vec<_> = all.clone().filter_map(|it| self.next_step(it)).collect();
        if self.group.meta.deleting.is_some() {
            let remaining = self.positions(|member| !is_leaving(member)).into_iter();
            actions.extend(remaining.map(|it| Action::Remove(it, "the group is deleted".into())));
            return actions;
        }
        let (desired, active) = (self.group.status.desired as usize, self.active());
        // Resuming a warm member is the only action with a deadline.
        let growth = if active.len() < desired { self.grow() } else { Vec::new() };
        let (first, rest): (Vec<_>, Vec<_>) =
            growth.into_iter().partition(|action| matches!(action, Action::Activate(_)));
        actions.splice(0..0, first);
        actions.extend(rest);
        actions.extend(self.roll_out_or_shrink(&active, desired));
        if active.len() >= desired {
            actions.extend(self.size_warm_pool());
        }
        let outdated: Vec<_> = all.filter(|position| self.wanted_vm(*position).is_some()).collect();
        if outdated.is_empty() {
            self.fleet.selector = self.selector();
        }
        actions.extend(outdated.into_iter().map(Action::Update));
        actions
    }

    fn positions(&self, matches: impl Fn(&ScalingMember) -> bool) -> Vec<usize> {
        let members = self.fleet.members.iter().enumerate();
        members.filter(|(_, member)| matches(member)).map(|(position, _)| position).collect()
    }

    /// The members that count towards the desired size. A protected member that has failed is not
    /// removed, but another one takes its place.
    fn active(&self) -> Vec<usize> {
        let health = self.group.spec.health;
        self.positions(|member| {
            let limit = match member.phase {
                MemberPhase::Unhealthy => Some(health.timeout),
                MemberPhase::Starting => Some(health.startup_timeout),
                _ => None,
            };
            let has_failed = limit.is_some_and(|limit| member.since.plus(limit) <= self.now);
            !(member.reserve || is_leaving(member) || (has_failed && self.is_protected(member)))
        })
    }

    /// The action that one member needs, regardless of the size of the group.
    fn next_step(&mut self, position: usize) -> Option<Action> {
        let member = self.fleet.members[position].clone();
        let (settings, health) = (self.group.spec.health, self.health(&member));
        let failure = match (member.phase, health) {
            (MemberPhase::Draining, health) => {
                let is_done = matches!(health, Health::Down(_))
                    || !self.vm(&member).is_some_and(vm::is_live)
                    || self.has_elapsed(member.since, DRAIN_MAX);
                return is_done.then_some(Action::Delete(position));
            }
            (MemberPhase::Starting, _) if member.reserve && self.is_ready(&member) => {
                return Some(Action::Pause(position));
            }
            (MemberPhase::Starting | MemberPhase::Warm, Health::Down(reason)) => Some(reason),
            (MemberPhase::Starting, health) => {
                let reason = match health {
                    Health::Failing(reason) => reason,
                    _ => "it has not passed a health check".to_owned(),
                };
                let reason = format!("{reason} after {} s", settings.startup_timeout.0);
                self.has_elapsed(member.since, settings.startup_timeout).then_some(reason)
            }
            (MemberPhase::Unhealthy, Health::Down(reason)) => {
                self.has_elapsed(member.since, settings.timeout).then_some(reason)
            }
            (MemberPhase::Unhealthy, Health::Failing(reason)) => {
                let is_due = self.has_elapsed(member.since, settings.timeout);
                (is_due && self.may_replace_running_member()).then_some(reason)
            }
            _ => None,
        };
        let failure = failure.filter(|_| !self.is_protected(&member));
        failure.map(|reason| Action::Replace(position, reason))
    }

    /// Running members are replaced one at a time, because a failure that they share, such as a
    /// database outage, must not empty the group.
    fn may_replace_running_member(&mut self) -> bool {
        let is_changing = |member: &ScalingMember| {
            !member.reserve && matches!(member.phase, MemberPhase::Starting | MemberPhase::Draining)
        };
        let retry_at = self.fleet.failure.as_ref().map(|failure| failure.retry_at);
        !self.fleet.members.iter().any(is_changing)
            && retry_at.is_none_or(|time| self.has_elapsed(time, Seconds(0)))
    }

    /// Whether members may be created from a version now.
    fn may_create(&mut self, template: &TemplateRef) -> bool {
        let is_waiting = |member: &ScalingMember| {
            member.phase == MemberPhase::Pending
                && member.template == *template
                && self.vm(member).is_some_and(|vm| vm.status.reason.is_some())
        };
        if self.fleet.members.iter().any(is_waiting) {
            return false;
        }
        match self.fleet.failure.clone() {
            Some(failure) if failure.halted && failure.template == *template => false,
            Some(failure) if failure.halted || failure.template == *template => {
                self.has_elapsed(failure.retry_at, Seconds(0))
            }
            _ => true,
        }
    }

    /// The version for members that are needed now: the stable one while the wanted one fails.
    fn reliable_version(&self) -> TemplateRef {
        let fails = self.fleet.failure.as_ref().is_some_and(|it| it.template == self.wanted);
        self.fleet.stable.clone().filter(|_| fails).unwrap_or_else(|| self.wanted.clone())
    }

    fn grow(&mut self) -> Vec<Action> {
        let preferred = self.reliable_version();
        let mut reserve = self.positions(|member| {
            member.reserve && !is_leaving(member) && !matches!(self.health(member), Health::Down(_))
        });
        reserve.sort_by_key(|position| {
            let member = &self.fleet.members[*position];
            let phase = member.phase;
            (
                phase != MemberPhase::Warm,
                phase == MemberPhase::Pending,
                member.template != preferred,
            )
        });
        let mut actions: Vec<_> = reserve.into_iter().map(Action::Activate).collect();
        // The stable version also stands in while the image of the wanted one is being copied.
        let fallback = self.fleet.stable.clone().filter(|stable| *stable != preferred);
        for template in std::iter::once(preferred).chain(fallback) {
            if self.may_create(&template) {
                actions.push(Action::Create { template, reserve: false });
            }
        }
        actions
    }

    /// A rollout adds a batch of new members. The old ones that are then too many are removed as
    /// in a scale-in, so the number of serving members never falls below `desired`.
    fn roll_out_or_shrink(&mut self, active: &[usize], desired: usize) -> Vec<Action> {
        let (rollout, wanted) = (self.group.spec.rollout, self.wanted.clone());
        let members: Vec<_> = active.iter().map(|it| &self.fleet.members[*it]).collect();
        let is_halted = self.fleet.failure.as_ref().is_some_and(|failure| failure.halted);
        let outdated = members.iter().filter(|it| it.template != wanted && !self.is_protected(it));
        let surge = if is_halted { 0 } else { outdated.count().min(rollout.batch as usize) };
        let serving = members.iter().filter(|member| member.phase == MemberPhase::Serving);
        let newest = serving.clone().filter(|it| it.template == wanted).map(|it| it.since).max();
        let (serving, limit) = (serving.count(), desired + surge);
        let is_proven =
            surge == 0 || newest.is_none_or(|since| self.has_elapsed(since, rollout.pause));
        let mut actions = Vec::new();
        if serving > desired && is_proven {
            actions.extend(self.removal(active, true));
        }
        if active.len() > limit {
            actions.extend(self.removal(active, false));
        }
        if (desired..limit).contains(&active.len()) && self.may_create(&wanted) {
            actions.push(Action::Create { template: wanted, reserve: false });
        }
        actions
    }

    /// Removes an unprotected member that serves, or one that does not. It prefers an outdated one,
    /// then one on the node with the most members, then the newest.
    fn removal(&self, active: &[usize], serving: bool) -> Option<Action> {
        let (kept, members) = (self.reliable_version(), &self.fleet.members);
        let node = |position: usize| self.vm(&members[position]).and_then(vm::node);
        let is_halted = self.fleet.failure.as_ref().is_some_and(|failure| failure.halted);
        let kept = if is_halted { &kept } else { &self.wanted };
        let candidates = active.iter().copied().filter(|position| {
            let member = &members[*position];
            (member.phase == MemberPhase::Serving) == serving
                && self.vm(member).is_some_and(|vm| !vm.spec.protected)
                && self.vm(member).is_some_and(|vm| vm.status.migration.is_none())
        });
        let chosen = candidates.min_by_key(|position| {
            let here = node(*position);
            let neighbours = active.iter().filter(|other| node(**other) == here).count();
            let member = &members[*position];
            let is_useful = member.phase == MemberPhase::Starting;
            (member.template == *kept, is_useful, Reverse(neighbours), Reverse(*position))
        })?;
        let reason = if members[chosen].template == *kept {
            format!("the desired size is {}", self.group.status.desired)
        } else {
            format!("it does not use {kept}")
        };
        Some(Action::Remove(chosen, reason))
    }

    fn size_warm_pool(&mut self) -> Option<Action> {
        let (template, size) = (self.reliable_version(), self.group.spec.warm as usize);
        let pool = self.positions(|member| member.reserve && !is_leaving(member));
        let is_removable = |position: &usize| !self.is_protected(&self.fleet.members[*position]);
        let mut removable = pool.iter().copied().filter(is_removable);
        let outdated = removable.clone().find(|it| self.fleet.members[*it].template != template);
        if let Some(position) = outdated {
            return Some(Action::Remove(position, format!("it does not use {template}")));
        }
        if pool.len() > size {
            let reason = format!("the warm pool has {}", count(size, "member"));
            return removable.next_back().map(|position| Action::Remove(position, reason));
        }
        (pool.len() < size && self.may_create(&template))
            .then_some(Action::Create { template, reserve: true })
    }
}

fn is_leaving(member: &ScalingMember) -> bool {
    matches!(member.phase, MemberPhase::Draining | MemberPhase::Deleting)
}
