//! `node power`: reads and changes the power state of a node's machine through its BMC.

use clap::{Args, Subcommand};
use novacron_model::cluster::bmc::power::PowerOffRequest;
use novacron_model::{Bmc, Object};

use crate::args::WaitArgs;
use crate::backup::policy::interval;
use crate::client::ApiRequest;
use crate::failure::{Failure, NOT_FOUND, Result};
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table::{Column, NONE, text};
use crate::verbs::{ListArgs, list};
use crate::{output, prompt, task};

pub const NOUN: ResourceKind<Bmc> = ResourceKind::new(&[
    Column::NAME,
    Column::new("Power", |bmc| text(&bmc.status.power)),
    Column::new("BMC state", |bmc| text(&bmc.status.state)),
    Column::detail("Reason", |bmc| text(&bmc.status.reason)),
    Column::new("URL", |bmc| text(&bmc.spec.url)),
    Column::detail("User", |bmc| text(&bmc.spec.user)),
    Column::detail("Fingerprint", |bmc| text(&bmc.spec.fingerprint)),
    Column::new("Fencing", format_fencing),
    Column::detail("Last operation", format_operation),
]);

#[derive(Debug, Clone, Subcommand)]
pub enum PowerCommand {
    /// List the nodes that have a BMC, with the result of its latest check
    List(ListArgs),
    /// Read a node's power state from its BMC now
    Status {
        /// Name of the node
        #[arg(value_name = "NODE")]
        name: String,
    },
    /// Power a node's machine on
    On {
        /// Name of the node
        #[arg(value_name = "NODE")]
        name: String,
        #[command(flatten)]
        wait: WaitArgs,
    },
    /// Cut a node's power without a shutdown; a lost node is then fenced
    Off(PowerOffArgs),
    /// Cut a node's power, as off does, and power it on again
    Cycle(PowerOffArgs),
}

#[derive(Debug, Clone, Args)]
pub struct PowerOffArgs {
    /// Name of the node
    #[arg(value_name = "NODE")]
    name: String,
    /// Also if the node is not lost and has running guests
    #[arg(long)]
    force: bool,
    /// Do not ask for confirmation
    #[arg(long, short)]
    yes: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

pub async fn run(session: &Session, command: PowerCommand) -> Result<()> {
    match command {
        PowerCommand::List(args) => list::list(session, &NOUN, &args).await,
        PowerCommand::Status { name } => {
            require_bmc(session, &name).await?;
            let checked = check(session, &name).await;
            session.show(&NOUN, &name).await?;
            checked
        }
        PowerCommand::On { name, wait } => {
            require_bmc(session, &name).await?;
            let request = ApiRequest::post_empty(verb_path(session, &name, "power-on"));
            let response = session.client.call(request).await?;
            let sentence = format!("node \"{name}\" is powered on");
            task::wait_and_report(session, response, &wait, &sentence, None).await
        }
        PowerCommand::Off(args) => cut_power(session, &args, "power-off", "is powered off").await,
        PowerCommand::Cycle(args) => {
            cut_power(session, &args, "power-cycle", "was powered off and on").await
        }
    }
}

async fn require_bmc(session: &Session, node: &str) -> Result<()> {
    match session.read(&NOUN, node).await {
        Err(failure) if failure.exit == NOT_FOUND => {
            session.read(&super::NOUN, node).await?;
            Err(Failure::new(NOT_FOUND, format!("node \"{node}\" has no BMC"))
                .hint(format!("set it with `novacron node set {node} --bmc URL --bmc-user USER`")))
        }
        read => read.map(drop),
    }
}

fn verb_path(session: &Session, node: &str, verb: &str) -> String {
    format!("{}/{verb}", NOUN.path(&session.project, node))
}

/// Waits until every node that can become the leader has read the power state.
pub async fn check(session: &Session, node: &str) -> Result<()> {
    let request = ApiRequest::post_empty(verb_path(session, node, "check"));
    let response = session.client.call(request).await?;
    task::finish(session, response).await
}

async fn cut_power(session: &Session, args: &PowerOffArgs, name: &str, done: &str) -> Result<()> {
    let node = &args.name;
    require_bmc(session, node).await?;
    prompt::confirm(&format!("Cut the power of node \"{node}\", without a shutdown?"), args.yes)?;

    let body = PowerOffRequest { force: args.force };
    let request = ApiRequest::post(verb_path(session, node, name), &body);
    let response = session.client.call(request).await?;
    let sentence = format!("node \"{node}\" {done}");
    task::wait_and_report(session, response, &args.wait, &sentence, None).await?;

    if session.get(&NOUN, node).await?.status.verified_at.is_none() {
        output::note(format!(
            "this BMC has never reported `on` while the node was responding, so it fences nothing; \
             if the machine is off, run `novacron node fence {node}`"
        ));
    }
    Ok(())
}

pub fn format_fencing(bmc: &Object<Bmc>) -> String {
    match &bmc.status.fencing_suspended {
        _ if !bmc.spec.fencing => "off".to_owned(),
        Some(reason) => format!("suspended: {reason}"),
        None => format!("after {}", interval(bmc.spec.fencing_delay)),
    }
}

fn format_operation(bmc: &Object<Bmc>) -> String {
    let Some(operation) = &bmc.status.operation else { return NONE.to_owned() };
    let outcome = match bmc.status.result.as_ref().and_then(|result| result.error.as_ref()) {
        _ if bmc.status.pending().is_some() => "running".to_owned(),
        Some(error) => format!("failed: {}", error.with_hint()),
        None => "succeeded".to_owned(),
    };
    format!("{} at {}, {outcome}", text(&operation.action), operation.requested_at)
}
