//! Starts the guests of a node in their start order after a host boot or `node start-guests`, and
//! stops them in reverse for `node stop-guests`.
//!
//! Each actor decides from the store whether its VM's predecessors are done, so there is no
//! coordinator and a daemon restart loses nothing. A VM waits only for VMs of its own project, so
//! that no tenant can delay another.

use std::time::Duration;

use novacron_model::compute::vm::{Run, Runtime, VmState};
use novacron_model::{Object, Seconds, Time, Vm, key};
use novacron_store::{Key, ReadExt, Snapshot, object};
use serde::Deserialize;

use super::view::View;
use crate::network::balancer::memberships;

/// How often a waiting VM looks at its predecessor.
pub(super) const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long a predecessor may take to start, and then its guest agent to answer.
const START_LIMIT: Seconds = Seconds(300);
/// Added to the shutdown timeout, so that a predecessor's actor reports its own timeout first.
const STOP_MARGIN: Duration = Duration::from_secs(30);
/// The longest wait for all predecessors at shutdown. The host's service manager allows more.
const SHUTDOWN_LIMIT: Duration = Duration::from_mins(10);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Direction {
    Start,
    /// For the node's hold with this number.
    Stop(u64),
}

/// One VM's wait for its turn.
#[derive(Debug, Default)]
pub(super) struct StartOrder {
    direction: Option<Direction>,
    /// The VMs that are not known to be done. The last one goes first.
    predecessors: Vec<Key>,
    /// When the wait began, and when that for the current predecessor did, by [`View::uptime`].
    since: Duration,
    current_since: Duration,
}

impl StartOrder {
    /// Advances this VM's queue of predecessors past those that need no more waiting, and returns
    /// the name of the VM that still has to start or stop first. `None` means that this VM may
    /// proceed.
    pub fn predecessor(&mut self, state: &Snapshot, key: &Key, view: &View<'_>) -> Option<String> {
        // There is a direction only while the node starts or stops all its guests. The predecessors
        // are listed once, when that begins.
        let direction = direction(view);
        if direction != self.direction {
            let predecessors =
                direction.map(|direction| list_predecessors(state, key, view, direction));
            *self = Self {
                direction,
                predecessors: predecessors.unwrap_or_default(),
                since: view.uptime,
                current_since: view.uptime,
            };
        }
        let direction = direction?;

        // The list ends with the VM that goes first. One that is done, deleted or unreadable is
        // dropped, and the time limit starts again for the next.
        while let Some(other_key) = self.predecessors.last() {
            let other = object::by_key::<Vm>(state, other_key.as_str()).skip_undecodable();
            let balancers = memberships(state, other_key);
            let drain =
                balancers.iter().map(|member| member.drain_timeout).max().unwrap_or(Seconds(0));
            if let Some(other) = other
                && self.waits_for(&other, drain, view, direction)
            {
                return Some(other.meta.name);
            }

            self.predecessors.pop();
            self.current_since = view.uptime;
        }
        None
    }

    /// Whether `other` still goes first. Each wait has a limit, so no stuck VM blocks the rest.
    ///
    /// `drain` is how long the other VM's load balancers may delay its shutdown.
    fn waits_for(
        &self,
        other: &Object<Vm>,
        drain: Seconds,
        view: &View<'_>,
        direction: Direction,
    ) -> bool {
        let node = other.status.placement.as_ref().and_then(|placement| placement.node.as_ref());
        let is_here = node.is_some_and(|node| node.as_str() == view.node);
        if !is_here {
            return false;
        }
        // A VM without a runtime status has never run, so there is no guest to stop or bring back.
        let Some(runtime) = &other.status.runtime else { return false };
        if other.meta.deleting.is_some() || !precedes(other.spec.restart_order, view, direction) {
            return false;
        }

        let waited = view.uptime.saturating_sub(self.current_since);
        match direction {
            Direction::Start if other.spec.run == Run::Stopped => false,
            Direction::Start if is_about_to_start(runtime, view.boot_id) => {
                waited.as_secs() < START_LIMIT.0
            }
            // A guest that has started holds up the next ones for its start delay. `waited` is
            // monotonic, and ends the wait even if the wall clock is set back.
            Direction::Start => {
                let delay = start_delay(other, runtime);
                runtime.started.is_some_and(|started| is_within(delay, started, view.now))
                    && waited.as_secs() < START_LIMIT.0 + delay.0
            }
            // A hold is a numbered request to shut down all guests of the node. `done.hold` reaches
            // that number once the other VM has stopped or given up.
            Direction::Stop(hold) => {
                let timeout = view.hold.map_or(0, |hold| hold.stop_options(&other.spec).timeout.0);
                let stop_limit = || Duration::from_secs(drain.0 + timeout) + STOP_MARGIN;
                let is_stopping = runtime.has_guest() && runtime.done.hold < hold;
                let waited_for_all = view.uptime.saturating_sub(self.since);
                is_stopping && waited < stop_limit() && waited_for_all < SHUTDOWN_LIMIT
            }
        }
    }
}

/// What this VM is about to do together with the node's other guests.
fn direction(view: &View<'_>) -> Option<Direction> {
    let process = view.guest.map(|guest| &guest.handle).or(view.unresponsive);
    match (view.hold, process) {
        // In a shutdown of the cluster, the leader keeps the order across all nodes.
        (Some(hold), Some(_)) if !hold.is_cluster_wide() => Some(Direction::Stop(hold.number)),
        (None, None) if view.vm.spec.run != Run::Stopped => {
            let boots = view.runtime.held || ran_before_this_boot(view.runtime, view.boot_id);
            boots.then_some(Direction::Start)
        }
        _ => None,
    }
}

fn precedes(other_order: i32, view: &View<'_>, direction: Direction) -> bool {
    match direction {
        Direction::Start => other_order < view.vm.spec.restart_order,
        Direction::Stop(_) => other_order > view.vm.spec.restart_order,
    }
}

/// The project's VMs on this node that start or stop before this one. The VM that goes first is at
/// the end of the list.
///
/// Only `restart_order` is decoded, because every VM of the node reads all the others. A VM that
/// cannot be decoded is left out, and so is not waited for.
fn list_predecessors(
    state: &Snapshot,
    key: &Key,
    view: &View<'_>,
    direction: Direction,
) -> Vec<Key> {
    #[derive(Deserialize)]
    struct Record {
        spec: Spec,
    }
    #[derive(Deserialize)]
    struct Spec {
        #[serde(default)]
        restart_order: i32,
    }

    // A VM waits only for those of its own project, so that no tenant can delay another. A key is
    // `vm/PROJECT/NAME`, so this prefix selects them.
    let prefix = key.as_str().strip_suffix(view.vm.name()).unwrap_or_default();
    let with_order = |other: Key| {
        let record: Record = serde_json::from_str(state.get(other.as_str())?.value.get()).ok()?;
        let order = record.spec.restart_order;
        precedes(order, view, direction).then_some((order, other))
    };

    let on_node = state.indexed(key::NODE_INDEX, view.node, "").into_iter();
    let in_project = on_node.filter(|other| other.as_str().starts_with(prefix));
    let mut ordered: Vec<(i32, Key)> = in_project.filter_map(with_order).collect();
    // The VM whose order is farthest from this one's is the first to start or stop. It sorts last,
    // because the caller takes VMs from the end.
    ordered.sort_by_key(|(order, _)| order.abs_diff(view.vm.spec.restart_order));
    ordered.into_iter().map(|(_, other)| other).collect()
}

/// Whether the status is that of a guest that ended with the host's previous boot.
pub(super) fn ran_before_this_boot(runtime: &Runtime, boot_id: &str) -> bool {
    let boot = runtime.handle.as_ref().and_then(|handle| handle.get("boot_id")?.as_str());
    boot.is_some_and(|boot| boot != boot_id)
}

fn is_about_to_start(runtime: &Runtime, boot_id: &str) -> bool {
    runtime.held
        || ran_before_this_boot(runtime, boot_id)
        || matches!(runtime.state, VmState::Creating | VmState::Starting)
}

/// How long after its start a guest holds up the next ones.
fn start_delay(vm: &Object<Vm>, runtime: &Runtime) -> Seconds {
    let delay = vm.spec.start_delay.unwrap_or(Seconds(0));
    if vm.spec.wait_for_agent && runtime.agent.is_none() { delay.max(START_LIMIT) } else { delay }
}

fn is_within(delay: Seconds, started: Time, now: Time) -> bool {
    delay.0 > 0 && now < started.plus(delay)
}
