//! Applies [`OnDelete`] to the generic references to the objects that a transaction deletes.

use novacron_model::kind::{OnDelete, Reference};
use novacron_model::{Error, Kind, KindId, Level, Meta, Object, ObjectRef, Result, Time, key};
use novacron_store::{Key, Snapshot, Txn};

use super::binding::{Referrer, object_ref, read_meta, referrers, require_revision, spec_kind};
use crate::admission::display_keys;
use crate::events::{self, CONTROL, EventDraft, display_ref};
use crate::index::{REFERS_TO, VERSION_USES};

pub(super) fn release_deleted(state: &Snapshot, txn: &mut Txn, now: Time) -> Result<()> {
    for (kind, target) in deleted_targets(state, txn) {
        if target.deleting.is_none() {
            check_unused_by_versions(state, &object_ref(kind, &target))?;
        }
        for referrer_key in state.indexed(REFERS_TO, &target.uid.to_string(), "") {
            let Some(referrer) = Referrer::read(state, txn, &referrer_key) else { continue };
            for reference in naming(&referrer, kind, &target.name) {
                // The last step of a deletion that was admitted cannot be refused.
                if !is_blocked(&referrer, reference, &target.name) {
                    release(state, txn, &referrer_key, (reference, &target.name), now)?;
                } else if target.deleting.is_none() && referrer.meta.uid != target.uid {
                    return Err(refusal(&referrer, reference, &target));
                }
            }
        }
    }
    Ok(())
}

/// What the deletion of an object would do to the objects that name it.
pub fn describe_effects<K: Kind>(state: &Snapshot, target: &Object<K>) -> Vec<String> {
    let mut effects = Vec::new();
    for referrer in referrers(state, target.meta.uid) {
        for reference in naming(&referrer, K::DESCRIPTOR.id, target.name()) {
            let subject = describe(&referrer, reference);
            effects.extend(match reference.on_delete {
                _ if is_blocked(&referrer, reference, target.name()) => None,
                OnDelete::Cascade => Some(format!("{subject} names it, and is deleted too")),
                _ => Some(format!("it is removed from spec.{} of {subject}", reference.path)),
            });
        }
    }
    effects
}

/// The objects that `txn` removes or marks for deletion, as they were before it.
fn deleted_targets(state: &Snapshot, txn: &Txn) -> Vec<(KindId, Meta)> {
    let written = || txn.puts.iter().filter(|put| put.key.section().is_none());
    let marked = written().filter(|put| {
        put.value.get().contains("\"deleting\":")
            && read_meta(&put.value).is_some_and(|meta| meta.deleting.is_some())
    });
    let before = |key: &Key| Some((spec_kind(key)?, read_meta(&state.get(key.as_str())?.value)?));
    let is_named = |meta: &Meta| {
        let uid = meta.uid.to_string();
        [REFERS_TO, VERSION_USES].iter().any(|index| !state.indexed(index, &uid, "").is_empty())
    };
    let is_renamed = |old: &Meta| {
        written().any(|put| read_meta(&put.value).is_some_and(|new| new.uid == old.uid))
    };
    let removed = txn.deletes.iter().filter_map(before);
    let removed = removed.filter(|(_, meta)| is_named(meta) && !is_renamed(meta));
    removed.chain(marked.filter_map(|put| before(&put.key))).collect()
}

/// The fields of `referrer` that hold the name.
fn naming(referrer: &Referrer, kind: KindId, name: &str) -> Vec<&'static Reference> {
    let spec = &referrer.document["spec"];
    referrer.references_to(kind).filter(|field| field.names(spec).contains(&name)).collect()
}

pub(super) fn is_blocked(referrer: &Referrer, reference: &Reference, name: &str) -> bool {
    match reference.on_delete {
        OnDelete::DetachUnlessLast => {
            reference.names(&referrer.document["spec"]).iter().all(|other| *other == name)
        }
        on_delete => on_delete == OnDelete::Restrict,
    }
}

/// Those who may delete a project may not be allowed to see the cluster's objects that name it.
fn describe(referrer: &Referrer, reference: &Reference) -> String {
    match reference.target {
        KindId::Project => format!("a {}", key::display_kind(referrer.kind.name())),
        _ => display_ref(&referrer.object_ref()),
    }
}

/// Refuses to delete or rename what a scaling group needs for its versions of a template.
pub(crate) fn check_unused_by_versions(state: &Snapshot, target: &ObjectRef) -> Result<()> {
    let groups = state.indexed(VERSION_USES, &target.uid.to_string(), "");
    if groups.is_empty() {
        return Ok(());
    }
    Err(Error::conflict(format!("{} is used by {}", display_ref(target), display_keys(&groups)))
        .hint("roll out a version of the template that does not use it"))
}

fn refusal(referrer: &Referrer, reference: &Reference, target: &Meta) -> Error {
    let subject = describe(referrer, reference);
    let target = display_ref(&object_ref(reference.target, target));
    Error::conflict(format!("{target} is used by {subject}"))
        .hint(format!("change spec.{} of {subject} first", reference.path))
}

/// Removes a name from a referrer, or the referrer itself, with an event.
pub(super) fn release(
    state: &Snapshot,
    txn: &mut Txn,
    referrer_key: &Key,
    (reference, name): (&Reference, &str),
    now: Time,
) -> Result<()> {
    let Some(mut referrer) = Referrer::read(state, txn, referrer_key) else { return Ok(()) };
    let subject = referrer.object_ref();
    let target = format!("{} \"{name}\"", key::display_kind(reference.target.name()));
    let (verb, text) = if reference.on_delete == OnDelete::Cascade {
        state.get(referrer_key.as_str()).inspect(|record| require_revision(txn, record));
        let records = state.object_records(referrer_key.as_str());
        txn.deletes.extend(records.iter().map(|record| record.key.clone()));
        ("deleted", format!("{} was deleted with {target}", display_ref(&subject)))
    } else {
        reference.detach(&mut referrer.document["spec"], name);
        referrer.document["meta"]["generation"] = (referrer.meta.generation + 1).into();
        referrer.write(state, txn)?;
        ("updated", format!("{} no longer names the deleted {target}", display_ref(&subject)))
    };
    let kind = &format!("{}.{verb}", subject.kind);
    let event =
        EventDraft { actor: CONTROL, level: Level::Info, kind, object: Some(subject), text };
    events::note(txn, now, event)
}
