//! Workload classes and right-sizing for the VMs of a project.

use novacron_ml::Sample;
use novacron_ml::workload::{Class, classify};
use novacron_model::monitoring::query::MetricsQuery;
use novacron_model::monitoring::recommendation::{
    Recommendation, RecommendationList, WorkloadClass,
};
use novacron_model::{Bytes, Error, Object, Result, Seconds, Time, Vm};

use crate::queries::{self, History, Range};

pub const DEFAULT_WINDOW: Seconds = Seconds(7 * 86_400);
/// The points of a window: one every five minutes by default.
const STEPS: i64 = 2016;
/// A VM needs samples for this fraction of the window: a day by default.
const COVERAGE: i64 = 7;

/// Sizes `vms` for their use in the last `window`.
pub async fn recommend(
    metrics: &dyn MetricsQuery,
    vms: &[Object<Vm>],
    window: Seconds,
    now: Time,
) -> Result<RecommendationList> {
    let length = crate::millis("window", window)?;
    let step = (length / STEPS / 1000).max(1) * 1000;
    let range = Range::ending(now.0, step, length / step);
    let needed = (length / step / COVERAGE) as usize;

    let mut list = RecommendationList::default();
    for batch in queries::batches(vms) {
        let matchers = queries::matchers_for(batch);
        let seconds = queries::rate_window(step) / 1000;
        // Absolute amounts stay comparable when a VM is resized.
        let cpu = format!("rate(novacron_vm_cpu_seconds_total{{{matchers}}}[{seconds}s])");
        let memory = format!(
            "novacron_vm_memory_max_bytes{{{matchers}}} - \
             min_over_time(novacron_vm_guest_memory_available_bytes{{{matchers}}}[{seconds}s])"
        );

        let cpu = History::read(metrics, &cpu, range, batch.len()).await?;
        let memory = History::read(metrics, &memory, range, 2 * batch.len()).await?;
        if cpu.is_partial || memory.is_partial {
            let message = "a node did not respond, so the peaks of its VMs are unknown";
            return Err(Error::unavailable(message).hint("see `novacron node list`"));
        }

        for vm in batch {
            let enough =
                |samples: Vec<Sample>| if samples.len() < needed { Vec::new() } else { samples };
            let used = [enough(cpu.of_vm(vm)), enough(memory.of_vm(vm))];
            let owned = vm.clone();
            match crate::compute(move || size(&owned, &used, step)).await? {
                Some(item) => list.items.push(item),
                None => list.skipped.push(vm.name().to_owned()),
            }
        }
    }

    for item in &list.items {
        list.saved_cpus += i64::from(item.cpus) - i64::from(item.recommended_cpus);
        list.saved_memory += item.memory.0 as i64 - item.recommended_memory.0 as i64;
    }
    Ok(list)
}

/// Recommends a VM's size from its use of CPU and memory. `None` with too few CPU samples; with too
/// few memory samples, the memory stays as it is.
fn size(vm: &Object<Vm>, [cpu, memory]: &[Vec<Sample>; 2], step: i64) -> Option<Recommendation> {
    let workload = |samples: &[Sample], size: f64| {
        let shares =
            samples.iter().map(|sample| Sample::new(sample.time, (sample.value / size).max(0.0)));
        classify(&shares.collect::<Vec<_>>(), step).ok()
    };

    let spec = &vm.spec;
    let cpu = workload(cpu, f64::from(spec.cpus))?;
    let memory = workload(memory, spec.memory.0 as f64);
    let bytes = memory.map_or(spec.memory, |workload| Bytes(workload.memory(spec.memory.0)));

    Some(Recommendation {
        vm: vm.name().to_owned(),
        revision: vm.meta.revision,
        class: match cpu.class {
            Class::Idle => WorkloadClass::Idle,
            Class::Steady => WorkloadClass::Steady,
            Class::Periodic => WorkloadClass::Periodic,
            Class::Bursty => WorkloadClass::Bursty,
        },
        cpu_high: cpu.high,
        memory_peak: memory.map(|workload| workload.peak),
        cpus: spec.cpus,
        recommended_cpus: cpu.vcpus(spec.cpus).min(spec.max_cpus.unwrap_or(u32::MAX)),
        memory: spec.memory,
        recommended_memory: spec.max_memory.map_or(bytes, |max| bytes.min(max)),
    })
}
