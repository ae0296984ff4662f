//! `novacron pool discover`

use clap::Args;
use novacron_model::Secret;
use novacron_model::storage::pool::{DiscoveredLun, SanDiscovery, SanDiscoveryRequest};

use crate::client::{ApiRequest, now};
use crate::decode::decode;
use crate::failure::{FAILED, Failure, Result};
use crate::session::Session;
use crate::table::{self, Column, size, text};
use crate::{output, prompt};

const COLUMNS: &[Column<DiscoveredLun>] = &[
    Column::new("WWID", |found| text(&found.wwid)),
    Column::number("LUN", |found| found.lun.to_string()),
    Column::number("Size", |found| size(found.size_bytes)),
    Column::below_row("Options", |found| {
        format!("--iscsi {} --target {} --lun {}", found.portals.join(","), found.target, found.lun)
    }),
];

#[derive(Debug, Clone, Args)]
pub struct DiscoverArgs {
    /// The array's portals, each as IP or IP:PORT
    #[arg(long, value_name = "PORTALS", value_delimiter = ',', required = true)]
    iscsi: Vec<String>,
    /// CHAP user for the targets, whose password is then asked for or read from stdin
    #[arg(long, value_name = "USER")]
    chap_user: Option<String>,
}

pub(super) async fn run(session: &Session, args: DiscoverArgs) -> Result<()> {
    let mut body =
        SanDiscoveryRequest { portals: args.iscsi, chap_user: args.chap_user, chap_password: None };
    if body.chap_user.is_some() {
        body.chap_password = Some(Secret::Plain(prompt::hidden("CHAP password: ", "password")?));
    }

    let response = session.client.call(ApiRequest::post("/v1/san/discover", &body)).await?.value;
    let discovery: SanDiscovery = decode(&response)?;
    for warning in &discovery.warnings {
        output::note(format!("warning: {warning}"));
    }
    output::value(session.format, &response, || table::list(COLUMNS, &discovery.luns, now()))?;

    let has_failed = discovery.luns.is_empty() && !discovery.warnings.is_empty();
    if has_failed { Err(Failure::silent(FAILED)) } else { Ok(()) }
}
