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
use crate::authz::visibility::Visibility;
use crate::monitoring::events;
use crate::problem::ApiResult;
use crate::resource::{self, RenderedObject, list};
use crate::route_table::Row;
use crate::state::Api;

/// Selects the content of a feed.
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
    /// Some objects under the prefix may be hidden from the watcher.
    may_hide_objects: bool,
}

/// Minimum interval between progress reports.
const PROGRESS_INTERVAL: Duration = Duration::from_millis(100);

pub struct Feed {
    api: Arc<Api>,
    visibility: Option<Visibility>,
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
    /// The feed began without a listing, so the watcher may have objects that are not in `known`.
    is_resumed: bool,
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

        let state = api.store.snapshot();
        let visibility = Visibility::of(&state, caller);
        let wanted = match &visibility {
            Some(visibility) => without_unreadable(wanted, visibility),
            None => wanted,
        };

        let mut parts = Vec::new();
        for row in wanted.rows {
            let scope = match row.scope {
                novacron_model::Scope::Cluster => None,
                novacron_model::Scope::Project => {
                    resource::scope_uid(&state, wanted.project.as_deref())?
                }
            };
            let may_hide_objects = visibility.as_ref().is_some_and(|visibility| {
                visibility.may_hide_objects(&row, wanted.project.as_deref())
            });
            parts.push(Part { row, prefix: row.ops.prefix(scope), may_hide_objects });
        }

        // A kind with hidden objects cannot resume: it is unknown who could see an object that has
        // since been deleted. Tasks resume until such a deletion comes up (see `queue_removal`),
        // because the CLI resumes a watch whenever it waits for one.
        let must_relist =
            parts.iter().any(|part| part.may_hide_objects && part.row.kind != Task::KIND);
        // A revision that is still ahead means that the store was recreated.
        let from = wanted.from.filter(|from| *from <= state.revision() && !must_relist);

        let start = from.unwrap_or(state.revision());
        let objects = api.store.watch(selection(&parts, &wanted.labels), start);
        let stream = || Selection::Stream(event::STREAM.to_owned());
        let events = wanted.events.as_ref().map(|_| api.store.watch(stream(), start));

        // A client that cannot resume must discard what it has before the new listing.
        let mut queue = VecDeque::new();
        if wanted.from.is_some() && from.is_none() {
            queue.push_back(FeedItem { notice: Notice::Reset, id: None });
        }

        Ok(Self {
            api: api.clone(),
            visibility,
            parts,
            labels: wanted.labels,
            listing: from.is_none().then(|| Listing::new(state.clone())),
            objects,
            events,
            filter: wanted.events.unwrap_or_default().for_current_project(&state),
            live: wanted.live.then(|| api.agents.live_changes()),
            live_due: None,
            queue,
            known: BTreeMap::new(),
            is_resumed: from.is_some(),
            running: BTreeMap::new(),
        })
    }

    /// The next notice; `None` once the store has shut down. Cancel-safe.
    pub async fn next(&mut self) -> Option<FeedItem> {
        loop {
            if let Some(item) = self.queue.pop_front() {
                return Some(item);
            }

            // Changes wait until the listing is complete, because they are newer than its snapshot.
            if self.listing.is_some() {
                self.continue_listing();
                continue;
            }

            tokio::select! {
                changes = self.objects.next() => match changes? {
                    Ok(changes) => self.on_object_changes(&changes),
                    Err(Compacted { .. }) => self.restart(),
                },
                entries = next_of(self.events.as_mut()) => match entries? {
                    Ok(entries) => self.queue_events(&entries),
                    Err(Compacted { .. }) => self.restart(),
                },
                step = next_progress_event(self.live.as_mut(), self.live_due) => match step {
                    ProgressEvent::Changed => {
                        self.live_due = Some(Instant::now() + PROGRESS_INTERVAL);
                    }
                    ProgressEvent::Due => {
                        self.live_due = None;
                        self.queue_progress();
                    }
                    ProgressEvent::Closed => self.live = None,
                }
            }
        }
    }

    fn continue_listing(&mut self) {
        let Some(listing) = &mut self.listing else { return };
        if let Some(objects) = listing.step(&self.api, &self.parts, &self.labels) {
            for (part, object_key, rendered) in objects {
                self.queue_object(part, object_key, rendered, None);
            }
            return;
        }

        let revision = listing.state.revision();
        self.listing = None;
        self.queue.push_back(FeedItem { notice: Notice::Synced { revision }, id: Some(revision) });
        self.queue_progress();
    }

    /// Starts over with a new listing, after the store has compacted changes that were not sent.
    fn restart(&mut self) {
        let state = self.api.store.snapshot();
        if self.events.is_some() {
            let stream = Selection::Stream(event::STREAM.to_owned());
            self.events = Some(self.api.store.watch(stream, state.revision()));
        }
        self.relist(state);
    }

    /// Tells the watcher to discard its objects, and lists those in `state`.
    fn relist(&mut self, state: Snapshot) {
        self.objects = self.api.store.watch(selection(&self.parts, &self.labels), state.revision());
        self.known.clear();
        self.is_resumed = false;
        self.running.clear();
        self.queue.push_back(FeedItem { notice: Notice::Reset, id: None });
        self.listing = Some(Listing::new(state));
    }

    fn on_object_changes(&mut self, changes: &[Change]) {
        let state = self.api.store.snapshot();
        for (index, change) in changes.iter().enumerate() {
            // A revision is safe to resume from only after the last change of its transaction.
            let revision = change.revision();
            let ends_transaction = changes.get(index + 1).map(Change::revision) != Some(revision);
            // Resuming must not skip events either, and their watch may be behind.
            let events_seen = self.events.as_ref().map_or(revision, Watch::seen);
            let id = ends_transaction.then_some(revision.min(events_seen));

            match change {
                Change::Updated { key: object_key, records, .. } => {
                    self.on_object_updated(&state, object_key.as_str(), records, id);
                }
                Change::Removed { key: object_key, .. } => {
                    self.queue_removal(object_key.as_str(), id);
                }
                Change::Entry { .. } => {}
            }

            // A new listing includes the remaining changes.
            if self.listing.is_some() {
                return;
            }
        }
    }

    fn on_object_updated(
        &mut self,
        state: &Snapshot,
        object_key: &str,
        records: &[Record],
        id: Option<Revision>,
    ) {
        let Some(part) = self.part_of(object_key) else { return };
        let spec_record = records.iter().find(|record| record.key.section().is_none());
        if !spec_record
            .is_some_and(|spec_record| list::is_selected(state, spec_record, &self.labels))
        {
            return self.queue_removal(object_key, id);
        }

        let records: Vec<&Record> = records.iter().collect();
        match self.parts[part].row.ops.show(&self.api, state, &records) {
            Ok(Some(rendered)) => self.queue_object(part, object_key.to_owned(), rendered, id),
            Ok(None) => self.queue_removal(object_key, id),
            Err(api_error) => {
                tracing::warn!(error = %api_error.error, "object left out of a watch");
            }
        }
    }

    /// Queues an object as the watcher may see it. One that is no longer visible is reported as
    /// gone.
    fn queue_object(
        &mut self,
        part: usize,
        object_key: String,
        rendered: RenderedObject,
        id: Option<Revision>,
    ) {
        let row = self.parts[part].row;
        let Some(rendered) = self.visible_object(&row, rendered) else {
            if self.known.contains_key(&object_key) {
                self.queue_removal(&object_key, id);
            }
            return;
        };

        if row.kind == Task::KIND && self.live.is_some() {
            self.track_task(&rendered);
        }

        self.known.insert(object_key, rendered.meta.uid);
        let notice = Notice::Object { kind: row.kind, object: rendered };
        self.queue.push_back(FeedItem { notice, id });
    }

    /// Starts or stops reporting the progress of a task.
    fn track_task(&mut self, rendered: &RenderedObject) {
        let task = rendered.value().unwrap_or_default();
        let is_running = task["status"]["outcome"].is_null();

        if is_running && let Ok(spec) = novacron_model::json::read::<TaskSpec>(&task["spec"]) {
            let last_sent = task["status"]["live"].clone();
            self.running.insert(rendered.meta.name.clone(), (spec.value, last_sent));
        } else {
            self.running.remove(&rendered.meta.name);
        }
    }

    /// The object redacted for the watcher; `None` if it is not visible.
    fn visible_object(&self, row: &Row, rendered: RenderedObject) -> Option<RenderedObject> {
        let Some(visibility) = &self.visibility else { return Some(rendered) };
        let state = self.api.store.snapshot();
        if !visibility.can_see(&state, row.kind, &rendered.meta.name, rendered.json.get()) {
            return None;
        }
        visibility.redact(row.kind, rendered).ok()
    }

    fn queue_removal(&mut self, object_key: &str, id: Option<Revision>) {
        let Some(part) = self.part_of(object_key) else { return };
        let uid = self.known.remove(object_key);

        // The notice could reveal the name of an object that is hidden from the watcher.
        if self.parts[part].may_hide_objects && uid.is_none() {
            // The watcher may have the object from an earlier stream. A new listing removes it
            // without naming it.
            if self.is_resumed {
                self.relist(self.api.store.snapshot());
            }
            return;
        }

        let name = object_key[self.parts[part].prefix.len()..].to_owned();
        self.running.remove(&name);
        let notice = Notice::Gone { kind: self.parts[part].row.kind, name, uid };
        self.queue.push_back(FeedItem { notice, id });
    }

    fn queue_events(&mut self, entries: &[Change]) {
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

    fn queue_progress(&mut self) {
        for (task, (spec, last_sent)) in &mut self.running {
            let live = crate::task::progress(&self.api, spec);
            let live = live.and_then(|live| serde_json::to_value(live).ok()).unwrap_or_default();
            if !live.is_null() && live != *last_sent {
                last_sent.clone_from(&live);
                let notice = Notice::Live { task: task.clone(), live };
                self.queue.push_back(FeedItem { notice, id: None });
            }
        }
    }

    fn part_of(&self, object_key: &str) -> Option<usize> {
        self.parts.iter().position(|part| object_key.starts_with(&part.prefix))
    }
}

/// Removes the kinds and events that the caller may not read.
fn without_unreadable(mut wanted: FeedSpec, visibility: &Visibility) -> FeedSpec {
    let project = wanted.project.as_deref();
    wanted.rows.retain(|row| visibility.can_read_kind(row, project));
    wanted.events = wanted.events.and_then(|filter| visibility.can_see_event(filter));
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

enum ProgressEvent {
    /// Progress changed; it is reported after a pause.
    Changed,
    /// The pause is over.
    Due,
    /// No more progress will come.
    Closed,
}

async fn next_progress_event(
    live: Option<&mut watch::Receiver<u64>>,
    due: Option<Instant>,
) -> ProgressEvent {
    match (due, live) {
        (Some(due), _) => {
            tokio::time::sleep_until(due).await;
            ProgressEvent::Due
        }
        (None, Some(live)) => {
            live.changed().await.map_or(ProgressEvent::Closed, |()| ProgressEvent::Changed)
        }
        (None, None) => std::future::pending().await,
    }
}
