//! `novacron vm actions` and `novacron volume actions`.

use novacron_model::Time;
use novacron_model::available_action::{AvailableAction, AvailableActions};

use crate::failure::Result;
use crate::session::Session;
use crate::table::{self, Column, text};

const COLUMNS: &[Column<AvailableAction>] = &[
    Column::new("ACTION", |action| text(&action.name)),
    Column::new("NOW", |action| decision(action).to_owned()),
    Column::new("REASON", |action| {
        let refusal = action.error.as_ref().map(|error| &error.message);
        text(&refusal.or(action.waiting_for.first()))
    }),
];

/// Prints the actions of the object at this path.
pub async fn print(session: &Session, object_path: &str) -> Result<()> {
    let actions = session.client.get(&format!("{object_path}/actions")).await?;
    session.print(&actions, |actions: &AvailableActions| {
        table::list(COLUMNS, &actions.items, Time::default())
    })
}

fn decision(action: &AvailableAction) -> &'static str {
    if !action.allowed {
        "refused"
    } else if action.waiting_for.is_empty() {
        "allowed"
    } else {
        "may wait"
    }
}
