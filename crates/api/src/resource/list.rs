//! Paginated object lists. A page sorted by name, with or without labels, reads only its own
//! objects, because records and index rows are in name order. Other sort orders collect all keys
//! first.

use base64::Engine;
use base64::engine::general_purpose::URL_SAFE_NO_PAD;
use novacron_control::site::replication::is_site_copy;
use novacron_model::{Code, Error, NameRule, key};
use novacron_store::{Record, Revision, Snapshot};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use serde_json::value::RawValue;
use uuid::Uuid;

use super::RenderedObject;
use crate::auth::Caller;
use crate::authz::visibility::Visibility;
use crate::entropy;
use crate::problem::{ApiError, ApiResult};
use crate::route_table::Row;
use crate::state::Api;

pub const LIMIT: usize = 100;
pub const LIMIT_MAX: usize = 1000;

/// The parameters of a list request.
#[derive(Debug, Clone, Default)]
pub struct Query {
    /// Zero: [`LIMIT`].
    pub limit: usize,
    pub page_token: Option<String>,
    /// (key, value); an object must carry all.
    pub labels: Vec<(String, String)>,
    pub sort: Sort,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Sort {
    #[default]
    #[serde(rename = "name")]
    Name,
    #[serde(rename = "-name")]
    NameDown,
    #[serde(rename = "created")]
    Created,
    #[serde(rename = "-created")]
    CreatedDown,
}

impl Sort {
    pub fn parse(text: &str) -> ApiResult<Self> {
        serde_json::from_value(Value::from(text)).map_err(|_| {
            let error = Error::invalid("sort", "unknown sort order");
            ApiError::malformed(error.hint("write name, -name, created or -created"))
        })
    }

    fn is_descending(self) -> bool {
        matches!(self, Self::NameDown | Self::CreatedDown)
    }
}

/// `KEY=VALUE`.
pub fn parse_label(text: &str) -> ApiResult<(String, String)> {
    let bad = || {
        let error = Error::invalid("label", "not a valid label selector");
        ApiError::malformed(error.hint("write KEY=VALUE"))
    };
    let (key, value) = text.split_once('=').ok_or_else(bad)?;
    let labels = std::collections::BTreeMap::from([(key.to_owned(), value.to_owned())]);
    novacron_model::meta::check_labels(&labels).map_err(|_| bad())?;
    Ok((key.to_owned(), value.to_owned()))
}

/// The content of a page token: the list and the position where the previous page ended.
#[derive(Debug, Serialize, Deserialize)]
struct Position {
    /// The last object's sort key and name.
    after: (String, String),
    /// Hash over the list that it belongs to.
    list: String,
    /// Revision of the first page, for comparison.
    revision: u64,
}

/// The response body of one page.
#[derive(Debug, Serialize)]
pub struct Page {
    items: Vec<Box<RawValue>>,
    #[serde(skip_serializing_if = "Option::is_none")]
    next_page_token: Option<String>,
    revision: Revision,
    /// Objects of this page whose records another version wrote and this one cannot read.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    unreadable: Vec<Unreadable>,
}

#[derive(Debug, Serialize)]
struct Unreadable {
    name: String,
    reason: String,
}

/// Reads one page of the objects visible to the caller.
pub fn page(
    api: &Api,
    caller: &Caller,
    row: &Row,
    project: Option<&str>,
    query: &Query,
) -> ApiResult<Page> {
    let state = api.store.snapshot();
    let visibility = Visibility::of(&state, caller);
    let is_visible = |spec_record: &Record| {
        let name = spec_record.key.as_str().rsplit('/').next().unwrap_or_default();
        visibility.as_ref().is_none_or(|visibility| {
            visibility.can_see(&state, row.kind, name, spec_record.value.get())
        })
    };

    let scope = super::scope_uid(&state, project)?;
    let list = fingerprint(row, scope, query);
    let position =
        query.page_token.as_deref().map(|text| decode_page_token(text, &list)).transpose()?;
    let limit = if query.limit == 0 { LIMIT } else { query.limit.min(LIMIT_MAX) };
    let prefix = row.ops.prefix(scope);
    let after = position.map(|position| position.after);

    // One extra entry shows whether another page follows.
    let mut entries = if sorts_by_name(row, query.sort) && !query.sort.is_descending() {
        in_name_order(&state, &prefix, query, &is_visible, after.as_ref(), limit + 1)
    } else {
        in_other_order(&state, row, &prefix, query, &is_visible, after.as_ref(), limit + 1)
    };
    let has_more = entries.len() > limit;
    entries.truncate(limit);
    let next_page_token = match entries.last() {
        Some(entry) if has_more => Some(encode_page_token(entry, list, state.revision())),
        _ => None,
    };

    // An object that cannot be read must not hide the rest of its page.
    let mut items = Vec::with_capacity(entries.len());
    let mut unreadable = Vec::new();
    for entry in &entries {
        let rendered = row.ops.show(api, &state, &state.object_records(&entry.object_key));
        match rendered.and_then(|rendered| redacted(visibility.as_ref(), row, rendered)) {
            Ok(rendered) => items.extend(rendered.map(|rendered| rendered.json)),
            Err(api_error) => {
                let name = entry.name().to_owned();
                unreadable.push(Unreadable { name, reason: api_error.error.to_string() });
            }
        }
    }

    Ok(Page { items, next_page_token, revision: state.revision(), unreadable })
}

/// Redacts an object for the caller.
fn redacted(
    visibility: Option<&Visibility>,
    row: &Row,
    rendered: Option<RenderedObject>,
) -> ApiResult<Option<RenderedObject>> {
    match (visibility, rendered) {
        (Some(visibility), Some(rendered)) => visibility.redact(row.kind, rendered).map(Some),
        (_, rendered) => Ok(rendered),
    }
}

/// Whether the names alone give the sort order. Task names are UUIDv7 and so sort by creation time.
fn sorts_by_name(row: &Row, sort: Sort) -> bool {
    matches!(sort, Sort::Name | Sort::NameDown) || row.names == NameRule::Uid
}

struct Entry {
    object_key: String,
    /// The sort key.
    order: String,
}

impl Entry {
    fn name(&self) -> &str {
        self.object_key.rsplit('/').next().unwrap_or_default()
    }
}

/// Sorts after every key of an object and before the next object: `$` follows `#`.
const AFTER_SECTIONS: char = '$';

/// The first `count` visible objects with the query's labels that follow `after` by name.
fn in_name_order(
    state: &Snapshot,
    prefix: &str,
    query: &Query,
    is_visible: &dyn Fn(&Record) -> bool,
    after: Option<&(String, String)>,
    count: usize,
) -> Vec<Entry> {
    let start = after.map(|(_, name)| format!("{prefix}{name}{AFTER_SECTIONS}"));
    let start = start.as_deref().unwrap_or(prefix);
    let entry = |key: &str| Entry { object_key: key.to_owned(), order: String::new() };

    let Some((name, value)) = query.labels.first() else {
        let spec_records =
            state.scan(prefix, start).filter(|record| record.key.section().is_none());
        let page = spec_records.filter(|record| is_visible(record)).take(count);
        return page.map(|record| entry(record.key.as_str())).collect();
    };

    // The first label's index gives the candidates, and their records have the other labels.
    let label = key::label_index(name);
    let keys = state.index_keys(&label, value, start);
    keys.take_while(|key| key.as_str().starts_with(prefix))
        .filter(|key| {
            let spec_record = state
                .get(key.as_str())
                .filter(|spec_record| is_selected(state, spec_record, &query.labels));
            spec_record.is_some_and(is_visible)
        })
        .take(count)
        .map(|key| entry(key.as_str()))
        .collect()
}

/// Like [`in_name_order`], for an order that requires sorting all objects.
fn in_other_order(
    state: &Snapshot,
    row: &Row,
    prefix: &str,
    query: &Query,
    is_visible: &dyn Fn(&Record) -> bool,
    after: Option<&(String, String)>,
    count: usize,
) -> Vec<Entry> {
    let mut all = in_name_order(state, prefix, query, is_visible, None, usize::MAX);
    if !sorts_by_name(row, query.sort) {
        for entry in &mut all {
            entry.order = state.get(&entry.object_key).map_or_default(created);
        }
    }

    all.sort_by(|a, b| (&a.order, a.name()).cmp(&(&b.order, b.name())));
    let descending = query.sort.is_descending();
    if descending {
        all.reverse();
    }

    let follows_last_page = |entry: &Entry| {
        after.is_none_or(|(order, name)| {
            let here = (entry.order.as_str(), entry.name());
            let last = (order.as_str(), name.as_str());
            if descending { here < last } else { here > last }
        })
    };
    all.into_iter().filter(follows_last_page).take(count).collect()
}

/// When an object was created, as text that sorts; within a millisecond UUIDv7 keeps the order.
fn created(record: &Record) -> String {
    #[derive(Deserialize)]
    struct SpecRecord {
        meta: Meta,
    }
    #[derive(Deserialize)]
    struct Meta {
        created: novacron_model::Time,
        uid: Uuid,
    }

    let spec_record: Option<SpecRecord> = serde_json::from_str(record.value.get()).ok();
    let order =
        |SpecRecord { meta }: SpecRecord| format!("{:020}{}", meta.created.0.max(0), meta.uid);
    spec_record.map_or_default(order)
}

/// Whether a label selector matches the object of a spec record. The empty one matches all.
pub fn is_selected(state: &Snapshot, record: &Record, labels: &[(String, String)]) -> bool {
    let has_labels = labels.iter().all(|(name, value)| {
        let label = key::label_index(name);
        record.index.iter().any(|(row, indexed)| *row == label && indexed == value)
    });
    has_labels && (labels.is_empty() || !is_site_copy(state, record.key.as_str()))
}

fn fingerprint(row: &Row, scope: Option<Uuid>, query: &Query) -> String {
    let text = format!("{} {scope:?} {:?} {:?}", row.kind, query.labels, query.sort);
    entropy::sha256_hex(text)[..16].to_owned()
}

fn encode_page_token(end: &Entry, list: String, revision: u64) -> String {
    let after = (end.order.clone(), end.name().to_owned());
    let position = Position { after, list, revision };
    URL_SAFE_NO_PAD.encode(serde_json::to_vec(&position).unwrap_or_default())
}

fn decode_page_token(text: &str, list: &str) -> ApiResult<Position> {
    let bytes = URL_SAFE_NO_PAD.decode(text).ok();
    let position: Option<Position> = bytes.and_then(|bytes| serde_json::from_slice(&bytes).ok());
    position.filter(|position| position.list == list).ok_or_else(|| {
        let error = Error::new(Code::Invalid, "that is not a page token of this list");
        error.at("page_token").hint("start again without page_token").into()
    })
}
