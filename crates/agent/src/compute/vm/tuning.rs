//! Reports which of a guest's tuning options are in effect.

use novacron_model::compute::profile::TuningState;
use novacron_model::compute::vm::{NumaPolicy, Runtime};
use novacron_model::{Object, Vm};

use super::view::Guest;
use crate::node::Node;

const OVERRIDDEN: &str = "the VM has its own value";

/// Records the driver's report and the placement options. Returns `false` if the driver must be
/// asked again later.
pub(super) async fn record(
    node: &Node,
    vm: &Object<Vm>,
    guest: &Guest,
    runtime: &mut Runtime,
) -> bool {
    let Some(tuning) = runtime.hardware.as_ref().and_then(|it| it.tuning) else { return true };
    let Ok(mut states) = node.driver(vm).tuning(&guest.handle).await else { return false };
    if tuning.pinned || vm.spec.pinned {
        let reason = (!vm.spec.pinned).then_some(OVERRIDDEN);
        states.push(TuningState::new("pinned", "pinned CPUs", reason));
    }
    let policy = match tuning.numa {
        NumaPolicy::Preferred => None,
        NumaPolicy::Strict => Some("strict NUMA placement"),
        NumaPolicy::Interleave => Some("interleaved NUMA placement"),
    };
    let reason = if vm.spec.numa == tuning.numa {
        (node.config.host.cells.len() < 2).then_some("the node has one NUMA cell")
    } else {
        Some(OVERRIDDEN)
    };
    states.extend(policy.map(|text| TuningState::new("numa", text, reason)));
    runtime.tuning = states;
    true
}
