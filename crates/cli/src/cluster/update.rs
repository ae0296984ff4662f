//! `cluster update`: updates the hosts one at a time.

use clap::Args;
use novacron_model::cluster::update::{
    ClusterUpdatePlan, ClusterUpdateRequest, CurrentUpdate, NodeUpdate, NodeUpdatePlan,
    RebootPolicy,
};
use novacron_model::{ClusterView, Error, Name, Object, Seconds, Task};
use serde_json::json;

use crate::args::{WaitArgs, typed};
use crate::client::text::one_line;
use crate::client::{ApiRequest, now};
use crate::decode::decode;
use crate::failure::Result;
use crate::session::Session;
use crate::table::{self, Column, text};
use crate::{output, prompt, task};

const PATH: &str = "/v1/cluster/update";
/// The flags that act on the running update.
const CONTROLS: &str = "controls";

#[derive(Debug, Clone, Args)]
pub struct UpdateArgs {
    /// Drain each node before its update, and reboot it afterwards
    #[arg(long, conflicts_with_all = [CONTROLS, "reboot_if_needed"])]
    reboot: bool,
    /// Drain and reboot only the nodes that need it after their update
    #[arg(long, conflicts_with = CONTROLS)]
    reboot_if_needed: bool,
    /// Update only this node; may be repeated [default: all]
    #[arg(long = "node", value_name = "NODE", value_parser = typed::<Name>)]
    #[arg(conflicts_with = CONTROLS)]
    nodes: Vec<Name>,
    /// Shut down VMs that cannot migrate, and start them after their node's reboot
    #[arg(long, conflicts_with = CONTROLS)]
    stop: bool,
    /// Reboot a voter although the cluster has no quorum without it; HA guests may be stopped
    #[arg(long, conflicts_with = CONTROLS)]
    allow_quorum_loss: bool,
    /// Time allowed for a node to return, or for a check to pass [default: 30m]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    #[arg(conflicts_with = CONTROLS)]
    node_timeout: Option<Seconds>,
    /// Show the order of the nodes and the VMs that cannot migrate, and change nothing
    #[arg(long, conflicts_with = CONTROLS)]
    dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
    /// Show the progress of the running update
    #[arg(long, group = CONTROLS)]
    status: bool,
    /// Pause the running update after its current node
    #[arg(long, group = CONTROLS)]
    pause: bool,
    /// Resume a paused update
    #[arg(long, group = CONTROLS)]
    resume: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

const PLAN: &[Column<NodeUpdatePlan>] = &[
    Column::new("Node", |node| text(&node.node)),
    Column::number("VMs that migrate", |node| text(&node.migrations)),
    Column::number("VMs that cannot", |node| text(&node.blocked_vms.len())),
];

const PROGRESS: &[Column<NodeUpdate>] =
    &[Column::new("Node", |node| text(&node.node)), Column::new("Step", |node| text(&node.step))];

impl UpdateArgs {
    fn request(&self) -> ClusterUpdateRequest {
        ClusterUpdateRequest {
            reboot: match (self.reboot, self.reboot_if_needed) {
                (true, _) => RebootPolicy::Always,
                (_, true) => RebootPolicy::IfNeeded,
                _ => RebootPolicy::Never,
            },
            nodes: self.nodes.clone(),
            stop: self.stop,
            allow_quorum_loss: self.allow_quorum_loss,
            node_timeout_seconds: self.node_timeout,
        }
    }
}

pub async fn run(session: &Session, args: &UpdateArgs) -> Result<()> {
    if args.status {
        return session.print(&session.client.get(PATH).await?, format_progress);
    }

    let control = |verb: &str| ApiRequest::post_empty(format!("{PATH}/{verb}"));
    if args.pause {
        let task = session.client.call(control("pause")).await?.value;
        let resume = "`novacron cluster update --resume` continues it";
        return session
            .report(&format!("the update pauses after its current node; {resume}"), &task);
    }

    let call = if args.resume {
        control("resume")
    } else if let Some(call) = prepare(session, args).await? {
        call
    } else {
        return Ok(());
    };
    let task: Object<Task> = decode(&session.client.call(call).await?.value)?;
    if args.wait.no_wait {
        return session.report(task.name(), &json!(task));
    }

    let done = task::done(session, task.name(), args.wait.timeout).await?;
    session.print(&done, |task: &Object<Task>| {
        text(&task.status.update.as_ref().map(|update| &update.summary))
    })?;
    offer_activation(session).await
}

/// Runs the dry run, and returns the request that starts the update, if it is to start.
async fn prepare(session: &Session, args: &UpdateArgs) -> Result<Option<ApiRequest>> {
    let request = args.request();
    let dry_run = ApiRequest::post(format!("{PATH}/dry-run"), &request);
    let value = session.client.call(dry_run).await?.value;
    let plan: ClusterUpdatePlan = decode(&value)?;
    if args.dry_run {
        session.print(&value, |plan: &ClusterUpdatePlan| format_plan(plan, &request))?;
    }

    for warning in &plan.warnings {
        output::note(format!("warning: {}", one_line(warning)));
    }
    if !plan.problems.is_empty() {
        let message = format!("the update cannot start: {}", plan.problems.join("; "));
        return Err(Error::conflict(message).hint(hint_for(&plan, &request)).into());
    }
    if args.dry_run {
        return Ok(None);
    }

    let action = if request.reboot == RebootPolicy::Never { "Update" } else { "Update and reboot" };
    let names: Vec<&str> = plan.nodes.iter().map(|node| node.node.as_str()).collect();
    prompt::confirm_on_terminal(&format!("{action} {}?", names.join(", ")), args.yes)?;
    Ok(Some(ApiRequest::post(PATH, &request)))
}

fn hint_for(plan: &ClusterUpdatePlan, request: &ClusterUpdateRequest) -> &'static str {
    if !request.stop && plan.nodes.iter().any(|node| !node.blocked_vms.is_empty()) {
        return "free capacity, or add --stop to shut such VMs down for the reboot";
    }
    "see docs/cluster/updates.md"
}

fn format_plan(plan: &ClusterUpdatePlan, request: &ClusterUpdateRequest) -> String {
    let fate = if request.stop { "is shut down for the reboot" } else { "blocks the update" };
    let blocked = plan.nodes.iter().flat_map(|node| &node.blocked_vms).map(|entry| {
        let project = text(&entry.vm.project);
        one_line(&format!("VM {project}/{} {fate}: {}", entry.vm.name, text(&entry.reason)))
    });
    let table = table::list(PLAN, &plan.nodes, now());
    std::iter::once(table).chain(blocked).collect::<Vec<_>>().join("\n")
}

fn format_progress(current: &CurrentUpdate) -> String {
    let Some((task, update)) = current.task.zip(current.update.as_ref()) else {
        return "no update is running".to_owned();
    };
    let table = table::list(PROGRESS, &update.nodes, now());
    format!("task {task}: {}\n\n{table}", one_line(&update.summary))
}

/// An activation cannot be undone, so `--yes` does not confirm it.
async fn offer_activation(session: &Session) -> Result<()> {
    let view: ClusterView = decode(&session.client.get("/v1/cluster").await?)?;
    let ready =
        view.version.filter(|version| version.newest > version.active && version.behind.is_empty());
    let Some(version) = ready else { return Ok(()) };

    let question =
        format!("Activate cluster version {}? Older releases can then not run.", version.newest);
    if session.is_table() && prompt::is_terminal() && prompt::confirm(&question, false).is_ok() {
        return super::activate(session).await;
    }

    output::note(format!(
        "`novacron cluster activate` activates cluster version {}",
        version.newest
    ));
    Ok(())
}
