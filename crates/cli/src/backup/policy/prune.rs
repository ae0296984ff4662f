//! `backup policy prune`

use clap::Args;
use novacron_model::backup::policy::{PrunePreview, RetentionDecision};

use super::NOUN;
use crate::args::WaitArgs;
use crate::client::{ApiRequest, now};
use crate::decode::decode;
use crate::failure::Result;
use crate::session::Session;
use crate::table::{self, Column, seconds, text};
use crate::{output, prompt, task};

const COLUMNS: &[Column<RetentionDecision>] = &[
    Column::new("Backup", |row| text(&row.backup)),
    Column::new("VM", |row| text(&row.vm)),
    Column::new("Repository", |row| text(&row.repository)),
    Column::new("Taken", |row| seconds(row.taken_at)),
    Column::new("Action", |row| if row.kept_by.is_empty() { "delete" } else { "keep" }.to_owned()),
    Column::new("Kept by", |row| row.kept_by.join(", ")),
];

#[derive(Debug, Clone, Args)]
pub struct PruneArgs {
    /// Name of the policy
    policy: String,
    /// Only list the backups, with the rules that keep each
    #[arg(long)]
    dry_run: bool,
    /// Skip the confirmation prompt
    #[arg(short, long)]
    yes: bool,
    #[command(flatten)]
    wait: WaitArgs,
}

pub async fn run(session: &Session, args: PruneArgs) -> Result<()> {
    let path = NOUN.path(&session.project, &args.policy);
    let request = ApiRequest::post_empty(format!("{path}/preview-prune"));
    let preview = session.client.call(request).await?.value;
    let mut rows = decode::<PrunePreview>(&preview)?.backups;
    if args.dry_run {
        return session.report(&table::list(COLUMNS, &rows, now()), &preview);
    }

    rows.retain(|row| row.kept_by.is_empty());
    if !rows.is_empty() {
        output::note(table::list(COLUMNS, &rows, now()));
        prompt::confirm("Delete?", args.yes)?;
    }

    let response = session.client.call(ApiRequest::post_empty(format!("{path}/prune"))).await?;
    let sentence = format!("{} pruned", NOUN.display_name(&args.policy));
    task::wait_and_report(session, response, &args.wait, &sentence, Some(path)).await
}
