//! Chooses the next hot-plug change for a live guest and records its result. Pure.
//!
//! ```text
//!  spec differs ─▶ [plugging, begun] ─▶ change ─▶ hardware follows
//!                                          │
//!                                          └─▶ refused: pending, tried again later
//! ```
//!
//! `hardware` lists a disk until its detach completes, and `plugging` names a disk before its
//! attach starts, so a guest never has a volume open that neither names. `begun` lists media and
//! port forwards that are being changed. If the daemon stops midway, the next one reapplies them,
//! even if the spec has been reverted. The hardware's layout does the same for CPUs, memory
//! and NICs.

use std::time::Duration;

use novacron_base::Backoff;
use novacron_model::compute::vm::{
    Disk, Hardware, Layout, LiveChange, NumaPolicy, RefusedChange, Runtime, StartedChange,
};
use novacron_model::{Code, Error, Object, Vm};

use super::view::{ActorState, Disks, RejectedChanges, View};

/// Retry delay, doubled with each refusal. A guest may release a disk long after the request.
const RETRY_DELAY: Duration = Duration::from_secs(10);
const BACKOFF: Backoff = Backoff::new(RETRY_DELAY, Duration::from_mins(10));

/// The layout of a guest that starts now.
pub fn boot_layout(vm: &Object<Vm>, numa_nodes: Option<u32>) -> Option<Layout> {
    let cells = vm.status.placement.as_ref().map_or(0, |placement| placement.cells.len());
    let fixed_size = numa_nodes.is_some() || (vm.spec.numa == NumaPolicy::Strict && cells > 1);
    Some(Layout { numa_nodes, ..Layout::at_boot(&vm.spec, fixed_size)? })
}

fn layout_mut(runtime: &mut Runtime) -> Option<&mut Layout> {
    runtime.hardware.as_mut()?.layout.as_mut()
}

/// Chooses the next hot-plug change that brings the guest closer to its spec, and marks it as begun
/// in `runtime`. It also updates the refused changes that `runtime` lists.
///
/// Returns `None` if the guest's hardware is unknown, or no change can be tried now.
pub fn next_change(view: &View<'_>, runtime: &mut Runtime) -> Option<LiveChange> {
    let wanted = view.vm.spec.hardware();
    let changes = pending_changes(runtime, &wanted)?;
    // A refusal is obsolete once its device has no pending change.
    runtime.refused.retain(|refused| changes.iter().any(|item| item.device() == refused.device));
    record_failed_disks(view, runtime, &changes);

    // A failed attach may be half done, so it is undone first, once no retry delay is left.
    let rollback = rollback_change(view, runtime);
    if let Some((disk, Duration::ZERO)) = rollback {
        return Some(LiveChange::Detach(disk.clone()));
    }

    let attaching = runtime.plugging.clone().map(LiveChange::Attach);
    let is_allowed = |change: &LiveChange| {
        // Disks are attached one at a time, because `plugging` can record only one.
        let other_disk_pending =
            rollback.is_some() || attaching.as_ref().is_some_and(|attaching| attaching != change);
        let blocked = matches!(change, LiveChange::Attach(_)) && other_disk_pending;
        !blocked
            && disk_readiness(view, change) == &Disks::Ready
            && backoff(view, runtime, change).is_none()
    };
    let change = changes.into_iter().find(is_allowed)?;

    // `runtime` is stored before the change is made, so that a restarted daemon knows what may be
    // half done. Each kind of change has its own marker: `plugging` for disks, the hot-plug slot
    // layout for CPUs, memory, NICs and host devices, and `begun` for media and port forwards.
    if let LiveChange::Attach(disk) = &change {
        runtime.plugging = Some(disk.clone());
    }
    if let Some(layout) = layout_mut(runtime) {
        layout.start_change(&change);
    }
    if let Some(begun) = StartedChange::of(&change) {
        runtime.begun.retain(|other| other.device() != begun.device());
        runtime.begun.push(begun);
    }
    Some(change)
}

/// A disk whose attach failed and may be partly done, with the time until it is rolled back. The
/// guest may release it at any time after that request, so it is not attached again before the
/// rollback completes.
fn rollback_change<'a>(view: &View<'_>, runtime: &'a Runtime) -> Option<(&'a Disk, Duration)> {
    let disk = runtime.plugging.as_ref()?;
    let device = disk.name.as_str();
    if !runtime.refused.iter().any(|refused| refused.device == device) {
        return None;
    }

    let refusals = view.local_state.refused.get(device);
    let delay = match refusals.and_then(|refusals| refusals.rolled_back_at) {
        Some(tried_at) => RETRY_DELAY.saturating_sub(view.uptime.saturating_sub(tried_at)),
        None => Duration::ZERO,
    };
    Some((disk, delay))
}

/// The pending changes. A disk that may have been attached and is no longer wanted counts as
/// attached, and is detached like any other.
fn pending_changes(runtime: &mut Runtime, wanted: &Hardware) -> Option<Vec<LiveChange>> {
    let Runtime { hardware, begun, .. } = runtime;
    let hardware = hardware.as_mut()?;
    let changes = hardware.live_changes_after(begun, wanted);
    let Some(attach) = runtime.plugging.clone().map(LiveChange::Attach) else {
        return Some(changes);
    };
    if changes.contains(&attach) {
        return Some(changes);
    }

    hardware.apply_change(&attach);
    runtime.plugging = None;
    Some(hardware.live_changes_after(begun, wanted))
}

/// Reports a failed disk in the same way as a change that the guest refused.
fn record_failed_disks(view: &View<'_>, runtime: &mut Runtime, changes: &[LiveChange]) {
    for change in changes {
        if let Disks::Failed(reason) = disk_readiness(view, change) {
            refuse(view, runtime, change.device(), Error::conflict(reason.clone()));
        }
    }
}

fn refuse(view: &View<'_>, runtime: &mut Runtime, device: String, error: Error) {
    let refused = RefusedChange { device, generation: view.vm.meta.generation, error };
    if !runtime.refused.contains(&refused) {
        runtime.refused.retain(|other| other.device != refused.device);
        runtime.refused.push(refused);
    }
}

/// The readiness of the disk or medium that a change needs.
fn disk_readiness<'a>(view: &View<'a>, change: &LiveChange) -> &'a Disks {
    let name = match change {
        LiveChange::Attach(disk) => &disk.name,
        LiveChange::Medium(cdrom) => &cdrom.name,
        _ => return &Disks::Ready,
    };
    let unready = view.unready.iter().find(|unready| unready.disk == *name);
    unready.map_or(&Disks::Ready, |unready| &unready.state)
}

/// The time until the next retry of a refused change.
pub fn wait(view: &View<'_>, runtime: &Runtime) -> Option<Duration> {
    let hardware = runtime.hardware.as_ref()?;
    let changes = hardware.live_changes_after(&runtime.begun, &view.vm.spec.hardware());
    let backoffs = changes.iter().filter_map(|change| backoff(view, runtime, change));
    backoffs.chain(rollback_change(view, runtime).map(|(_, left)| left)).min()
}

/// The remaining back-off of a refused change; `None` if it may be tried now.
fn backoff(view: &View<'_>, runtime: &Runtime, change: &LiveChange) -> Option<Duration> {
    let device = change.device();
    let refused = runtime.refused.iter().find(|refused| refused.device == device)?;
    if refused.generation < view.vm.meta.generation {
        return None;
    }
    if refused.error.code == Code::Unsupported {
        return Some(Duration::MAX);
    }

    let RejectedChanges { count, last, .. } = view.local_state.refused.get(&device)?;
    let since = view.uptime.saturating_sub(*last);
    Some(BACKOFF.delay_after(*count).saturating_sub(since)).filter(|left| !left.is_zero())
}

/// Records the result of a change.
pub fn record_result(
    view: &View<'_>,
    runtime: &mut Runtime,
    local_state: &mut ActorState,
    change: &LiveChange,
    error: Option<&Error>,
) {
    let rolls_back =
        matches!(change, LiveChange::Detach(disk) if runtime.plugging.as_ref() == Some(disk));
    match error {
        _ if rolls_back => record_rollback(view, runtime, local_state, change, error),
        Some(error) => record_refusal(view, runtime, local_state, change, error),
        None => record_success(runtime, local_state, change),
    }
}

/// Records an attempt to undo a failed attach. The error of that attach is kept.
fn record_rollback(
    view: &View<'_>,
    runtime: &mut Runtime,
    local_state: &mut ActorState,
    change: &LiveChange,
    error: Option<&Error>,
) {
    let first = RejectedChanges { count: 1, last: view.uptime, rolled_back_at: None };
    let refusals = local_state.refused.entry(change.device()).or_insert(first);
    refusals.rolled_back_at = Some(view.uptime);

    // Until the detach succeeds, the guest may have the volume open.
    if error.is_none() {
        runtime.plugging = None;
        if let Some(layout) = layout_mut(runtime) {
            layout.release_slot(&change.device());
        }
    }
}

/// Records a failed change, and counts it for the back-off.
fn record_refusal(
    view: &View<'_>,
    runtime: &mut Runtime,
    local_state: &mut ActorState,
    change: &LiveChange,
    error: &Error,
) {
    let device = change.device();
    // With `Unsupported`, the driver has changed nothing, and will not before the next start. After
    // any other error, the device stays marked as possibly half changed.
    if error.code == Code::Unsupported
        && let Some(layout) = layout_mut(runtime)
    {
        layout.changing.retain(|changing| *changing != device);
    }

    // An edit of the spec starts the back-off again.
    let reported = runtime.refused.iter().find(|refused| refused.device == device);
    let is_same_spec =
        reported.is_some_and(|refused| refused.generation == view.vm.meta.generation);
    let count = match local_state.refused.get(&device) {
        Some(previous) if is_same_spec => previous.count + 1,
        _ => 1,
    };

    let refusals = RejectedChanges { count, last: view.uptime, rolled_back_at: None };
    local_state.refused.insert(device.clone(), refusals);
    refuse(view, runtime, device, error.clone());
}

fn record_success(runtime: &mut Runtime, local_state: &mut ActorState, change: &LiveChange) {
    let device = change.device();
    if matches!(change, LiveChange::Attach(_)) {
        runtime.plugging = None;
    }
    runtime.begun.retain(|begun| begun.device() != device);
    runtime.refused.retain(|refused| refused.device != device);

    // This change may have freed resources for the refused ones.
    local_state.refused.clear();

    if let Some(hardware) = &mut runtime.hardware {
        hardware.apply_change(change);
    }
}
