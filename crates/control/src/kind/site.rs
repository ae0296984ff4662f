//! Hooks of sites and replications.

use novacron_model::site::ADMITTED;
use novacron_model::{Replication, Site, key};
use novacron_store::version::SITES;

use super::{Controlled, Hooks, QuotaUsage, Since, TaskHooks};
use crate::cluster::worker::{Sections, WorkerRules};
use crate::site::{self, replication};
use crate::task::{Verdict, goal};

impl Controlled for Site {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(SITES, "a site"),
        planner: Some(|state, key, now, _| site::plan(state, key, now)),
        related: Some(replication::in_project_of),
        quota: QuotaUsage::None,
        tasks: None,
        // A worker is no gateway, and never gets the site's key.
        worker: Some(WorkerRules {
            sections: Sections::PerNode {
                list: novacron_model::site::GATEWAYS,
                shared: Some(|state, view, site_key| {
                    view.add_record(state, &key::section(site_key, ADMITTED));
                }),
            },
            ..WorkerRules::REFERENCED
        }),
    };
}

impl Controlled for Replication {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(SITES, "a replication"),
        planner: Some(|state, key, now, _| replication::plan(state, key, now)),
        related: Some(replication::in_project_of),
        quota: QuotaUsage::None,
        // Its only task is its deletion.
        tasks: Some(TaskHooks {
            goal: |state, project, task, _| {
                goal::evaluate_target::<Self>(state, project, task, |_, _| Verdict::Wait)
            },
            progress_node: |_, _| None,
        }),
        worker: None,
    };
}
