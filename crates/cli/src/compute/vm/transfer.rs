//! `export`: writes a complete VM as a single file.

use std::path::PathBuf;

use clap::Args;
use novacron_model::compute::vm::CopyKind;

use super::NOUN;
use crate::client::path::query;
use crate::failure::Result;
use crate::session::Session;
use crate::{download, output};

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

pub async fn export(session: &Session, args: &ExportArgs) -> Result<()> {
    let query = query(args.snapshot.as_deref().map(|snapshot| ("snapshot", snapshot)));
    let path = NOUN.path(&session.project, &args.name) + "/export" + &query;
    download::save(session, path, &args.file, Some(NOUN.display_name(&args.name))).await?;

    // The permission to export a VM does not include that to read it.
    if let Ok(vm) = session.get(&NOUN, &args.name).await
        && let Some(summary) = vm.spec.copy_for(CopyKind::Export).summary()
    {
        output::note(summary);
    }
    Ok(())
}
