//! `backup restore`

use clap::Args;
use novacron_model::task::TaskStatus;
use novacron_model::{Bytes, Vm, Volume};
use serde_json::json;

use super::NOUN;
use crate::args::{WaitArgs, bandwidth, put};
use crate::client::ApiRequest;
use crate::decode::decode_field;
use crate::failure::Result;
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::{output, prompt, task};

#[derive(Debug, Clone, Args)]
pub struct RestoreArgs {
    /// Name of the backup
    backup: String,
    /// Name of the VM, or with --disk of the new volume [default: the original name]
    #[arg(long = "as", value_name = "NAME")]
    name: Option<String>,
    /// Restore only this disk
    #[arg(long)]
    disk: Option<String>,
    /// Overwrite the disks of the stopped VM instead of creating a copy
    #[arg(long, conflicts_with_all = ["start", "pool", "networks", "disconnected"])]
    in_place: bool,
    /// Start the new VM
    #[arg(long, conflicts_with = "disk")]
    start: bool,
    /// Start the new VM from the repository at once, and fill its disks in the background
    #[arg(long, conflicts_with_all = ["disk", "in_place"])]
    instant: bool,
    /// Limit per disk and second, such as 50MiB
    #[arg(long, value_name = "SIZE", value_parser = bandwidth)]
    bandwidth: Option<Bytes>,
    /// Pool for the new volumes [default: the original pools]
    #[arg(long)]
    pool: Option<String>,
    /// Connect the NICs of one network to another; may be repeated
    #[arg(long = "network", value_name = "OLD=NEW", value_parser = mapping)]
    networks: Vec<(String, String)>,
    /// Create the VM without NICs
    #[arg(long)]
    disconnected: bool,
    /// Skip the confirmation prompt of --in-place
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

pub(super) fn mapping(text: &str) -> Result<(String, String), String> {
    let (from, to) = text.split_once('=').ok_or("write OLD=NEW, with two network names")?;
    Ok((from.to_owned(), to.to_owned()))
}

pub async fn run(session: &Session, args: RestoreArgs) -> Result<()> {
    let original = session.get(&NOUN, &args.backup).await?.spec.vm;
    let (target, target_path) = match &args.disk {
        Some(disk) if !args.in_place => {
            let name = args.name.clone().unwrap_or_else(|| format!("{original}-{disk}"));
            let noun = ResourceKind::<Volume>::new(&[]);
            (noun.display_name(&name), noun.path(&session.project, &name))
        }
        _ => {
            let name = args.name.as_deref().unwrap_or(original.as_str());
            let noun = ResourceKind::<Vm>::new(&[]);
            (noun.display_name(name), noun.path(&session.project, name))
        }
    };
    let source = NOUN.display_name(&args.backup);
    if args.in_place {
        let question = format!("{target} will lose all data written since {source}. Restore?");
        prompt::confirm(&question, args.yes)?;
    }
    let networks: Vec<_> =
        args.networks.iter().map(|(from, to)| json!({"from": from, "to": to})).collect();
    let mut body =
        json!({"in_place": args.in_place, "networks": networks, "disconnected": args.disconnected});
    put(&mut body, "name", args.name);
    put(&mut body, "disk", args.disk);
    put(&mut body, "pool", args.pool);
    put(&mut body, "run", (args.start || args.instant).then_some("running"));
    put(&mut body, "instant", args.instant.then_some(true));
    put(&mut body, "bandwidth", args.bandwidth.map(|limit| limit.0));
    let path = NOUN.path(&session.project, &args.backup) + "/restore";
    let response = session.client.call(ApiRequest::post(path, &body)).await?;
    if session.is_table() {
        let status: TaskStatus = decode_field(&response.value, "status").unwrap_or_default();
        for line in status.log {
            output::note(line.text);
        }
    }
    let sentence = if args.instant {
        format!("{target} is running from {source} while its disks are filled in")
    } else {
        format!("{target} restored from {source}")
    };
    task::wait_and_report(session, response, &args.wait, &sentence, Some(target_path)).await
}
