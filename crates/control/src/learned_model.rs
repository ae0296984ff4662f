//! Learned models: their objects, their training tasks, and the migration model's use.
//!
//! ```text
//!  train, or the schedule ─▶ an open task ─▶ the leader's trainer ─▶ record ─▶ the task ends
//! ```
//!
//! Training has no other effect, so a new leader simply repeats that of an open task.

use novacron_model::compute::vm::MigrationStats;
use novacron_model::monitoring::learned_model::{
    ANOMALY, CAPACITY, HEAT, LOAD, MIGRATION, MIGRATION_KEEP, MIGRATION_STREAM, MigrationSample,
    ModelSpec, ModelStatus, Training, TrainingAttempt,
};
use novacron_model::request::Draft;
use novacron_model::task::Action;
use novacron_model::tenancy::project;
use novacron_model::{Error, Kind, Model, Object, Project, Result, Seconds, Task, Time, key};
use novacron_store::version::LEARNED_MODELS;
use novacron_store::{Precondition, ReadExt, Snapshot, Txn, object};
use uuid::Uuid;

use crate::admission::{Admitted, Request, Resource, require_unchanged_record};
use crate::cluster::bootstrap::new_meta;
use crate::cluster::member::version;
use crate::events::SCHEDULE;
use crate::index;
use crate::kind::{Controlled, Hooks, QuotaUsage, Since, TaskHooks};
use crate::task::{self, Verdict};

const FEATURE: &str = "a learned model";
const DAY: Seconds = Seconds(86_400);
/// The models and their default training intervals.
const MODELS: [(&str, Seconds); 5] =
    [(ANOMALY, DAY), (CAPACITY, DAY), (LOAD, DAY), (MIGRATION, Seconds(600)), (HEAT, DAY)];
/// The uid of the first model; the others follow.
const FIRST_UID: u128 = 0x0000_0000_0000_7000_8000_6d6f_6465_0000;

impl Controlled for Model {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(LEARNED_MODELS, FEATURE),
        planner: None,
        related: None,
        quota: QuotaUsage::None,
        tasks: Some(TaskHooks {
            goal: |state, _, task, _| evaluate(state, task),
            progress_node: |_, _| None,
        }),
        worker: None,
    };
}

impl Resource for Model {
    fn create(_request: &mut Request<'_>, _draft: Draft<Self>) -> Result<Admitted> {
        Err(Error::unsupported("models are built in and cannot be created"))
    }

    fn check_change(_old: &Object<Self>, new: &Object<Self>) -> Result<()> {
        if (1..60).contains(&new.spec.interval.0) {
            let message = "the interval must be at least a minute, or 0 to train only on demand";
            return Err(Error::invalid("spec.interval", message));
        }
        Ok(())
    }
}

/// Whether every member can read the records of models and anomalies.
pub fn is_available(state: &Snapshot) -> bool {
    version::require(state, LEARNED_MODELS, FEATURE).is_ok()
}

/// Creates the models that are not stored yet.
pub fn install(state: &Snapshot, now: Time) -> Result<Txn> {
    let mut txn = Txn::new();
    for ((name, interval), uid) in MODELS.into_iter().zip(FIRST_UID..) {
        if state.get(&key::object::<Model>(None, name)).is_none() && is_available(state) {
            let meta = new_meta(now, Uuid::from_u128(uid), name, None);
            let spec = ModelSpec { interval };
            let model = Object::<Model> { meta, spec, status: ModelStatus::default() };
            object::create(&mut txn, None, &model, Vec::new())?;
        }
    }
    Ok(txn)
}

/// Starts a training task, or returns the one that is waiting for its result.
pub fn train(request: &mut Request<'_>, model: &Object<Model>) -> Result<Admitted> {
    if let Some(open) = open_task(request.state, model) {
        return Ok(Admitted::task(Txn::new(), open));
    }

    // A concurrent request must run again and find this task. A task that is about to end still has
    // its row, which would fail the precondition; the model is then at worst trained twice.
    let mut txn = Txn::new();
    let model_key = key::object::<Model>(None, model.name());
    if request.state.indexed(index::WAITS_ON, &model_key, "").is_empty() {
        txn.preconditions.push(Precondition::NoIndex(index::WAITS_ON.to_owned(), model_key));
    }

    let created = task::start(request, &mut txn, Action::Train, model, task::NO_ORDER)?;
    Ok(Admitted::task(txn, created))
}

/// A training task of the model that has no result yet.
pub fn open_task(state: &Snapshot, model: &Object<Model>) -> Option<Uuid> {
    let waiting = state.indexed(index::WAITS_ON, &key::object::<Model>(None, model.name()), "");
    let prefix = format!("{}/", Task::KIND);
    let keys = waiting.iter().filter(|waiting| waiting.as_str().starts_with(&prefix));
    let mut tasks =
        keys.filter_map(|task| object::by_key::<Task>(state, task.as_str()).skip_undecodable());

    // A task stays open after its result is recorded, until the planner ends it.
    let recorded = model.status.attempt.as_ref().map(|attempt| attempt.task);
    let unfinished = tasks.find(|task| Some(task.meta.uid) != recorded && !task.spec.cancel)?;
    Some(unfinished.meta.uid)
}

/// Starts a training task if the model's interval has passed. The migration model also waits for a
/// new migration.
pub fn schedule(state: &Snapshot, model: &Object<Model>, now: Time, uid: Uuid) -> Result<Txn> {
    let last_attempt_at = match &model.status.attempt {
        Some(attempt) => attempt.finished,
        None => model.meta.created,
    };
    let is_periodic = model.spec.interval.0 != 0;
    let is_due = is_periodic && now >= last_attempt_at.plus(model.spec.interval);
    let has_input = model.name() != MIGRATION
        || migration_samples(state).last().is_some_and(|sample| sample.time > last_attempt_at);
    if !is_due || !has_input {
        return Ok(Txn::new());
    }

    // A task needs a project, and a model has none.
    let default = object::expect::<Project>(state, None, project::DEFAULT)?;
    let mut fresh_uid = || uid;
    let mut request = Request::for_controller(SCHEDULE, state, now, &default, &mut fresh_uid);
    Ok(train(&mut request, model)?.txn)
}

/// Stores the result of a task's training under the next version. A failure keeps the last one.
pub fn record(
    state: &Snapshot,
    name: &str,
    task: Uuid,
    result: Result<Training>,
    now: Time,
) -> Result<Txn> {
    let model = object::expect::<Model>(state, None, name)?;
    let model_key = key::object::<Model>(None, name);

    let mut txn = Txn::new();
    require_unchanged_record(&mut txn, state, &key::section(&model_key, "attempt"));
    let attempt = TrainingAttempt { task, finished: now, error: result.as_ref().err().cloned() };
    object::put_section(&mut txn, state, &model_key, "attempt", &attempt, Vec::new())?;

    if let Ok(mut training) = result {
        training.version = model.status.training.map_or(0, |last| last.version) + 1;
        object::put_section(&mut txn, state, &model_key, "training", &training, Vec::new())?;
    }
    Ok(txn)
}

fn evaluate(state: &Snapshot, task: &Object<Task>) -> Result<Verdict> {
    let model = object::expect::<Model>(state, None, &task.spec.target.name)?;
    Ok(match model.status.attempt.filter(|attempt| attempt.task == task.meta.uid) {
        Some(attempt) => attempt.error.map_or(Verdict::Done, Verdict::Failed),
        None if task.spec.cancel => Verdict::Cancelled(None),
        None => Verdict::Wait,
    })
}

/// The recorded migrations, oldest first.
pub fn migration_samples(state: &Snapshot) -> Vec<MigrationSample> {
    let entries = state.stream(MIGRATION_STREAM, 0);
    entries.filter_map(|entry| serde_json::from_str(entry.value.get()).ok()).collect()
}

/// Records a live migration for the next training.
pub(crate) fn note_migration(
    txn: &mut Txn,
    state: &Snapshot,
    formula: MigrationStats,
    measured: MigrationStats,
    now: Time,
) -> Result<()> {
    if !is_available(state) {
        return Ok(());
    }

    let sample =
        MigrationSample { time: now, formula_ms: formula.total_ms, measured_ms: measured.total_ms };
    txn.append_entry(MIGRATION_STREAM, MIGRATION_KEEP, &sample)
}

/// Applies the learned correction, if one is in use, to the formula's prediction.
pub(crate) fn correct_migration(state: &Snapshot, formula: MigrationStats) -> MigrationStats {
    let model = object::get::<Model>(state, None, MIGRATION).skip_undecodable();
    let Some(correction) = model.and_then(|model| model.status.training?.correction) else {
        return formula;
    };
    let total_ms = correction.apply(formula.total_ms).max(formula.downtime_ms);
    MigrationStats { total_ms, ..formula }
}
