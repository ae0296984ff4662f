//! Writes what the cluster commits to the leader's log: every event, the start and the end of every
//! task, and the [`Step`]s that have no event.
//!
//! Planners are pure and cannot log, and their plans may be rejected. Reading the store's changes
//! logs only what took effect, whether a planner, the API or an agent committed it.
//!
//! Text is always passed as a string field, never with `%`, so that it is quoted and escaped. Users
//! and workers can thus forge neither a line nor a field. Support bundles hide that text, and
//! recognize these lines by their messages; see `support::scrub` in `novacron-node-services`.

mod step;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use novacron_agent::object_path;
use novacron_model::monitoring::event::STREAM;
use novacron_model::task::TaskState;
use novacron_model::{Event, Level, Meta, Object, ObjectRef, Task};
use novacron_store::{Change, Key, Record, Revision, Selection, Store, Watch, object};
use serde::Deserialize;
use serde::de::DeserializeOwned;
use tokio_util::sync::CancellationToken;
use tracing::{debug, error, field, info, warn};
use uuid::Uuid;

use self::step::Step;

const TASK_PREFIX: &str = "task/";
/// The section that a task has until it ends, and the one that it has afterwards.
const OPEN: &str = "open";
const OUTCOME: &str = "outcome";

pub struct CommitLogger {
    store: Arc<dyn Store>,
    watch: Watch,
    /// The sequence number of the first event that has not been logged.
    next_event: u64,
    /// The UID of the target and of the task, for each running task.
    running_tasks: BTreeSet<(Uuid, Uuid)>,
    /// By object key and section. A section is also rewritten for changes that are not a step.
    logged_steps: BTreeMap<(Key, &'static str), Step>,
}

/// The part of a spec record that is the same for every kind.
#[derive(Deserialize)]
struct SpecRecord {
    meta: Meta,
}

impl CommitLogger {
    /// A logger of everything that is committed after this call.
    pub fn new(store: Arc<dyn Store>) -> Self {
        let state = store.snapshot();

        let mut running_tasks = BTreeSet::new();
        for record in state.scan(TASK_PREFIX, "") {
            if record.key.section() == Some(OPEN)
                && let Ok(Some(task)) = object::get_spec::<Task>(&state, record.key.object_key())
            {
                running_tasks.insert((task.spec.target.uid, task.meta.uid));
            }
        }

        Self {
            watch: store.watch(Selection::Prefix(String::new()), state.revision()),
            store,
            next_event: state.stream_next(STREAM),
            running_tasks,
            logged_steps: BTreeMap::new(),
        }
    }

    /// Runs until `end` is cancelled or the store is closed.
    pub async fn run(mut self, end: CancellationToken) {
        // Unlike `next`, `step` also returns for a transaction that has only an event.
        while let Some(Some(batch)) = end.run_until_cancelled(self.watch.step()).await {
            let Ok(changes) = batch else {
                warn!("the log omits some commits; `novacron events` lists their events");
                self = Self::new(self.store);
                continue;
            };

            for commit in changes.chunk_by(|left, right| left.revision() == right.revision()) {
                self.log_commit(commit[0].revision(), commit);
            }
            self.log_events_up_to(self.watch.seen());
        }
    }

    /// Logs one transaction. Its tasks start first and end last, so that its other lines name them.
    fn log_commit(&mut self, revision: Revision, changes: &[Change]) {
        self.log_events_up_to(revision - 1);

        for task in changes.iter().filter_map(|change| task_with_new_section(change, OPEN)) {
            if self.running_tasks.insert((task.spec.target.uid, task.meta.uid)) {
                log_task(&task);
            }
        }

        for change in changes {
            match change {
                Change::Updated { key, records, .. } => self.log_steps(revision, key, records),
                Change::Removed { key, .. } => self.log_steps(revision, key, &[]),
                Change::Entry { .. } => {}
            }
        }
        self.log_events_up_to(revision);

        for task in changes.iter().filter_map(|change| task_with_new_section(change, OUTCOME)) {
            self.running_tasks.remove(&(task.spec.target.uid, task.meta.uid));
            log_task(&task);
        }
    }

    /// Logs the steps that an object took at `revision`, and forgets those that are over.
    fn log_steps(&mut self, revision: Revision, key: &Key, records: &[Record]) {
        let Some((kind, _)) = key.as_str().split_once('/') else { return };

        for &section in step::sections_of(kind) {
            let record = find_record(records, Some(section));
            if record.is_some_and(|record| record.revision != revision) {
                continue;
            }

            let section_key = (key.clone(), section);
            let Some(step) = record.and_then(Step::read) else {
                self.logged_steps.remove(&section_key);
                continue;
            };

            if self.logged_steps.get(&section_key) != Some(&step)
                && let Some(SpecRecord { meta }) = find_record(records, None).and_then(decode)
            {
                let object = object_path(kind, meta.project.as_ref(), &meta.name);
                step.log(&object, self.running_task(meta.uid));
                self.logged_steps.insert(section_key, step);
            }
        }
    }

    fn log_events_up_to(&mut self, revision: Revision) {
        let state = self.store.snapshot();
        let entries = state.stream(STREAM, self.next_event);

        for entry in entries.take_while(|entry| entry.revision <= revision) {
            self.next_event = entry.sequence + 1;
            match Event::deserialize(&*entry.value) {
                Ok(event) => self.log_event(&event),
                Err(error) => debug!(%error, sequence = entry.sequence, "cannot read an event"),
            }
        }
    }

    fn log_event(&self, event: &Event) {
        let Event { kind, actor, text, .. } = event;
        let target = event.object.as_ref();
        let object = target.map(reference_path);
        let task = target.and_then(|target| self.running_task(target.uid)).map(field::display);

        match event.level {
            Level::Info => info!(object, task, kind, actor, text, "event"),
            Level::Warning => warn!(object, task, kind, actor, text, "event"),
            Level::Error => error!(object, task, kind, actor, text, "event"),
        }
    }

    /// The newest running task of an object. The UIDs of tasks sort by time.
    fn running_task(&self, target: Uuid) -> Option<Uuid> {
        let mut tasks = self.running_tasks.range((target, Uuid::nil())..=(target, Uuid::max()));
        tasks.next_back().map(|(_, task)| *task)
    }
}

/// The task that a change concerns, if the change wrote this section of it.
fn task_with_new_section(change: &Change, section: &str) -> Option<Object<Task>> {
    let Change::Updated { revision, key, records } = change else { return None };
    if !key.as_str().starts_with(TASK_PREFIX) {
        return None;
    }
    if find_record(records, Some(section))?.revision != *revision {
        return None;
    }

    let records: Vec<&Record> = records.iter().collect();
    object::assemble(&records).ok()?
}

fn log_task(Object { meta, spec, status }: &Object<Task>) {
    let object = reference_path(&spec.target);
    let task = meta.uid;
    let action = spec.action;
    let error = status.outcome.as_ref().and_then(|outcome| outcome.error.as_ref());
    let error = error.map(|error| error.message.as_str());

    match status.state {
        TaskState::Running => info!(object, %task, ?action, actor = meta.owner, "task started"),
        TaskState::Succeeded => info!(object, %task, ?action, "task succeeded"),
        TaskState::Cancelled => info!(object, %task, ?action, error, "task cancelled"),
        TaskState::Failed => warn!(object, %task, ?action, error, "task failed"),
    }
}

/// The record of a status section, or with `None` that of the spec.
fn find_record<'a>(records: &'a [Record], section: Option<&str>) -> Option<&'a Record> {
    records.iter().find(|record| record.key.section() == section)
}

fn decode<T: DeserializeOwned>(record: &Record) -> Option<T> {
    T::deserialize(&*record.value).ok()
}

fn reference_path(object: &ObjectRef) -> String {
    if object.is_cluster() {
        return object.kind.clone();
    }
    object_path(&object.kind, object.project.as_ref(), &object.name)
}
