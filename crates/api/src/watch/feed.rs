//! A watch over object kinds, events and task progress.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use novacron_model::monitoring::event;
use novacron_model::task::TaskSpec;
use novacron_model::{Error, Kind, Task, key};
use novacron_store::{Change, Compacted, Record, Revision, Selection, Snapshot, Watch};
use serde_json::Value;
use tokio::sync::watch;
use tokio::time::Instant;
use uuid::Uuid;

use super::listing::Listing;
use super::{FeedItem, Notice};
use crate::auth::Caller;
use crate::authz::visibility::{OF_TENANTS, Visibility};
use crate::problem::ApiResult;
use crate::resource::{self, RenderedObject, list};
use crate::rest::events;
use crate::route_table::Row;
use crate::state::Api;

/// What a feed follows.
#[derive(Debug, Clone, Default)]
pub struct FeedSpec {
    pub rows: Vec<Row>,
    /// Set for project-scoped kinds.
    pub project: Option<String>,
    pub labels: Vec<(String, String)>,
    /// Start after this revision in place of a listing.
    pub from: Option<Revision>,
    pub events: Option<events::Filter>,
    /// Report the progress of running tasks.
    pub live: bool,
}

/// A kind with the prefix of its keys.
pub(super) struct Part {
    pub row: Row,
    pub prefix: String,
}

/// Minimum interval between progress reports.
const LIVE_PAUSE: Duration = Duration::from_millis(100);

pub struct Feed {
    api: Arc<Api>,
    sight: Option<Visibility>,
    parts: Vec<Part>,
    labels: Vec<(String, String)>,
    listing: Option<Listing>,
    objects: Watch,
    events: Option<Watch>,
    /// Selects the events to send.
    filter: events::Filter,
    live: Option<watch::Receiver<u64>>,
    live_due: Option<Instant>,
    queue: VecDeque<FeedItem>,
    /// Uids of the objects sent so far, by object key, for their `gone` notices.
    known: BTreeMap<String, Uuid>,
    /// Running tasks sent so far: their spec and last reported progress.
    running: BTreeMap<String, (TaskSpec, Value)>,
}

impl Feed {
    /// Opens a feed, omitting anything that the caller may not read. If `from` is ahead of this
    /// node, waits for the node to catch up, so that the watcher never sees older state.
    pub async fn open(api: &Arc<Api>, caller: &Caller, wanted: FeedSpec) -> ApiResult<Self> {
        let ahead = wanted.from.is_some_and(|from| from > api.store.snapshot().revision());
        if ahead && !api.config.cluster.catch_up().await {
            let error = Error::unavailable("this node has not yet reached the requested revision");
            return Err(error.hint("try again once there is a leader, or omit `from`").into());
        }
        let at = api.store.snapshot();
        let sight = Visibility::of(&at, caller);
        let wanted = sight.iter().fold(wanted, narrowed);
        let mut parts = Vec::new();
        for row in wanted.rows {
            let scope = match row.scope {
                novacron_model::Scope::Cluster => None,
                novacron_model::Scope::Project => {
                    resource::scope_uid(&at, wanted.project.as_deref())?
                }
            };
            parts.push(Part { row, prefix: row.ops.prefix(scope) });
        }
        // A revision that is still ahead means that the store was recreated. Tenant-owned kinds
        // cannot resume either: it is unknown who could see an object that has since been deleted.
        let concerns = |part: &Part| sight.is_some() && OF_TENANTS.contains(&part.row.kind);
        let anew = parts.iter().any(concerns);
        let from = wanted.from.filter(|from| *from <= at.revision() && !anew);
        let start = from.unwrap_or(at.revision());
        let objects = api.store.watch(selection(&parts, &wanted.labels), start);
        let stream = || Selection::Stream(event::STREAM.to_owned());
        let events = wanted.events.as_ref().map(|_| api.store.watch(stream(), start));
        let mut queue = VecDeque::new();
        if wanted.from.is_some() && from.is_none() {
            queue.push_back(FeedItem { notice: Notice::Reset, id: None });
        }
        Ok(Self {
            api: api.clone(),
            sight,
            parts,
            labels: wanted.labels,
            listing: from.is_none().then(|| Listing::new(at.clone())),
            objects,
            events,
            filter: wanted.events.unwrap_or_default().at(&at),
            live: wanted.live.then(|| api.gateway.live_changes()),
            live_due: None,
            queue,
            known: BTreeMap::new(),
            running: BTreeMap::new(),
        })
    }

    /// The next notice; `None` once the store has shut down. Cancel-safe.
    pub async fn next(&mut self) -> Option<FeedItem> {
        loop {
            if let Some(told) = self.queue.pop_front() {
                return Some(told);
            }
            if self.listing.is_some() {
                self.list();
                continue;
            }
            tokio::select! {
                changes = self.objects.next() => match changes? {
                    Ok(changes) => self.changed(&changes),
                    Err(Compacted { .. }) => self.start_over(),
                },
                entries = next_of(self.events.as_mut()) => match entries? {
                    Ok(entries) => self.happened(&entries),
                    Err(Compacted { .. }) => self.start_over(),
                },
                step = pace(self.live.as_mut(), self.live_due) => match step {
                    Pace::Moved => self.live_due = Some(Instant::now() + LIVE_PAUSE),
                    Pace::Due => {
                        self.live_due = None;
                        self.progressed();
                    }
                    Pace::Over => self.live = None,
                }
            }
        }
    }

    fn list(&mut self) {
        let Some(listing) = &mut self.listing else { return };
        if let Some(objects) = listing.step(&self.api, &self.parts, &self.labels) {
            for (part, family, shown) in objects {
                self.tell(part, family, shown, None);
            }
            return;
        }
        let revision = listing.at.revision();
        self.listing = None;
        self.queue.push_back(FeedItem { notice: Notice::Synced { revision }, id: Some(revision) });
        self.progressed();
    }

    fn start_over(&mut self) {
        let at = self.api.store.snapshot();
        let revision = at.revision();
        self.objects = self.api.store.watch(selection(&self.parts, &self.labels), revision);
        if self.events.is_some() {
            let stream = Selection::Stream(event::STREAM.to_owned());
            self.events = Some(self.api.store.watch(stream, revision));
        }
        self.known.clear();
        self.running.clear();
        self.queue.push_back(FeedItem { notice: Notice::Reset, id: None });
        self.listing = Some(Listing::new(at));
    }

    fn changed(&mut self, changes: &[Change]) {
        let at = self.api.store.snapshot();
        for (index, change) in changes.iter().enumerate() {
            // A revision is safe to resume from only after the last change of its transaction.
            let more = changes.get(index + 1).map(Change::revision);
            let whole = (more != Some(change.revision())).then(|| change.revision());
            let events_seen = self.events.as_ref().map(Watch::seen);
            let id = whole.map(|revision| events_seen.map_or(revision, |seen| seen.min(revision)));
            match change {
                Change::Family { family, records, .. } => {
                    self.object_records(&at, family.as_str(), records, id);
                }
                Change::Gone { family, .. } => self.gone(family.as_str(), id),
                Change::Entry { .. } => {}
            }
        }
    }

    fn object_records(
        &mut self,
        at: &Snapshot,
        family: &str,
        records: &[Record],
        id: Option<Revision>,
    ) {
        let Some(part) = self.part_of(family) else { return };
        let own = records.iter().find(|record| record.key.section().is_none());
        if !own.is_some_and(|own| list::carries(own, &self.labels)) {
            return self.gone(family, id);
        }
        let records: Vec<&Record> = records.iter().collect();
        match self.parts[part].row.ops.show(&self.api, at, &records) {
            Ok(Some(shown)) => self.tell(part, family.to_owned(), shown, id),
            Ok(None) => self.gone(family, id),
            Err(refusal) => tracing::warn!(error = %refusal.error, "object left out of a watch"),
        }
    }

    fn tell(&mut self, part: usize, family: String, shown: RenderedObject, id: Option<Revision>) {
        let row = self.parts[part].row;
        let Some(shown) = self.seen(&row, shown) else {
            if self.known.contains_key(&family) {
                self.gone(&family, id);
            }
            return;
        };
        if row.kind == Task::KIND && self.live.is_some() {
            let task = shown.value().unwrap_or_default();
            let over = !task["status"]["outcome"].is_null();
            let spec = serde_json::from_value(task["spec"].clone()).ok();
            match spec.filter(|_| !over) {
                Some(spec) => {
                    let last = task["status"]["live"].clone();
                    self.running.insert(shown.meta.name.clone(), (spec, last));
                }
                None => {
                    self.running.remove(&shown.meta.name);
                }
            }
        }
        self.known.insert(family, shown.meta.uid);
        let notice = Notice::Object { kind: row.kind, object: shown };
        self.queue.push_back(FeedItem { notice, id });
    }

    /// The object redacted for the watcher; `None` if it is not visible.
    fn seen(&self, row: &Row, shown: RenderedObject) -> Option<RenderedObject> {
        let Some(sight) = &self.sight else { return Some(shown) };
        let at = self.api.store.snapshot();
        let seen = sight.sees(&at, row.kind, &shown.meta.name, shown.json.get());
        seen.then(|| sight.redact(row.kind, shown).ok()).flatten()
    }

    fn gone(&mut self, family: &str, id: Option<Revision>) {
        let Some(part) = self.part_of(family) else { return };
        let uid = self.known.remove(family);
        let concerned = uid.is_some() || !OF_TENANTS.contains(&self.parts[part].row.kind);
        if self.sight.is_some() && !concerned {
            return;
        }
        let name = family[self.parts[part].prefix.len()..].to_owned();
        self.running.remove(&name);
        let notice = Notice::Gone { kind: self.parts[part].row.kind, name, uid };
        self.queue.push_back(FeedItem { notice, id });
    }

    fn happened(&mut self, entries: &[Change]) {
        for entry in entries {
            if let Change::Entry { entry, .. } = entry
                && let Some(event) = events::read(entry)
                && self.filter.matches(&event)
                && let Ok(event) = serde_json::to_value(event)
            {
                self.queue.push_back(FeedItem { notice: Notice::Event(event), id: None });
            }
        }
    }

    fn progressed(&mut self) {
        for (task, (spec, told)) in &mut self.running {
            let live = resource::live(&self.api, spec);
            let live = live.and_then(|live| serde_json::to_value(live).ok()).unwrap_or_default();
            if !live.is_null() && live != *told {
                told.clone_from(&live);
                let notice = Notice::Live { task: task.clone(), live };
                self.queue.push_back(FeedItem { notice, id: None });
            }
        }
    }

    fn part_of(&self, family: &str) -> Option<usize> {
        self.parts.iter().position(|part| family.starts_with(&part.prefix))
    }
}

/// Removes the kinds and events that the caller may not read.
fn narrowed(mut wanted: FeedSpec, sight: &Visibility) -> FeedSpec {
    let project = wanted.project.as_deref();
    wanted.rows.retain(|row| sight.reads(row, project));
    wanted.events = wanted.events.and_then(|filter| sight.can_see_event(filter));
    wanted
}

/// The narrowest selection of the store that holds all parts.
fn selection(parts: &[Part], labels: &[(String, String)]) -> Selection {
    let prefix = match parts {
        [only] => only.prefix.clone(),
        _ => String::new(),
    };
    match labels.first() {
        None => Selection::Prefix(prefix),
        Some((name, value)) => {
            Selection::Index { prefix, name: key::label_index(name), value: value.clone() }
        }
    }
}

async fn next_of(watch: Option<&mut Watch>) -> Option<Result<Vec<Change>, Compacted>> {
    match watch {
        Some(watch) => watch.next().await,
        None => std::future::pending().await,
    }
}

enum Pace {
    /// Progress changed; it is reported after a pause.
    Moved,
    /// The pause is over.
    Due,
    /// No more progress will come.
    Over,
}

async fn pace(live: Option<&mut watch::Receiver<u64>>, due: Option<Instant>) -> Pace {
    match (due, live) {
        (Some(due), _) => {
            tokio::time::sleep_until(due).await;
            Pace::Due
        }
        (None, Some(live)) => live.changed().await.map_or(Pace::Over, |()| Pace::Moved),
        (None, None) => std::future::pending().await,
    }
}
