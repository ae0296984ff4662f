//! The shutdown of the cluster: stops each project's guests by descending start order, then powers
//! the hosts off.
//!
//! It changes no VM's spec. It puts a hold on every node, which ends with the host's boot, so the
//! guests return with the power. Only the hosts that still have that hold are powered off, so a
//! shutdown that a power cut has interrupted does nothing after the next boot.

use std::collections::{BTreeMap, BTreeSet};

use novacron_model::cluster::host::{HostAction, HostCommandRequest};
use novacron_model::cluster::node::{Hold, NodeState};
use novacron_model::cluster::shutdown::{ClusterShutdown, ClusterShutdownRequest};
use novacron_model::compute::vm::StopOptions;
use novacron_model::request::StopRequest;
use novacron_model::task::{Action, TaskState};
use novacron_model::{Error, Node, Object, Result, Seconds, Task, Time, Vm, key};
use novacron_store::version::NODE_CONDITIONS;
use novacron_store::{Key, Snapshot, Txn, object};
use uuid::Uuid;

use super::host_operation::{self, HostOperation};
use super::maintenance;
use super::member::version;
use super::node::put_hold_section;
use crate::admission::{Admitted, Request};
use crate::compute::vm;
use crate::events::display_ref;
use crate::index;

/// The task's status section.
const SECTION: &str = "shutdown";
const DEFAULT_ORDER_TIMEOUT: Seconds = Seconds(180);
const ORDER_TIMEOUT_MAX: Seconds = Seconds(3600);
/// Added to the last guests' timeout, for their load balancers and their nodes' reports.
const STOP_MARGIN: Seconds = Seconds(60);
/// After this much more, a shutdown that had no leader is dropped: the power is evidently back.
const EXPIRY: Seconds = Seconds(600);
/// How long the hosts have to confirm the announcement of their power-off.
const CONFIRMATION_TIMEOUT: Seconds = Seconds(15);
const WARNINGS_MAX: usize = 64;

/// Starts a shutdown of the whole cluster, or returns the task of the one that is running, whose
/// timeouts then stay as they are. A rolling update that is running is cancelled.
pub fn start(request: &mut Request<'_>, body: ClusterShutdownRequest) -> Result<Admitted> {
    let state = request.state;

    // Each guest is asked to shut down, and is forced off only after the timeout.
    let stop_request = StopRequest { timeout: body.guest_timeout_seconds, force: true };
    let stop = vm::stop_options(&stop_request, StopOptions::default().timeout)
        .map_err(|error| error.at("guest_timeout_seconds"))?;

    // Guests stop in the reverse of their start order for this long, and then all at once.
    let order_timeout = body.order_timeout_seconds.unwrap_or(DEFAULT_ORDER_TIMEOUT);
    if order_timeout > ORDER_TIMEOUT_MAX {
        let message = "the order timeout must be at most one hour";
        return Err(Error::invalid("order_timeout_seconds", message));
    }

    let mut txn = match HostOperation::current(state)? {
        Some(running) if running.task.spec.action == Action::Shutdown => {
            return Ok(Admitted::task(Txn::new(), running.task.meta.uid));
        }
        Some(update) => end_update(request, &update)?,
        None => Txn::new(),
    };
    let task = host_operation::start(request, &mut txn, Action::Shutdown)?;
    stop_guests_until_next_boot(&mut txn, state, stop, request.now)?;

    let shutdown = ClusterShutdown {
        guest_timeout_seconds: stop.timeout,
        order_ends_at: request.now.plus(order_timeout),
        summary: "starting".to_owned(),
        warnings: Vec::new(),
    };
    let task_key = key::object::<Task>(request.scope::<Task>(), &task.to_string());
    object::put_section(&mut txn, state, &task_key, SECTION, &shutdown, Vec::new())?;
    Ok(Admitted::task(txn, task))
}

/// Puts a hold on every host: a request to keep its guests stopped until its next boot. Guests that
/// must wait for others to stop first are listed as deferred, and keep running for now.
fn stop_guests_until_next_boot(
    txn: &mut Txn,
    state: &Snapshot,
    stop: StopOptions,
    now: Time,
) -> Result<()> {
    let nodes = host_operation::hosts(state);
    let waiting = waiting_guests(&guests_on(state, &nodes));
    for node in &nodes {
        // A node that has never reported gets no hold, because a hold needs the host's boot ID.
        let Some(report) = &node.status.report else { continue };

        let mut deferred = Vec::new();
        for guest in guests_of(state, node) {
            // A guest that an earlier hold has told to stop is not given more time.
            let uid = guest.meta.uid;
            let is_stopping = node.status.active_hold().is_some_and(|hold| hold.covers(uid));
            if waiting.contains(&uid) && !is_stopping {
                deferred.push(uid);
            }
        }

        let hold = Hold {
            // The node recognizes a new request by its higher number.
            number: node.status.hold.as_ref().map_or(0, |hold| hold.number) + 1,
            boot_id: report.boot_id.clone(),
            since: now,
            stop,
            released: false,
            deferred_vms: Some(deferred),
            // The shutdown's deadline assumes `stop.timeout`, so no VM gets a longer timeout.
            use_vm_timeouts: false,
        };
        put_hold_section(txn, state, node.name(), &hold)?;
    }
    Ok(())
}

/// Ends an update and its drain, which would otherwise keep VMs stopped after the power returns.
fn end_update(request: &mut Request<'_>, update: &HostOperation) -> Result<Txn> {
    let error = Error::conflict("the cluster was shut down");
    let mut txn = update.finish(request.state, TaskState::Cancelled, Some(error), request.now)?;

    let entries = update.task.status.update.iter().flat_map(|update| &update.nodes);
    for entry in entries.filter(|entry| entry.is_drained) {
        if let Some(node) = object::get::<Node>(request.state, None, entry.node.as_str())? {
            txn.merge(maintenance::restore(request, &node)?.txn);
        }
    }
    Ok(txn)
}

/// Takes the next step of a cluster shutdown: stops the guests whose turn has come, powers the
/// hosts off, or gives up because the power is back. A host's hold is the request to keep its
/// guests stopped until its next boot, except those in its `deferred_vms`, whose turn has not come.
pub(super) fn plan(state: &Snapshot, operation: HostOperation, now: Time) -> Result<Txn> {
    let Some(before) = operation.task.status.shutdown.clone() else { return Ok(Txn::new()) };
    let mut nodes = host_operation::hosts(state);
    let deadline = before.order_ends_at.plus(before.guest_timeout_seconds).plus(STOP_MARGIN);

    // A UPS may have requested the shutdown, and the power may have failed before it finished. That
    // is assumed if it is long overdue, or if most hosts have booted since; a minority may have
    // rebooted for other reasons. Continuing would turn off a cluster that has just come back.
    let is_power_back = now > deadline.plus(EXPIRY) || most_have_booted(&nodes);

    // A host without a hold has booted or was released, and takes no further part.
    nodes.retain(|node| node.status.active_hold().is_some());
    let guests = guests_on(state, &nodes);

    // Guests stop in reverse start order, so some wait for others. When the time for that sequence
    // is over, all remaining guests stop at once.
    let waiting =
        if now < before.order_ends_at { waiting_guests(&guests) } else { BTreeSet::new() };

    // Removing a guest from `deferred_vms` makes its node stop it. If the power is back, the holds
    // are released, so that the guests start again.
    let mut txn = Txn::new();
    for node in &nodes {
        let Some(old) = node.status.active_hold() else { continue };
        let mut hold = Hold { released: is_power_back, ..old.clone() };
        if let Some(deferred) = &mut hold.deferred_vms {
            deferred.retain(|vm| waiting.contains(vm));
        }
        if hold != *old {
            put_hold_section(&mut txn, state, node.name(), &hold)?;
        }
    }

    let mut shutdown = before.clone();
    if is_power_back {
        "the shutdown was interrupted, and the power is back".clone_into(&mut shutdown.summary);
        let error = Error::conflict(&shutdown.summary);
        return finish(txn, state, operation, shutdown, Some(error), now);
    }

    // Changed holds are committed first, so that every guest is told to stop before its host is.
    let are_holds_current = txn.is_empty();
    let are_guests_down = guests.is_empty() && !has_undecodable_vm(state, &nodes);
    if are_holds_current && (are_guests_down || now >= deadline) {
        let task = operation.task.meta.uid;
        if announce_power_off(&mut txn, state, task, &nodes, now)? {
            "waiting for the hosts to confirm".clone_into(&mut shutdown.summary);
            if !txn.is_empty() {
                operation.put(&mut txn, state, SECTION, &shutdown)?;
            }
            return Ok(txn);
        }

        let error = power_off(&mut txn, state, task, &guests, &mut shutdown, now)?;
        let hint = "`novacron node start-guests NODE` starts the guests of a node again";
        return finish(txn, state, operation, shutdown, error.map(|error| error.hint(hint)), now);
    }

    shutdown.summary = match guests.as_slice() {
        [] if !are_guests_down => "waiting for a VM that this version cannot read".to_owned(),
        [only] => format!("{} has yet to shut down", display_ref(&only.reference())),
        all => format!("{} guests have yet to shut down", all.len()),
    };
    if !txn.is_empty() || shutdown != before {
        operation.put(&mut txn, state, SECTION, &shutdown)?;
    }
    Ok(txn)
}

fn finish(
    mut txn: Txn,
    state: &Snapshot,
    mut operation: HostOperation,
    shutdown: ClusterShutdown,
    error: Option<Error>,
    now: Time,
) -> Result<Txn> {
    operation.put(&mut txn, state, SECTION, &shutdown)?;

    // The history keeps the task as it is now.
    operation.task.status.shutdown = Some(shutdown);
    let ended = if error.is_some() { TaskState::Failed } else { TaskState::Succeeded };
    let mut end = operation.finish(state, ended, error, now)?;

    // That withdraws the announcements, but not those that `txn` replaces with the command itself.
    end.deletes.retain(|deleted| txn.puts.iter().all(|put| put.key != *deleted));
    txn.merge(end);
    txn.deletes.push(Key::new(host_operation::KEY));
    Ok(txn)
}

/// Whether most hosts have booted since the shutdown began.
fn most_have_booted(nodes: &[Object<Node>]) -> bool {
    let has_booted = |node: &&Object<Node>| {
        let Some(hold) = &node.status.hold else { return false };
        node.status.report.as_ref().is_some_and(|report| report.boot_id != hold.boot_id)
    };
    nodes.iter().filter(has_booted).count() > nodes.len() / 2
}

/// The guests that wait for one with a higher start order. Only those of their own project count,
/// so that no tenant can delay another.
fn waiting_guests(guests: &[Object<Vm>]) -> BTreeSet<Uuid> {
    let mut highest = BTreeMap::new();
    for vm in guests {
        let order = highest.entry(&vm.meta.project).or_insert(i32::MIN);
        *order = vm.spec.restart_order.max(*order);
    }

    let waits = |vm: &&Object<Vm>| highest.get(&vm.meta.project) > Some(&vm.spec.restart_order);
    guests.iter().filter(waits).map(|vm| vm.meta.uid).collect()
}

/// The guests of those nodes that are not lost.
fn guests_on(state: &Snapshot, nodes: &[Object<Node>]) -> Vec<Object<Vm>> {
    let is_reachable = |node: &&Object<Node>| {
        host_operation::is_responding(node) || node.status.state == NodeState::Suspect
    };
    nodes.iter().filter(is_reachable).flat_map(|node| guests_of(state, node)).collect()
}

/// The VMs with a process on the node.
fn guests_of(state: &Snapshot, node: &Object<Node>) -> Vec<Object<Vm>> {
    let mut vms = object::indexed::<Vm>(state, index::NODE, node.name());
    vms.retain(|vm| {
        vm::is_live(vm) && vm::node(vm).is_some_and(|name| name.as_str() == node.name())
    });
    vms
}

/// Such a VM may be running, so it gets all the time that the shutdown allows.
fn has_undecodable_vm(state: &Snapshot, nodes: &[Object<Node>]) -> bool {
    nodes.iter().any(|node| object::try_indexed::<Vm>(state, index::NODE, node.name()).is_err())
}

/// Asks the hosts to confirm that they are ready to power off, and returns whether to wait for that.
///
/// No host can report its power-off, because the quorum ends with the first ones. A confirmation
/// shows that the host gets the command, and tells the host that the command is recent.
fn announce_power_off(
    txn: &mut Txn,
    state: &Snapshot,
    task: Uuid,
    nodes: &[Object<Node>],
    now: Time,
) -> Result<bool> {
    if !version::is_active(state, NODE_CONDITIONS) {
        return Ok(false);
    }

    let mut must_wait = false;
    for node in nodes.iter().filter(|node| host_operation::is_responding(node)) {
        let Some(hold) = node.status.active_hold() else { continue };
        if let Some(announced) = node.status.host_command.as_ref().filter(|it| it.task == task) {
            let period = announced.created_at..announced.created_at.plus(CONFIRMATION_TIMEOUT);
            must_wait |= !has_confirmed(node, task) && period.contains(&now);
        } else if host_operation::missing_command(node, HostAction::PowerOff).is_none() {
            let command = power_off_command(task, hold, now);
            host_operation::put_command(
                txn,
                state,
                node,
                &HostCommandRequest { is_announcement: true, ..command },
            )?;
            must_wait = true;
        }
    }
    Ok(must_wait)
}

fn has_confirmed(node: &Object<Node>, task: Uuid) -> bool {
    node.status.host_command_result.as_ref().is_some_and(|result| result.task == task)
}

/// The boot ID keeps the host from running the command again after its next boot.
fn power_off_command(task: Uuid, hold: &Hold, now: Time) -> HostCommandRequest {
    let boot_id = hold.boot_id.clone();
    HostCommandRequest {
        task,
        action: HostAction::PowerOff,
        boot_id,
        created_at: now,
        is_announcement: false,
    }
}

/// Adds the power-off commands of all hosts to `txn` at once, because nothing can be committed
/// after the first voters are gone. Sets the summary and the warnings of `shutdown`.
///
/// Returns the task's error if a responding host stays on; a silent one is only a warning. `guests`
/// are those that still run although the shutdown's deadline has passed. They are not waited for
/// any longer, and become warnings too.
fn power_off(
    txn: &mut Txn,
    state: &Snapshot,
    task: Uuid,
    guests: &[Object<Vm>],
    shutdown: &mut ClusterShutdown,
    now: Time,
) -> Result<Option<Error>> {
    let hosts = host_operation::hosts(state);
    let mut staying_on = Vec::new();
    let mut silent = Vec::new();
    for node in &hosts {
        let name = node.name();
        if !host_operation::is_responding(node) {
            silent.push(format!("node \"{name}\" is not responding"));
            continue;
        }
        // The hold that kept its guests stopped is gone if the host has booted or was released.
        let Some(hold) = node.status.active_hold() else {
            staying_on.push(format!("node \"{name}\" has started its guests again"));
            continue;
        };
        if let Some(problem) = host_operation::missing_command(node, HostAction::PowerOff) {
            staying_on.push(problem);
            continue;
        }
        if version::is_active(state, NODE_CONDITIONS) && !has_confirmed(node, task) {
            staying_on.push(format!("node \"{name}\" has not confirmed the request"));
            continue;
        }
        host_operation::put_command(txn, state, node, &power_off_command(task, hold, now))?;
    }

    let requested = hosts.len() - staying_on.len() - silent.len();
    shutdown.summary = format!("{requested} of {} hosts are powering off", hosts.len());

    // A shutdown cannot wait for a node that cannot be decoded, but must not end as a success.
    staying_on.extend(host_operation::all_hosts(state).err().map(|error| error.message));
    let error = staying_on
        .first()
        .map(|problem| Error::conflict(format!("{}: {problem}", shutdown.summary)));

    let running =
        guests.iter().map(|vm| format!("{} did not shut down", display_ref(&vm.reference())));
    shutdown.warnings =
        staying_on.into_iter().chain(silent).chain(running).take(WARNINGS_MAX).collect();
    Ok(error)
}
