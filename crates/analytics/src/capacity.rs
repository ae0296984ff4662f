//! Capacity planning: when each pool, and the cluster's CPU and memory, will run out.

use std::collections::BTreeMap;

use novacron_ml::Sample;
use novacron_model::monitoring::forecast::{CapacityOutlook, CapacityPlan, HeldOutError, Unit};
use novacron_model::monitoring::query::{Labels, MetricsQuery, Query};
use novacron_model::{Node, Pool, Result, Seconds, Time};
use novacron_store::{Snapshot, object};

use crate::queries::{History, Range, label};

pub const DEFAULT_WINDOW: Seconds = Seconds(14 * 86_400);
/// The points of a window: one an hour by default.
const STEPS: i64 = 336;

/// Name, unit, and the queries for the used amount and its limit.
const RESOURCES: [(&str, Unit, &str, &str); 3] = [
    (
        "cluster CPU",
        Unit::Cpus,
        "novacron_cluster_allocated_cpus",
        "novacron_cluster_allocatable_cpus",
    ),
    (
        "cluster memory",
        Unit::Bytes,
        "novacron_cluster_allocated_memory_bytes",
        "novacron_cluster_allocatable_memory_bytes",
    ),
    (
        "pool",
        Unit::Bytes,
        "novacron_pool_used_bytes",
        "novacron_pool_used_bytes + novacron_pool_free_bytes",
    ),
];

/// Extrapolates the growth of the last `window`.
pub async fn plan(
    metrics: &dyn MetricsQuery,
    state: &Snapshot,
    window: Seconds,
    now: Time,
) -> Result<CapacityPlan> {
    let step = (crate::millis("window", window)? / STEPS / 1000).max(1) * 1000;
    let range = Range::ending(now.0, step, STEPS.min(window.0 as i64));
    let pools = object::list::<Pool>(state, None).len() * object::list::<Node>(state, None).len();

    let mut inputs = BTreeMap::new();
    let mut warnings = Vec::new();
    for (resource, unit, used, limit) in RESOURCES {
        let by_pool = |expression: &str| format!("max by (pool, node) ({expression})");
        let limits = metrics.query(Query::instant(by_pool(limit), now)).await?;
        let count = if resource == "pool" { pools } else { 1 };
        let mut history = History::read(metrics, &by_pool(used), range, count).await?;

        for series in &limits.series {
            let samples =
                history.series.remove(&series.labels).filter(|samples| !samples.is_empty());
            if let (Some(samples), Some(limit)) = (samples, series.last_value()) {
                // Every node reports a shared pool; the first one stands for all.
                let name = name_of(state, resource, &series.labels);
                inputs.entry(name).or_insert((unit, limit, samples));
            }
        }
        warnings.extend(limits.warnings);
    }

    warnings.sort_unstable();
    warnings.dedup();

    let mut items = crate::compute(move || {
        let outlooks = inputs
            .into_iter()
            .map(|(name, (unit, limit, samples))| outlook(name, unit, limit, &samples));
        outlooks.collect::<Vec<_>>()
    })
    .await?;
    items.sort_by_key(|item| item.runs_out.unwrap_or(Time(i64::MAX)));
    Ok(CapacityPlan { items, warnings })
}

fn name_of(state: &Snapshot, resource: &str, labels: &Labels) -> String {
    let pool = label(labels, "pool");
    let node = label(labels, "node");
    if pool.is_empty() {
        return resource.to_owned();
    }
    if is_shared(state, pool) { format!("pool {pool}") } else { format!("pool {pool} on {node}") }
}

pub(crate) fn is_shared(state: &Snapshot, pool: &str) -> bool {
    object::get::<Pool>(state, None, pool).ok().flatten().is_some_and(|pool| pool.spec.shared)
}

fn outlook(name: String, unit: Unit, limit: f64, samples: &[Sample]) -> CapacityOutlook {
    let last = samples.last().copied().unwrap_or(Sample::new(0, 0.0));
    let trend = novacron_ml::capacity::outlook(samples, limit).ok().filter(|_| limit > 0.0);
    let after = |remaining: Option<i64>| remaining.map(|millis| Time(last.time + millis));
    CapacityOutlook {
        name,
        unit,
        used: last.value,
        limit,
        growth_per_day: trend.map(|trend| trend.growth_per_day),
        runs_out: after(trend.and_then(|trend| trend.remaining)),
        earliest: after(trend.and_then(|trend| trend.earliest)),
        latest: after(trend.and_then(|trend| trend.latest)),
        backtest: trend.map(|trend| HeldOutError {
            error: trend.error,
            baseline: "no growth".to_owned(),
            baseline_error: trend.baseline_error,
        }),
    }
}
