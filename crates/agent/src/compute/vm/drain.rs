//! Delays a disruptive step of a guest until its load balancers have drained it.

use std::time::Duration;

use novacron_driver::Phase;
use novacron_model::compute::vm::{MigrationStep, Run};
use novacron_store::{Key, Snapshot};

use super::running::stop_wanted;
use super::view::View;
use crate::network::balancer::memberships;

/// Added to the drain timeout, so that a proxy that is alive reports its own timeout first.
const MARGIN: Duration = Duration::from_secs(2);

/// One guest's wait for its load balancers. A daemon restart starts the wait again.
#[derive(Debug, Default)]
pub(super) struct DrainTimer {
    /// By [`View::uptime`].
    since: Option<Duration>,
}

impl DrainTimer {
    /// How much longer the actor may have to wait; `None` if it can proceed.
    pub fn remaining(&mut self, state: &Snapshot, key: &Key, view: &View<'_>) -> Option<Duration> {
        if !is_about_to_disrupt(view) {
            self.since = None;
            return None;
        }

        let serving = memberships(state, key).into_iter().filter(|member| member.serving);
        let timeout = Duration::from_secs(serving.map(|member| member.drain_timeout.0).max()?);
        if self.since.is_none() {
            tracing::info!(?timeout, "waiting for load balancers to drain the guest");
        }

        let deadline = *self.since.get_or_insert(view.uptime) + timeout + MARGIN;
        deadline.checked_sub(view.uptime).filter(|left| !left.is_zero())
    }
}

/// Whether the next step would stop, reset, pause or send away this node's running guest.
fn is_about_to_disrupt(view: &View<'_>) -> bool {
    let vm = view.vm;
    let Some(guest) = view.guest else { return false };
    let Some(placement) = &vm.status.placement else { return false };
    let is_serving =
        guest.observed.phase == Phase::Running && placement.owns_epoch(guest.handle.epoch);
    if !is_serving || !view.is_placed_here() {
        return false;
    }

    if let Some(migration) = &vm.status.migration {
        let migration_state = &view.local_state.migration;
        let has_ended =
            migration_state.outcome.as_ref().is_some_and(|outcome| outcome.task == migration.task);
        return migration.step == MigrationStep::Copy
            && !migration_state.transferring
            && !has_ended;
    }

    vm.meta.deleting.is_some()
        || vm.spec.run == Run::Paused
        || vm.status.orders.reset > view.runtime.done.reset
        || stop_wanted(view).is_some()
}
