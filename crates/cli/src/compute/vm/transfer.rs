//! `export` and `import`: a complete VM as a single file.

use std::path::PathBuf;

use clap::Args;
use serde_json::json;

use super::NOUN;
use crate::args::{LabelArgs, WaitArgs, draft};
use crate::client::path::query;
use crate::failure::Result;
use crate::session::Session;
use crate::storage::image;
use crate::{download, task};

#[derive(Debug, Clone, Args)]
pub struct ExportArgs {
    /// Name of the VM; it must be stopped unless --snapshot is given
    #[arg(value_name = "VM")]
    name: String,
    /// File to write, or - for stdout
    file: PathBuf,
    /// Export this snapshot instead of the current disks
    #[arg(long)]
    snapshot: Option<String>,
}

#[derive(Debug, Clone, Args)]
pub struct ImportArgs {
    /// File written by `export`, an OVA, - for stdin, or an http(s) URL
    #[arg(value_name = "PATH|URL")]
    source: String,
    /// Name of the VM [default: the name stored in the file]
    #[arg(value_name = "VM")]
    name: Option<String>,
    /// Name of the image that backs the VM's disks [default: the VM argument, or the file's name]
    #[arg(long)]
    image: Option<String>,
    /// Storage pool for the image
    #[arg(long)]
    pool: Option<String>,
    /// Start the VM after the import
    #[arg(long)]
    start: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

pub async fn export(session: &Session, args: &ExportArgs) -> Result<()> {
    let query = query(args.snapshot.as_deref().map(|snapshot| ("snapshot", snapshot)));
    let path = NOUN.path(&session.project, &args.name) + "/export" + &query;
    download::save(session, path, &args.file, Some(NOUN.display_name(&args.name))).await
}

/// Imports a VM. The server fills in the rest of its spec from the image.
pub async fn import(session: &Session, args: &ImportArgs) -> Result<()> {
    let image = args.image.as_deref().or(args.name.as_deref());
    let pool = args.pool.as_deref();
    let (image, machine) = image::import_vm_export(session, &args.source, image, pool).await?;
    let name = args.name.as_deref().unwrap_or(machine.name.as_str());
    let run = if args.start { "running" } else { "stopped" };
    let spec = json!({"image": image, "run": run});
    let draft = draft(name, &LabelArgs::default(), &spec);
    let response = session.create(&NOUN, &draft).await.map_err(|failure| {
        failure
            .hint(format!("the image was kept; retry with `novacron vm create VM --image {image}`"))
    })?;
    let done = if args.start { "is running" } else { "created" };
    let sentence = format!("{} {done}", NOUN.display_name(name));
    task::wait_and_report(
        session,
        response,
        &args.wait,
        &sentence,
        Some(NOUN.path(&session.project, name)),
    )
    .await
}
