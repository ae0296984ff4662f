//! The built-in alert rule for scaling groups.

use novacron_model::autoscaling::group::ScalingGroupState;
use novacron_model::monitoring::alert::Severity;
use novacron_model::{Object, ScalingGroup, Seconds, Time};
use novacron_store::{Snapshot, object};

use crate::monitoring::Finding;
use crate::monitoring::built_in::{BuiltIn, Check};

pub(crate) const STUCK: BuiltIn = BuiltIn {
    name: "scaling-group-stuck",
    description: "A scaling group cannot add a member or read its metric, or its rollout has halted.",
    severity: Severity::Warning,
    pending: Seconds(300),
    check: Check::State(stuck_groups),
};

fn stuck_groups(state: &Snapshot, _: Time) -> Vec<Finding> {
    object::list::<ScalingGroup>(state, None).iter().filter_map(finding).collect()
}

fn finding(group: &Object<ScalingGroup>) -> Option<Finding> {
    let warning = group.status.autoscaler.as_ref().and_then(|status| status.warning.as_deref());
    let condition = match group.status.state {
        ScalingGroupState::Blocked => "is blocked",
        ScalingGroupState::Halted => "has halted",
        ScalingGroupState::Deleting => return None,
        _ if warning.is_some() => "cannot follow its load",
        _ => return None,
    };

    let name = group.name();
    let reason = group.status.reason.as_deref().unwrap_or_default();
    let finding = Finding::new(format!("scaling group \"{name}\" {condition}: {reason}"));
    Some(finding.label("scaling_group", name).in_project(group.meta.project.as_ref()?.as_str()))
}
