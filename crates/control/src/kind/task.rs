//! Hooks of tasks.

use novacron_model::Task;

use super::{Controlled, Hooks, QuotaUsage, Since};
use crate::cluster::worker::{Sections, WorkerRules, Write};
use crate::task;

impl Controlled for Task {
    const HOOKS: Hooks = Hooks {
        since: Since::FirstVersion,
        planner: Some(|state, key, now, _| task::plan(state, key, now)),
        related: Some(|state, key| task::oldest(state, key).into_iter().collect()),
        quota: QuotaUsage::None,
        tasks: None,
        worker: Some(WorkerRules {
            global: None,
            sections: Sections::All,
            references: None,
            follow_from_index: false,
            assignment: None,
            writes: &[("log", Write::TaskTargetAssigned)],
        }),
    };
}
