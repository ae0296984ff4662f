//! `node stop-guests` and `start-guests`: shut down all guests of a node before the host powers
//! off, and start them again.

use std::time::Duration;

use clap::Args;
use novacron_model::cluster::node::Hold;
use novacron_model::compute::vm::VmState;
use novacron_model::request::{StopRequest, System};
use novacron_model::{Node, Object, Seconds, Vm};
use tokio::time::{Instant, sleep};

use super::NOUN;
use crate::args::typed;
use crate::client::ApiRequest;
use crate::compute::vm;
use crate::decode::{decode, object_name};
use crate::failure::{Failure, Result, TIMEOUT};
use crate::prompt;
use crate::session::Session;
use crate::table::text;
use crate::tenancy::project;
use crate::verbs::ListArgs;
use crate::verbs::list::objects;

/// Polling interval while waiting for guests to stop.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Extra time allowed for the node, on top of the guest shutdown timeout.
const GRACE: Duration = Duration::from_mins(1);
/// The longest time that a node lets a guest wait for those that shut down before it.
const ORDER_LIMIT: Duration = Duration::from_mins(10);

#[derive(Debug, Clone, Args)]
pub struct StopGuests {
    /// Name of the node [default: the node that serves the request]
    #[arg(value_name = "NODE")]
    name: Option<String>,
    /// Time allowed for each guest to shut down [default: its VM's setting, at least 90s]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    timeout: Option<Seconds>,
    /// Power off guests that do not shut down in time; otherwise they keep running
    #[arg(long)]
    force: bool,
    /// Skip the confirmation prompt
    #[arg(long)]
    yes: bool,
    /// Do not wait for the guests to stop
    #[arg(long)]
    no_wait: bool,
}

pub async fn stop(session: &Session, args: StopGuests) -> Result<()> {
    let name = node_or_default(session, args.name).await?;
    let question = format!("Shut down all guests on node \"{name}\"?");
    prompt::confirm_on_terminal(&question, args.yes)?;

    let body = StopRequest { timeout: args.timeout, force: args.force };
    let path = format!("{}/stop-guests", NOUN.path(&session.project, &name));
    let node = session.client.call(ApiRequest::post(path, &body)).await?.value;
    let display_name = NOUN.display_name(&name);
    if args.no_wait {
        return session.report(&format!("{display_name} is stopping its guests"), &node);
    }

    if let Some(hold) = decode::<Object<Node>>(&node)?.status.hold {
        wait_until_stopped(session, &name, &hold).await?;
    }

    let again = format!("`novacron node start-guests {name}`");
    let sentence = format!(
        "the guests of {display_name} are down; they start at its next boot or with {again}"
    );
    session.report(&sentence, &node)
}

pub async fn start(session: &Session, name: Option<String>) -> Result<()> {
    let name = node_or_default(session, name).await?;
    let path = format!("{}/start-guests", NOUN.path(&session.project, &name));
    let node = session.client.call(ApiRequest::post_empty(path)).await?.value;
    session.report(&format!("{} is starting its guests", NOUN.display_name(&name)), &node)
}

async fn node_or_default(session: &Session, name: Option<String>) -> Result<String> {
    if let Some(name) = name {
        return Ok(name);
    }
    Ok(decode::<System>(&session.client.get("/v1/system").await?)?.node)
}

/// Waits until every guest has stopped. No guest can start meanwhile, because a start commits only
/// if the node has no hold.
async fn wait_until_stopped(session: &Session, node: &str, hold: &Hold) -> Result<()> {
    let mut deadline = None;
    loop {
        let active = active_vms(session, node).await?;
        if active.is_empty() {
            return Ok(());
        }

        let (unresponsive, stopping): (Vec<_>, Vec<_>) =
            active.iter().partition(|vm| ignored_shutdown(vm, hold.number));
        if stopping.is_empty() && !unresponsive.is_empty() {
            let message = format!(
                "did not shut down in time and are still running: {}",
                names(&unresponsive)
            );
            return Err(Failure::new(TIMEOUT, message).hint("use --force to power them off"));
        }

        let deadline =
            *deadline.get_or_insert_with(|| Instant::now() + stop_time_limit(&active, hold));
        if Instant::now() > deadline {
            let message = format!("timed out waiting for VMs to stop: {}", names(&stopping));
            return Err(
                Failure::new(TIMEOUT, message).hint(format!("see `novacron node show {node}`"))
            );
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// How long the VMs may take to stop: their longest timeout, and more if they stop in an order.
fn stop_time_limit(vms: &[Object<Vm>], hold: &Hold) -> Duration {
    let longest = vms.iter().map(|vm| hold.stop_options(&vm.spec).timeout.0).max();
    let time_limit = Duration::from_secs(longest.unwrap_or(0)) + GRACE;

    let is_ordered = vms.iter().any(|vm| vm.spec.restart_order != vms[0].spec.restart_order);
    if is_ordered { time_limit + ORDER_LIMIT } else { time_limit }
}

/// The node's VMs that have a QEMU process or are about to start one.
async fn active_vms(session: &Session, node: &str) -> Result<Vec<Object<Vm>>> {
    let all = ListArgs::default();
    let projects = objects(session, &project::NOUN.collection(""), &all, |_| true).await?;

    let mut active = Vec::new();
    for project in projects.iter().filter_map(object_name) {
        // A VM that does not decode is an error: it must not count as stopped.
        for vm in objects(session, &vm::NOUN.collection(project), &all, |_| true).await? {
            let vm: Object<Vm> = decode(&vm)?;
            if runs_on(&vm, node) || serves_memory(&vm, node) {
                active.push(vm);
            }
        }
    }
    Ok(active)
}

fn runs_on(vm: &Object<Vm>, node: &str) -> bool {
    let placed_on = vm.status.placement.as_ref().and_then(|placement| placement.node.as_ref());
    let state = vm.status.runtime.as_ref().map(|runtime| runtime.state);
    placed_on.is_some_and(|name| name.as_str() == node)
        && matches!(
            state,
            Some(VmState::Starting | VmState::Running | VmState::Paused | VmState::Stopping)
        )
}

/// Whether the VM left `node` by post-copy migration and `node` still serves some of its memory.
fn serves_memory(vm: &Object<Vm>, node: &str) -> bool {
    vm.status
        .migration
        .as_ref()
        .is_some_and(|migration| migration.split && migration.from.as_str() == node)
}

/// Whether the guest ignored the shutdown request and its node has stopped trying.
fn ignored_shutdown(vm: &Object<Vm>, hold: u64) -> bool {
    let Some(runtime) = &vm.status.runtime else { return false };
    runtime.done.hold >= hold
        && vm.status.migration.is_none()
        && matches!(runtime.state, VmState::Running | VmState::Paused)
}

fn names(vms: &[&Object<Vm>]) -> String {
    let names = vms.iter().map(|vm| format!("{}/{}", text(&vm.meta.project), vm.name()));
    names.collect::<Vec<_>>().join(", ")
}
