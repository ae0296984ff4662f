//! `novacron cluster key …`: shows and rotates the data key that encrypts secrets.

use clap::Subcommand;
use novacron_model::cluster::keyring::KeyStatus;

use crate::client::{ApiRequest, now};
use crate::failure::Result;
use crate::prompt;
use crate::session::Session;
use crate::table::{self, Column, seconds, text};

const DETAIL_COLUMNS: &[Column<KeyStatus>] = &[
    Column::new("Key", |key| text(&key.id)),
    Column::new("Since", |key| seconds(key.since)),
    Column::new("Secrets", |key| text(&key.secrets)),
    Column::new("Stale secrets", |key| text(&key.stale)),
];

#[derive(Debug, Clone, Subcommand)]
pub enum KeyCommand {
    /// Show the current data key and when it was created
    Show,
    /// Rotate the data key and re-encrypt all secrets; signs out all users
    Rotate {
        /// Skip the confirmation prompt
        #[arg(short, long)]
        yes: bool,
    },
}

pub async fn run(session: &Session, command: KeyCommand) -> Result<()> {
    let call = match command {
        KeyCommand::Show => ApiRequest::get("/v1/cluster/key"),
        KeyCommand::Rotate { yes } => {
            prompt::confirm_on_terminal("Rotate the data key and sign out all users?", yes)?;
            ApiRequest::post_empty("/v1/cluster/key/rotate")
        }
    };
    let key = session.client.call(call).await?.value;
    session.print(&key, |key| table::detail_view(DETAIL_COLUMNS, key, now()))
}
