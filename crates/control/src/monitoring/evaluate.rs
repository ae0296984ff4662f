//! Turns the findings of a rule into alerts, and keeps stored alerts up to date.
//!
//! ```text
//!  pending ─┬─ holds for the rule's `for` ─▶ firing ─▶ resolved ─▶ deleted after `RETENTION`
//!           └─ ends earlier ─▶ deleted
//! ```

use std::collections::{BTreeMap, BTreeSet};

use novacron_model::monitoring::alert::{
    AlertEvaluation, AlertScope, AlertSpec, AlertState, AlertStatus, NAME_LABEL, SEVERITY_LABEL,
    Severity,
};
use novacron_model::request::Draft;
use novacron_model::tenancy::project;
use novacron_model::{
    Alert, AlertRule, Error, Level, Object, ObjectRef, Project, ProjectName, Result, Seconds,
    Silence, Time, key,
};
use novacron_store::{Snapshot, Txn, object};
use sha2::{Digest, Sha256};
use uuid::Uuid;

use super::built_in::{OWNER, new_meta};
use super::{Finding, silence, template, validate};
use crate::admission::{
    Admitted, ProjectRef, Request, Resource, require_unchanged, require_unchanged_record,
};
use crate::events::{self, EventDraft};
use crate::index::row;

/// The index of a rule's alerts, by the rule's uid.
const RULE_INDEX: &str = "alert-rule";
const SECTION: &str = "evaluation";
/// Unresolved alerts per rule and scope. As many resolved ones are kept.
pub const ALERTS_MAX: usize = 100;
/// Unresolved and resolved alerts per project, not counting those of cluster rules.
const PROJECT_ALERTS_MAX: usize = 1000;
const LABELS_MAX: usize = 24;
/// How long a resolved alert is kept. It exceeds the longest group wait and interval of a route.
const RETENTION: Seconds = Seconds(3600);
/// The minimum time between changes of a summary, which often contains a changing value.
const SUMMARY_INTERVAL: Seconds = Seconds(300);

impl Resource for Alert {
    fn create(_request: &mut Request<'_>, _draft: Draft<Self>) -> Result<Admitted> {
        Err(Error::conflict("alerts are raised by alert rules and cannot be created"))
    }
}

/// The result of evaluating a rule once.
#[derive(Debug, Clone, Default)]
pub struct RuleOutcome {
    pub findings: Vec<Finding>,
    /// Findings may be missing, so no alert ends.
    pub partial: bool,
    /// The problem to show in the rule's status.
    pub error: Option<String>,
}

/// An alert that should exist.
struct WantedAlert {
    project: String,
    spec: AlertSpec,
    summary: String,
}

/// What identifies an alert of a rule from one evaluation to the next.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Identity {
    project: String,
    has_cluster_scope: bool,
    fingerprint: String,
}

fn identity(project: &str, spec: &AlertSpec) -> Identity {
    Identity {
        project: project.to_owned(),
        has_cluster_scope: spec.scope == AlertScope::Cluster,
        fingerprint: spec.fingerprint.clone(),
    }
}

/// The number of a rule's unresolved alerts in each scope.
#[derive(Default)]
struct UnresolvedCounts {
    project: usize,
    cluster: usize,
}

impl UnresolvedCounts {
    fn in_scope(&mut self, scope: AlertScope) -> &mut usize {
        match scope {
            AlertScope::Project => &mut self.project,
            AlertScope::Cluster => &mut self.cluster,
        }
    }
}

/// Applies the outcome of an evaluation: refreshes or ends the rule's unresolved alerts, raises new
/// ones, and stores the rule's error. The transaction is empty if nothing has changed.
///
/// An alert's scope is either the cluster, for operators, or a project, for its tenants. A rule may
/// have `ALERTS_MAX` unresolved alerts in each scope.
pub fn apply(
    state: &Snapshot,
    rule: &Object<AlertRule>,
    outcome: &RuleOutcome,
    now: Time,
    fresh_uid: &mut dyn FnMut() -> Uuid,
) -> Result<Txn> {
    let mut txn = Txn::new();

    // `wanted` has the alerts whose condition holds now. If several series of the query map to the
    // same alert, that is reported as the rule's error.
    let mut wanted = wanted_alerts(rule, &outcome.findings);
    let mut error = outcome.error.clone().or_else(|| merged_series_error(rule, outcome, &wanted));

    // Stored alerts come first, so that new ones cannot displace them at the limits.
    let stored = object::indexed::<Alert>(state, RULE_INDEX, &rule.meta.uid.to_string());
    let mut counts = UnresolvedCounts::default();
    for alert in stored.iter().filter(|alert| alert.status.state != AlertState::Resolved) {
        let project = alert.meta.project.as_ref().map_or("", ProjectName::as_str);
        match wanted.remove(&identity(project, &alert.spec)) {
            Some(current) => refresh_alert(&mut txn, state, rule, alert, current.summary, now)?,
            // An incomplete result does not show that the condition has ended.
            None if outcome.partial => {}
            // The condition has ended, but the alert fires on for the rule's `keep_firing_for`.
            // `cleared` records when that period began.
            None if keeps_firing(rule, alert, now) => {
                let old = &alert.status.evaluation;
                if old.cleared.is_none() {
                    let evaluation = AlertEvaluation { cleared: Some(now), ..old.clone() };
                    write_evaluation(&mut txn, state, alert, &evaluation, now)?;
                }
            }
            None => {
                // An alert that ends no longer counts against the rule's limit.
                end_alert(&mut txn, state, alert, now)?;
                continue;
            }
        }
        *counts.in_scope(alert.spec.scope) += 1;
    }

    // What is left in `wanted` has no alert yet. For a rule of project scope, new alerts also count
    // against the limit of the whole project, of which `project_slots` are left.
    let project_uid = Some(ProjectRef::of(state, rule)?.uid);
    let mut project_slots = free_project_slots(state, rule, project_uid);
    let silences = if wanted.is_empty() { Vec::new() } else { object::list(state, None) };
    for alert in wanted.into_values() {
        let count = counts.in_scope(alert.spec.scope);
        // The loop goes on, because a later alert may be in the other scope, which has its own
        // limit. The status holds one error, so this one replaces that of the evaluation.
        if *count >= ALERTS_MAX || project_slots == 0 {
            error = Some(format!(
                "some alerts were dropped: the limits are {ALERTS_MAX} per rule and \
                 {PROJECT_ALERTS_MAX} per project; aggregate the query"
            ));
            continue;
        }

        *count += 1;
        project_slots -= 1;
        raise_alert(&mut txn, state, rule, alert, &silences, fresh_uid(), now)?;
    }

    let rule_key = key::object::<AlertRule>(project_uid, rule.name());
    let stored_error = object::section::<Option<String>>(state, &rule_key, "error")?.flatten();
    if stored_error != error {
        object::put_section(&mut txn, state, &rule_key, "error", &error, Vec::new())?;
    }

    if !txn.is_empty() {
        require_unchanged(&mut txn, project_uid, rule);
        // Two evaluations of the same snapshot conflict on this record, so only one commits. A
        // deposed leader therefore cannot raise an alert that its successor has raised already.
        require_unchanged_record(&mut txn, state, &key::section(&rule_key, "changed"));
        object::put_section(&mut txn, state, &rule_key, "changed", &now, Vec::new())?;
    }
    Ok(txn)
}

/// The rule's error if several series of its query have become one alert.
fn merged_series_error(
    rule: &Object<AlertRule>,
    outcome: &RuleOutcome,
    wanted: &BTreeMap<Identity, WantedAlert>,
) -> Option<String> {
    let alerts = wanted.values().filter(|alert| alert.spec.scope == rule.spec.scope).count();
    if rule.spec.expr.is_empty() || alerts >= outcome.findings.len() {
        return None;
    }

    let message = "several series share one alert, because they differ only in their metric name \
                   or in a label that the rule sets; select one metric, or aggregate the query";
    Some(message.to_owned())
}

/// Whether a firing alert whose condition has ended is within the rule's `keep_firing_for`.
fn keeps_firing(rule: &Object<AlertRule>, alert: &Object<Alert>, now: Time) -> bool {
    let cleared = alert.status.evaluation.cleared.unwrap_or(now);
    alert.status.state == AlertState::Firing
        && (cleared..cleared.plus(rule.spec.keep_firing_for)).contains(&now)
}

/// How many more alerts the rule's project may have.
fn free_project_slots(state: &Snapshot, rule: &Object<AlertRule>, project: Option<Uuid>) -> usize {
    if rule.spec.scope == AlertScope::Cluster {
        return usize::MAX;
    }

    let prefix = key::prefix::<Alert>(project);
    let specs = state.scan(&prefix, &prefix).filter(|record| record.key.section().is_none());
    PROJECT_ALERTS_MAX.saturating_sub(specs.count())
}

/// Returns the alerts that should exist for `findings`, the conditions that a rule's evaluation has
/// found to hold. Of findings with equal labels, the first one counts.
fn wanted_alerts(
    rule: &Object<AlertRule>,
    findings: &[Finding],
) -> BTreeMap<Identity, WantedAlert> {
    let rule_project = rule.meta.project.as_ref().map_or(project::DEFAULT, ProjectName::as_str);
    let mut wanted = BTreeMap::new();
    for finding in findings {
        let spec = spec_of(rule, finding);
        let mut add = |project: &str, scope, summary: &str| {
            let spec = AlertSpec { scope, ..spec.clone() };
            let project = project.to_owned();
            let summary = truncate_line(summary, validate::TEXT_BYTES_MAX);
            wanted.entry(identity(&project, &spec)).or_insert(WantedAlert {
                project,
                spec,
                summary,
            });
        };

        add(rule_project, rule.spec.scope, &finding.summary);

        // A finding that concerns a project also gets an alert there. It is a separate one, so that
        // a tenant who silences it hides nothing from the operators.
        if let Some(project) = &finding.project {
            let summary = finding.tenant_summary.as_ref().unwrap_or(&finding.summary);
            add(project, AlertScope::Project, summary);
        }
    }
    wanted
}

/// The spec of the alert for a finding. The rule's labels override those of the finding, which are
/// dropped if their names are invalid or they exceed `LABELS_MAX`.
pub(super) fn spec_of(rule: &Object<AlertRule>, finding: &Finding) -> AlertSpec {
    let mut labels = BTreeMap::new();
    let valid = finding.labels.iter().filter(|(name, _)| validate::is_label_name(name));
    for (name, value) in valid.take(LABELS_MAX) {
        labels.insert(name.clone(), truncate_line(value, validate::LABEL_BYTES_MAX));
    }
    for (name, value) in &rule.spec.labels {
        let rendered = template::render_label(value, &finding.labels);
        labels.insert(name.clone(), truncate_line(&rendered, validate::LABEL_BYTES_MAX));
    }

    // As in Prometheus, an empty label is no label.
    labels.retain(|_, value| !value.is_empty());

    // These come last, so that a query cannot forge them.
    labels.insert(NAME_LABEL.to_owned(), rule.name().to_owned());
    labels.insert(SEVERITY_LABEL.to_owned(), rule.spec.severity.as_str().to_owned());
    if rule.spec.scope == AlertScope::Project
        && let Some(project) = &rule.meta.project
    {
        labels.insert("project".to_owned(), project.to_string());
    }

    AlertSpec {
        scope: rule.spec.scope,
        rule: rule.name().to_owned(),
        rule_uid: rule.meta.uid,
        severity: rule.spec.severity,
        fingerprint: fingerprint(&labels),
        labels,
    }
}

/// 16 hex digits that identify a set of labels.
pub(super) fn fingerprint(labels: &BTreeMap<String, String>) -> String {
    let mut hash = Sha256::new();
    for (name, value) in labels {
        hash.update(format!("{name}\0{value}\0"));
    }

    let digest = hash.finalize();
    format!("{:016x}", digest[..8].iter().fold(0, |id, byte| id << 8 | u64::from(*byte)))
}

/// One line of at most `limit` bytes.
fn truncate_line(text: &str, limit: usize) -> String {
    text[..text.floor_char_boundary(limit)].replace(char::is_control, " ")
}

/// Creates an alert, unless its project is gone. It fires at once if the rule has no pending
/// period.
fn raise_alert(
    txn: &mut Txn,
    state: &Snapshot,
    rule: &Object<AlertRule>,
    wanted: WantedAlert,
    silences: &[Object<Silence>],
    uid: Uuid,
    now: Time,
) -> Result<()> {
    let Some(project) = object::get::<Project>(state, None, &wanted.project)? else {
        return Ok(());
    };
    // The project must not be deleted before the alert is stored in it.
    require_unchanged(txn, None, &project);

    // A name has at most 63 characters, so the rule's name is cut to leave space for the suffix:
    // the last 8 of the UID's 32 hex digits, which are random.
    let stem = &rule.name()[..rule.name().len().min(50)];
    let name = format!("{stem}-{}", &uid.simple().to_string()[24..]);
    let meta = new_meta(name, ProjectName::new(wanted.project)?, uid, now);

    let evaluation = AlertEvaluation {
        summary: wanted.summary,
        updated: now,
        fired: (rule.spec.pending.0 == 0).then_some(now),
        resolved: None,
        cleared: None,
        silenced_by: silence::matching(silences, meta.project.as_ref(), &wanted.spec, now),
    };

    let alert = Object::<Alert> { meta, spec: wanted.spec, status: AlertStatus::default() };
    object::create(txn, Some(project.meta.uid), &alert, vec![row(RULE_INDEX, &rule.meta.uid)])?;
    write_evaluation(txn, state, &alert, &evaluation, now)
}

/// Updates an alert whose condition still holds.
fn refresh_alert(
    txn: &mut Txn,
    state: &Snapshot,
    rule: &Object<AlertRule>,
    alert: &Object<Alert>,
    summary: String,
    now: Time,
) -> Result<()> {
    let old = &alert.status.evaluation;
    // If the clock was set back, the alert fires now and not late by that amount.
    let has_passed = |since: Time, duration| now < since || now >= since.plus(duration);
    let fires = old.fired.is_none() && has_passed(alert.meta.created, rule.spec.pending);
    let is_outdated = summary != old.summary && has_passed(old.updated, SUMMARY_INTERVAL);

    if fires || is_outdated || old.cleared.is_some() {
        let since = if fires { Some(now) } else { old.fired };
        let evaluation =
            AlertEvaluation { summary, updated: now, fired: since, cleared: None, ..old.clone() };
        write_evaluation(txn, state, alert, &evaluation, now)?;
    }
    Ok(())
}

/// Resolves a firing alert, or deletes a pending one.
fn end_alert(txn: &mut Txn, state: &Snapshot, alert: &Object<Alert>, now: Time) -> Result<()> {
    if alert.status.state == AlertState::Pending {
        return delete_alert(txn, state, alert);
    }
    let evaluation = AlertEvaluation { resolved: Some(now), ..alert.status.evaluation.clone() };
    write_evaluation(txn, state, alert, &evaluation, now)
}

fn delete_alert(txn: &mut Txn, state: &Snapshot, alert: &Object<Alert>) -> Result<()> {
    object::remove(txn, state, Some(ProjectRef::of(state, alert)?.uid), alert);
    Ok(())
}

/// Stores an alert's evaluation, with an event if the alert fires or resolves. Other changes, such
/// as a new summary or silence, have no event.
fn write_evaluation(
    txn: &mut Txn,
    state: &Snapshot,
    alert: &Object<Alert>,
    new: &AlertEvaluation,
    now: Time,
) -> Result<()> {
    let alert_key = key::object::<Alert>(Some(ProjectRef::of(state, alert)?.uid), alert.name());
    require_unchanged_record(txn, state, &key::section(&alert_key, SECTION));
    object::put_section(txn, state, &alert_key, SECTION, new, Vec::new())?;

    let old = &alert.status.evaluation;
    let just_resolved = new.resolved != old.resolved;
    let just_fired = new.fired != old.fired;
    let (kind, verb, level) = match alert.spec.severity {
        _ if just_resolved => ("alert.resolved", "resolved", Level::Info),
        _ if !just_fired => return Ok(()),
        Severity::Info => ("alert.fired", "fired", Level::Info),
        Severity::Warning => ("alert.fired", "fired", Level::Warning),
        Severity::Critical => ("alert.fired", "fired", Level::Error),
    };

    // Cluster alerts are stored in the default project. Their events get no project, which hides
    // them from that project's tenants.
    let project = match alert.spec.scope {
        AlertScope::Project => alert.meta.project.clone(),
        AlertScope::Cluster => None,
    };
    let object = Some(ObjectRef { project, ..alert.reference() });
    let text = format!("alert \"{}\" {verb}: {}", alert.spec.rule, new.summary);
    events::note(txn, now, EventDraft { actor: OWNER, level, kind, object, text })
}

/// The UIDs of the rules that keep their alerts. One that cannot be decoded does, because nothing
/// shows that their causes have ended.
fn enabled_rules(state: &Snapshot) -> Result<BTreeSet<Uuid>> {
    let mut enabled = BTreeSet::new();
    for rule_key in object::keys::<AlertRule>(state, None) {
        match object::get_spec::<AlertRule>(state, rule_key.as_str()) {
            Ok(rule) => enabled.extend(rule.filter(|it| !it.spec.disabled).map(|it| it.meta.uid)),
            Err(_) => enabled.extend(object::uid(state, rule_key.as_str())?),
        }
    }
    Ok(enabled)
}

/// Ends the alerts of deleted and disabled rules, applies silences, and deletes old alerts.
pub fn maintain(state: &Snapshot, now: Time) -> Result<Txn> {
    let mut txn = Txn::new();
    let mut alerts = object::list::<Alert>(state, None);
    if alerts.is_empty() {
        return Ok(txn);
    }

    let enabled = enabled_rules(state)?;
    let silences = object::list::<Silence>(state, None);

    // The most recently resolved alerts come first, so that a rule with too many loses its oldest.
    alerts.sort_by_key(|alert| std::cmp::Reverse(alert.status.evaluation.resolved));
    let mut resolved_per_rule = BTreeMap::<Uuid, usize>::new();
    for alert in &alerts {
        let old = &alert.status.evaluation;
        if let Some(resolved) = old.resolved {
            let count = resolved_per_rule.entry(alert.spec.rule_uid).or_default();
            *count += 1;
            // A rule keeps as many resolved alerts as it may have unresolved ones: `ALERTS_MAX` for
            // each of the two scopes, cluster and project.
            if *count > 2 * ALERTS_MAX || now >= resolved.plus(RETENTION) {
                delete_alert(&mut txn, state, alert)?;
            }
        } else if enabled.contains(&alert.spec.rule_uid) {
            let project = alert.meta.project.as_ref();
            let silenced_by = silence::matching(&silences, project, &alert.spec, now);
            if silenced_by != old.silenced_by {
                let evaluation = AlertEvaluation { silenced_by, ..old.clone() };
                write_evaluation(&mut txn, state, alert, &evaluation, now)?;
            }
        } else {
            end_alert(&mut txn, state, alert, now)?;
        }

        // Each changed alert adds a precondition. The remaining alerts are left to the next pass,
        // so that the transaction stays small.
        if txn.preconditions.len() >= 2 * ALERTS_MAX {
            break;
        }
    }

    Ok(txn)
}
