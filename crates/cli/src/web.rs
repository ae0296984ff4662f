//! `novacron web`: prints a one-time sign-in link for the web console.

use serde_json::json;

use crate::client::ApiRequest;
use crate::failure::Result;
use crate::output;
use crate::session::{Session, now};
use crate::table::{duration, text};

/// In milliseconds; added to round the link's lifetime to whole minutes.
const HALF_A_MINUTE: u64 = 30_000;

pub async fn run(session: &Session) -> Result<()> {
    let link = session.client.call(ApiRequest::post("/v1/sign-in-links", &json!({}))).await?.value;
    if session.is_table() {
        let expires = text(&link, "/expires").parse::<novacron_model::Time>();
        let life = expires
            .map_or_else(|_| "5m".to_owned(), |time| duration(time.since(now()) + HALF_A_MINUTE));
        output::note(format!("this link is valid for one sign-in within {life}:"));
    }
    output::value(session.format, &link, || text(&link, "/url"))
}
