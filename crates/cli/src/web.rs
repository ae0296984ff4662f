//! `novacron web`: prints a one-time sign-in link for the web console.

use novacron_model::identity::session::SignInLink;

use crate::client::{ApiRequest, now};
use crate::failure::Result;
use crate::output;
use crate::session::Session;
use crate::table::duration;

/// In milliseconds; added to round the link's lifetime to whole minutes.
const HALF_A_MINUTE: u64 = 30_000;

pub async fn run(session: &Session) -> Result<()> {
    let link = session.client.call(ApiRequest::post_empty("/v1/sign-in-links")).await?.value;
    session.print(&link, |link: &SignInLink| {
        let lifetime = duration(link.expires.since(now()) + HALF_A_MINUTE);
        output::note(format!("this link is valid for one sign-in within {lifetime}:"));
        link.url.clone()
    })
}
