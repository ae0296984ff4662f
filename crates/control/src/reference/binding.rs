//! Binds the generic references of a spec to their targets.
//!
//! The spec record has one [`REFERS_TO`] row for each target: its UID, or its key if the name was
//! given before the target was created. A transaction that adds a reference also rewrites the
//! target, so that a concurrent deletion or rename is admitted again and sees it.

use std::collections::BTreeSet;

use novacron_model::kind::Reference;
use novacron_model::{Error, KindId, Meta, ObjectRef, Result, Scope, key};
use novacron_store::{Key, Precondition, Put, Record, Snapshot, Txn};
use serde::Deserialize;
use serde_json::Value;
use serde_json::value::RawValue;
use uuid::Uuid;

use crate::events::display_ref;
use crate::index::{REFERS_TO, Row, row};

/// A spec record with generic references. It is edited as JSON, so that unknown fields survive.
pub(crate) struct Referrer {
    pub key: Key,
    pub(super) kind: KindId,
    pub(super) meta: Meta,
    pub(super) document: Value,
    pub(super) rows: Vec<Row>,
}

/// One name in a spec.
pub(super) struct NamedTarget {
    /// The field that holds the name.
    pub reference: &'static Reference,
    pub name: String,
    /// The key that the name stands for. The object need not exist.
    pub key: String,
}

impl Referrer {
    /// `None` if the record is not the spec of a kind with generic references.
    pub(super) fn parse(key: &Key, value: &RawValue, rows: &[Row]) -> Option<Self> {
        let kind = spec_kind(key).filter(|kind| has_generic_references(*kind))?;
        let document: Value = serde_json::from_str(value.get()).ok()?;
        let meta = Meta::deserialize(&document["meta"]).ok()?;
        Some(Self { key: key.clone(), kind, meta, document, rows: rows.to_vec() })
    }

    /// The record as it will be after `txn`.
    pub(super) fn read(state: &Snapshot, txn: &Txn, key: &Key) -> Option<Self> {
        if let Some(put) = last_put(txn, key.as_str()) {
            return Self::parse(key, &put.value, &put.index);
        }
        if txn.deletes.contains(key) {
            return None;
        }

        let record = state.get(key.as_str())?;
        Self::parse(key, &record.value, &record.index)
    }

    pub fn references_to(&self, target: KindId) -> impl Iterator<Item = &'static Reference> {
        generic_references(self.kind).filter(move |reference| reference.target == target)
    }

    /// Each name in the spec, with its field and the key that it stands for.
    pub(super) fn targets(&self) -> Vec<NamedTarget> {
        let project = match self.kind {
            KindId::Project => Some(self.meta.uid),
            _ => self.key.as_str().split('/').nth(1).and_then(|scope| scope.parse().ok()),
        };
        named_targets(self.kind, project, &self.document["spec"])
    }

    pub(super) fn object_ref(&self) -> ObjectRef {
        object_ref(self.kind, &self.meta)
    }

    /// Adds the record to `txn`. It must be unchanged at commit.
    pub(super) fn write(&self, state: &Snapshot, txn: &mut Txn) -> Result<()> {
        if let Some(record) = state.get(self.key.as_str()) {
            require_revision(txn, record);
        }

        txn.puts.retain(|put| put.key != self.key);
        let put = Put::json(self.key.clone(), &self.document)?;
        txn.puts.push(Put { index: self.rows.clone(), ..put });
        Ok(())
    }
}

/// The objects whose generic references are bound to this UID.
pub(crate) fn referrers(state: &Snapshot, target: Uuid) -> Vec<Referrer> {
    let keys = state.indexed(REFERS_TO, &target.to_string(), "");
    keys.iter().filter_map(|key| Referrer::read(state, &Txn::new(), key)).collect()
}

/// The objects that the generic references of a spec in a project name now.
pub(crate) fn target_uids(
    state: &Snapshot,
    kind: KindId,
    project: Uuid,
    spec: &Value,
) -> Vec<Uuid> {
    let targets = named_targets(kind, Some(project), spec);
    targets
        .iter()
        .filter_map(|target| stored_meta(state, &target.key))
        .map(|meta| meta.uid)
        .collect()
}

fn named_targets(kind: KindId, project: Option<Uuid>, spec: &Value) -> Vec<NamedTarget> {
    let mut targets = Vec::new();
    for reference in generic_references(kind) {
        let info = reference.target.info();
        let scope = if info.scope == Scope::Project { project } else { None };
        let prefix = key::prefix_of(info.name, info.scope, scope);
        for name in reference.names(spec) {
            let key = format!("{prefix}{name}");
            targets.push(NamedTarget { reference, name: name.to_owned(), key });
        }
    }
    targets
}

/// Sets the rows of the referrers that `txn` writes, and of those that waited for a name which it
/// creates.
pub(super) fn bind_written(state: &Snapshot, txn: &mut Txn) -> Result<()> {
    let mut keys = BTreeSet::new();
    for put in &txn.puts {
        let Some(kind) = spec_kind(&put.key) else { continue };
        if has_generic_references(kind) {
            keys.insert(put.key.clone());
        }
        if state.get(put.key.as_str()).is_none() {
            keys.extend(state.indexed(REFERS_TO, put.key.as_str(), ""));
        }
    }

    for key in keys {
        let Some(mut referrer) = Referrer::read(state, txn, &key) else { continue };
        let mut rows = referrer.rows.clone();
        rows.retain(|(name, _)| name != REFERS_TO);
        rows.extend(resolve_targets(state, txn, &referrer)?);
        if rows != referrer.rows {
            referrer.rows = rows;
            referrer.write(state, txn)?;
        }
    }
    Ok(())
}

/// Returns a [`REFERS_TO`] index row for each object (target) that the spec of `referrer` names.
/// The deletion or rename of a target finds the referrer by that row. Also makes `txn` conflict
/// with the concurrent changes that would invalidate the rows.
///
/// Fails if a new reference names an object that is being deleted.
fn resolve_targets(state: &Snapshot, txn: &mut Txn, referrer: &Referrer) -> Result<BTreeSet<Row>> {
    let stored = state.get(referrer.key.as_str());

    let mut rows = BTreeSet::new();
    for target in referrer.targets() {
        // The same transaction may create or rename the target.
        if let Some(meta) = last_put(txn, &target.key).and_then(|put| read_meta(&put.value)) {
            rows.insert(row(REFERS_TO, &meta.uid));
            continue;
        }

        // The later creation of a missing target finds this referrer by the target's key.
        let Some(record) = state.get(&target.key) else {
            txn.preconditions.push(Precondition::Absent(Key::new(&target.key)));
            rows.insert(row(REFERS_TO, &target.key));
            continue;
        };

        // A target that cannot be decoded has no known UID, and gets no row.
        let Some(meta) = read_meta(&record.value) else { continue };
        let target_row = row(REFERS_TO, &meta.uid);
        let was_bound = stored.is_some_and(|stored| stored.index.contains(&target_row));
        // For a new reference, the target is written back unchanged. A concurrent deletion or
        // rename then fails to commit, and sees the reference when it is retried. A target that
        // `txn` deletes is skipped, because the write would bring it back.
        if !was_bound && !txn.deletes.contains(&record.key) {
            check_target_not_deleting(target.reference, &meta)?;
            bump_revision(txn, record);
        }
        rows.insert(target_row);
    }
    Ok(rows)
}

fn check_target_not_deleting(reference: &Reference, meta: &Meta) -> Result<()> {
    if meta.deleting.is_none() {
        return Ok(());
    }

    let target = display_ref(&object_ref(reference.target, meta));
    let error = Error::conflict(format!("{target} is being deleted"));
    Err(error.at(format!("spec.{}", reference.path)))
}

/// Writes a record again with the same content. It must be unchanged at commit.
fn bump_revision(txn: &mut Txn, record: &Record) {
    require_revision(txn, record);
    txn.puts.push(Put {
        key: record.key.clone(),
        value: (*record.value).to_owned(),
        index: record.index.to_vec(),
    });
}

pub(super) fn generic_references(kind: KindId) -> impl Iterator<Item = &'static Reference> {
    kind.descriptor().references.iter().filter(|reference| reference.is_generic())
}

pub(super) fn has_generic_references(kind: KindId) -> bool {
    generic_references(kind).next().is_some()
}

/// The kind of a spec record; `None` for any other record.
pub(super) fn spec_kind(key: &Key) -> Option<KindId> {
    if key.section().is_some() {
        return None;
    }
    KindId::of_key(key.as_str())
}

/// The metadata of an object of any kind; `None` if it is missing or cannot be decoded.
pub(super) fn stored_meta(state: &Snapshot, object_key: &str) -> Option<Meta> {
    read_meta(&state.get(object_key)?.value)
}

pub(super) fn read_meta(spec_record: &RawValue) -> Option<Meta> {
    #[derive(Deserialize)]
    struct SpecRecord {
        meta: Meta,
    }
    serde_json::from_str::<SpecRecord>(spec_record.get()).ok().map(|record| record.meta)
}

pub(super) fn object_ref(kind: KindId, meta: &Meta) -> ObjectRef {
    let Meta { project, name, uid, .. } = meta.clone();
    ObjectRef { kind: kind.name().to_owned(), project, name, uid }
}

pub(super) fn require_revision(txn: &mut Txn, record: &Record) {
    let unchanged = Precondition::At(record.key.clone(), record.revision);
    if !txn.preconditions.contains(&unchanged) {
        txn.preconditions.push(unchanged);
    }
}

fn last_put<'a>(txn: &'a Txn, key: &str) -> Option<&'a Put> {
    txn.puts.iter().rev().find(|put| put.key.as_str() == key)
}
