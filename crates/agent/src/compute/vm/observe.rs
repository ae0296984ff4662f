//! Gathers an actor's observations before it decides: the live process and pending snapshot work.

use std::time::Duration;

use novacron_driver::{Handle, Phase};
use novacron_model::compute::vm::{MigrationStep, Runtime};
use novacron_model::storage::snapshot::SnapshotState;
use novacron_model::{Code, Object, Result, Snapshot as VmSnapshot, Vm, key};
use novacron_store::{Key, ReadExt, Snapshot, object};

use super::view::{Guest, SnapshotWork};
use crate::node::{Node, project_of};

/// How long the target of a pre-copy migration may take to answer. QEMU deadlocks if a multifd
/// stream ends between two packets, and the source's guest may be paused until that is noticed.
const INCOMING_TIMEOUT: Duration = Duration::from_secs(2);

/// A VM's live process, or the known details of its exit.
pub(super) enum ProcessState {
    Live(Box<Guest>),
    Unresponsive(Handle),
    Gone { exit_message: Option<String> },
}

/// Finds the process by the known handle, then by uid: the daemon may have died between starting a
/// guest and storing its handle.
pub(super) async fn guest(
    node: &Node,
    vm: &Object<Vm>,
    known: Option<Handle>,
) -> Result<ProcessState> {
    let uid = vm.meta.uid;
    let mut exit_message = None;
    if let Some(handle) = known.filter(|handle| handle.uid == uid) {
        match process_state(node, vm, handle).await? {
            ProcessState::Gone { exit_message: message } => exit_message = message,
            found => return Ok(found),
        }
    }

    if let Some(handle) = node.driver(vm).find(uid).await? {
        match process_state(node, vm, handle).await? {
            ProcessState::Gone { .. } => {}
            found => return Ok(found),
        }
    }
    Ok(ProcessState::Gone { exit_message })
}

/// Asks the driver about one process. After a timeout it counts as unresponsive, never as gone.
async fn process_state(node: &Node, vm: &Object<Vm>, handle: Handle) -> Result<ProcessState> {
    // The target of a pre-copy migration gets a short timeout: its hypervisor can deadlock while
    // the source's guest is paused. All other processes have only the driver's own timeouts,
    // including a post-copy target, which may be waiting for pages.
    let is_pre_copy_target = vm.status.migration.as_ref().is_some_and(|migration| {
        migration.to == node.config.node
            && migration.step != MigrationStep::Resume
            && !migration.method.post_copy
    });

    let observed = tokio::select! {
        biased;
        observed = node.driver(vm).observe(&handle) => observed,
        () = tokio::time::sleep(INCOMING_TIMEOUT), if is_pre_copy_target => {
            return Ok(ProcessState::Unresponsive(handle.clone()));
        }
    };

    match observed {
        Ok(observed) if observed.phase == Phase::Absent => {
            Ok(ProcessState::Gone { exit_message: observed.reason })
        }
        Ok(observed) => Ok(ProcessState::Live(Box::new(Guest { handle, observed }))),
        Err(error) if error.code == Code::Timeout => {
            tracing::warn!(vm = vm.name(), %error, "the hypervisor does not answer");
            Ok(ProcessState::Unresponsive(handle))
        }
        Err(error) => Err(error),
    }
}

/// The stored handle of a VM's process.
pub(crate) fn handle(runtime: &Runtime) -> Option<Handle> {
    serde_json::from_value(runtime.handle.clone()?).ok()
}

/// Snapshots of a VM that are to be taken or deleted, oldest first.
pub(crate) fn snapshots(state: &Snapshot, key: &Key, vm: &Object<Vm>) -> Result<Vec<SnapshotWork>> {
    let project = project_of(key)?;
    let prefix = format!("{}{}.", key::prefix::<VmSnapshot>(Some(project)), vm.name());

    let mut found: Vec<(novacron_model::Time, SnapshotWork)> = Vec::new();
    for record in state.scan(&prefix, &prefix).filter(|record| record.key.section().is_none()) {
        let Some(snapshot) =
            object::by_key::<VmSnapshot>(state, record.key.as_str()).skip_undecodable()
        else {
            continue;
        };
        let delete = snapshot.status.state == SnapshotState::Deleting;
        // The snapshot of a standby waits until its replication holds the disks for it.
        let can_take = !vm.status.has_changing_disks();
        let pending = delete || (snapshot.status.state == SnapshotState::Creating && can_take);
        if pending && !crate::report::is_cleaned(state, &record.key) {
            let work = SnapshotWork { name: snapshot.meta.name, uid: snapshot.meta.uid, delete };
            found.push((snapshot.meta.created, work));
        }
    }

    found.sort_by(|a, b| (a.0, &a.1.name).cmp(&(b.0, &b.1.name)));
    Ok(found.into_iter().map(|(_, work)| work).collect())
}
