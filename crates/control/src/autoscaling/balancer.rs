//! A scaling group's view of its load balancer.

use std::collections::BTreeMap;

use novacron_model::autoscaling::group::ScalingGroupSpec;
use novacron_model::network::balancer::{LoadBalancer, LoadBalancerStatus, TargetState};
use novacron_model::{Error, Result, key, missing_object};
use novacron_store::{Snapshot, object};
use uuid::Uuid;

pub(super) struct Balancer {
    pub key: String,
    /// The labels that make a VM a target of the group's backend.
    pub selector: BTreeMap<String, String>,
    status: LoadBalancerStatus,
}

pub(super) enum TargetHealth {
    Healthy,
    Unhealthy,
    /// Not checked yet, or being migrated.
    Unknown,
}

/// The group's load balancer, if it names one.
pub(super) fn find(
    state: &Snapshot,
    project: Uuid,
    spec: &ScalingGroupSpec,
) -> Result<Option<Balancer>> {
    let Some(name) = &spec.load_balancer else { return Ok(None) };
    let found = object::get::<LoadBalancer>(state, Some(project), name.as_str())?;
    let found = found.filter(|found| found.meta.deleting.is_none()).ok_or_else(|| {
        Error::invalid("spec.load_balancer", missing_object::message("load balancer", name))
            .hint("see `novacron lb list`")
    })?;

    // A group that names no backend uses the first one.
    let mut backends = found.spec.backends.into_iter();
    let backend =
        backends.find(|backend| spec.backend.as_ref().is_none_or(|name| *name == backend.name));
    let backend = backend.ok_or_else(|| {
        Error::invalid("spec.backend", format!("load balancer \"{name}\" has no such backend"))
            .hint(format!("`novacron lb show {name}` lists its backends"))
    })?;

    let key = key::object::<LoadBalancer>(Some(project), name.as_str());
    Ok(Some(Balancer { key, selector: backend.labels, status: found.status }))
}

impl Balancer {
    pub fn health(&self, vm: &str) -> TargetHealth {
        match self.status.target_state(vm) {
            Some(TargetState::Healthy) => TargetHealth::Healthy,
            Some(TargetState::Unhealthy) => TargetHealth::Unhealthy,
            _ => TargetHealth::Unknown,
        }
    }
}
