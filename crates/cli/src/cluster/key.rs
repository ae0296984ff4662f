//! `novacron cluster key …`: the key that seals secrets.

use clap::Subcommand;
use serde_json::json;

use crate::client::Call;
use crate::failure::Result;
use crate::session::{Session, now};
use crate::table::{self, Column, seconds, text};
use crate::{output, prompt};

const FACTS: &[Column] = &[
    Column::new("Key", |key, _| text(key, "/id")),
    Column::new("Since", |key, _| seconds(&text(key, "/since"))),
    Column::new("Secrets", |key, _| text(key, "/secrets")),
    Column::new("Under former keys", |key, _| text(key, "/stale")),
];

#[derive(Debug, Clone, Subcommand)]
pub enum KeyCommand {
    /// Say which key is in use, and since when
    Show,
    /// Seal all secrets under a new key; everybody signs in again
    Rotate {
        /// Do not ask
        #[arg(short, long)]
        yes: bool,
    },
}

pub async fn run(session: &Session, command: KeyCommand) -> Result<()> {
    let call = match command {
        KeyCommand::Show => Call::get("/v1/cluster/key"),
        KeyCommand::Rotate { yes } => {
            prompt::confirm_on_terminal("Change the data key, and sign everybody out?", yes)?;
            Call::post("/v1/cluster/key/rotate", &json!({}))
        }
    };
    let key = session.client.call(call).await?.value;
    output::value(session.format, &key, || table::sheet(FACTS, &key, now()))
}
