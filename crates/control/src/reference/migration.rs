//! Binds the references that releases up to 0.2.0 stored as bare names.
//!
//! A name whose target is gone is treated as if that had just been deleted. Index rows mean nothing
//! to an older node, so this does not wait for a cluster version.

use std::collections::BTreeSet;

use novacron_model::{KindId, Level, Result, Time};
use novacron_store::{Key, Snapshot, Txn};

use super::binding::{self, Referrer};
use super::deletion;
use crate::events::{self, CONTROL, EventDraft, display_ref};
use crate::index::{REFERS_TO, row};
use crate::tenancy::quota;

/// The most objects that one transaction binds.
const BATCH: usize = 100;

/// Binds some of the unbound references. The transaction is empty when none is left.
pub(crate) fn bind_stored(state: &Snapshot, now: Time) -> Result<Txn> {
    let mut txn = Txn::new();
    for referrer in unbound(state).take(BATCH) {
        for (reference, name, target_key) in referrer.targets() {
            let current = Referrer::read(state, &txn, &referrer.key);
            let is_blocked = current.is_none_or(|now| deletion::is_blocked(&now, reference, &name));
            let is_awaited = referrer.rows.contains(&row(REFERS_TO, &target_key));
            if state.get(&target_key).is_some() || is_awaited {
                continue;
            }
            if is_blocked {
                suspend(state, &mut txn, &referrer.key, now)?;
            } else {
                deletion::release(state, &mut txn, &referrer.key, (reference, &name), now)?;
            }
        }
        if let Some(current) = Referrer::read(state, &txn, &referrer.key) {
            current.write(state, &mut txn)?;
        }
    }
    binding::bind_written(state, &mut txn)?;
    quota::count_without_limits(state, &mut txn);
    Ok(txn)
}

/// Keeps a tiering policy whose projects are all gone from moving the volumes of a namesake.
fn suspend(state: &Snapshot, txn: &mut Txn, key: &Key, now: Time) -> Result<()> {
    let Some(mut policy) = Referrer::read(state, txn, key) else { return Ok(()) };
    if policy.kind != KindId::TieringPolicy || policy.document["spec"]["apply"] == false {
        return Ok(());
    }
    policy.document["spec"]["apply"] = false.into();
    policy.document["meta"]["generation"] = (policy.meta.generation + 1).into();
    policy.write(state, txn)?;
    let object = policy.object_ref();
    let text = format!("{} no longer applies its plan: its project is gone", display_ref(&object));
    let (level, kind, object) = (Level::Warning, "tiering-policy.updated", Some(object));
    events::note(txn, now, EventDraft { actor: CONTROL, level, kind, object, text })
}

/// The referrers whose rows are missing, or outdated by a write of an older node, except those that
/// must wait until a target has been removed.
fn unbound(state: &Snapshot) -> impl Iterator<Item = Referrer> {
    let kinds = KindId::all().filter(|kind| binding::has_generic_references(*kind));
    let records = kinds.flat_map(|kind| {
        let prefix = format!("{}/", kind.name());
        state.scan(&prefix, &prefix).collect::<Vec<_>>()
    });
    let meta_of = |key: &str| binding::read_meta(&state.get(key)?.value);
    let referrers =
        records.filter_map(|record| Referrer::parse(&record.key, &record.value, &record.index));
    referrers.filter(move |referrer| {
        let mut wanted = BTreeSet::new();
        for (.., key) in referrer.targets() {
            match meta_of(&key) {
                Some(meta) if meta.deleting.is_some() => return false,
                meta => wanted.insert(meta.map_or(key, |meta| meta.uid.to_string())),
            };
        }
        let rows = referrer.rows.iter().filter(|(name, _)| name == REFERS_TO);
        wanted != rows.map(|(_, value)| value.clone()).collect()
    })
}
