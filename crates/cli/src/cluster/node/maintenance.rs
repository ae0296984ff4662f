//! `node drain` and `restore`: enter and leave maintenance mode.

use clap::Args;
use novacron_model::cluster::node::Maintenance;
use novacron_model::compute::placement::PlacementDryRun;
use novacron_model::request::{DrainRequest, RestoreNodeRequest};

use super::NOUN;
use crate::args::WaitArgs;
use crate::client::ApiRequest;
use crate::decode::decode;
use crate::failure::Result;
use crate::session::Session;
use crate::table::NONE;
use crate::{output, task};

#[derive(Debug, Clone, Args)]
pub struct DrainArgs {
    /// Name of the node
    #[arg(value_name = "NODE")]
    name: String,
    /// Maximum number of concurrent migrations [default: 2]
    #[arg(long, value_name = "COUNT")]
    at_once: Option<u32>,
    /// Shut down guests that cannot migrate; otherwise they keep running and the drain waits
    #[arg(long)]
    stop: bool,
    /// Power off guests that do not shut down in time
    #[arg(long, requires = "stop")]
    force: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

#[derive(Debug, Clone, Args)]
pub struct RestoreArgs {
    /// Name of the node
    #[arg(value_name = "NODE")]
    name: String,
    /// Leave the drained VMs where they are
    #[arg(long)]
    skip_migrations: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

pub async fn drain(session: &Session, args: &DrainArgs) -> Result<()> {
    let name = &args.name;
    let path = NOUN.path(&session.project, &args.name);
    if session.is_table() && !args.stop {
        let dry_run = session.client.get(&format!("{path}/what-if-drained")).await?;
        drain_blockers(&decode(&dry_run)?).into_iter().for_each(output::note);
    }

    let body = DrainRequest { at_once: args.at_once, stop: args.stop, force: args.force };
    let response = session.client.call(ApiRequest::post(format!("{path}/drain"), &body)).await?;

    let empty = format!("{} is drained", NOUN.display_name(name));
    let sentence = format!("{empty}; `novacron node restore {name}` brings its VMs back");
    task::wait_and_report(session, response, &args.wait, &sentence, None).await
}

pub async fn restore(session: &Session, args: &RestoreArgs) -> Result<()> {
    let path = NOUN.path(&session.project, &args.name) + "/restore";
    let body = RestoreNodeRequest { skip_migrations: args.skip_migrations };
    let response = session.client.call(ApiRequest::post(path, &body)).await?;

    // The task also succeeds if a VM could not move back.
    let mut sentence = format!("{} is in service", NOUN.display_name(&args.name));
    if !args.skip_migrations {
        sentence.push_str("; `novacron events` names any VM that could not move back");
    }
    task::wait_and_report(session, response, &args.wait, &sentence, None).await
}

/// Lists the VMs that will block the drain, followed by a hint.
fn drain_blockers(dry_run: &PlacementDryRun) -> Vec<String> {
    let blockers = dry_run.vms.iter().filter_map(|entry| {
        Some(format!("VM \"{}\" cannot migrate: {}", entry.vm.name, entry.reason.as_ref()?))
    });
    let mut lines: Vec<String> = blockers.collect();
    if !lines.is_empty() {
        lines.push("use --stop to shut down these VMs".to_owned());
    }
    lines
}

/// Formats the node's maintenance state for `node show`.
pub fn format_plan(maintenance: Option<&Maintenance>) -> String {
    match maintenance {
        None => NONE.to_owned(),
        Some(Maintenance { since, returning: true, .. }) => {
            format!("ended at {since}; its VMs are migrating back")
        }
        Some(Maintenance { since, .. }) => format!("since {since}"),
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn drain_lists_vms_that_cannot_migrate() {
        let vm = |name: &str, project: &str| {
            let uid = uuid::Uuid::nil();
            json!({"kind": "vm", "name": name, "project": project, "uid": uid})
        };
        let mut dry_run: PlacementDryRun = decode(&json!({"summary": "", "vms": [
            {"vm": vm("db", "default"), "reason": "volume \"data\" is on node \"n1\""},
            {"vm": vm("web", "default"), "node": "n2"}]}))
        .unwrap();
        let stays = "VM \"db\" cannot migrate: volume \"data\" is on node \"n1\"";
        assert_eq!(drain_blockers(&dry_run), [stays, "use --stop to shut down these VMs"]);
        dry_run.vms.remove(0);
        assert_eq!(drain_blockers(&dry_run), [""; 0]);
    }
}
