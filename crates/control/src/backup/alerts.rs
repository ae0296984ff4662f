//! The built-in alert rules of backups and DR plans.

use std::collections::BTreeSet;

use novacron_model::backup::BackupState;
use novacron_model::backup::boot_test::BootTestState;
use novacron_model::backup::dr_plan::DrPlanState;
use novacron_model::monitoring::alert::Severity;
use novacron_model::{Backup, BackupPolicy, DrPlan, Seconds, Time, Volume};
use novacron_store::{Snapshot, object};

use super::series::project;
use crate::monitoring::Finding;
use crate::monitoring::built_in::{BuiltIn, Check};

pub const FAILED: BuiltIn = BuiltIn {
    name: "backup-failed",
    description: "A backup, or another step of a backup policy's last run, failed.",
    severity: Severity::Warning,
    pending: Seconds(0),
    check: Check::State(failed),
};

pub const OVERDUE: BuiltIn = BuiltIn {
    name: "backup-overdue",
    description: "A VM lacks the backup that its policy had due.",
    severity: Severity::Warning,
    pending: Seconds(0),
    check: Check::State(overdue),
};

pub const DAMAGED: BuiltIn = BuiltIn {
    name: "backup-damaged",
    description: "A backup or archive is damaged or missing, or a VM's latest boot test failed.",
    severity: Severity::Critical,
    pending: Seconds(0),
    check: Check::State(damaged),
};

pub const PLAN_AT_RISK: BuiltIn = BuiltIn {
    name: "dr-plan-at-risk",
    description: "A DR plan misses its RPO target or lacks a backup, or its last run failed.",
    severity: Severity::Warning,
    pending: Seconds(0),
    check: Check::State(plan_at_risk),
};

fn failed(state: &Snapshot, _now: Time) -> Vec<Finding> {
    let policies = object::list::<BackupPolicy>(state, None);
    let findings = policies.iter().filter(|policy| !policy.spec.paused).filter_map(|policy| {
        let error = policy.status.last_run.as_ref()?.errors.first()?;
        let finding = Finding::new(format!("backup policy \"{}\": {error}", policy.name()));
        Some(finding.label("policy", policy.name()).in_project(project(&policy.meta)))
    });
    findings.collect()
}

fn overdue(state: &Snapshot, _now: Time) -> Vec<Finding> {
    let mut findings = Vec::new();
    for policy in object::list::<BackupPolicy>(state, None) {
        for vm in policy.status.vms().iter().filter(|vm| vm.overdue) {
            let (name, policy_name) = (&vm.name, policy.name());
            let summary = format!("VM \"{name}\" is overdue for policy \"{policy_name}\"");
            let finding = Finding::new(summary).label("vm", name).label("policy", policy_name);
            findings.push(finding.in_project(project(&policy.meta)));
        }
    }
    findings
}

/// One finding for each VM and repository, about its newest backup with a problem, and one for each
/// damaged archive.
fn damaged(state: &Snapshot, _now: Time) -> Vec<Finding> {
    let mut backups = object::list::<Backup>(state, None);
    backups.sort_by_key(|backup| std::cmp::Reverse(backup.meta.created));
    let (mut reported, mut tested) = (BTreeSet::new(), BTreeSet::new());
    let mut findings = Vec::new();
    for backup in &backups {
        let (owner, spec) = (project(&backup.meta), &backup.spec);
        let subject = (owner, &spec.vm, &spec.repository);
        let latest_test = backup.status.boot_test.as_ref().filter(|_| tested.insert(subject));
        let problem = match latest_test {
            _ if backup.status.state == BackupState::Damaged => "is damaged",
            _ if backup.status.state == BackupState::Missing => "is missing",
            Some(test) if test.state == BootTestState::Failed => "failed its boot test",
            _ => continue,
        };
        if reported.insert(subject) {
            let summary = format!("backup \"{}\" of VM \"{}\" {problem}", backup.name(), spec.vm);
            let finding = Finding::new(summary).label("vm", &spec.vm);
            findings.push(finding.label("repository", &spec.repository).in_project(owner));
        }
    }
    for volume in object::iter::<Volume>(state, None) {
        let status = &volume.status;
        if let Some(archive) = status.archive.as_ref().filter(|_| status.has_damaged_archive()) {
            let name = volume.name();
            let finding = Finding::new(format!("the archive of volume \"{name}\" is damaged"));
            let finding = finding.label("volume", name).label("repository", &archive.repository);
            findings.push(finding.in_project(project(&volume.meta)));
        }
    }
    findings
}

fn plan_at_risk(state: &Snapshot, _now: Time) -> Vec<Finding> {
    let mut plans = object::list::<DrPlan>(state, None);
    plans.retain(|plan| matches!(plan.status.state, DrPlanState::AtRisk | DrPlanState::Failed));
    let findings = plans.iter().filter_map(|plan| {
        let summary = format!("DR plan \"{}\": {}", plan.name(), plan.status.reason.as_ref()?);
        Some(Finding::new(summary).label("plan", plan.name()).in_project(project(&plan.meta)))
    });
    findings.collect()
}
