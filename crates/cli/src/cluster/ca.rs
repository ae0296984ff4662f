//! `novacron cluster ca` and `cluster rotate-ca`.

use novacron_model::cluster::ca::CaStatus;

use crate::client::{ApiRequest, now};
use crate::failure::Result;
use crate::session::Session;
use crate::table::{self, Column, seconds, text};
use crate::{output, prompt};

const DETAIL_COLUMNS: &[Column<CaStatus>] = &[
    Column::new("Fingerprint", |ca| text(&ca.fingerprint)),
    Column::new("Rotated", |ca| seconds(ca.rotated_at)),
    Column::new("Rotating", |ca| text(&ca.rotating)),
];

pub async fn show(session: &Session) -> Result<()> {
    let status = session.client.get("/v1/cluster/ca").await?;
    session.print(&status, |status| table::detail_view(DETAIL_COLUMNS, status, now()))
}

pub async fn rotate(session: &Session, yes: bool) -> Result<()> {
    let question = "Replace the cluster CA and the data key, and sign out all users?";
    prompt::confirm_on_terminal(question, yes)?;

    let response = session.client.call(ApiRequest::post_empty("/v1/cluster/ca/rotate")).await?;
    session.print(&response.value, |status: &CaStatus| {
        format!("the cluster CA was rotated; its fingerprint is\n{}", status.fingerprint)
    })?;
    if session.is_table() {
        output::note("clients that trust the old CA still connect; give them the new one soon");
    }
    Ok(())
}
