//! `list`: fetches all pages of a collection and prints them in the chosen format.

use clap::Args;
use novacron_model::{Kind, Object, Task};
use serde::Deserialize;
use serde_json::Value;

use super::order;
use crate::client::path::query;
use crate::decode::{decode, object_name};
use crate::failure::{DENIED, NOT_FOUND, Result};
use crate::output;
use crate::resource_kind::{KindNames, ResourceKind};
use crate::session::Session;
use crate::table::{self, Column};
use crate::tenancy::project;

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

    /// Whether [`list`] covers every project. Only kinds that belong to one have a flag for it.
    #[arg(skip)]
    pub all_projects: bool,
}

// The flags of `list` for a kind that belongs to a project.
#[derive(Debug, Clone, Args)]
pub struct ProjectListArgs {
    /// Include all projects that you may read
    #[arg(short = 'A', long, visible_alias = "all-projects")]
    all: bool,
    #[command(flatten)]
    list: ListArgs,
}

impl From<ProjectListArgs> for ListArgs {
    fn from(args: ProjectListArgs) -> Self {
        Self { all_projects: args.all, ..args.list }
    }
}

/// Prints all objects of a kind.
pub async fn list<K: Kind>(
    session: &Session,
    noun: &ResourceKind<K>,
    args: &ListArgs,
) -> Result<()> {
    let found = fetch_by_project(session, noun, args, &|_| true).await?;
    print(session, noun, args, merge(session, noun, args, found))
}

/// Prints the objects that pass `filter`, if there is one. An object that does not decode cannot be
/// tested, so a filter skips it with a warning.
pub async fn list_matching<K: Kind>(
    session: &Session,
    noun: &ResourceKind<K>,
    args: &ListArgs,
    filter: Option<impl Fn(&Object<K>) -> bool + Sync>,
) -> Result<()> {
    let found = by_project(session, noun, args, filter).await?;
    print(session, noun, args, merge(session, noun, args, found))
}

/// Whether names are sorted for people. JSON and YAML keep the API's order, and so do tasks, whose
/// IDs are in order of time.
fn is_natural_order(session: &Session, noun: &KindNames, args: &ListArgs) -> bool {
    let is_by_name = args.sort.as_deref().is_none_or(|sort| sort.ends_with("name"));
    is_by_name && session.has_columns() && noun.kind != Task::KIND
}

/// Fetches the objects that pass `filter`, as one list for each project that `args` covers.
pub async fn by_project<K: Kind>(
    session: &Session,
    noun: &ResourceKind<K>,
    args: &ListArgs,
    filter: Option<impl Fn(&Object<K>) -> bool + Sync>,
) -> Result<Vec<Vec<Value>>> {
    let keep = |object: &Value| {
        let Some(filter) = &filter else { return true };
        let decoded =
            decode(object).inspect_err(|failure| table::warn_undecodable(object, failure));
        decoded.is_ok_and(|decoded| filter(&decoded))
    };
    fetch_by_project(session, noun, args, &keep).await
}

async fn fetch_by_project(
    session: &Session,
    noun: &KindNames,
    args: &ListArgs,
    keep: &(dyn Fn(&Value) -> bool + Sync),
) -> Result<Vec<Vec<Value>>> {
    // The first objects in natural order may be on any page.
    let limit = args.limit.filter(|_| !is_natural_order(session, noun, args));
    let args = &ListArgs { limit, ..args.clone() };
    if !args.all_projects {
        let found = fetch_pages(session, &noun.collection(&session.project), args, keep).await?;
        return Ok(vec![found]);
    }

    let every = ListArgs::default();
    let projects = objects(session, &project::NOUN.collection(""), &every, |_| true).await?;
    let mut lists = Vec::new();
    for name in projects.iter().filter_map(object_name) {
        match fetch_pages(session, &noun.collection(name), args, keep).await {
            Ok(found) => lists.push(found),
            // The caller may not read this kind there, or the project has just been deleted.
            Err(failure) if [DENIED, NOT_FOUND].contains(&failure.exit) => {}
            Err(failure) => return Err(failure),
        }
    }
    Ok(lists)
}

/// Joins the lists of [`by_project`], and applies the order and the limit across them.
pub fn merge(
    session: &Session,
    noun: &KindNames,
    args: &ListArgs,
    lists: Vec<Vec<Value>>,
) -> Vec<Value> {
    let mut objects: Vec<Value> = lists.into_iter().flatten().collect();
    let is_natural = is_natural_order(session, noun, args);
    if is_natural || (args.all_projects && args.sort.is_some()) {
        order::sort(&mut objects, args.sort.as_deref(), is_natural);
    }
    objects.truncate(args.limit.unwrap_or(usize::MAX));
    objects
}

/// Prints objects in the given order, with their project if the list covers all projects.
pub fn print<K: Kind>(
    session: &Session,
    noun: &ResourceKind<K>,
    args: &ListArgs,
    objects: Vec<Value>,
) -> Result<()> {
    if session.is_table() && objects.is_empty() {
        output::note(format!("no {}", noun.many()));
        return Ok(());
    }

    let mut columns = noun.columns.to_vec();
    if args.all_projects {
        columns.insert(0, Column::PROJECT);
    }
    let objects = objects.into_iter().map(|object| session.with_kind(noun.kind, object));
    session.print_list(&columns, &objects.collect::<Vec<_>>())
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
