//! `node drain` and `restore`: enter and leave maintenance mode.

use clap::Args;
use serde_json::{Value, json};

use super::NOUN;
use crate::args::{WaitArgs, put};
use crate::client::ApiRequest;
use crate::failure::Result;
use crate::output;
use crate::session::Session;
use crate::table::{NONE, text};
use crate::task;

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
    #[command(flatten)]
    wait: WaitArgs,
}

pub async fn drain(session: &Session, args: &DrainArgs) -> Result<()> {
    let (name, path) = (&args.name, NOUN.path(&session.project, &args.name));
    if session.is_table() && !args.stop {
        let rehearsal = session.client.get(&format!("{path}/what-if-drained")).await?;
        drain_blockers(&rehearsal).into_iter().for_each(output::note);
    }
    let mut body = json!({"stop": args.stop, "force": args.force});
    put(&mut body, "at_once", args.at_once);
    let answer = session.client.call(ApiRequest::post(format!("{path}/drain"), &body)).await?;
    let empty = format!("{} is drained", NOUN.display_name(name));
    let sentence = format!("{empty}; `novacron node restore {name}` brings its VMs back");
    task::wait_and_report(session, answer, &args.wait, &sentence, None).await
}

pub async fn restore(session: &Session, args: &RestoreArgs) -> Result<()> {
    let path = NOUN.path(&session.project, &args.name) + "/restore";
    let answer = session.client.call(ApiRequest::post(path, &json!({}))).await?;
    let sentence = format!("{} is in service and its VMs are back", NOUN.display_name(&args.name));
    task::wait_and_report(session, answer, &args.wait, &sentence, None).await
}

/// Lists the VMs that will block the drain, followed by a hint.
fn drain_blockers(rehearsal: &Value) -> Vec<String> {
    let vms = rehearsal["vms"].as_array().into_iter().flatten();
    let stuck = vms.filter(|each| text(each, "/reason") != NONE);
    let say = |each: &Value| {
        format!("VM \"{}\" cannot migrate: {}", text(each, "/vm/name"), text(each, "/reason"))
    };
    let mut said: Vec<String> = stuck.map(say).collect();
    if !said.is_empty() {
        said.push("use --stop to shut down these VMs".to_owned());
    }
    said
}

/// Formats the node's maintenance state for `node show`.
pub fn format_plan(node: &Value) -> String {
    let wanted = &node["status"]["maintenance"];
    let since = text(wanted, "/since");
    match wanted["returning"].as_bool() {
        None => NONE.to_owned(),
        Some(true) => format!("ended at {since}; its VMs are migrating back"),
        Some(false) => format!("since {since}"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn who_stays_is_said_before() {
        let mut rehearsal = json!({"vms": [
            {"vm": {"name": "db"}, "reason": "volume \"data\" is on node \"n1\""},
            {"vm": {"name": "web"}, "node": "n2"}]});
        let stays = "VM \"db\" cannot migrate: volume \"data\" is on node \"n1\"";
        assert_eq!(drain_blockers(&rehearsal), [stays, "use --stop to shut down these VMs"]);
        rehearsal["vms"].as_array_mut().unwrap().remove(0);
        assert_eq!(drain_blockers(&rehearsal), [""; 0]);
    }
}
