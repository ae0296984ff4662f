//! Collects the record changes of a rename. Records are edited as JSON, so that fields unknown to
//! this version survive, and each one must be unchanged at commit.

use std::collections::BTreeMap;

use novacron_model::meta::check_name;
use novacron_model::{Error, Kind, Object, Result, key};
use novacron_store::{Key, Precondition, Put, Snapshot, Txn};
use serde_json::Value;
use uuid::Uuid;

use super::busy_error;
use crate::admission::require_unchanged_record;
use crate::{index, reference};

pub(super) struct Changes<'a> {
    pub state: &'a Snapshot,
    pub project: Uuid,
    pub txn: Txn,
    /// The records to write, by their current key.
    records: BTreeMap<Key, Value>,
    /// The new object keys, by the current ones.
    moves: BTreeMap<String, String>,
}

impl<'a> Changes<'a> {
    pub fn new(state: &'a Snapshot, project: Uuid) -> Self {
        Self { state, project, txn: Txn::new(), records: BTreeMap::new(), moves: BTreeMap::new() }
    }

    pub fn key<K: Kind>(&self, target: &Object<K>) -> String {
        key::object::<K>(Some(self.project), target.name())
    }

    /// Requires that these sections of an object are unchanged at commit, or still absent.
    pub fn require_sections<K: Kind>(&mut self, target: &Object<K>, sections: &[&str]) {
        let object_key = self.key(target);
        for section in sections {
            require_unchanged_record(
                &mut self.txn,
                self.state,
                &key::section(&object_key, section),
            );
        }
    }

    /// Requires that no task or other object waits for this one, now or at commit.
    pub fn require_no_waiters<K: Kind>(&mut self, target: &Object<K>) -> Result<()> {
        let object_key = self.key(target);
        if !self.state.indexed(index::WAITS_ON, &object_key, "").is_empty() {
            return Err(busy_error(target, "has an unfinished task"));
        }
        self.txn.preconditions.push(Precondition::NoIndex(index::WAITS_ON.to_owned(), object_key));
        Ok(())
    }

    /// Renames an object and the references to it. The new name must be free. The records are only
    /// collected here; `into_txn` moves them to their new keys.
    pub fn move_object<K: Kind>(&mut self, target: &Object<K>, new: &str) -> Result<()> {
        let kind = key::display_kind(K::KIND);
        check_name::<K>(new).map_err(|error| {
            Error::invalid(
                "name",
                format!("{kind} \"{}\" cannot be renamed: {error}", target.name()),
            )
        })?;

        let old_key = self.key(target);
        let new_key = key::object::<K>(Some(self.project), new);
        if self.state.get(&new_key).is_some() {
            return Err(Error::conflict(format!("{kind} \"{new}\" exists already")).at("name"));
        }
        // A task that waits for the object holds its key, and would not find it under the new one.
        self.require_no_waiters(target)?;
        self.txn.preconditions.push(Precondition::Absent(Key::new(&new_key)));

        // Remove sections that were written after an earlier object of the new name was deleted.
        let orphans = self.state.object_records(&new_key);
        self.txn.deletes.extend(orphans.iter().map(|record| record.key.clone()));

        self.load_records(&old_key)?;
        self.replace(&old_key, "meta.name", target.name(), new)?;
        self.replace_in_referrers(target, new)?;
        self.moves.insert(old_key, new_key);
        Ok(())
    }

    /// Adds all records of an object to those to write. Earlier edits of them are kept.
    fn load_records(&mut self, object_key: &str) -> Result<()> {
        for record in self.state.object_records(object_key) {
            if !self.records.contains_key(&record.key) {
                let value = self.state.read(record.key.as_str())?.unwrap_or(Value::Null);
                self.records.insert(record.key.clone(), value);
            }
        }
        Ok(())
    }

    /// Replaces an object's name in the generic references to it.
    fn replace_in_referrers<K: Kind>(&mut self, target: &Object<K>, new: &str) -> Result<()> {
        for referrer in reference::referrers(self.state, target.meta.uid) {
            for reference in referrer.references_to(K::DESCRIPTOR.id) {
                let path = format!("spec.{}", reference.path);
                self.replace(referrer.key.as_str(), &path, target.name(), new)?;
            }
        }
        Ok(())
    }

    /// Replaces the name `old` at a path of a record, if the record exists and has it there. Path
    /// segments are separated by dots, and a list stands for each of its items.
    pub fn replace(&mut self, record_key: &str, path: &str, old: &str, new: &str) -> Result<()> {
        let path: Vec<&str> = path.split('.').collect();
        if let Some(value) = self.records.get_mut(record_key) {
            replace_at(value, &path, old, new);
        } else if let Some(mut value) = self.state.read::<Value>(record_key)?
            && replace_at(&mut value, &path, old, new)
        {
            self.records.insert(Key::new(record_key), value);
        }
        Ok(())
    }

    /// Writes each collected record with its index rows, under the new key if its object has moved.
    pub fn into_txn(self) -> Result<Txn> {
        let Self { state, mut txn, records, moves, .. } = self;
        for (old_key, value) in records {
            require_unchanged_record(&mut txn, state, old_key.as_str());
            let index = state.get(old_key.as_str()).map(|record| record.index.to_vec());

            let new_key = match (moves.get(old_key.object_key()), old_key.section()) {
                (None, _) => old_key.clone(),
                (Some(object_key), None) => Key::new(object_key),
                (Some(object_key), Some(section)) => Key::from(key::section(object_key, section)),
            };
            if new_key != old_key {
                txn.deletes.push(old_key);
            }
            txn.puts.push(Put { index: index.unwrap_or_default(), ..Put::json(new_key, &value)? });
        }
        Ok(txn)
    }
}

/// Returns whether anything was replaced.
fn replace_at(value: &mut Value, path: &[&str], old: &str, new: &str) -> bool {
    match (value, path) {
        (Value::Array(items), _) => {
            let mut replaced = false;
            for item in items {
                replaced |= replace_at(item, path, old, new);
            }
            replaced
        }
        (Value::Object(fields), [field, rest @ ..]) => {
            fields.get_mut(*field).is_some_and(|inner| replace_at(inner, rest, old, new))
        }
        (Value::String(text), []) if text.as_str() == old => {
            new.clone_into(text);
            true
        }
        _ => false,
    }
}
