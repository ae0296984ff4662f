//! Reports which of a guest's tuning options are in effect.

use novacron_model::compute::profile::TuningState;
use novacron_model::compute::vm::{NumaPolicy, Runtime};
use novacron_model::{Object, Vm};

use super::view::Guest;
use crate::node::Node;

const OVERRIDDEN: &str = "the VM has its own value";

/// Records in `runtime.tuning` which options of the guest's performance profile are in effect:
/// those that the driver reports, then CPU pinning and NUMA placement. Returns `false`, and changes
/// nothing, if the driver's query fails; the caller then tries again later.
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

    // `reason` says why an option is not in effect. For pinning and NUMA placement, the VM's spec
    // overrides the profile.
    if tuning.pinned || vm.spec.pinned {
        let reason = if vm.spec.pinned { None } else { Some(OVERRIDDEN) };
        states.push(TuningState::new("pinned", "pinned CPUs", reason));
    }

    let policy = match tuning.numa {
        // This is the default, so it is not listed as an option.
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
