//! The built-in alert rules. The leader stores each as a rule in the default project, where
//! operators can change its severity and duration or disable it.

use std::collections::BTreeMap;

use novacron_model::monitoring::alert::{AlertScope, Severity};
use novacron_model::monitoring::alert_rule::{AlertRuleSpec, AlertRuleStatus};
use novacron_model::tenancy::project;
use novacron_model::{
    AlertRule, Meta, Object, Project, ProjectName, Result, Seconds, Time, Vm, key,
};
use novacron_store::{Snapshot, Txn, object, version};
use uuid::Uuid;

use super::{Finding, checks, guests, host_health, impairments, interruptions, predictions};
use crate::backup;
use crate::cluster::bmc;
use crate::cluster::member::version::require;
use crate::compute::vm::observed;
use crate::recovery::risks;
use crate::site;
use crate::storage::replication::monitoring as replication;
use crate::storage::san;

/// The owner of built-in rules and of alerts, and the actor of their events.
pub const OWNER: &str = "alerting";

#[derive(Debug, Clone, Copy)]
pub struct BuiltIn {
    pub name: &'static str,
    pub description: &'static str,
    pub severity: Severity,
    /// How long the condition must hold before the alert fires.
    pub pending: Seconds,
    pub check: Check,
}

/// How a built-in rule is evaluated.
#[derive(Debug, Clone, Copy)]
pub enum Check {
    /// From the cluster state alone, so that it works without metrics.
    State(fn(&Snapshot, Time) -> Vec<Finding>),
    /// From each VM as it is observed. [`check_vms`] evaluates all such rules.
    Vm(fn(&Object<Vm>) -> Option<Finding>),
    /// As a user's rule. A series with a `project` label also raises an alert in that project.
    Query { expr: &'static str, summary: &'static str },
    /// By the `AlertSource` that the daemon registers under the rule's name.
    Source,
}

pub const ALL: &[BuiltIn] = &[
    checks::NODE_DOWN,
    impairments::NODE_IMPAIRED,
    interruptions::RULE,
    guests::VM_FAILED,
    guests::VM_DOWN,
    guests::FILESYSTEM_FILLING,
    checks::QUORUM_AT_RISK,
    bmc::checks::UNREACHABLE,
    super::quorum_loss::RULE,
    host_health::DISK_FAILING,
    host_health::RAID_DEGRADED,
    host_health::DISK_UNAVAILABLE,
    host_health::NIC_DOWN,
    host_health::CLOCK_SKEW,
    host_health::NETWORK_DOWN,
    host_health::MEMORY_PRESSURE,
    checks::POOL_FILLING,
    replication::DEGRADED,
    san::DEGRADED,
    predictions::CAPACITY_RUNNING_OUT,
    checks::CERTIFICATE_EXPIRY,
    backup::alerts::FAILED,
    backup::alerts::OVERDUE,
    backup::alerts::DAMAGED,
    backup::alerts::PLAN_AT_RISK,
    backup::alerts::REPOSITORY_FILLING,
    risks::RULE,
    site::alerts::RPO_MISSED,
    site::alerts::FAILED,
    crate::network::balancer::alerts::UNAVAILABLE,
    crate::network::balancer::alerts::DEGRADED,
    crate::network::balancer::alerts::CERTIFICATE_EXPIRY,
    crate::network::balancer::alerts::ERROR_RATE,
    crate::network::balancer::alerts::FLOOD,
    crate::autoscaling::alerts::STUCK,
    crate::compute::hypervisor::alerts::UNREACHABLE,
    BuiltIn {
        name: "anomaly",
        description: "A metric is outside its expected range.",
        severity: Severity::Warning,
        pending: Seconds(0),
        check: Check::State(predictions::anomalies),
    },
];

type FeatureTest = fn(&Snapshot) -> bool;

/// The rules that are stored only once their feature is in use. Users may take their names, as
/// earlier releases have allowed.
const OPTIONAL: &[(&str, FeatureTest)] = &[
    (replication::DEGRADED.name, replication::has_pool),
    (san::DEGRADED.name, san::has_pool),
    (site::alerts::RPO_MISSED.name, site::alerts::has_replication),
    (site::alerts::FAILED.name, site::alerts::has_replication),
    (bmc::checks::UNREACHABLE.name, bmc::checks::has_bmc),
    (host_health::DISK_FAILING.name, host_health::is_supported),
    (host_health::RAID_DEGRADED.name, host_health::supports_disk_alerts),
    (host_health::DISK_UNAVAILABLE.name, host_health::supports_disk_alerts),
    (host_health::NIC_DOWN.name, host_health::is_supported),
    (host_health::CLOCK_SKEW.name, host_health::is_supported),
    (host_health::MEMORY_PRESSURE.name, host_health::supports_memory_pressure),
    (guests::VM_FAILED.name, guests::is_supported),
    (guests::FILESYSTEM_FILLING.name, guests::is_supported),
    (impairments::NODE_IMPAIRED.name, impairments::is_supported),
    (guests::VM_DOWN.name, impairments::is_supported),
    (interruptions::RULE.name, interruptions::is_supported),
    (host_health::NETWORK_DOWN.name, interruptions::is_supported),
    (risks::RULE.name, risks::is_supported),
    (backup::alerts::REPOSITORY_FILLING.name, backup::alerts::has_measured_repository),
];

/// Whether every cluster has a built-in rule of this name.
pub(super) fn is_reserved(name: &str) -> bool {
    OPTIONAL.iter().all(|(optional, _)| *optional != name)
        && ALL.iter().any(|rule| rule.name == name)
}

/// The findings of the rules that check VMs, by the rule's name. They share one pass, because decoding
/// the VMs of a large cluster costs more than all other rules together.
pub fn check_vms(state: &Snapshot) -> BTreeMap<&'static str, Vec<Finding>> {
    let mut findings = BTreeMap::<_, Vec<_>>::new();
    for mut vm in object::iter::<Vm>(state, None) {
        observed::observe(state, &mut vm);

        for rule in ALL {
            if let Check::Vm(check) = rule.check
                && let Some(finding) = check(&vm)
            {
                findings.entry(rule.name).or_default().push(finding);
            }
        }
    }
    findings
}

/// The definition of a stored rule, if it is built in.
pub fn find(rule: &Object<AlertRule>) -> Option<&'static BuiltIn> {
    if rule.spec.scope != AlertScope::Cluster {
        return None;
    }

    // A user's rule always has a query and another owner.
    let is_installed = rule.spec.expr.is_empty() || rule.meta.owner == OWNER;
    ALL.iter().find(|known| {
        if is_reserved(known.name) {
            known.name == rule.name()
        } else {
            // A user's rule may have this name, and the built-in one then has a number after it.
            is_installed && rule.name().starts_with(known.name)
        }
    })
}

/// The name under which a rule is still to be stored. If a user's rule has it, a number is added.
fn missing_name(state: &Snapshot, scope: Option<Uuid>, rule: &BuiltIn) -> Option<String> {
    let is_free = |name: &String| state.get(&key::object::<AlertRule>(scope, name)).is_none();
    if is_reserved(rule.name) {
        return Some(rule.name.to_owned()).filter(is_free);
    }

    let is_needed = OPTIONAL.iter().any(|(name, is_in_use)| *name == rule.name && is_in_use(state));
    if !is_needed {
        return None;
    }

    let stored = object::list::<AlertRule>(state, scope);
    if stored.iter().filter_map(find).any(|known| known.name == rule.name) {
        return None;
    }

    // There is one more candidate than there are rules, so one is free.
    let numbered = (2..=stored.len() + 1).map(|number| format!("{}-{number}", rule.name));
    std::iter::once(rule.name.to_owned()).chain(numbered).find(is_free)
}

/// Creates the built-in rules that are not stored yet. Stored rules are left alone, because
/// operators may have changed them.
pub fn install(state: &Snapshot, now: Time, fresh_uid: &mut dyn FnMut() -> Uuid) -> Result<Txn> {
    let mut txn = Txn::new();
    // This runs periodically, so a cluster whose version is too old for alert rules gets them after
    // its upgrade.
    if require(state, version::ALERTS, "an alert rule").is_err() {
        return Ok(txn);
    }

    let scope = Some(object::expect::<Project>(state, None, project::DEFAULT)?.meta.uid);
    for rule in ALL {
        // A rule is skipped if it is stored already, or if its feature is not in use.
        let Some(name) = missing_name(state, scope, rule) else { continue };

        let (expr, summary) = match rule.check {
            Check::Query { expr, summary } => (expr, summary),
            // These rules are evaluated by code, and have no query.
            Check::State(_) | Check::Vm(_) | Check::Source => ("", rule.description),
        };
        let spec = AlertRuleSpec {
            scope: AlertScope::Cluster,
            expr: expr.to_owned(),
            pending: rule.pending,
            severity: rule.severity,
            summary: summary.to_owned(),
            ..AlertRuleSpec::default()
        };

        let project = ProjectName::new(project::DEFAULT)?;
        let meta = new_meta(name, project, fresh_uid(), now);
        let rule = Object::<AlertRule> { meta, spec, status: AlertRuleStatus::default() };
        object::create(&mut txn, scope, &rule, Vec::new())?;
    }

    Ok(txn)
}

/// The metadata of an object that the alerting service creates.
pub(super) fn new_meta(name: String, project: ProjectName, uid: Uuid, now: Time) -> Meta {
    Meta {
        name,
        project: Some(project),
        uid,
        owner: OWNER.to_owned(),
        revision: 0,
        generation: 1,
        created: now,
        deleting: None,
        labels: BTreeMap::new(),
        annotations: BTreeMap::new(),
    }
}
