//! Tiering policies: admission, and the recording of the plans that the leader computes.
//!
//! A plan is charged to the budget in the transaction that queues its moves, so neither a restart
//! nor a change of leader can exceed the budget.

mod moves;

use std::collections::BTreeMap;

use novacron_model::meta::check_labels;
use novacron_model::request::Draft;
use novacron_model::storage::tiering::{
    DAY, MOVES_KEPT, TieringMove, TieringPin, TieringPolicySpec, TieringPolicyStatus,
};
use novacron_model::{
    Bytes, Error, Object, ObjectRef, Project, Repository, Result, Seconds, TieringPolicy, Time,
    Volume, key,
};
use novacron_store::version::TIERING;
use novacron_store::{Key, Precondition, Snapshot, Txn, object};

use super::volume::ATTACHMENT;
use crate::admission::{Admitted, Request, Resource, require_unchanged, require_unchanged_record};
use crate::index::{self, Row, row};
use crate::kind::{Controlled, Hooks, QuotaUsage, Since};
use crate::reference;

pub use moves::check;

/// The section of a volume with the time at which a policy first saw it detached.
pub(crate) const DETACHED_SINCE: &str = "detached_since";
const LAST_NUMBER: &str = "last_number";
const POLICIES_MAX: usize = 16;

impl Controlled for TieringPolicy {
    const HOOKS: Hooks = Hooks {
        since: Since::Version(TIERING, "a tiering policy"),
        planner: Some(|state, key, now, _| moves::plan(state, key, now)),
        related: None,
        quota: QuotaUsage::None,
        tasks: None,
        worker: None,
    };
}

impl Resource for TieringPolicy {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        let mut txn = Txn::new();
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        if object::keys::<Self>(request.state, None).len() >= POLICIES_MAX {
            let message = format!("a cluster can have at most {POLICIES_MAX} tiering policies");
            return Err(Error::conflict(message));
        }

        let rows = resolve_spec(request.state, &mut txn, &draft.spec, &[])?;
        let status = TieringPolicyStatus::default();
        request.put_new(&mut txn, &Object::<Self> { meta, spec: draft.spec, status }, rows)?;
        Ok(Admitted::done(txn))
    }

    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        new: Object<Self>,
    ) -> Result<Admitted> {
        let mut txn = Txn::new();
        let rows = resolve_spec(request.state, &mut txn, &new.spec, &old.spec.projects)?;
        request.put_changed(&mut txn, old, &new, Some(rows))?;
        Ok(Admitted::done(txn))
    }
}

/// Validates a spec, and returns its index rows. The projects in `known` may have been deleted.
fn resolve_spec(
    state: &Snapshot,
    txn: &mut Txn,
    spec: &TieringPolicySpec,
    known: &[String],
) -> Result<Vec<Row>> {
    check_spec(spec)?;
    for project in spec.projects.iter().filter(|project| !known.contains(project)) {
        reference::find::<Project>(state, txn, None, project, "spec.projects")?;
    }

    let Some(name) = &spec.archive_to else { return Ok(Vec::new()) };
    reference::find::<Repository>(state, txn, None, name.as_str(), "spec.archive_to")?;
    Ok(vec![row(index::REPOSITORY, name)])
}

/// Checks the length of a step of the I/O history.
pub fn check_step(step: Seconds, field: &str) -> Result<()> {
    if (2..=3600).contains(&step.0) && DAY.0.is_multiple_of(step.0) {
        return Ok(());
    }
    Err(Error::invalid(field, "the step must be between 2 s and 1 h, and divide a day evenly"))
}

/// Validates a spec without its references, and reports the first rule that it breaks.
fn check_spec(spec: &TieringPolicySpec) -> Result<()> {
    check_step(spec.step, "spec.step")?;
    // The time zone is parsed only to validate it.
    spec.zone()?;
    check_labels(&spec.selector).map_err(|error| error.at("spec.selector"))?;
    for pin in &spec.pins {
        let label = BTreeMap::from([(pin.label.clone(), pin.value.clone())]);
        check_labels(&label).map_err(|error| error.at("spec.pins"))?;
    }

    let is_small = |bytes: Option<Bytes>| bytes.is_some_and(|bytes| bytes < Bytes::mib(1));
    let is_long = |time: Seconds| time.0 > 3650 * DAY.0;
    let low = spec.low_watermark;
    let high = spec.high_watermark;
    let low_rule = format!("must be between 1 and the high watermark ({high}), but is {low}");

    let is_contradicted = |pin: &TieringPin| {
        let mut others = spec.pins.iter().filter(|other| other.tier != pin.tier);
        others.any(|other| other.label == pin.label && other.value == pin.value)
    };
    // The limit bounds this quadratic search. A longer list is refused below.
    let has_conflict = spec.pins.iter().take(32).any(is_contradicted);
    let has_empty_window = spec.windows.iter().any(|window| window.from == window.to);

    // Each field, whether it is wrong, and the rule that it then breaks.
    let problems = [
        ("high_watermark", !(1..=100).contains(&high), "must be between 1 and 100"),
        ("low_watermark", !(1..=high).contains(&low), low_rule.as_str()),
        ("hot_capacity", is_small(spec.hot_capacity), "must be at least 1 MiB"),
        ("daily_budget", is_small(Some(spec.daily_budget)), "must be at least 1 MiB"),
        ("bandwidth", is_small(spec.bandwidth), "must be at least 1 MiB per second"),
        ("min_stay", spec.min_stay.0 > 30 * DAY.0, "must be at most 30 days"),
        ("idle_after", is_long(spec.idle_after), "must be at most 3650 days"),
        ("archive_after", is_long(spec.archive_after), "must be at most 3650 days"),
        ("projects", spec.projects.len() > 64, "must have at most 64 entries"),
        ("pins", spec.pins.len() > 32, "must have at most 32 entries"),
        ("pins", has_conflict, "must not keep the same label on two tiers"),
        ("windows", spec.windows.len() > 32, "must have at most 32 entries"),
        ("windows", has_empty_window, "must not be empty periods"),
    ];

    match problems.into_iter().find(|(_, is_wrong, _)| *is_wrong) {
        Some((field, _, rule)) => {
            let message = format!("the {} {rule}", field.replace('_', " "));
            Err(Error::invalid(format!("spec.{field}"), message))
        }
        None => Ok(()),
    }
}

fn move_section(entry: &TieringMove) -> String {
    format!("moves/{}", entry.number)
}

/// Queues the moves of a plan. `policy` is the object that the plan was computed from. The plan is
/// dropped, and the transaction is empty, if the policy only recommends moves, is outside its time
/// windows, or still has unfinished moves.
pub fn queue(
    state: &Snapshot,
    policy: &Object<TieringPolicy>,
    moves: &[TieringMove],
    now: Time,
) -> Result<Txn> {
    let mut txn = Txn::new();
    let status = &policy.status;
    let is_busy = status.moves.iter().any(|entry| entry.finished.is_none());
    if moves.is_empty() || is_busy || !policy.spec.apply || !policy.spec.is_in_window(now) {
        return Ok(txn);
    }

    // Two concurrent plans would spend the same daily budget twice. Each rewrites `LAST_NUMBER`,
    // the sequence number of the newest move, so only one of them can commit.
    let policy_key = key::object::<TieringPolicy>(None, policy.name());
    require_unchanged(&mut txn, None, policy);
    require_unchanged_record(&mut txn, state, &key::section(&policy_key, LAST_NUMBER));

    let mut number = status.last_number;
    for planned in moves {
        number += 1;
        let entry = TieringMove { number, ..planned.clone() };
        object::put_section(&mut txn, state, &policy_key, &move_section(&entry), &entry, vec![])?;
    }
    object::put_section(&mut txn, state, &policy_key, LAST_NUMBER, &number, Vec::new())?;

    // The history is trimmed to `MOVES_KEPT`. Recent moves stay even beyond that, because they
    // count for the daily budget and for a volume's minimum stay on its tier.
    let excess = (status.moves.len() + moves.len()).saturating_sub(MOVES_KEPT);
    let expired = status.moves.iter().filter(|entry| !policy.spec.is_recent(entry, now));
    for old in expired.take(excess) {
        txn.deletes.push(Key::from(key::section(&policy_key, &move_section(old))));
    }
    Ok(txn)
}

/// Stores finished moves whose gain was measured, and marks volumes as detached since `now`.
pub fn observe(
    state: &Snapshot,
    policy: &Object<TieringPolicy>,
    measured: &[TieringMove],
    detached: &[ObjectRef],
    now: Time,
) -> Result<Txn> {
    let mut txn = Txn::new();
    let policy_key = key::object::<TieringPolicy>(None, policy.name());
    for entry in measured {
        let section = move_section(entry);
        require_unchanged_record(&mut txn, state, &key::section(&policy_key, &section));
        object::put_section(&mut txn, state, &policy_key, &section, entry, Vec::new())?;
    }

    for (project, volume) in detached.iter().filter_map(|volume| find_volume(state, volume).ok()) {
        let volume_key = key::object::<Volume>(Some(project.meta.uid), volume.name());
        require_unchanged(&mut txn, Some(project.meta.uid), &volume);
        let attachment = Key::from(key::section(&volume_key, ATTACHMENT));
        txn.preconditions.push(Precondition::Absent(attachment));
        object::put_section(&mut txn, state, &volume_key, DETACHED_SINCE, &now, Vec::new())?;
    }
    Ok(txn)
}

fn find_project(state: &Snapshot, volume: &ObjectRef) -> Result<Object<Project>> {
    object::expect(state, None, volume.project.as_ref().map_or("", |name| name.as_str()))
}

fn find_volume(state: &Snapshot, volume: &ObjectRef) -> Result<(Object<Project>, Object<Volume>)> {
    let project = find_project(state, volume)?;
    let found = object::get::<Volume>(state, Some(project.meta.uid), &volume.name)?;
    let found = found.filter(|found| found.meta.uid == volume.uid);
    Ok((project, found.ok_or_else(|| Error::not_found("volume", &volume.name))?))
}
