//! Adds the fields `object` and `task` to the log lines of the work on an object. They have the
//! same form as in the leader's log of commits, so that one search finds the lines of all nodes.

use std::future::poll_fn;
use std::sync::Arc;

use novacron_model::{Meta, ProjectName, key};
use novacron_store::{Key, ReadExt, Revision, Snapshot};
use serde::Deserialize;
use tracing::{Span, field};
use uuid::Uuid;

use crate::node::Node;
use crate::trace::attached_vm_key;

pub(crate) const TASK_PREFIX: &str = "task/";

/// Spawns an actor, or other long work on one object, in a span that follows the object's tasks.
pub(crate) fn spawn_for_object(
    node: &Arc<Node>,
    object_key: &Key,
    work: impl Future<Output = ()> + Send + 'static,
) {
    let mut span = ActorSpan::new(node.clone(), object_key.clone());
    let mut work = Box::pin(work);

    // An actor outlives many tasks, so its span is chosen again whenever it resumes.
    node.spawn(poll_fn(move |context| span.refresh().in_scope(|| work.as_mut().poll(context))));
}

/// The span for one step of work on an object, outside its actor.
pub(crate) fn for_object(node: &Node, state: &Snapshot, object_key: &Key) -> Span {
    new_span(node, &read_object_path(state, object_key), current_task(state, object_key))
}

/// Like [`for_object`], for a guest's VM. It is the node's span if the guest has no actor, as just
/// after the daemon has started.
pub(crate) fn for_guest(node: &Node, uid: Uuid) -> Span {
    match node.actors.guest_key(uid) {
        Some(vm_key) => for_object(node, &node.store.snapshot(), &vm_key),
        None => node.span().clone(),
    }
}

/// The span has error level, so that every log line that passes the filter has its fields.
fn new_span(node: &Node, object: &str, task: Option<Uuid>) -> Span {
    let task = task.map(field::display);
    tracing::error_span!(parent: node.span(), "reconcile", object, task)
}

struct ActorSpan {
    node: Arc<Node>,
    object_key: Key,
    /// Read only once, because an actor may still log after its object has been removed.
    object_path: String,
    task: Option<Uuid>,
    /// The revision at which `task` was looked up.
    revision: Revision,
    span: Span,
}

impl ActorSpan {
    fn new(node: Arc<Node>, object_key: Key) -> Self {
        let state = node.store.snapshot();
        let object_path = read_object_path(&state, &object_key);
        let task = current_task(&state, &object_key);
        let span = new_span(&node, &object_path, task);
        Self { node, object_key, object_path, task, revision: state.revision(), span }
    }

    /// Returns the span for the object's current task.
    fn refresh(&mut self) -> &Span {
        let state = self.node.store.snapshot();
        if state.revision() == self.revision {
            return &self.span;
        }
        self.revision = state.revision();

        // Recording another task in the same span would make the text log print both.
        let task = current_task(&state, &self.object_key);
        if task != self.task {
            self.task = task;
            self.span = new_span(&self.node, &self.object_path, task);
        }
        &self.span
    }
}

/// The task that work on an object belongs to. A new VM's task waits for the VM alone, so a volume
/// without a task takes that of its VM.
fn current_task(state: &Snapshot, object_key: &Key) -> Option<Uuid> {
    if let Some(task) = newest_waiting_task(state, object_key.as_str()) {
        return Some(task);
    }
    newest_waiting_task(state, &attached_vm_key(state, object_key)?)
}

/// Reads only the index: a task's key ends with its UID, and those sort by time.
fn newest_waiting_task(state: &Snapshot, object_key: &str) -> Option<Uuid> {
    state
        .index_keys(key::WAITS_ON, object_key, TASK_PREFIX)
        .take_while(|waiter| waiter.as_str().starts_with(TASK_PREFIX))
        .filter_map(|task| Uuid::parse_str(task.object_key().rsplit('/').next()?).ok())
        .max()
}

/// The part of a spec record that is the same for every kind.
#[derive(Deserialize)]
struct SpecRecord {
    meta: Meta,
}

/// The object's path, or its key if it cannot be read. A key has the project's UID, not its name.
fn read_object_path(state: &Snapshot, object_key: &Key) -> String {
    let Some(SpecRecord { meta }) = state.read::<SpecRecord>(object_key.as_str()).for_display()
    else {
        return object_key.to_string();
    };
    let kind = object_key.as_str().split('/').next().unwrap_or_default();
    object_path(kind, meta.project.as_ref(), &meta.name)
}

/// The value of the log field `object`, such as `vm/default/web`.
pub fn object_path(kind: &str, project: Option<&ProjectName>, name: &str) -> String {
    match project {
        Some(project) => format!("{kind}/{project}/{name}"),
        None => format!("{kind}/{name}"),
    }
}
