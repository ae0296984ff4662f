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

/// The members among which a scale-in chooses.
#[derive(Clone, Copy)]
enum Candidates {
    Serving,
    NotServing,
}

impl Context<'_> {
    /// The actions to try in order. The first one that admission accepts is taken.
    ///
    /// Also schedules a reconciliation for when a pending timeout or delay ends, and records the
    /// load balancer's selector in `self.fleet` once no member needs an update.
    pub(super) fn choose(&mut self) -> Vec<Action> {
        // Each member may need an action regardless of the group's size, such as its replacement.
        let all = 0..self.fleet.members.len();
        let mut actions: Vec<_> =
            all.clone().filter_map(|position| self.next_step(position)).collect();

        if self.group.meta.deleting.is_some() {
            for position in self.positions(|member| !is_leaving(member)) {
                actions.push(Action::Remove(position, "the group is deleted".into()));
            }
            return actions;
        }

        let desired = self.group.status.desired as usize;
        let active = self.active_members();
        if active.len() < desired {
            // A member of the warm pool is kept booted in order to serve at once, so resuming one
            // goes before all other actions. A new member is the fallback if none can be resumed.
            actions.splice(0..0, self.activation_actions());
            actions.extend(self.creation_actions());
        }

        actions.extend(self.roll_out_or_shrink(&active, desired));
        // The warm pool is resized only once the group has all the members that it needs.
        if active.len() >= desired {
            actions.extend(self.size_warm_pool());
        }

        // The status remembers the load balancer's previous selector until no member needs an
        // update, because that selector tells which labels to remove from them.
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
    fn active_members(&self) -> Vec<usize> {
        let health = self.group.spec.health;
        self.positions(|member| {
            let limit = match member.phase {
                MemberPhase::Unhealthy => Some(health.timeout),
                MemberPhase::Starting => Some(health.startup_timeout),
                _ => None,
            };
            let has_failed = limit.is_some_and(|limit| member.since.plus(limit) <= self.now);
            let is_superseded = has_failed && self.is_protected(member);
            !member.reserve && !is_leaving(member) && !is_superseded
        })
    }

    /// The action that one member needs, regardless of the size of the group.
    fn next_step(&mut self, position: usize) -> Option<Action> {
        let member = self.fleet.members[position].clone();
        let health = self.health(&member);

        if member.phase == MemberPhase::Draining {
            let is_done = matches!(health, Health::Down(_))
                || !self.vm(&member).is_some_and(vm::is_live)
                || self.has_elapsed(member.since, DRAIN_MAX);
            return is_done.then_some(Action::Delete(position));
        }

        if member.phase == MemberPhase::Starting && member.reserve && self.is_ready(&member) {
            return Some(Action::Pause(position));
        }

        // A protected member's timeout must wake the group too, which then adds another member.
        let reason = self.replacement_reason(&member, health)?;
        if self.is_protected(&member) {
            return None;
        }
        Some(Action::Replace(position, reason))
    }

    /// Why a member should be replaced now. `None` if it is healthy or still has time to recover.
    fn replacement_reason(&mut self, member: &ScalingMember, health: Health) -> Option<String> {
        let settings = self.group.spec.health;
        match (member.phase, health) {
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
        }
    }

    /// Running members are replaced one at a time, because a failure that they share, such as a
    /// database outage, must not empty the group.
    fn may_replace_running_member(&mut self) -> bool {
        let is_changing = |member: &ScalingMember| {
            !member.reserve && matches!(member.phase, MemberPhase::Starting | MemberPhase::Draining)
        };
        if self.fleet.members.iter().any(is_changing) {
            return false;
        }

        let retry_at = self.fleet.failure.as_ref().map(|failure| failure.retry_at);
        retry_at.is_none_or(|time| self.has_elapsed(time, Seconds(0)))
    }

    /// Whether members may be created from a version now.
    fn may_create(&mut self, template: &TemplateRef) -> bool {
        // While one member finds no node, another of the same version would only wait too.
        let is_waiting = |member: &ScalingMember| {
            member.phase == MemberPhase::Pending
                && member.template == *template
                && self.vm(member).is_some_and(|vm| vm.status.reason.is_some())
        };
        if self.fleet.members.iter().any(is_waiting) {
            return false;
        }

        // During a halted rollout, `retry_at` is the back-off of the stable version.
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
        let wanted_fails =
            self.fleet.failure.as_ref().is_some_and(|failure| failure.template == self.wanted);
        match &self.fleet.stable {
            Some(stable) if wanted_fails => stable.clone(),
            _ => self.wanted.clone(),
        }
    }

    fn is_halted(&self) -> bool {
        self.fleet.failure.as_ref().is_some_and(|failure| failure.halted)
    }

    /// The ways to grow from the warm pool, beginning with the member that would serve soonest.
    fn activation_actions(&self) -> Vec<Action> {
        let preferred = self.reliable_version();
        let mut reserve = self.positions(|member| {
            member.reserve && !is_leaving(member) && !matches!(self.health(member), Health::Down(_))
        });

        reserve.sort_by_key(|position| {
            let member = &self.fleet.members[*position];
            let needs_boot = member.phase != MemberPhase::Warm;
            let needs_node = member.phase == MemberPhase::Pending;
            let is_outdated = member.template != preferred;
            (needs_boot, needs_node, is_outdated)
        });
        reserve.into_iter().map(Action::Activate).collect()
    }

    /// The ways to grow by a new member, beginning with the preferred version.
    fn creation_actions(&mut self) -> Vec<Action> {
        let preferred = self.reliable_version();
        // The stable version also stands in while the image of the wanted one is being copied.
        let fallback = self.fleet.stable.clone().filter(|stable| *stable != preferred);

        let mut actions = Vec::new();
        for template in std::iter::once(preferred).chain(fallback) {
            if self.may_create(&template) {
                actions.push(Action::Create { template, reserve: false });
            }
        }
        actions
    }

    /// The actions that remove surplus members and advance a rollout.
    ///
    /// A rollout adds a batch of new members. The old ones that are then too many are removed as
    /// in a scale-in, so the number of serving members never falls below `desired`.
    ///
    /// `active` has the positions of the members that count towards `desired`. If the rollout's
    /// pause or a back-off delays an action, this schedules a reconciliation for its end.
    fn roll_out_or_shrink(&mut self, active: &[usize], desired: usize) -> Vec<Action> {
        let rollout = self.group.spec.rollout;
        let wanted = self.wanted.clone();
        let members: Vec<_> =
            active.iter().map(|position| &self.fleet.members[*position]).collect();

        // The surge is the number of members that a rollout may add beyond the desired size.
        // Protected members are never replaced, and a rollout that failures have halted adds none.
        let outdated =
            members.iter().filter(|member| member.template != wanted && !self.is_protected(member));
        let surge = if self.is_halted() { 0 } else { outdated.count().min(rollout.batch as usize) };
        let limit = desired + surge;

        // Old members stay until their replacements have served for the rollout's pause.
        let serving = members.iter().filter(|member| member.phase == MemberPhase::Serving);
        let serving_count = serving.clone().count();
        let replacements = serving.filter(|member| member.template == wanted);
        let newest = replacements.map(|member| member.since).max();
        let may_remove_serving =
            surge == 0 || newest.is_none_or(|since| self.has_elapsed(since, rollout.pause));

        let mut actions = Vec::new();
        if serving_count > desired && may_remove_serving {
            actions.extend(self.choose_removal(active, Candidates::Serving));
        }
        // A surplus member that does not serve can go without waiting for the pause.
        if active.len() > limit {
            actions.extend(self.choose_removal(active, Candidates::NotServing));
        }
        // This adds only the surge. Below the desired size, the caller adds the members.
        if (desired..limit).contains(&active.len()) && self.may_create(&wanted) {
            actions.push(Action::Create { template: wanted, reserve: false });
        }
        actions
    }

    /// Chooses a member to remove that is neither protected nor migrating. It prefers an outdated
    /// one, then one that is not starting, then one on the node with the most members, then the
    /// newest.
    fn choose_removal(&self, active: &[usize], among: Candidates) -> Option<Action> {
        let members = &self.fleet.members;
        let removable = active.iter().copied().filter(|position| {
            let member = &members[*position];
            let is_candidate = match among {
                Candidates::Serving => member.phase == MemberPhase::Serving,
                Candidates::NotServing => member.phase != MemberPhase::Serving,
            };
            is_candidate
                && self
                    .vm(member)
                    .is_some_and(|vm| !vm.spec.protected && vm.status.migration.is_none())
        });

        // Once failures have halted a rollout, the group keeps the last template version that
        // worked, if it has one. The members of the failing version are then the outdated ones.
        let reliable = self.reliable_version();
        let kept_version = if self.is_halted() { &reliable } else { &self.wanted };

        let node_of = |position: usize| self.vm(&members[position]).and_then(vm::node);
        // A member that neither serves nor starts is unhealthy or has no node, so it is of less use
        // than a starting one. Taking from the fullest node keeps the group spread out. `false`
        // sorts before `true`, and the members are listed oldest first.
        let chosen = removable.min_by_key(|position| {
            let member = &members[*position];
            let is_up_to_date = member.template == *kept_version;
            let is_starting = member.phase == MemberPhase::Starting;
            let node = node_of(*position);
            let members_on_node = active.iter().filter(|other| node_of(**other) == node).count();
            (is_up_to_date, is_starting, Reverse(members_on_node), Reverse(*position))
        })?;

        let reason = if members[chosen].template == *kept_version {
            format!("the desired size is {}", self.group.status.desired)
        } else {
            format!("it does not use {kept_version}")
        };
        Some(Action::Remove(chosen, reason))
    }

    /// Removes an outdated or surplus member of the warm pool, or adds a missing one.
    fn size_warm_pool(&mut self) -> Option<Action> {
        let template = self.reliable_version();
        let size = self.group.spec.warm as usize;
        let pool = self.positions(|member| member.reserve && !is_leaving(member));
        let is_removable = |position: &usize| !self.is_protected(&self.fleet.members[*position]);
        let mut removable = pool.iter().copied().filter(is_removable);

        let outdated =
            removable.clone().find(|position| self.fleet.members[*position].template != template);
        if let Some(position) = outdated {
            return Some(Action::Remove(position, format!("it does not use {template}")));
        }

        if pool.len() > size {
            let reason = format!("the warm pool has {}", count(size, "member"));
            return removable.next_back().map(|position| Action::Remove(position, reason));
        }

        if pool.len() < size && self.may_create(&template) {
            return Some(Action::Create { template, reserve: true });
        }
        None
    }
}

fn is_leaving(member: &ScalingMember) -> bool {
    matches!(member.phase, MemberPhase::Draining | MemberPhase::Deleting)
}
