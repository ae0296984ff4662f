//! `clone`: creates a VM from another VM, with copies of its disks.

use clap::Args;
use novacron_model::task::TaskStatus;
use serde_json::json;

use super::NOUN;
use crate::args::{WaitArgs, put};
use crate::client::ApiRequest;
use crate::decode::decode_field;
use crate::failure::Result;
use crate::session::Session;
use crate::{output, task};

#[derive(Debug, Clone, Args)]
pub struct CloneArgs {
    /// Name of the VM to clone; a running VM is cloned from a temporary snapshot
    #[arg(value_name = "VM")]
    from: String,
    /// Name of the new VM
    #[arg(value_name = "NEW")]
    name: String,
    /// Clone the disks from this snapshot
    #[arg(long)]
    snapshot: Option<String>,
    /// Start the new VM
    #[arg(long)]
    start: bool,
    /// Create the VM without the original's labels, so that no load balancer or policy selects it
    #[arg(long)]
    no_labels: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

pub async fn clone(session: &Session, args: &CloneArgs) -> Result<()> {
    let mut body = json!({"name": args.name});
    put(&mut body, "snapshot", args.snapshot.as_deref());
    put(&mut body, "run", args.start.then_some("running"));
    put(&mut body, "no_labels", args.no_labels.then_some(true));
    let path = NOUN.path(&session.project, &args.from) + "/clone";
    let response = session.client.call(ApiRequest::post(path, &body)).await?;
    if session.is_table() {
        let status: TaskStatus = decode_field(&response.value, "status").unwrap_or_default();
        for line in status.log {
            output::note(line.text);
        }
    }
    let done = if args.start { "is running" } else { "created" };
    let sentence = format!("{} {done}", NOUN.display_name(&args.name));
    task::wait_and_report(
        session,
        response,
        &args.wait,
        &sentence,
        Some(NOUN.path(&session.project, &args.name)),
    )
    .await
}
