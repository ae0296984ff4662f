//! `novacron support-bundle`

use std::path::PathBuf;

use clap::Args;

use super::state;
use crate::client::now;
use crate::failure::Result;
use crate::output;
use crate::session::Session;

#[derive(Debug, Clone, Args)]
pub struct SupportBundleArgs {
    /// File to write, or - for stdout [default: novacron-support-TIME.tar.gz]
    #[arg(value_name = "FILE")]
    file: Option<PathBuf>,
}

pub async fn run(session: &Session, args: SupportBundleArgs) -> Result<()> {
    let time = now().to_string().replace(['-', ':'], "");
    let file = args.file.unwrap_or_else(|| format!("novacron-support-{time:.15}.tar.gz").into());
    if let Some(size) = state::download(session, "/v1/system/support-bundle", &file).await? {
        let file = file.display();
        output::note(format!(
            "wrote {file} ({size}); it holds the names and addresses of hosts and VMs"
        ));
    }
    Ok(())
}
