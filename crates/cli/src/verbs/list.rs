//! `list`: fetches all pages of a collection and prints them as a table, JSON or YAML.

use clap::Args;
use serde_json::Value;

use crate::client::path::query;
use crate::failure::{Failure, Result};
use crate::output;
use crate::resource_kind::ResourceKind;
use crate::session::{Session, now};
use crate::table::{self, text};

/// The API's maximum page size.
const PAGE: usize = 1000;

#[derive(Debug, Clone, Default, Args)]
pub struct ListArgs {
    /// Show only objects with this label (KEY=VALUE); may be repeated
    #[arg(long = "label", value_name = "KEY=VALUE")]
    pub labels: Vec<String>,

    /// Sort by this field; a leading minus reverses the order
    #[arg(long, value_name = "FIELD", allow_hyphen_values = true,
        value_parser = ["name", "-name", "created", "-created"])]
    pub sort: Option<String>,

    /// Show at most this many objects
    #[arg(long, value_name = "N")]
    pub limit: Option<usize>,
}

/// Prints the objects for which `keep` returns true.
pub async fn list(
    session: &Session,
    noun: &ResourceKind,
    args: &ListArgs,
    keep: impl Fn(&Value) -> bool,
) -> Result<()> {
    let objects = objects(session, &noun.collection(&session.project), args, keep).await?;
    if session.is_table() && objects.is_empty() {
        output::note(format!("no {}", noun.many()));
        return Ok(());
    }
    let shown = Value::Array(objects);
    let objects = shown.as_array().map(Vec::as_slice).unwrap_or_default();
    output::value(session.format, &shown, || table::list(noun.columns, objects, now()))
}

/// Fetches pages until the collection ends or the limit is reached.
pub async fn objects(
    session: &Session,
    collection: &str,
    args: &ListArgs,
    keep: impl Fn(&Value) -> bool,
) -> Result<Vec<Value>> {
    let (mut objects, mut page_token) = (Vec::new(), None::<String>);
    let enough = args.limit.unwrap_or(usize::MAX);
    loop {
        let limit = enough.clamp(1, PAGE).to_string();
        let mut pairs = vec![("limit", limit.as_str())];
        pairs.extend(args.labels.iter().map(|label| ("label", label.as_str())));
        pairs.extend(args.sort.iter().map(|sort| ("sort", sort.as_str())));
        pairs.extend(page_token.iter().map(|token| ("page_token", token.as_str())));
        let mut page = session.client.get(&format!("{collection}{}", query(pairs))).await?;
        let Some(Value::Array(items)) = page.get_mut("items").map(Value::take) else {
            return Err(Failure::failed("the server's response contains no list of items"));
        };
        objects.extend(items.into_iter().filter(|item| keep(item)));
        unreadable(&page);
        page_token = page.get("next_page_token").and_then(Value::as_str).map(str::to_owned);
        if objects.len() >= enough || page_token.is_none() {
            objects.truncate(enough);
            return Ok(objects);
        }
    }
}

/// Reports on stderr the objects that exist but that the server cannot read.
fn unreadable(page: &Value) {
    for object in page.get("unreadable").and_then(Value::as_array).into_iter().flatten() {
        output::note(format!("\"{}\": {}", text(object, "/name"), text(object, "/reason")));
    }
}
