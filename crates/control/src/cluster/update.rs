//! Rolling updates: admission, the dry run, and pausing. `steps` takes the nodes through.

mod checks;
mod steps;

use novacron_model::cluster::update::{
    ClusterUpdate, ClusterUpdatePlan, ClusterUpdateRequest, CurrentUpdate, NodeUpdate,
    NodeUpdatePlan, RebootPolicy, UpdateStep,
};
use novacron_model::task::{Action, TaskState};
use novacron_model::tenancy::project;
use novacron_model::{
    ClusterView, Error, Name, Node, Object, Project, Result, Seconds, Task, Time, key,
};
use novacron_store::{Snapshot, Txn, object};

use super::host_operation::{self, HostOperation};
use crate::admission::{Admitted, Request};

pub(super) use checks::last_copy;
pub(super) use steps::plan;

/// The task's status section.
pub(super) const SECTION: &str = "update";
const NODE_TIMEOUT: std::ops::RangeInclusive<Seconds> = Seconds(10)..=Seconds(86_400);
/// After this time there may be new packages, so a run no longer continues an interrupted one.
const CONTINUATION_WINDOW: Seconds = Seconds(86_400);

/// What a rolling update of the hosts would do now. The plan's `problems` would make it be refused;
/// its `warnings` would not.
pub fn dry_run(
    state: &Snapshot,
    view: &ClusterView,
    body: &ClusterUpdateRequest,
    now: Time,
) -> Result<ClusterUpdatePlan> {
    if body.node_timeout_seconds.is_some_and(|timeout| !NODE_TIMEOUT.contains(&timeout)) {
        let message = "the node timeout must be between 10 seconds and one day";
        return Err(Error::invalid("node_timeout_seconds", message));
    }

    let mut plan =
        ClusterUpdatePlan { nodes: Vec::new(), problems: Vec::new(), warnings: Vec::new() };
    if let Some(HostOperation { task, .. }) = HostOperation::current(state)? {
        plan.problems
            .push(format!("task {} is updating or shutting down the cluster", task.name()));
    }

    // A request that continues a recently interrupted update skips the nodes that it finished.
    let finished = finished_earlier(state, body, now)?;
    for node in &selected_nodes(state, view, &body.nodes)? {
        if finished.iter().any(|entry| entry.node.as_str() == node.name()) {
            let name = node.name();
            plan.warnings.push(format!("node \"{name}\" is skipped: the last run has updated it"));
            continue;
        }

        plan.problems.extend(checks::before_update(node, body));
        let mut forecast = checks::DrainForecast::default();
        if body.reboot == RebootPolicy::Never {
            plan.warnings.extend(checks::restart_warning(view, node.name()));
        } else {
            forecast = checks::drain_forecast(state, node, now)?;
            plan.problems.extend(checks::before_reboot(state, view, node, body));
            plan.problems.extend(checks::drain_problem(node, &forecast.blocked_vms, body));
            plan.warnings.extend(checks::interruptions(state, node));
        }

        plan.nodes.push(NodeUpdatePlan {
            node: Name::new(node.name())?,
            migrations: forecast.migrations,
            blocked_vms: forecast.blocked_vms,
        });
    }

    // Witnesses, which vote but run no VMs, are not updated even by a request for all nodes.
    let selects_all_nodes = body.nodes.is_empty();
    if selects_all_nodes {
        plan.warnings.extend(checks::witnesses(view));
    }
    Ok(plan)
}

/// The nodes that an interrupted update has finished, if this request continues that update.
fn finished_earlier(
    state: &Snapshot,
    body: &ClusterUpdateRequest,
    now: Time,
) -> Result<Vec<NodeUpdate>> {
    let project = object::expect::<Project>(state, None, project::DEFAULT)?;
    let tasks = object::list::<Task>(state, Some(project.meta.uid)).into_iter();
    let ended = tasks.filter_map(|task| task.status.outcome.zip(task.status.update));
    let Some((outcome, last)) = ended.max_by_key(|(outcome, _)| outcome.finished) else {
        return Ok(Vec::new());
    };

    let continues = outcome.state != TaskState::Succeeded
        && now < outcome.finished.plus(CONTINUATION_WINDOW)
        && last.request.reboot == body.reboot
        && body.nodes.is_empty();
    if !continues {
        return Ok(Vec::new());
    }
    Ok(last.nodes.into_iter().filter(|entry| entry.step == UpdateStep::Done).collect())
}

/// The nodes with these names, or all, with the leader last.
fn selected_nodes(
    state: &Snapshot,
    view: &ClusterView,
    names: &[Name],
) -> Result<Vec<Object<Node>>> {
    // An update of all hosts must not leave out one that cannot be decoded.
    let mut nodes = if names.is_empty() {
        host_operation::all_hosts(state)?
    } else {
        host_operation::hosts(state)
    };
    let is_unknown = |name: &&Name| nodes.iter().all(|node| node.name() != name.as_str());
    if let Some(name) = names.iter().find(is_unknown) {
        let message = format!("\"{name}\" is not a node that runs NovaCron");
        return Err(Error::invalid("nodes", message).hint("see `novacron node list`"));
    }

    nodes.retain(|node| names.is_empty() || names.iter().any(|name| name.as_str() == node.name()));
    nodes.sort_by_key(|node| view.leader.as_deref() == Some(node.name()));
    Ok(nodes)
}

/// Starts a rolling update of the hosts, unless its dry run finds a problem, such as another update
/// that is running.
pub fn start(
    request: &mut Request<'_>,
    view: &ClusterView,
    body: &ClusterUpdateRequest,
) -> Result<Admitted> {
    let mut txn = Txn::new();
    // This checks the cluster version and adds the task to `txn`, with a precondition that lets
    // only one of two concurrent starts commit. A refusal below discards `txn`.
    let task = host_operation::start(request, &mut txn, Action::Update)?;
    let plan = dry_run(request.state, view, body, request.now)?;
    if let Some(problem) = plan.problems.first() {
        return Err(Error::conflict(problem).hint("a dry run (CLI: --dry-run) lists all problems"));
    }

    let waiting = |planned: NodeUpdatePlan| NodeUpdate {
        node: planned.node,
        step: UpdateStep::Waiting,
        is_step_requested: false,
        is_updated: false,
        is_drained: false,
        preexisting_faults: Vec::new(),
        working_before: Vec::new(),
    };
    // The nodes that an interrupted update has finished are listed as done, so that they are
    // skipped again if this update is interrupted too.
    let mut nodes = finished_earlier(request.state, body, request.now)?;
    nodes.extend(plan.nodes.into_iter().map(waiting));

    let update = ClusterUpdate {
        request: body.clone(),
        is_paused: false,
        step_started_at: request.now,
        summary: "starting".to_owned(),
        nodes,
    };
    let task_key = key::object::<Task>(request.scope::<Task>(), &task.to_string());
    object::put_section(&mut txn, request.state, &task_key, SECTION, &update, Vec::new())?;
    Ok(Admitted::task(txn, task))
}

pub fn current(state: &Snapshot) -> Result<CurrentUpdate> {
    let task = HostOperation::current(state)?.map(|operation| operation.task);
    let task = task.filter(|task| task.spec.action == Action::Update);
    Ok(CurrentUpdate {
        task: task.as_ref().map(|task| task.meta.uid),
        update: task.and_then(|task| task.status.update),
    })
}

/// Pauses the running update after its current node, or resumes it.
pub fn set_paused(request: &mut Request<'_>, is_paused: bool) -> Result<Admitted> {
    let not_running = || Error::conflict("no update is running");
    let operation = HostOperation::current(request.state)?.ok_or_else(not_running)?;
    let mut update = operation.task.status.update.clone().ok_or_else(not_running)?;

    let mut txn = Txn::new();
    if update.is_paused != is_paused {
        update.is_paused = is_paused;
        if steps::active_position(&update).is_none() {
            // The pause must not count against the next node's timeout.
            update.step_started_at = request.now;
        }
        operation.put(&mut txn, request.state, SECTION, &update)?;

        let word = if is_paused { "paused" } else { "resumed" };
        let text = format!("the update of the cluster was {word}");
        let kind = format!("cluster.update_{word}");
        request.record_event(&mut txn, &kind, &operation.task.spec.target, text)?;
    }
    Ok(Admitted::task(txn, operation.task.meta.uid))
}
