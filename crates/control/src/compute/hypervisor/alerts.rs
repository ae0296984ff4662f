//! The built-in alert rule for remote hypervisors.

use novacron_model::compute::hypervisor::HypervisorState;
use novacron_model::monitoring::alert::Severity;
use novacron_model::{Hypervisor, Object, Seconds, Time};
use novacron_store::{Snapshot, object};

use crate::monitoring::Finding;
use crate::monitoring::built_in::{BuiltIn, Check};

pub(crate) const UNREACHABLE: BuiltIn = BuiltIn {
    name: "hypervisor-unreachable",
    description: "The gateway node cannot connect or log in to a remote hypervisor.",
    severity: Severity::Critical,
    pending: Seconds(60),
    check: Check::State(unreachable),
};

fn unreachable(state: &Snapshot, _: Time) -> Vec<Finding> {
    let finding = |hypervisor: &Object<Hypervisor>| {
        let (name, reason) = (hypervisor.name(), hypervisor.status.reason.as_deref());
        let reason = reason.unwrap_or_default();
        Finding::new(format!("hypervisor \"{name}\" is unreachable: {reason}"))
            .label("hypervisor", name)
    };
    let all = object::list::<Hypervisor>(state, None);
    all.iter().filter(|it| it.status.state == HypervisorState::Unreachable).map(finding).collect()
}
