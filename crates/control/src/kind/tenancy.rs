//! Hooks of organizations, projects and quotas.

use novacron_model::tenancy::quota::QuotaResource;
use novacron_model::{Organization, Project, Quota};

use super::{Controlled, Hooks, QuotaUsage, Since};
use crate::cluster::worker::WorkerRules;

impl Controlled for Organization {
    const HOOKS: Hooks = Hooks {
        since: Since::FirstVersion,
        planner: None,
        related: None,
        quota: QuotaUsage::None,
        tasks: None,
        worker: None,
    };
}

impl Controlled for Project {
    const HOOKS: Hooks = Hooks {
        since: Since::FirstVersion,
        planner: None,
        related: None,
        quota: QuotaUsage::One(QuotaResource::Projects),
        tasks: None,
        worker: Some(WorkerRules::REFERENCED),
    };
}

impl Controlled for Quota {
    const HOOKS: Hooks = Hooks {
        since: Since::FirstVersion,
        planner: None,
        related: None,
        quota: QuotaUsage::None,
        tasks: None,
        worker: None,
    };
}
