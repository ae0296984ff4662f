//! `cluster shutdown`: stops all guests, and powers the hosts off.

use clap::Args;
use novacron_model::cluster::shutdown::ClusterShutdownRequest;
use novacron_model::{Object, Seconds, Task};
use serde_json::json;

use crate::args::{WaitArgs, typed};
use crate::client::ApiRequest;
use crate::client::text::one_line;
use crate::decode::decode;
use crate::failure::Result;
use crate::session::Session;
use crate::{prompt, task};

#[derive(Debug, Clone, Args)]
pub struct ShutdownArgs {
    /// Time allowed for each guest to shut down before it is powered off [default: 60s]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    guest_timeout: Option<Seconds>,
    /// Time after which guests no longer wait for those with a higher start order [default: 3m]
    #[arg(long, value_name = "DURATION", value_parser = typed::<Seconds>)]
    order_timeout: Option<Seconds>,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

pub async fn run(session: &Session, args: &ShutdownArgs) -> Result<()> {
    prompt::confirm("Shut down all guests, and power all hosts off?", args.yes)?;

    let request = ClusterShutdownRequest {
        guest_timeout_seconds: args.guest_timeout,
        order_timeout_seconds: args.order_timeout,
    };
    let call = ApiRequest::post("/v1/cluster/shutdown", &request);
    let task: Object<Task> = decode(&session.client.call(call).await?.value)?;
    if args.wait.no_wait {
        return session.report(task.name(), &json!(task));
    }

    let done = task::done(session, task.name(), args.wait.timeout).await?;
    session.print(&done, |task: &Object<Task>| {
        let Some(shutdown) = &task.status.shutdown else { return String::new() };
        let warnings =
            shutdown.warnings.iter().map(|text| format!("\nwarning: {}", one_line(text)));
        std::iter::once(shutdown.summary.clone()).chain(warnings).collect()
    })
}
