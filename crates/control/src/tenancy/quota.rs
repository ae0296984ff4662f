//! Quotas. Usage is counted per holder, in the transaction that creates or deletes the object.
//!
//! [`charge`] inspects the objects that any transaction writes and deletes, and adds the difference
//! to store counters. Their limits are checked at commit, so concurrent requests cannot exceed a
//! quota together. Each kind declares its usage as a [`QuotaUsage`].
//!
//! The counter `quota/HOLDER/WHAT` is the usage of a [`QuotaSubject`]. [`recount`] corrects missing
//! counts, for example in a state written by an earlier version.

use std::collections::BTreeMap;

use novacron_model::request::Draft;
use novacron_model::tenancy::project::organization_of;
use novacron_model::tenancy::quota::{
    Amounts, QuotaResource, QuotaSpec, QuotaStatus, QuotaSubject,
};
use novacron_model::{
    Code, Error, Kind, KindId, Level, Meta, Name, Object, ObjectRef, Organization, Project,
    ProjectName, Quota, Result, Time, User, Vm, key,
};
use novacron_store::version::SSO_AND_KEY_ROTATION;
use novacron_store::{CounterAdd, Key, Precondition, Put, Snapshot as At, Txn, object};
use serde::Deserialize;
use serde_json::value::RawValue;

use crate::admission::{Admitted, Request, Resource, require_unchanged, require_unchanged_record};
use crate::cluster::member::version;
use crate::events::{self, CONTROL, EventDraft};
use crate::kind::{QuotaUsage, hooks};

const COUNTERS: &str = "quota/";
/// Status section of a quota: since when each soft limit has been exceeded.
const OVER: &str = "over";
/// Written by every recount that makes a correction, so only one of two concurrent recounts
/// commits.
const RECOUNTED: &str = "recount/-/quota";

fn is_counted(kind: KindId) -> bool {
    !matches!(hooks(kind).quota, QuotaUsage::None)
}

/// The amounts that an object counts against quotas, if any.
fn amounts(kind: KindId, owner: &str, spec: &RawValue) -> Option<Amounts> {
    match hooks(kind).quota {
        QuotaUsage::None => None,
        QuotaUsage::One(what) => Some(Amounts::from([(what, 1)])),
        QuotaUsage::Computed(compute) => compute(owner, spec),
    }
}

/// Changes in usage, per holder.
type Tally = BTreeMap<QuotaSubject, BTreeMap<QuotaResource, i64>>;

/// Adds a record's amounts for each of its holders. Returns whether the record is counted.
fn tally(tally: &mut Tally, kind: KindId, record: &RawValue, sign: i64) -> bool {
    #[derive(Deserialize)]
    struct Record<'a> {
        meta: Whose,
        #[serde(borrow)]
        spec: &'a RawValue,
    }
    let Ok(Record { meta, spec }) = serde_json::from_str(record.get()) else { return false };
    let Some(amounts) = amounts(kind, &meta.owner, spec) else { return false };
    for holder in meta.holders(kind, spec) {
        let held = tally.entry(holder).or_default();
        for (what, amount) in &amounts {
            *held.entry(*what).or_default() += sign * i64::try_from(*amount).unwrap_or(i64::MAX);
        }
    }
    true
}

#[derive(Deserialize)]
struct Whose {
    name: String,
    #[serde(default)]
    owner: String,
    #[serde(default)]
    project: Option<ProjectName>,
}

impl Whose {
    fn holders(&self, kind: KindId, spec: &RawValue) -> impl Iterator<Item = QuotaSubject> {
        /// The optional scope in the spec of users, grants and tokens, which belong to no project.
        #[derive(Default, Deserialize)]
        struct Place {
            organization: Option<Name>,
            project: Option<ProjectName>,
        }
        let Place { organization, project } = match self.project.clone() {
            None => serde_json::from_str(spec.get()).unwrap_or_default(),
            project => Place { organization: None, project },
        };
        let inside = project.as_ref().map(ProjectName::as_str);
        let inside = inside.or_else(|| (kind == KindId::Project).then_some(&*self.name));
        let organization = organization.or_else(|| Name::new(organization_of(inside?)).ok());
        let holders = [
            Some(QuotaSubject::System),
            organization.map(QuotaSubject::Organization),
            project.map(QuotaSubject::Project),
            // Owners such as `uid 1000` and `token ci` are not users.
            Name::new(&*self.owner).ok().map(QuotaSubject::User),
        ];
        holders.into_iter().flatten()
    }
}

/// Adds the quota counter updates for a transaction. Fails if a quota is already exceeded; the
/// counter limits catch concurrent requests at commit.
pub fn charge(at: &At, txn: &mut Txn, now: Time) -> Result<()> {
    let mut changes = Tally::new();
    let mut bases = Vec::new();
    for (key, after) in written(txn) {
        let Some(kind) = KindId::of_key(key.as_str()) else { continue };
        if let Some(before) = at.get(key.as_str())
            && tally(&mut changes, kind, &before.value, -1)
        {
            bases.push(Precondition::At(key.clone(), before.revision));
        }
        if let Some(after) = after {
            tally(&mut changes, kind, after, 1);
        }
    }
    for base in bases {
        if !txn.preconditions.contains(&base) {
            txn.preconditions.push(base);
        }
    }
    for (holder, mut amounts) in changes {
        amounts.retain(|_, delta| *delta != 0);
        if !amounts.is_empty() {
            count(at, txn, now, &holder, &amounts)?;
        }
    }
    Ok(())
}

/// The objects that a transaction writes, or deletes (`None`).
fn written(txn: &Txn) -> BTreeMap<Key, Option<&RawValue>> {
    let is_counted_spec =
        |key: &Key| key.section().is_none() && KindId::of_key(key.as_str()).is_some_and(is_counted);
    let deletes = txn.deletes.iter().map(|key| (key, None));
    let puts = txn.puts.iter().map(|put| (&put.key, Some(&*put.value)));
    let both = deletes.chain(puts).filter(|(key, _)| is_counted_spec(key));
    both.map(|(key, value)| (key.clone(), value)).collect()
}

fn count(
    at: &At,
    txn: &mut Txn,
    now: Time,
    holder: &QuotaSubject,
    amounts: &BTreeMap<QuotaResource, i64>,
) -> Result<()> {
    let family = key::object::<Quota>(None, &holder.to_string());
    let quota = object::by_key::<Quota>(at, &family)?;
    let grows = amounts.values().any(|delta| *delta > 0);
    if grows {
        require_unchanged_record(txn, at, &family);
    }
    let mut over = quota.as_ref().map(|quota| quota.status.over.clone()).unwrap_or_default();
    for (what, delta) in amounts {
        let name = counter(holder, *what);
        let after = at.counter(&name) + delta;
        let max = quota.as_ref().filter(|_| *delta > 0).and_then(|quota| most(quota, *what, now));
        if let Some(max) = max.filter(|max| after > *max) {
            return Err(exceeded(holder, *what, max));
        }
        let soft = quota.as_ref().and_then(|quota| limit(&quota.spec.soft, *what));
        if soft.is_none_or(|soft| after <= soft) {
            over.remove(what);
        } else if !over.contains_key(what) {
            over.insert(*what, now);
            warn(txn, now, quota.as_ref().map(Object::reference), holder, *what, after)?;
        }
        txn.counters.push(CounterAdd { name, delta: *delta, min: None, max });
    }
    // A pure deletion must not write, so the section is updated with the next change.
    if quota.is_some_and(|quota| quota.status.over != over) && (grows || txn.frees) {
        object::put_section(txn, at, &family, OVER, &over, Vec::new())?;
    }
    Ok(())
}

/// The effective limit: the hard limit, or the soft limit once its burst period has expired.
fn most(quota: &Object<Quota>, what: QuotaResource, now: Time) -> Option<i64> {
    let since = quota.status.over.get(&what);
    let lapsed = since.is_some_and(|since| since.plus(quota.spec.burst) <= now);
    let soft = limit(&quota.spec.soft, what).filter(|_| lapsed);
    limit(&quota.spec.hard, what).into_iter().chain(soft).min()
}

fn limit(limits: &Amounts, what: QuotaResource) -> Option<i64> {
    limits.get(&what).map(|limit| i64::try_from(*limit).unwrap_or(i64::MAX))
}

fn warn(
    txn: &mut Txn,
    now: Time,
    mut object: Option<ObjectRef>,
    holder: &QuotaSubject,
    what: QuotaResource,
    after: i64,
) -> Result<()> {
    let amount = what.amount(u64::try_from(after).unwrap_or_default());
    let text = format!("{} has {amount} now, more than its soft limit", holder.display_name());
    if let (Some(quota), QuotaSubject::Project(name)) = (&mut object, holder) {
        // Make the event visible to the project's members.
        quota.project = Some(name.clone());
    }
    let (level, kind) = (Level::Warning, "quota.exceeded");
    events::note(txn, now, EventDraft { actor: CONTROL, level, kind, object, text })
}

fn counter(holder: &QuotaSubject, what: QuotaResource) -> String {
    format!("{COUNTERS}{holder}/{}", what.as_str())
}

/// The error for a counter that reached its limit; `None` if it is not a quota counter.
pub(crate) fn refusal(counter: &str, limit: i64) -> Option<Error> {
    let (holder, what) = counter.strip_prefix(COUNTERS)?.rsplit_once('/')?;
    Some(exceeded(&holder.parse().ok()?, what.parse().ok()?, limit))
}

fn exceeded(holder: &QuotaSubject, what: QuotaResource, limit: i64) -> Error {
    let amount = what.amount(u64::try_from(limit).unwrap_or_default());
    let message = match holder {
        // Do not reveal the usage of other tenants.
        QuotaSubject::System => format!("the system-wide quota of {} is exhausted", what.as_str()),
        _ => format!("{} may have no more than {amount}", holder.display_name()),
    };
    Error::new(Code::Exhausted, message).hint("delete unused resources, or ask for a larger quota")
}

/// The current usage of a holder.
pub(crate) fn used(at: &At, holder: &QuotaSubject) -> Amounts {
    let prefix = format!("{COUNTERS}{holder}/");
    let counted = at.counters(&prefix).filter_map(|(name, amount)| {
        Some((name[prefix.len()..].parse().ok()?, u64::try_from(amount).ok()?))
    });
    counted.collect()
}

/// The hard limits of a holder.
pub(crate) fn hard(at: &At, holder: &QuotaSubject) -> Amounts {
    let quota = object::get::<Quota>(at, None, &holder.to_string()).ok().flatten();
    quota.map(|quota| quota.spec.hard).unwrap_or_default()
}

/// Whether any quota that applies to the VM limits this resource.
pub(crate) fn limits(at: &At, vm: &Object<Vm>, what: QuotaResource) -> bool {
    let Meta { name, owner, project, .. } = vm.meta.clone();
    let whose = Whose { name, owner, project };
    let mut quotas = whose
        .holders(KindId::Vm, RawValue::NULL)
        .filter_map(|holder| object::get::<Quota>(at, None, &holder.to_string()).ok()?);
    quotas.any(|quota| quota.spec.hard.contains_key(&what) || quota.spec.soft.contains_key(&what))
}

/// A holder's rate limit in requests per second. Called for every request, so it decodes only that
/// field.
pub fn requests(at: &At, holder: &QuotaSubject) -> Option<u32> {
    #[derive(Deserialize)]
    struct Record {
        spec: Rate,
    }
    #[derive(Deserialize)]
    struct Rate {
        requests: Option<u32>,
    }
    at.read::<Record>(&key::object::<Quota>(None, &holder.to_string())).ok()??.spec.requests
}

/// Adds corrections for quota counters that differ from the actual objects. Other transactions
/// change objects and counters together, so the difference is still valid at commit.
pub(crate) fn recount(at: &At, txn: &mut Txn, now: Time) -> Result<()> {
    let mut missing: BTreeMap<String, i64> =
        at.counters(COUNTERS).map(|(name, counted)| (name.to_owned(), -counted)).collect();
    let mut held = Tally::new();
    for kind in KindId::all().filter(|kind| is_counted(*kind)) {
        let prefix = format!("{}/", kind.name());
        for record in at.scan(&prefix, &prefix).filter(|record| record.key.section().is_none()) {
            tally(&mut held, kind, &record.value, 1);
        }
    }
    for (holder, amounts) in &held {
        for (what, amount) in amounts {
            *missing.entry(counter(holder, *what)).or_default() += amount;
        }
    }
    missing.retain(|_, delta| *delta != 0);
    if missing.is_empty() {
        return Ok(());
    }
    require_unchanged_record(txn, at, RECOUNTED);
    txn.puts.push(Put::json(Key::new(RECOUNTED), &now)?);
    let add = |(name, delta)| CounterAdd { name, delta, min: None, max: None };
    txn.counters.extend(missing.into_iter().map(add));
    Ok(())
}

/// Deletes the quota of a holder that is being deleted.
pub(crate) fn forget(at: &At, txn: &mut Txn, holder: &QuotaSubject) {
    let family = key::object::<Quota>(None, &holder.to_string());
    require_unchanged_record(txn, at, &family);
    txn.deletes.extend(at.object_records(&family).into_iter().map(|record| record.key.clone()));
}

impl Resource for Quota {
    fn create(request: &mut Request<'_>, draft: Draft<Self>) -> Result<Admitted> {
        check(request.at, &draft.spec)?;
        let mut txn = Txn::new();
        exists(request.at, &mut txn, &draft.meta.name.parse()?)?;
        let meta = request.new_meta::<Self>(&mut txn, draft.meta)?;
        let quota = Object::<Self> { meta, spec: draft.spec, status: QuotaStatus::default() };
        request.put_new(&mut txn, &quota, Vec::new())?;
        Ok(Admitted::done(txn))
    }

    fn update(
        request: &mut Request<'_>,
        old: &Object<Self>,
        new: Object<Self>,
    ) -> Result<Admitted> {
        check(request.at, &new.spec)?;
        let mut txn = Txn::new();
        request.put_changed(&mut txn, old, &new, None)?;
        Ok(Admitted::done(txn))
    }

    fn complete(at: &At, quota: &mut Object<Self>) {
        if let Ok(holder) = quota.name().parse() {
            quota.status.used = used(at, &holder);
        }
    }
}

/// Requires that the quota's holder exists and is unchanged at commit.
fn exists(at: &At, txn: &mut Txn, holder: &QuotaSubject) -> Result<()> {
    fn held<K: Kind>(at: &At, txn: &mut Txn, name: &str) -> Result<()> {
        let found = object::get::<K>(at, None, name)?;
        require_unchanged(
            txn,
            None,
            &found.ok_or_else(|| Error::not_found(K::KIND, name).at("meta.name"))?,
        );
        Ok(())
    }
    match holder {
        QuotaSubject::System => Ok(()),
        QuotaSubject::Organization(name) => held::<Organization>(at, txn, name.as_str()),
        QuotaSubject::Project(name) => held::<Project>(at, txn, name.as_str()),
        QuotaSubject::User(name) => held::<User>(at, txn, name.as_str()),
    }
}

fn check(at: &At, spec: &QuotaSpec) -> Result<()> {
    if spec
        .hard
        .keys()
        .chain(spec.soft.keys())
        .any(|what| matches!(what, QuotaResource::Users | QuotaResource::Grants))
    {
        version::require(at, SSO_AND_KEY_ROTATION, "a quota of users or grants")?;
    }
    if spec.requests == Some(0) {
        return Err(Error::invalid(
            "spec.requests",
            "the rate limit must be at least 1 per second",
        )
        .hint("leave it out for no limit"));
    }
    let beyond = |(what, soft): &(&QuotaResource, &u64)| {
        spec.hard.get(what).is_some_and(|hard| hard < *soft)
    };
    match spec.soft.iter().find(beyond) {
        None => Ok(()),
        Some((what, _)) => {
            let field = format!("spec.soft.{}", what.as_str());
            Err(Error::invalid(field, "a soft limit must not exceed the hard limit"))
        }
    }
}
