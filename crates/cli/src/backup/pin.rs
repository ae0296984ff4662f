//! `backup pin` and `backup unpin`

use clap::Args;

use super::NOUN;
use crate::args::WaitArgs;
use crate::client::ApiRequest;
use crate::failure::Result;
use crate::session::Session;
use crate::task;

#[derive(Debug, Clone, Args)]
pub struct PinArgs {
    /// Name of the backup
    backup: String,
    #[command(flatten)]
    wait: WaitArgs,
}

/// `verb` is `pin` or `unpin`.
pub async fn run(session: &Session, args: PinArgs, verb: &str) -> Result<()> {
    let path = NOUN.path(&session.project, &args.backup);
    let response = session.client.call(ApiRequest::post_empty(format!("{path}/{verb}"))).await?;
    let sentence = format!("{} {verb}ned", NOUN.display_name(&args.backup));
    task::wait_and_report(session, response, &args.wait, &sentence, Some(path)).await
}
