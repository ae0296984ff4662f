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
    let Some(tuning) = runtime.hardware.as_ref().and_then(|hardware| hardware.tuning) else {
        return true;
    };
    let Ok(mut states) = node.driver(vm).tuning(&guest.handle).await else { return false };

    // An option has a reason only if it is not in effect.
    if tuning.pinned || vm.spec.pinned {
        let reason = if vm.spec.pinned { None } else { Some(OVERRIDDEN) };
        states.push(TuningState::new("pinned", "pinned CPUs", reason));
    }

    let policy = match tuning.numa {
        NumaPolicy::Preferred => None,
        NumaPolicy::Strict => Some("strict NUMA placement"),
        NumaPolicy::Interleave => Some("interleaved NUMA placement"),
    };
    if let Some(text) = policy {
        let reason = if vm.spec.numa != tuning.numa {
            Some(OVERRIDDEN)
        } else if node.config.host.cells.len() < 2 {
            Some("the node has one NUMA cell")
        } else {
            None
        };
        states.push(TuningState::new("numa", text, reason));
    }

    runtime.tuning = states;
    true
}
