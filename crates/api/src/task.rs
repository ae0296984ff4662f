//! The live progress of tasks, which is never stored.

use novacron_control::cluster::{host_operation, hosting, maintenance};
use novacron_control::storage::pending_image;
use novacron_model::Name;
use novacron_model::task::{Live, TaskSpec, step};

use crate::state::Api;
use crate::{entropy, forward};

/// The progress of a running task.
pub fn progress(api: &Api, task: &TaskSpec) -> Option<Live> {
    let node = forward::progress_node(&api.store.snapshot(), &task.target);
    if let Some(wait) = node.as_ref().and_then(|node| wait_for_node(api, node)) {
        return Some(wait);
    }

    let progress_of = |uid| match &node {
        Some(node) => api.agents.live_on(node, uid),
        None => api.agents.live(uid),
    };
    let own = progress_of(task.target.uid).map(|live| task.place(live));

    // A task that waits for an image or disk shows that object's progress.
    let awaited = || progress_of(pending_image::awaited_by(&api.store.snapshot(), task)?);
    match own {
        Some(own) if own.step == step::WAIT_FOR_DISKS => match awaited() {
            Some(live) => Some(Live { log: own.log, ..task.place(live) }),
            None => Some(own),
        },
        Some(own) => Some(own),
        None => awaited().or_else(|| progress_from_state(api, task)),
    }
}

/// The progress that no agent reports: of a drain, a host operation, or the wait for an image.
fn progress_from_state(api: &Api, task: &TaskSpec) -> Option<Live> {
    let state = api.store.snapshot();
    let pending = || Some(Live::at(&pending_image::why_pending(&state, task)?, 0, 0));
    maintenance::live(&state, task, entropy::now())
        .or_else(|| host_operation::live(&state, task))
        .or_else(pending)
}

/// Replaces the last progress of a node that cannot continue.
fn wait_for_node(api: &Api, node: &Name) -> Option<Live> {
    let step = hosting::why_work_waits(&api.store.snapshot(), node)?;
    Some(Live::at(&step, 0, 0))
}
