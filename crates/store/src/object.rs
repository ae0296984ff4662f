//! Typed objects on top of opaque records.
//!
//! An object consists of a `meta + spec` record under the object key and one record per status
//! section, under `KEY#SECTION`. A read assembles them. A write applies the *difference* between
//! the value read and the desired value to the stored document, so fields unknown to this version
//! are preserved at any depth.

use std::collections::BTreeMap;

use novacron_model::{Error, Kind, Meta, Object, Result, Time, key};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::value::RawValue;
use serde_json::{Map, Value};
use uuid::Uuid;

use crate::key::Key;
use crate::snapshot::{Record, Snapshot};
use crate::txn::{Precondition, Put, Txn};

#[derive(Serialize, Deserialize)]
#[serde(bound = "")]
struct Stored<K: Kind> {
    meta: Meta,
    spec: K::Spec,
}

/// Assembles an object from its records. Returns `None` if there is no spec record, and an error if
/// this version cannot decode a record.
pub fn assemble<K: Kind>(records: &[&Record]) -> Result<Option<Object<K>>> {
    let Some(spec_record) = records.iter().find(|record| record.key.section().is_none()) else {
        return Ok(None);
    };
    let Stored::<K> { mut meta, spec } = decode(spec_record)?;
    meta.revision = spec_record.revision;

    let mut status: K::Status = serde_json::from_str(&joined_sections(records))
        .map_err(|error| undecodable(&spec_record.key, &error))?;
    K::summarize(&meta, &spec, &mut status);
    Ok(Some(Object { meta, spec, status }))
}

/// Builds the status as one JSON object with a field per section. A section named `LIST/ITEM`
/// becomes an item of the list `LIST`; each item has its own writer.
fn joined_sections(records: &[&Record]) -> String {
    let size = |record: &&Record| record.key.as_str().len() + record.value.get().len();
    let mut json = String::with_capacity(records.iter().map(size).sum());
    json.push('{');

    let mut lists: BTreeMap<&str, Vec<&str>> = BTreeMap::new();
    for record in records {
        let Some(name) = record.key.section() else { continue };
        match name.split_once('/') {
            Some((list, _)) => lists.entry(list).or_default().push(record.value.get()),
            None => json.extend(["\"", name, "\":", record.value.get(), ","]),
        }
    }

    for (name, items) in lists {
        json.extend(["\"", name, "\":[", &items.join(","), "],"]);
    }

    json.truncate(json.trim_end_matches(',').len());
    json + "}"
}

pub(crate) fn decode<T: DeserializeOwned>(record: &Record) -> Result<T> {
    serde_json::from_str(record.value.get()).map_err(|error| undecodable(&record.key, &error))
}

fn undecodable(key: &Key, error: &serde_json::Error) -> Error {
    Error::internal(format!("record {key} cannot be read by this version: {error}"))
}

/// Reads one object by name. `project` is the project's uid for project-scoped kinds.
pub fn get<K: Kind>(
    state: &Snapshot,
    project: Option<Uuid>,
    name: &str,
) -> Result<Option<Object<K>>> {
    assemble(&state.object_records(&key::object::<K>(project, name)))
}

/// Like [`get`], but a missing object is an error.
pub fn expect<K: Kind>(state: &Snapshot, project: Option<Uuid>, name: &str) -> Result<Object<K>> {
    get(state, project, name)?.ok_or_else(|| Error::not_found(K::KIND, name))
}

/// Reads one object by its object key.
pub fn by_key<K: Kind>(state: &Snapshot, object_key: &str) -> Result<Option<Object<K>>> {
    assemble(&state.object_records(object_key))
}

/// Like [`by_key`], but skips the status sections (a pool has one per node).
pub fn get_spec<K: Kind>(state: &Snapshot, object_key: &str) -> Result<Option<Object<K>>> {
    assemble(state.get(object_key).as_slice())
}

/// An object's status sections as they are stored. Its spec need not be decodable.
pub fn stored_status<K: Kind>(state: &Snapshot, object_key: &Key) -> Result<K::Status> {
    let sections = joined_sections(&state.object_records(object_key.as_str()));
    serde_json::from_str(&sections).map_err(|error| undecodable(object_key, &error))
}

/// An object's uid. It decodes nothing else, so it also identifies an object of a newer version.
pub fn uid(state: &Snapshot, object_key: &str) -> Result<Option<Uuid>> {
    #[derive(Deserialize)]
    struct UidOnly {
        meta: MetaUid,
    }

    #[derive(Deserialize)]
    struct MetaUid {
        uid: Uuid,
    }

    Ok(state.read::<UidOnly>(object_key)?.map(|record| record.meta.uid))
}

/// The keys of all objects of a kind in a project (or everywhere), decodable or not.
pub fn keys<K: Kind>(state: &Snapshot, project: Option<Uuid>) -> Vec<Key> {
    let prefix = key::prefix::<K>(project);
    let specs = state.scan(&prefix, &prefix).filter(|record| record.key.section().is_none());
    specs.map(|record| record.key.clone()).collect()
}

/// The first of these keys that belongs to an object of kind `K` with the uid `wanted`. Fails only
/// if there is none, and the uid of one of the objects cannot be decoded.
pub fn key_with_uid<K: Kind>(
    state: &Snapshot,
    object_keys: impl IntoIterator<Item = Key>,
    wanted: Uuid,
) -> Result<Option<Key>> {
    let prefix = format!("{}/", K::KIND);
    let mut not_found = Ok(None);
    for object_key in object_keys.into_iter().filter(|key| key.as_str().starts_with(&prefix)) {
        match uid(state, object_key.as_str()) {
            Ok(found) if found == Some(wanted) => return Ok(Some(object_key)),
            Ok(_) => {}
            Err(error) => not_found = Err(error),
        }
    }
    not_found
}

/// Reads one object by its uid. Objects with other uids need not be decodable.
pub fn by_uid<K: Kind>(
    state: &Snapshot,
    project: Option<Uuid>,
    wanted: Uuid,
) -> Result<Option<Object<K>>> {
    match key_with_uid::<K>(state, keys::<K>(state, project), wanted)? {
        Some(object_key) => by_key(state, object_key.as_str()),
        None => Ok(None),
    }
}

/// One status section, without the rest of its object.
pub fn section<T: DeserializeOwned>(
    state: &Snapshot,
    object_key: &str,
    name: &str,
) -> Result<Option<T>> {
    state.read(&key::section(object_key, name))
}

/// All objects of a kind in a project (or everywhere), in name order. Records that cannot be
/// decoded are skipped with a warning.
pub fn list<K: Kind>(state: &Snapshot, project: Option<Uuid>) -> Vec<Object<K>> {
    iter(state, project).collect()
}

/// Like [`list`], but decodes one object at a time. A decoded VM takes several kilobytes.
pub fn iter<K: Kind>(state: &Snapshot, project: Option<Uuid>) -> impl Iterator<Item = Object<K>> {
    let objects = records_by_object(state, &key::prefix::<K>(project));
    objects.into_iter().filter_map(|records| assemble(&records).skip_undecodable())
}

/// Like [`list`], but fails if one of the objects cannot be decoded. A decision that follows from
/// what the list lacks needs this, such as the deletion of data to which nothing refers.
pub fn try_list<K: Kind>(state: &Snapshot, project: Option<Uuid>) -> Result<Vec<Object<K>>> {
    let objects = records_by_object(state, &key::prefix::<K>(project));
    objects.iter().filter_map(|records| assemble(records).transpose()).collect()
}

fn records_by_object<'a>(state: &'a Snapshot, prefix: &str) -> Vec<Vec<&'a Record>> {
    let mut objects: Vec<Vec<&Record>> = Vec::new();
    for record in state.scan(prefix, prefix) {
        match objects.last_mut() {
            Some(last) if last[0].key.object_key() == record.key.object_key() => last.push(record),
            _ => objects.push(vec![record]),
        }
    }
    objects
}

/// Objects of a kind that carry an index row, in key order. Records that cannot be decoded are
/// skipped with a warning.
pub fn indexed<K: Kind>(state: &Snapshot, name: &str, value: &str) -> Vec<Object<K>> {
    read_indexed(state, name, value).filter_map(ReadExt::skip_undecodable).collect()
}

/// Like [`indexed`], but fails if one of the objects cannot be decoded. See [`try_list`].
pub fn try_indexed<K: Kind>(state: &Snapshot, name: &str, value: &str) -> Result<Vec<Object<K>>> {
    read_indexed(state, name, value).filter_map(Result::transpose).collect()
}

fn read_indexed<K: Kind>(
    state: &Snapshot,
    name: &str,
    value: &str,
) -> impl Iterator<Item = Result<Option<Object<K>>>> {
    let prefix = format!("{}/", K::KIND);
    let object_keys = state.indexed(name, value, "").into_iter();
    let of_kind = object_keys.filter(move |object_key| object_key.as_str().starts_with(&prefix));
    of_kind.map(|object_key| by_key(state, object_key.as_str()))
}

/// The two ways to go on without a record that cannot be decoded. Every other decision that depends
/// on the record must fail with its error.
pub trait ReadExt<T> {
    /// Leaves the record out, with a warning. Use it only where `None` grants, deletes and stops
    /// nothing: for one of several candidates, a wake-up, or a permission that is then refused.
    fn skip_undecodable(self) -> Option<T>;

    /// Leaves the record out of a message, a preview or a metric. No decision may depend on the
    /// result. It logs nothing, because the problem list names such objects.
    fn for_display(self) -> Option<T>;
}

impl<T> ReadExt<T> for Result<Option<T>> {
    fn skip_undecodable(self) -> Option<T> {
        self.unwrap_or_else(|error| {
            tracing::warn!(%error, "record skipped");
            None
        })
    }

    fn for_display(self) -> Option<T> {
        self.ok().flatten()
    }
}

/// Index rows of an object's labels.
pub fn label_rows(meta: &Meta) -> Vec<(String, String)> {
    meta.labels.iter().map(|(name, value)| (key::label_index(name), value.clone())).collect()
}

/// Adds the creation of an object to `txn`. The commit fails if the name is taken.
pub fn create<K: Kind>(
    txn: &mut Txn,
    project: Option<Uuid>,
    object: &Object<K>,
    index: Vec<(String, String)>,
) -> Result<()> {
    let key = Key::from(key::object::<K>(project, &object.meta.name));
    txn.preconditions.push(Precondition::Absent(key.clone()));
    let stored = stored_form(&object.meta, &object.spec)?;
    put_value(txn, key, &stored, index)
}

/// Adds an update of an object's meta and spec. The commit fails if the record has changed since
/// `old` was read. Increments `generation` if the spec differs.
pub fn update<K: Kind>(
    txn: &mut Txn,
    state: &Snapshot,
    project: Option<Uuid>,
    old: &Object<K>,
    new: &Object<K>,
    index: Vec<(String, String)>,
) -> Result<()> {
    let key = Key::from(key::object::<K>(project, &old.meta.name));
    let record = state.get(key.as_str());
    let record = record.ok_or_else(|| Error::not_found(K::KIND, &old.meta.name))?;

    let mut meta = new.meta.clone();
    if new.spec != old.spec {
        meta.generation = meta.generation.max(old.meta.generation + 1);
    }

    let mut stored: Value = decode(record)?;
    let read = stored_form(&old.meta, &old.spec)?;
    let wanted = stored_form(&meta, &new.spec)?;
    apply_difference(&mut stored, &read, &wanted);

    txn.preconditions.push(Precondition::At(key.clone(), old.meta.revision));
    put_value(txn, key, &stored, index)
}

/// Adds a write of a status section. No precondition is needed: each section has one writer.
pub fn put_section<T: Serialize + DeserializeOwned>(
    txn: &mut Txn,
    state: &Snapshot,
    object: &str,
    section: &str,
    value: &T,
    index: Vec<(String, String)>,
) -> Result<()> {
    let key = Key::from(key::section(object, section));
    let known_fields = |record: &Record| decode::<T>(record).and_then(|read| to_value(&read));
    merge_section(txn, state, key, to_value(value)?, known_fields, index)
}

/// The part of [`put_section`] that is the same for all types. `known_fields` gives a record as
/// this version would write it.
fn merge_section(
    txn: &mut Txn,
    state: &Snapshot,
    key: Key,
    wanted: Value,
    known_fields: fn(&Record) -> Result<Value>,
    index: Vec<(String, String)>,
) -> Result<()> {
    let Some(record) = state.get(key.as_str()) else {
        return put_value(txn, key, &wanted, index);
    };

    let mut stored: Value = decode(record)?;
    match known_fields(record) {
        Ok(read) => apply_difference(&mut stored, &read, &wanted),
        // Without a decoded value, known fields cannot be told from unknown ones.
        Err(_) => stored = wanted,
    }
    put_value(txn, key, &stored, index)
}

/// Adds the deletion of an object and all its sections. The commit fails if the spec record has
/// changed since it was read.
pub fn remove<K: Kind>(txn: &mut Txn, state: &Snapshot, project: Option<Uuid>, object: &Object<K>) {
    let key = key::object::<K>(project, &object.meta.name);
    txn.preconditions.push(Precondition::At(Key::new(&key), object.meta.revision));
    txn.deletes.extend(state.object_records(&key).into_iter().map(|record| record.key.clone()));
}

/// Marks an object for deletion. Its controllers then clean up, and the last one removes it.
pub fn mark_deleting<K: Kind>(object: &Object<K>, now: Time) -> Object<K> {
    let mut marked = object.clone();
    if marked.meta.deleting.is_none() {
        marked.meta.deleting = Some(now);
        marked.meta.generation += 1;
    }
    marked
}

/// The JSON of a spec record. It omits `meta.revision`, which a read takes from the record itself.
fn stored_form<S: Serialize>(meta: &Meta, spec: &S) -> Result<Value> {
    let mut meta = to_value(meta)?;
    if let Some(fields) = meta.as_object_mut() {
        fields.remove("revision");
    }

    Ok(Value::Object(Map::from_iter([
        ("meta".to_owned(), meta),
        ("spec".to_owned(), to_value(spec)?),
    ])))
}

fn to_value<T: Serialize>(value: &T) -> Result<Value> {
    serde_json::to_value(value).map_err(|error| Error::internal(error.to_string()))
}

fn put_value(
    txn: &mut Txn,
    key: Key,
    value: &impl Serialize,
    index: Vec<(String, String)>,
) -> Result<()> {
    let text = serde_json::to_string(value).map_err(|error| Error::internal(error.to_string()))?;
    let value = RawValue::from_string(text).map_err(|error| Error::internal(error.to_string()))?;
    txn.puts.push(Put { key, value, index });
    Ok(())
}

/// Changes `stored` where `wanted` differs from `read`, and leaves the rest alone.
pub fn apply_difference(stored: &mut Value, read: &Value, wanted: &Value) {
    if read == wanted {
        return;
    }

    match (&mut *stored, read, wanted) {
        (Value::Object(stored), Value::Object(read), Value::Object(wanted)) => {
            // A stored field that `read` lacks is unknown to this version, and must stay.
            for removed in read.keys().filter(|field| !wanted.contains_key(*field)) {
                stored.remove(removed);
            }

            for (field, value) in wanted {
                match (stored.get_mut(field), read.get(field)) {
                    (Some(slot), Some(before)) => apply_difference(slot, before, value),
                    _ => {
                        stored.insert(field.clone(), value.clone());
                    }
                }
            }
        }
        // Items are matched by position, so a list whose length changes is replaced as a whole.
        (Value::Array(stored), Value::Array(read), Value::Array(wanted))
            if stored.len() == read.len() && read.len() == wanted.len() =>
        {
            for ((slot, before), value) in stored.iter_mut().zip(read).zip(wanted) {
                apply_difference(slot, before, value);
            }
        }
        (slot, _, _) => *slot = wanted.clone(),
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use serde_json::json;

    use super::*;

    #[test]
    fn sections_with_a_slash_are_items_of_a_list() {
        let record = |key: &str, value: &str| Record {
            key: Key::new(key),
            value: Arc::from(RawValue::from_string(value.to_owned()).unwrap()),
            revision: 1,
            index: Vec::new().into(),
        };
        let records = [
            record("network/P/lan", "{}"),
            record("network/P/lan#nodes/a", "1"),
            record("network/P/lan#nodes/b", "2"),
            record("network/P/lan#other", "3"),
        ];
        let joined = joined_sections(&records.iter().collect::<Vec<_>>());
        let joined: Value = serde_json::from_str(&joined).unwrap();
        assert_eq!(joined, json!({"nodes": [1, 2], "other": 3}));
    }

    #[test]
    fn unknown_fields_survive_a_write() {
        let mut stored = json!({"a": 1, "new": {"x": 1}, "list": [{"b": 1, "new": 2}]});
        let read = json!({"a": 1, "c": 3, "list": [{"b": 1}]});
        let wanted = json!({"a": 2, "list": [{"b": 5}]});
        apply_difference(&mut stored, &read, &wanted);
        assert_eq!(stored, json!({"a": 2, "new": {"x": 1}, "list": [{"b": 5, "new": 2}]}));
    }
}
