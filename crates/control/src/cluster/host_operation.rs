//! What an [update](super::update) and a [shutdown](super::shutdown) of the cluster share.
//!
//! Each is one task, and at most one of them is open. Their steps depend on Raft's view of the
//! voters, which the store lacks, so a service on the leader calls [`plan`] and not the control
//! loop. All progress is in the task, so any leader can continue.

use novacron_model::cluster::host::{COMMAND, HostAction, HostCommandRequest};
use novacron_model::cluster::node::NodeState;
use novacron_model::task::{Action, Live, Outcome, TaskSpec, TaskState};
use novacron_model::tenancy::project;
use novacron_model::{
    ClusterView, Error, Node, Object, ObjectRef, Project, Result, Task, Time, key,
};
use novacron_store::version::HOST_OPERATIONS;
use novacron_store::{Key, Put, ReadExt, Snapshot, Txn, object};
use uuid::Uuid;

use super::member::version;
use super::{shutdown, update};
use crate::admission::{self, ProjectRef, Request, require_unchanged_record};
use crate::task;

/// The record with the uid of the open task.
pub const KEY: &str = "cluster/host-operation";

/// The open task, and the project that it is in.
pub(super) struct HostOperation {
    pub project: Object<Project>,
    pub task: Object<Task>,
}

impl HostOperation {
    pub fn current(state: &Snapshot) -> Result<Option<Self>> {
        let Some(uid) = state.read::<Uuid>(KEY)? else { return Ok(None) };
        let project = object::expect::<Project>(state, None, project::DEFAULT)?;
        let task = object::get::<Task>(state, Some(project.meta.uid), &uid.to_string())?;
        Ok(task.filter(|task| task.status.outcome.is_none()).map(|task| Self { project, task }))
    }

    pub fn task_key(&self) -> String {
        key::object::<Task>(Some(self.project.meta.uid), self.task.name())
    }

    /// Writes a section of the task, provided that neither has changed.
    pub fn put<T: serde::Serialize + serde::de::DeserializeOwned>(
        &self,
        txn: &mut Txn,
        state: &Snapshot,
        section: &str,
        value: &T,
    ) -> Result<()> {
        let task_key = self.task_key();
        for record in [KEY, &task_key, &key::section(&task_key, section)] {
            require_unchanged_record(txn, state, record);
        }
        object::put_section(txn, state, &task_key, section, value, Vec::new())
    }

    /// Ends the task, and withdraws its commands. The caller deletes or replaces [`KEY`].
    pub fn finish(
        &self,
        state: &Snapshot,
        ended: TaskState,
        error: Option<Error>,
        now: Time,
    ) -> Result<Txn> {
        let project = ProjectRef::of(state, &self.task)?;
        let outcome = Outcome { state: ended, finished: now, error };
        let mut txn = task::finish(state, &project, &self.task_key(), &self.task, &outcome)?;

        for node in hosts(state) {
            if let Some(command) = &node.status.host_command
                && command.task == self.task.meta.uid
            {
                txn.deletes.push(command_key(&node));
            }
        }
        Ok(txn)
    }
}

/// Creates the task, and makes it the open one.
pub(super) fn start(request: &mut Request<'_>, txn: &mut Txn, action: Action) -> Result<Uuid> {
    version::require(request.state, HOST_OPERATIONS, "an update or a shutdown of the cluster")?;

    let target = ObjectRef::cluster();
    let spec = TaskSpec { action, target, generation: 0, order: 0, cancel: false };
    let uid = task::create(request, txn, spec, std::iter::empty())?;

    // Of two operations that start at once, only one commits.
    require_unchanged_record(txn, request.state, KEY);
    txn.puts.push(Put::json(Key::new(KEY), &uid)?);
    Ok(uid)
}

/// The next step of the open task; `None` while it waits.
pub fn plan(
    state: &Snapshot,
    view: &ClusterView,
    now: Time,
    fresh_uid: &mut (dyn FnMut() -> Uuid + Send),
) -> Result<Option<Txn>> {
    let Some(operation) = HostOperation::current(state)? else { return Ok(None) };
    let mut txn = match operation.task.spec.action {
        Action::Shutdown => shutdown::plan(state, operation, now)?,
        _ => update::plan(state, view, operation, now, fresh_uid)?,
    };
    if txn.is_empty() {
        return Ok(None);
    }

    admission::finalize(state, &mut txn, now)?;
    Ok(Some(txn))
}

/// A restored state must not continue to reboot or power off hosts.
pub(crate) fn abandon(txn: &mut Txn, state: &Snapshot, now: Time) -> Result<()> {
    let Some(operation) = HostOperation::current(state)? else { return Ok(()) };
    let error = Error::conflict("the cluster's state was restored");
    txn.merge(operation.finish(state, TaskState::Cancelled, Some(error), now)?);
    txn.deletes.push(Key::new(KEY));
    Ok(())
}

/// The progress of an update or a shutdown.
pub fn live(state: &Snapshot, task: &TaskSpec) -> Option<Live> {
    if !matches!(task.action, Action::Update | Action::Shutdown) {
        return None;
    }

    let status = HostOperation::current(state).for_display()?.task.status;
    let summary = match status.update {
        Some(update) => update.summary,
        None => status.shutdown?.summary,
    };
    Some(Live::at(&summary, 0, 0))
}

/// Like [`hosts`], but fails if a node cannot be decoded.
pub(crate) fn all_hosts(state: &Snapshot) -> Result<Vec<Object<Node>>> {
    let mut nodes = object::try_list::<Node>(state, None)?;
    nodes.retain(|node| node.status.remote.is_none());
    Ok(nodes)
}

/// The nodes that run NovaCron and can be decoded, sorted by name.
pub(crate) fn hosts(state: &Snapshot) -> Vec<Object<Node>> {
    let mut nodes = object::list::<Node>(state, None);
    nodes.retain(|node| node.status.remote.is_none());
    nodes
}

pub(crate) fn is_responding(node: &Object<Node>) -> bool {
    matches!(node.status.state, NodeState::Ready | NodeState::Maintenance)
}

/// Says that a node's settings lack the command for an action, if they do.
pub(super) fn missing_command(node: &Object<Node>, action: HostAction) -> Option<String> {
    let system = node.status.report.as_ref().and_then(|report| report.system.as_ref());
    if system.is_some_and(|system| system.actions.contains(&action)) {
        return None;
    }

    let setting = action.setting();
    Some(format!("node \"{}\" has no {setting} under [host] in its settings", node.name()))
}

fn command_key(node: &Object<Node>) -> Key {
    key::section(&key::object::<Node>(None, node.name()), COMMAND).into()
}

pub(super) fn put_command(
    txn: &mut Txn,
    state: &Snapshot,
    node: &Object<Node>,
    command: &HostCommandRequest,
) -> Result<()> {
    let node_key = key::object::<Node>(None, node.name());
    txn.preconditions.push(novacron_store::Precondition::Present(Key::new(&node_key)));
    object::put_section(txn, state, &node_key, COMMAND, command, Vec::new())
}
