//! VM and node metrics for REST, GraphQL and Prometheus: the gateway's readings plus capacities.

mod remote;

use novacron_model::monitoring::metrics::{
    MetricHistory, MetricSeries, MetricSummary, MetricSummaryList, POINTS, Reading, STEP,
};
use novacron_model::monitoring::query::Projects;
use novacron_model::{Bytes, Error, Name, Node, Object, Seconds, Time, Vm};
use novacron_store::object;

use crate::entropy;
use crate::problem::{ApiError, ApiResult};
use crate::resource::{Target, Typed, scope_uid};
use crate::rest::guests;
use crate::rest::params::bad;
use crate::state::Api;

/// Maximum number of VM names in one request.
pub const NAMES_MAX: usize = 200;

/// A VM's metrics for the last hour, or since `from`.
pub async fn of_vm(api: &Api, target: Target<'_>, from: Option<Time>) -> ApiResult<MetricSeries> {
    let vm = guests::vm(api, target)?;
    let from = from.unwrap_or_else(an_hour_ago);
    let history = if vm.spec.driver.is_remote() {
        let projects = Projects::Only(target.project.map(str::to_owned).into_iter().collect());
        remote::history(api, "vm", vm.name(), projects, from.max(an_hour_ago())).await?
    } else {
        api.gateway.vm_history(&vm, from).await?
    };
    Ok(with_capacity(size_of_vm(&vm), history))
}

/// A node's metrics for the last hour, or since `from`.
pub async fn of_node(api: &Api, name: &str, from: Option<Time>) -> ApiResult<MetricSeries> {
    Typed::<Node>::OPERATIONS.check_name(name)?;
    let node = object::expect::<Node>(&api.store.snapshot(), None, name)?;
    let from = from.unwrap_or_else(an_hour_ago);
    let history = if node.status.remote.is_some() {
        remote::history(api, "node", name, Projects::All, from.max(an_hour_ago())).await?
    } else {
        api.gateway.node_history(&node, from).await?
    };
    Ok(with_capacity(size_of_node(&node), history))
}

/// The latest metrics of the named VMs (skipping unknown names), or of all VMs in the project.
pub async fn of_vms(
    api: &Api,
    project: Option<&str>,
    names: Option<&[String]>,
) -> ApiResult<MetricSummaryList> {
    let state = api.store.snapshot();
    let scope = scope_uid(&state, project)?;
    let vms = match names {
        None => object::list::<Vm>(&state, scope),
        Some(names) if names.len() > NAMES_MAX => {
            return Err(bad("names", &format!("more than {NAMES_MAX}")));
        }
        Some(names) => {
            let check = |name: &String| Typed::<Vm>::OPERATIONS.check_name(name);
            names.iter().try_for_each(check)?;
            // Skip VMs that cannot be read.
            let get = |name: &String| object::get::<Vm>(&state, scope, name).ok().flatten();
            names.iter().filter_map(get).collect()
        }
    };
    let readings = api.gateway.vm_readings(&vms).await;
    let pairs = vms.iter().zip(readings);
    let items = pairs.map(|(vm, reading)| summary(&vm.meta.name, size_of_vm(vm), reading));
    let mut items = items.collect::<ApiResult<Vec<_>>>()?;
    let mut missing = Vec::new();
    for (vm, item) in vms.iter().zip(&mut items) {
        let runs =
            vm.status.runtime.as_ref().is_some_and(novacron_model::compute::vm::Runtime::has_guest);
        let node = vm.status.placement.as_ref().and_then(|placement| placement.node.as_ref());
        if (runs || vm.spec.driver.is_remote())
            && item.now.is_none()
            && node.is_some_and(|it| !api.config.nodes.serves(it.as_str()))
        {
            missing.push(item);
        }
    }
    let projects = Projects::Only(project.map(str::to_owned).into_iter().collect());
    remote::complete(api, "vm", projects, missing).await;
    Ok(MetricSummaryList { step: Seconds(STEP), items })
}

/// The latest metrics of all nodes.
pub async fn of_nodes(api: &Api) -> ApiResult<MetricSummaryList> {
    let nodes = object::list::<Node>(&api.store.snapshot(), None);
    let readings = api.gateway.node_readings(&nodes).await;
    let pairs = nodes.iter().zip(readings);
    let items = pairs.map(|(node, reading)| summary(&node.meta.name, size_of_node(node), reading));
    let mut items = items.collect::<ApiResult<Vec<_>>>()?;
    let mut missing: Vec<&mut MetricSummary> = items.iter_mut().collect();
    missing.retain(|item| item.now.is_none() && !api.config.nodes.serves(item.name.as_str()));
    remote::complete(api, "node", Projects::All, missing).await;
    Ok(MetricSummaryList { step: Seconds(STEP), items })
}

/// Parses the `since` parameter.
pub fn parse_since(text: &str) -> ApiResult<Time> {
    text.parse().map_err(|_| bad("since", "not a time such as 2030-01-31T12:00:00Z"))
}

/// A VM's current CPUs and memory; spec changes may be pending until a restart.
pub fn size_of_vm(vm: &Object<Vm>) -> (u32, Bytes) {
    let running = vm.status.runtime.as_ref().filter(|runtime| runtime.has_guest());
    match running.and_then(|runtime| runtime.hardware.as_ref()) {
        Some(hardware) => (hardware.cpus, hardware.memory),
        None => (vm.spec.cpus, vm.spec.memory),
    }
}

/// A node's reported CPUs and memory.
pub fn size_of_node(node: &Object<Node>) -> (u32, Bytes) {
    let remote = node.status.remote.as_ref().map(|remote| (remote.host.cpus, remote.host.memory));
    node.status
        .report
        .as_ref()
        .map_or(remote.unwrap_or_default(), |report| (report.cpus, report.memory))
}

fn with_capacity((cpus, memory_max): (u32, Bytes), history: MetricHistory) -> MetricSeries {
    let MetricHistory { now, points } = history;
    MetricSeries { step: Seconds(STEP), cpus, memory_max, now, points }
}

fn summary(
    name: &str,
    (cpus, memory_max): (u32, Bytes),
    reading: Reading,
) -> ApiResult<MetricSummary> {
    let name = Name::new(name).map_err(|error: Error| ApiError::from(error))?;
    Ok(MetricSummary { name, cpus, memory_max, now: reading.now, trend: reading.trend })
}

fn an_hour_ago() -> Time {
    let span = i64::try_from(STEP).unwrap_or(0) * i64::try_from(POINTS).unwrap_or(0) * 1000;
    Time(entropy::now().0 - span)
}
