//! Hooks of templates and scaling groups.

use novacron_model::{ScalingGroup, Template};
use novacron_store::object;

use super::{Controlled, Hooks, QuotaUsage, Since, TaskHooks};
use crate::autoscaling;
use crate::task::Verdict;

const VERSION: u32 = novacron_store::version::SCALING_GROUPS;

impl Controlled for Template {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(VERSION, "a template"),
        planner: None,
        related: None,
        quota: QuotaUsage::None,
        tasks: None,
        worker: None,
    };
}

impl Controlled for ScalingGroup {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(VERSION, "a scaling group"),
        planner: Some(|state, key, now, _| autoscaling::plan(state, key, now)),
        related: None,
        quota: QuotaUsage::None,
        // The only task is the deletion.
        tasks: Some(TaskHooks {
            goal: |state, project, task, _| {
                let target = &task.spec.target;
                let group = object::get::<Self>(state, Some(project.uid), &target.name)?;
                let exists = group.is_some_and(|group| group.meta.uid == target.uid);
                Ok(if exists { Verdict::Wait } else { Verdict::Done })
            },
            progress_node: |_, _| None,
        }),
        worker: None,
    };
}
