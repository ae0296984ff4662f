//! `node stop-guests` and `start-guests`: shut down all guests of a node before the host powers
//! off, and start them again.

use std::time::Duration;

use clap::Args;
use novacron_model::Seconds;
use serde_json::{Value, json};
use tokio::time::{Instant, sleep};

use super::NOUN;
use crate::args::{put, typed};
use crate::client::ApiRequest;
use crate::compute::vm;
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
/// The default shutdown timeout; matches the server's default.
const STOP_TIMEOUT: Seconds = Seconds(60);

#[derive(Debug, Clone, Args)]
pub struct StopGuests {
    /// Name of the node [default: the node that serves the request]
    #[arg(value_name = "NODE")]
    name: Option<String>,
    /// Time allowed for each guest to shut down [default: 60s]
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
    let name = named(session, args.name).await?;
    let question = format!("Shut down all guests on node \"{name}\"?");
    prompt::confirm_on_terminal(&question, args.yes)?;
    let mut body = json!({"force": args.force});
    put(&mut body, "timeout", args.timeout.map(|timeout| timeout.0));
    let path = format!("{}/stop-guests", NOUN.path(&session.project, &name));
    let node = session.client.call(ApiRequest::post(path, &body)).await?.value;
    let called = NOUN.display_name(&name);
    if args.no_wait {
        return session.report(&format!("{called} is stopping its guests"), &node);
    }
    let hold = node.pointer("/status/hold/number").and_then(Value::as_u64).unwrap_or(0);
    let patience = Duration::from_secs(args.timeout.unwrap_or(STOP_TIMEOUT).0) + GRACE;
    until_down(session, &name, hold, patience).await?;
    let again = format!("`novacron node start-guests {name}`");
    let sentence =
        format!("the guests of {called} are down; they start at its next boot or with {again}");
    session.report(&sentence, &node)
}

pub async fn start(session: &Session, name: Option<String>) -> Result<()> {
    let name = named(session, name).await?;
    let path = format!("{}/start-guests", NOUN.path(&session.project, &name));
    let node = session.client.call(ApiRequest::post(path, &json!({}))).await?.value;
    session.report(&format!("{} is starting its guests", NOUN.display_name(&name)), &node)
}

async fn named(session: &Session, name: Option<String>) -> Result<String> {
    if let Some(name) = name {
        return Ok(name);
    }
    Ok(text(&session.client.get("/v1/system").await?, "/node"))
}

/// Waits until every guest has stopped. No guest can start meanwhile, because a start commits only
/// if the node has no hold.
async fn until_down(session: &Session, node: &str, hold: u64, patience: Duration) -> Result<()> {
    let deadline = Instant::now() + patience;
    loop {
        let up = guests(session, node).await?;
        if up.is_empty() {
            return Ok(());
        }
        let (deaf, going): (Vec<_>, Vec<_>) = up.iter().partition(|vm| gave_up(vm, hold));
        if going.is_empty() && !deaf.is_empty() {
            let message =
                format!("did not shut down in time and are still running: {}", names(&deaf));
            return Err(Failure::new(TIMEOUT, message).hint("use --force to power them off"));
        }
        if Instant::now() > deadline {
            let message = format!("timed out waiting for VMs to stop: {}", names(&going));
            return Err(Failure::new(TIMEOUT, message).hint("see `novacron node show`"));
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// The node's VMs that have a QEMU process or are about to start one.
async fn guests(session: &Session, node: &str) -> Result<Vec<Value>> {
    let all = ListArgs::default();
    let projects = objects(session, &project::NOUN.collection(""), &all, |_| true).await?;
    let mut up = Vec::new();
    for project in projects {
        let vms = vm::NOUN.collection(&text(&project, "/meta/name"));
        let here = |vm: &Value| {
            text(vm, "/status/placement/node") == node && is_up(vm) || is_served(vm, node)
        };
        up.extend(objects(session, &vms, &all, here).await?);
    }
    Ok(up)
}

fn is_up(vm: &Value) -> bool {
    let state = text(vm, "/status/runtime/state");
    matches!(state.as_str(), "starting" | "running" | "paused" | "stopping")
}

/// Whether the VM left `node` by post-copy migration and `node` still serves some of its memory.
fn is_served(vm: &Value, node: &str) -> bool {
    let migration = &vm["status"]["migration"];
    migration["split"] == true && migration["from"] == node
}

/// Whether the guest ignored the shutdown request and its node has stopped trying.
fn gave_up(vm: &Value, hold: u64) -> bool {
    let done = vm.pointer("/status/runtime/done/hold").and_then(Value::as_u64).unwrap_or(0);
    let state = text(vm, "/status/runtime/state");
    done >= hold
        && vm["status"]["migration"].is_null()
        && matches!(state.as_str(), "running" | "paused")
}

fn names(vms: &[&Value]) -> String {
    let name = |vm: &&Value| format!("{}/{}", text(vm, "/meta/project"), text(vm, "/meta/name"));
    vms.iter().map(name).collect::<Vec<_>>().join(", ")
}
