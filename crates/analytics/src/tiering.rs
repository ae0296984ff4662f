//! The heat of volumes, and the plans of the tiering policies.

mod history;
mod inventory;
mod planning;
mod usage;

use novacron_ml::heat::{HeatModel, Method};
use novacron_model::monitoring::forecast::HeldOutError;
use novacron_model::monitoring::learned_model::Training;
use novacron_model::monitoring::query::MetricsQuery;
use novacron_model::storage::tiering::report::{TieringPlan, TieringReport, VolumeHeat};
use novacron_model::storage::tiering::{DEFAULT_STEP, TieringMove};
use novacron_model::{Object, ObjectRef, Result, Seconds, TieringPolicy, Time, Volume};
use novacron_store::{Snapshot, object};

pub use history::HistoryCache;
use history::IoHistory;
use inventory::Inventory;

/// Returns the reason why admission would refuse a move.
pub type Check = fn(&Snapshot, &Object<Volume>, &TieringMove) -> Result<()>;

/// The inputs of planning.
#[derive(Clone, Copy)]
pub struct Context<'a> {
    pub metrics: &'a dyn MetricsQuery,
    pub cache: &'a HistoryCache,
    pub state: &'a Snapshot,
    pub check: Check,
    pub now: Time,
}

/// A policy's plan, and the observations that the leader stores.
pub struct Evaluation {
    pub plan: TieringPlan,
    /// Finished moves whose gain has become known.
    pub measured: Vec<TieringMove>,
    /// Detached volumes that lack the time of their detachment.
    pub detached: Vec<ObjectRef>,
}

pub async fn evaluate(context: Context<'_>, policy: Object<TieringPolicy>) -> Result<Evaluation> {
    let Context { metrics, cache, check, now, .. } = context;
    let state = context.state.clone();
    let inventory = crate::compute(move || Inventory::read(state)).await?;
    let volumes: Vec<&Object<Volume>> = inventory.of_policy(&policy);

    let count = inventory.volumes.len();
    let mut history = cache.read(metrics, &volumes, count, policy.spec.step, now).await?;
    if let Some(step) = history.step_to_cover(policy.spec.idle_after) {
        history.extend_idle_times(&cache.read(metrics, &volumes, count, step, now).await?);
    }

    crate::compute(move || planning::evaluate(&inventory, &policy, &history, check, now)).await
}

/// The use of each tier, and the plans of all policies.
pub async fn report(context: Context<'_>) -> Result<TieringReport> {
    let mut plans = Vec::new();
    for policy in object::list::<TieringPolicy>(context.state, None) {
        plans.push(evaluate(context, policy).await?.plan);
    }

    let state = context.state.clone();
    crate::compute(move || usage::report(&Inventory::read(state), plans)).await
}

/// The I/O of one volume, from its own metrics alone. `step` defaults to that of its policy.
pub async fn heat(
    metrics: &dyn MetricsQuery,
    state: &Snapshot,
    volume: Object<Volume>,
    step: Option<Seconds>,
    now: Time,
) -> Result<VolumeHeat> {
    let inventory = Inventory::read_one(state.clone(), &volume);
    let of_policy = inventory.policy_of(&volume).map(|policy| policy.spec.step);
    let step = step.or(of_policy).unwrap_or(DEFAULT_STEP);
    let history = IoHistory::read_one(metrics, &volume, step, now).await?;

    crate::compute(move || {
        let model = history.model();
        let prediction = (model.predict(model.method())[0], model.method());
        inventory.heat(&volume, &history, (0, usize::MAX), prediction)
    })
    .await
}

/// Measures the heat model on all volumes, at the shortest step of any policy.
pub(crate) async fn train(
    metrics: &dyn MetricsQuery,
    state: &Snapshot,
    now: Time,
) -> Result<Training> {
    let all = object::list::<Volume>(state, None);
    let steps =
        object::list::<TieringPolicy>(state, None).into_iter().map(|policy| policy.spec.step);
    let step = steps.min().unwrap_or(DEFAULT_STEP);
    let volumes = all.iter().collect::<Vec<_>>();
    let history = HistoryCache::default().read(metrics, &volumes, all.len(), step, now).await?;
    let from = history.start();
    let to = history.end;

    let model: HeatModel = crate::compute(move || history.model()).await?;
    let errors = model.error(Method::Learned).zip(model.error(model.baseline()));

    Ok(Training {
        version: 0,
        from,
        to,
        inputs: all.len(),
        inputs_using_model: if model.method() == Method::Learned { all.len() } else { 0 },
        measure: "share of I/O outside a simulated fast tier, including that of its moves"
            .to_owned(),
        held_out: errors.map(|(error, baseline_error)| HeldOutError {
            error,
            baseline: model.baseline().name().to_owned(),
            baseline_error,
        }),
        correction: None,
    })
}
