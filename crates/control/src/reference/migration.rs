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
    for referrer in unbound_referrers(state).take(BATCH) {
        release_missing_targets(state, &mut txn, &referrer, now)?;

        // `bind_written` binds the referrers that the transaction writes.
        if let Some(current) = Referrer::read(state, &txn, &referrer.key) {
            current.write(state, &mut txn)?;
        }
    }

    binding::bind_written(state, &mut txn)?;
    quota::count_without_limits(state, &mut txn);
    Ok(txn)
}

/// Treats each missing target of a referrer as if it had just been deleted.
fn release_missing_targets(
    state: &Snapshot,
    txn: &mut Txn,
    referrer: &Referrer,
    now: Time,
) -> Result<()> {
    for target in referrer.targets() {
        let is_awaited = referrer.rows.contains(&row(REFERS_TO, &target.key));
        if state.get(&target.key).is_some() || is_awaited {
            continue;
        }

        // The release of an earlier name may have changed or deleted the referrer.
        let Some(current) = Referrer::read(state, txn, &referrer.key) else { continue };
        if deletion::is_blocked(&current, target.reference, &target.name) {
            suspend_tiering_policy(state, txn, &referrer.key, now)?;
        } else {
            deletion::release(state, txn, &referrer.key, target.reference, &target.name, now)?;
        }
    }
    Ok(())
}

/// Keeps a tiering policy whose projects are all gone from moving the volumes of a later project
/// with the same name. Does nothing for another kind.
fn suspend_tiering_policy(state: &Snapshot, txn: &mut Txn, key: &Key, now: Time) -> Result<()> {
    let Some(mut policy) = Referrer::read(state, txn, key) else { return Ok(()) };
    if policy.kind != KindId::TieringPolicy || policy.document["spec"]["apply"] == false {
        return Ok(());
    }

    policy.document["spec"]["apply"] = false.into();
    policy.document["meta"]["generation"] = (policy.meta.generation + 1).into();
    policy.write(state, txn)?;

    let object = policy.object_ref();
    let text = format!("{} no longer applies its plan: its project is gone", display_ref(&object));
    let event = EventDraft {
        actor: CONTROL,
        level: Level::Warning,
        kind: "tiering-policy.updated",
        object: Some(object),
        text,
    };
    events::note(txn, now, event)
}

/// The referrers whose rows are missing, or outdated by a write of an older node, except those that
/// must wait until a target has been removed.
fn unbound_referrers(state: &Snapshot) -> impl Iterator<Item = Referrer> {
    let kinds = KindId::all().filter(|kind| binding::has_generic_references(*kind));
    let records = kinds.flat_map(|kind| {
        let prefix = format!("{}/", kind.name());
        state.scan(&prefix, &prefix).collect::<Vec<_>>()
    });

    let referrers =
        records.filter_map(|record| Referrer::parse(&record.key, &record.value, &record.index));
    referrers.filter(move |referrer| needs_binding(state, referrer))
}

fn needs_binding(state: &Snapshot, referrer: &Referrer) -> bool {
    let mut wanted = BTreeSet::new();
    for target in referrer.targets() {
        let row_value = match binding::stored_meta(state, &target.key) {
            // A new binding to this target would be refused, and the whole batch with it.
            Some(meta) if meta.deleting.is_some() => return false,
            Some(meta) => meta.uid.to_string(),
            None => target.key,
        };
        wanted.insert(row_value);
    }

    let rows = referrer.rows.iter().filter(|(name, _)| name == REFERS_TO);
    let stored: BTreeSet<String> = rows.map(|(_, value)| value.clone()).collect();
    wanted != stored
}
