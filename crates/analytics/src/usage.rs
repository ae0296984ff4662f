//! The measured and forecast load of VMs, for rebalancing.

use std::collections::BTreeMap;

use novacron_ml::MINUTE;
use novacron_ml::forecast::{Options, forecast};
use novacron_model::compute::balance::{BalanceLoad, VmUsage};
use novacron_model::compute::vm::VmState;
use novacron_model::monitoring::query::{MetricsQuery, Query};
use novacron_model::{Bytes, Error, MilliCpu, Object, Result, Time, Vm};
use novacron_store::{Snapshot, object};

use crate::queries::{self, History, Range, label, project_of};

const STEP: i64 = 15 * MINUTE;
/// Two weeks of history, and an hour ahead.
const HISTORY_STEPS: i64 = 14 * 96;
const HORIZON_STEPS: usize = 4;

/// The VMs that have a guest, by project.
pub(crate) fn running_vms(state: &Snapshot) -> Vec<Object<Vm>> {
    let vms = object::iter::<Vm>(state, None);
    vms.filter(|vm| matches!(vm.status.state, VmState::Running | VmState::Paused)).collect()
}

/// The load of each running VM; `None` for allocations, which the state holds. A VM that has no
/// metrics yet counts with its full size.
pub async fn of_vms(
    metrics: &dyn MetricsQuery,
    state: &Snapshot,
    load: Option<BalanceLoad>,
    now: Time,
) -> Result<Option<VmUsage>> {
    if load.unwrap_or_default() == BalanceLoad::Allocated {
        return Ok(None);
    }

    let vms = running_vms(state);
    let cpus = current(metrics, "rate(novacron_vm_cpu_seconds_total[5m])", now).await?;
    let memory = current(metrics, "novacron_vm_memory_bytes", now).await?;

    let mut usage = VmUsage::new();
    for vm in &vms {
        let key = (project_of(vm).to_owned(), vm.name().to_owned());
        let used = cpus.get(&key).copied().unwrap_or(f64::from(vm.spec.cpus));
        let bytes = memory.get(&key).map_or(vm.spec.memory, |bytes| Bytes(*bytes as u64));
        usage.insert(vm.meta.uid, (MilliCpu((used * 1000.0) as u64), bytes));
    }

    if load == Some(BalanceLoad::Forecast) {
        for batch in queries::batches(&vms) {
            forecast_cpus(metrics, batch, now, &mut usage).await?;
        }
    }
    Ok(Some(usage))
}

/// The value of each VM, by project and name.
async fn current(
    metrics: &dyn MetricsQuery,
    expression: &str,
    now: Time,
) -> Result<BTreeMap<(String, String), f64>> {
    let result = metrics.query(Query::instant(expression, now)).await?;
    if let Some(node) = result.missing_nodes.first() {
        let message = format!("node \"{node}\" did not respond, so its load is unknown");
        return Err(Error::unavailable(message).hint("retry, or rebalance on allocations"));
    }

    let values = result.series.iter().filter_map(|series| {
        let [project, vm] = ["project", "vm"].map(|name| label(&series.labels, name).to_owned());
        Some(((project, vm), series.last_value().filter(|value| value.is_finite())?))
    });
    Ok(values.collect())
}

/// Replaces the measured CPU use of each VM that has enough history by its forecast peak.
async fn forecast_cpus(
    metrics: &dyn MetricsQuery,
    vms: &[Object<Vm>],
    now: Time,
    usage: &mut VmUsage,
) -> Result<()> {
    let expression =
        format!("rate(novacron_vm_cpu_seconds_total{{{}}}[15m])", queries::matchers_for(vms));
    let range = Range::ending(now.0, STEP, HISTORY_STEPS);
    let history = History::read(metrics, &expression, range, vms.len()).await?;

    for vm in vms {
        let samples = history.of_vm(vm);
        let result = crate::compute(move || forecast(&samples, &Options::new(STEP, HORIZON_STEPS)));
        let result = result.await?.ok().filter(|result| result.backtest.is_some());
        if let (Some(result), Some((cpu, _))) = (result, usage.get_mut(&vm.meta.uid)) {
            let peak = result.points.iter().map(|point| point.value).fold(0.0, f64::max);
            *cpu = MilliCpu((peak.min(f64::from(vm.spec.cpus)) * 1000.0) as u64);
        }
    }
    Ok(())
}
