//! `list`: fetches all pages of a collection and prints them as a table, JSON or YAML.

use clap::Args;
use novacron_model::{Kind, Object};
use serde::Deserialize;
use serde_json::Value;

use crate::client::path::query;
use crate::decode::decode;
use crate::failure::Result;
use crate::output;
use crate::resource_kind::ResourceKind;
use crate::session::Session;
use crate::table;

/// The API's maximum page size.
const PAGE: usize = 1000;

#[derive(Debug, Clone, Default, Args)]
pub struct ListArgs {
    /// Show only objects with this label (KEY=VALUE); may be repeated
    #[arg(long = "selector", visible_alias = "label", value_name = "KEY=VALUE")]
    pub labels: Vec<String>,

    /// Sort by this field; a leading minus reverses the order
    #[arg(long, value_name = "FIELD", allow_hyphen_values = true,
        value_parser = ["name", "-name", "created", "-created"])]
    pub sort: Option<String>,

    /// Show at most this many objects
    #[arg(long, value_name = "N")]
    pub limit: Option<usize>,
}

/// Prints all objects of a kind.
pub async fn list<K: Kind>(
    session: &Session,
    noun: &ResourceKind<K>,
    args: &ListArgs,
) -> Result<()> {
    list_matching(session, noun, args, None::<fn(&Object<K>) -> bool>).await
}

/// Prints the objects that pass `filter`, if there is one. An object that does not decode cannot be
/// tested, so a filter skips it with a warning.
pub async fn list_matching<K: Kind>(
    session: &Session,
    noun: &ResourceKind<K>,
    args: &ListArgs,
    filter: Option<impl Fn(&Object<K>) -> bool + Sync>,
) -> Result<()> {
    let keep = |object: &Value| {
        let Some(filter) = &filter else { return true };
        let decoded =
            decode(object).inspect_err(|failure| table::warn_undecodable(object, failure));
        decoded.is_ok_and(|decoded| filter(&decoded))
    };
    let objects = objects(session, &noun.collection(&session.project), args, keep).await?;

    if session.is_table() && objects.is_empty() {
        output::note(format!("no {}", noun.many()));
        return Ok(());
    }

    let objects = objects.into_iter().map(|object| session.with_kind(noun.kind, object));
    session.print_list(noun.columns, &objects.collect::<Vec<_>>())
}

/// One page of a list. The items stay JSON, so that each is decoded on its own.
#[derive(Deserialize)]
pub struct Page {
    pub items: Vec<Value>,
    #[serde(default)]
    pub revision: u64,
    #[serde(default, rename = "next_page_token")]
    next_token: Option<String>,
    #[serde(default)]
    unreadable: Vec<Unreadable>,
}

/// An object that exists but that the server cannot read.
#[derive(Deserialize)]
struct Unreadable {
    name: String,
    reason: String,
}

impl Page {
    pub async fn fetch(session: &Session, path: &str) -> Result<Self> {
        decode(&session.client.get(path).await?)
    }
}

/// Fetches pages until the collection ends or the limit is reached.
pub async fn objects(
    session: &Session,
    collection: &str,
    args: &ListArgs,
    keep: impl Fn(&Value) -> bool + Sync,
) -> Result<Vec<Value>> {
    fetch_pages(session, collection, args, &keep).await
}

/// Fetches pages until the list ends or `--limit` objects have passed `keep`.
async fn fetch_pages(
    session: &Session,
    collection: &str,
    args: &ListArgs,
    keep: &(dyn Fn(&Value) -> bool + Sync),
) -> Result<Vec<Value>> {
    let mut objects = Vec::new();
    let mut page_token = None::<String>;
    let enough = args.limit.unwrap_or(usize::MAX);

    loop {
        let limit = enough.clamp(1, PAGE).to_string();
        let mut pairs = vec![("limit", limit.as_str())];
        pairs.extend(args.labels.iter().map(|label| ("label", label.as_str())));
        pairs.extend(args.sort.iter().map(|sort| ("sort", sort.as_str())));
        pairs.extend(page_token.iter().map(|token| ("page_token", token.as_str())));

        let page = Page::fetch(session, &format!("{collection}{}", query(pairs))).await?;
        objects.extend(page.items.into_iter().filter(|item| keep(item)));
        for Unreadable { name, reason } in page.unreadable {
            output::note(format!("\"{name}\": {reason}"));
        }

        page_token = page.next_token;
        if objects.len() >= enough || page_token.is_none() {
            objects.truncate(enough);
            return Ok(objects);
        }
    }
}
