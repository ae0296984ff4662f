//! `search`: finds VMs in all projects.

use clap::Args;
use novacron_model::compute::search::{SearchHit, SearchResults};
use serde_json::Value;

use crate::client::path::query;
use crate::decode::decode;
use crate::failure::{Failure, NOT_FOUND, Result};
use crate::output;
use crate::partial::field;
use crate::session::Session;
use crate::table::{Column, text};

const HIT_COLUMNS: &[Column<SearchHit>] = &[
    Column::new("Project", |hit| text(&hit.vm.project)),
    Column::new("Name", |hit| text(&hit.vm.name)),
    Column::new("State", |hit| {
        hit.observed_state.map_or_else(|| text(&hit.state), |observed| text(&observed))
    }),
    Column::new("Node", |hit| text(&hit.node)),
    Column::new("Match", |hit| format!("{} {}", text(&hit.field), hit.value)),
];

#[derive(Debug, Clone, Args)]
pub struct SearchArgs {
    /// Words that must all occur in a VM's name, addresses, MAC addresses, labels or notes
    #[arg(required = true, value_name = "WORD")]
    words: Vec<String>,
    /// Show at most this many VMs
    #[arg(long, value_name = "N", default_value_t = 100)]
    limit: u32,
}

pub async fn search(session: &Session, args: &SearchArgs) -> Result<()> {
    let words = args.words.join(" ");
    let limit = args.limit.to_string();
    let path = format!("/v1/search{}", query([("query", words.as_str()), ("limit", &limit)]));
    let results = session.client.get(&path).await?;

    let hits: Vec<Value> = decode(field!(SearchResults, items).get(&results))?;
    if hits.is_empty() {
        return Err(Failure::new(NOT_FOUND, format!("no VM matches \"{words}\"")));
    }
    session.print_list(HIT_COLUMNS, &hits)?;

    let total: usize = decode(field!(SearchResults, total).get(&results))?;
    if total > hits.len() {
        output::note(format!("{} more match; raise --limit or add a word", total - hits.len()));
    }
    Ok(())
}
