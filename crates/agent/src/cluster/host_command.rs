//! Carries out the [`HostCommandRequest`] of an update or a shutdown of the cluster.

use std::sync::Arc;
use std::time::Duration;

use novacron_base::task::spawn_blocking;
use novacron_host::commands::HostCommands;
use novacron_model::cluster::host::{
    COMMAND, COMMAND_RESULT, HostAction, HostCommandRequest, HostCommandResult,
};
use novacron_model::compute::driver::Driver;
use novacron_model::compute::vm::requirements;
use novacron_model::{Error, Node as NodeKind, Result, Seconds, Vm, key};
use novacron_store::{Key, ReadExt, Selection, Snapshot, object};
use tokio::time::{Instant, sleep, timeout};
use uuid::Uuid;

use super::stop_guests;
use crate::node::Node;
use crate::{AgentHandle, report};

const RETRY_DELAY: Duration = Duration::from_secs(1);
/// The time in which all nodes learn of a power-off, before the first voter is gone.
const POWER_OFF_DELAY: Duration = Duration::from_secs(5);
/// How long a power-off waits for an update, which it would leave half installed.
const UPDATE_GRACE: Duration = Duration::from_mins(2);
/// A node that was cut off must not power off when the others are back.
const POWER_OFF_VALIDITY: Seconds = Seconds(300);
/// After this time in contact, a node has read what was stored while it was cut off.
const CATCH_UP_TIME: Duration = Duration::from_secs(30);

/// The announcement of a power-off. The command follows only if this node has confirmed it.
#[derive(Clone, Copy)]
struct Announcement {
    task: Uuid,
    seen_at: Instant,
}

impl AgentHandle {
    /// The last `tail` bytes of the latest update command's output; empty if none has run.
    pub async fn update_log(&self, tail: u64) -> Result<Vec<u8>> {
        let Some(commands) = self.node.config.host_commands.clone() else { return Ok(Vec::new()) };
        spawn_blocking(move || commands.update_log(tail))
            .await
            .unwrap_or_else(|error| Err(error.into()))
            .map_err(|error| Error::unavailable(format!("cannot read the update log: {error}")))
    }
}

pub(crate) async fn run(node: Arc<Node>) {
    let Some(commands) = node.config.host_commands.clone() else { return };
    node.shutdown.run_until_cancelled(serve_requests(&node, &commands)).await;
}

async fn serve_requests(node: &Node, commands: &HostCommands) {
    let node_key = Key::from(key::object::<NodeKind>(None, node.name()));
    let mut announcement = None;
    loop {
        let request = read_request(&node.store.snapshot(), &node_key);
        if let Some(request) = request.as_ref().filter(|request| request.is_announcement) {
            announcement = Some(Announcement { task: request.task, seen_at: Instant::now() });
        }

        let work = async {
            let Some(request) = &request else { return std::future::pending().await };
            while let Err(error) =
                run_command(node, commands, &node_key, request, announcement).await
            {
                tracing::debug!(%error, "cannot report on the host's command");
                sleep(RETRY_DELAY).await;
            }
            std::future::pending::<()>().await;
        };

        // A command keeps running if its request is replaced; only the wait for it ends.
        tokio::select! {
            () = work => {}
            is_open = request_changed(node, &node_key, request.as_ref()) => if !is_open { return; },
        }
    }
}

fn read_request(state: &Snapshot, node_key: &Key) -> Option<HostCommandRequest> {
    object::section(state, node_key.as_str(), COMMAND).skip_undecodable()
}

/// Waits until the request is another one; returns `false` if the store has shut down.
async fn request_changed(node: &Node, node_key: &Key, known: Option<&HostCommandRequest>) -> bool {
    loop {
        let state = node.store.snapshot();
        if read_request(&state, node_key).as_ref() != known {
            return true;
        }

        let selection = Selection::Prefix(node_key.to_string());
        let mut watch = node.store.watch(selection, state.revision());
        // The wait has no limit, and a snapshot keeps replaced records in memory.
        drop(state);
        if watch.next().await.is_none() {
            return false;
        }
    }
}

/// Runs the host's configured update, reboot or power-off command, or waits for the run that has
/// already started, and stores its result. A failure of the command is part of that result. `Err`
/// means that the result could not be read or stored, and the caller retries.
async fn run_command(
    node: &Node,
    commands: &HostCommands,
    node_key: &Key,
    request: &HostCommandRequest,
    announcement: Option<Announcement>,
) -> Result<()> {
    let is_same_boot = request.boot_id == node.config.host.boot_id;
    let stored: Option<HostCommandResult> =
        object::section(&node.store.snapshot(), node_key.as_str(), COMMAND_RESULT)?;
    let stored = stored.filter(|result| result.belongs_to(request));
    let is_finished = stored.as_ref().is_some_and(|result| result.is_finished);

    // If the host has booted since the request, a reboot or power-off must not be repeated. Only an
    // update still has a result to report.
    let is_obsolete = !is_same_boot && request.action != HostAction::Update;
    if is_finished || is_obsolete {
        return Ok(());
    }

    let mut result = HostCommandResult {
        task: request.task,
        action: request.action,
        is_finished: false,
        needs_reboot: false,
        error: None,
    };

    if request.is_announcement {
        return store_result(node, node_key, request, &result).await;
    }

    // The request may have been withdrawn while this node was cut off. Storing the unfinished
    // result before the first run fails in that case. A power-off may have no quorum left for that
    // commit, so it checks locally that the request is recent and the guests must stay stopped.
    if request.action == HostAction::PowerOff {
        let may_power_off = prepare_power_off(node, commands, request, announcement).await;
        if !may_power_off {
            return Ok(());
        }
    } else if stored.is_none() {
        store_result(node, node_key, request, &result).await?;
    }

    let task = request.task;
    let command = request.action.setting();
    tracing::info!(%task, command, "running a command of the host");
    // After a reboot, the result of the earlier run is read, and nothing is started.
    let may_start = is_same_boot;
    let mut outcome = commands.run(task, request.action, may_start).await;
    if outcome.is_ok() && request.action == HostAction::Update {
        // An update counts as failed if the hypervisors can no longer run this node's VMs.
        outcome = test_drivers(node).await;
    }
    match &outcome {
        Ok(()) => tracing::info!(%task, command, "a command of the host has succeeded"),
        Err(error) => tracing::warn!(%task, command, %error, "a command of the host has failed"),
    }

    result.is_finished = true;
    result.needs_reboot = novacron_host::system::reboot_reason().is_some();
    result.error = outcome.err().map(|error| error.message);
    store_result(node, node_key, request, &result).await
}

/// Waits until the host may be powered off. Returns `false` if it must stay on.
async fn prepare_power_off(
    node: &Node,
    commands: &HostCommands,
    request: &HostCommandRequest,
    announcement: Option<Announcement>,
) -> bool {
    let task = request.task;
    if !is_recent(node, request, announcement) {
        tracing::warn!(%task, "ignoring an old request to power off: the node was cut off then");
        return false;
    }

    // There may be no quorum left to confirm the request.
    sleep(POWER_OFF_DELAY).await;
    if timeout(UPDATE_GRACE, commands.wait_for_update()).await.is_err() {
        tracing::warn!(%task, "powering off although the update command may still be running");
    }

    if stop_guests::active_hold(node, &node.store.snapshot()).is_none() {
        tracing::info!(%task, "not powering off: the node's guests may run again");
        return false;
    }
    true
}

/// Whether a request that has just arrived is new. Either node's wall clock may be wrong, so they
/// decide only if there was no announcement, and this node has been out of contact.
fn is_recent(
    node: &Node,
    request: &HostCommandRequest,
    announcement: Option<Announcement>,
) -> bool {
    if let Some(announcement) = announcement.filter(|it| it.task == request.task) {
        return announcement.seen_at.elapsed().as_secs() < POWER_OFF_VALIDITY.0;
    }

    node.leases.time_in_contact() >= CATCH_UP_TIME
        || node.now() <= request.created_at.plus(POWER_OFF_VALIDITY)
}

/// Fails if the host lacks something that this node's VMs need.
async fn test_drivers(node: &Node) -> Result<()> {
    let broken = |cause: &str| Error::unavailable(format!("after the update, {cause}"));
    let vms = object::try_indexed::<Vm>(&node.store.snapshot(), key::NODE_INDEX, node.name())?;

    for driver in node.drivers.enabled() {
        let after = driver.self_test().await.map_err(|error| broken(&error.message))?;

        for vm in vms.iter().filter(|vm| Driver::of_name(after.driver) == Some(vm.spec.driver)) {
            let unmet = requirements::unmet(vm, &after.lacks, &after.machine_types);
            if let Some(problem) = unmet.first() {
                return Err(broken(&format!("{problem}, which VM \"{}\" needs", vm.name())));
            }
        }
    }
    Ok(())
}

async fn store_result(
    node: &Node,
    node_key: &Key,
    request: &HostCommandRequest,
    result: &HostCommandResult,
) -> Result<()> {
    let state = node.store.snapshot();
    if read_request(&state, node_key).as_ref() != Some(request) {
        return Err(Error::conflict("the request was withdrawn"));
    }

    let is_current = report::unchanged(&state, &key::section(node_key.as_str(), COMMAND));
    let txn = report::section(&state, node_key, COMMAND_RESULT, result)?.require(is_current);
    node.commit(txn).await.map_err(|error| Error::unavailable(error.to_string()))
}
