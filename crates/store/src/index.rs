//! The secondary index: the rows of all records, sorted by name, value and key.

use std::cmp::Ordering;
use std::sync::Arc;

use imbl::OrdSet;

use crate::key::Key;
use crate::snapshot::Record;

#[derive(Debug, Clone, Default)]
pub(crate) struct Index(OrdSet<Entry>);

/// One row of a record. It shares the record's text, so that copying a tree node allocates nothing
/// for its entries.
#[derive(Debug, Clone)]
struct Entry {
    rows: Arc<[(String, String)]>,
    position: usize,
    key: Key,
}

impl Index {
    pub fn insert(&mut self, record: &Record) {
        self.0.extend(entries(record));
    }

    pub fn remove(&mut self, record: &Record) {
        for entry in entries(record) {
            self.0.remove(&entry);
        }
    }

    /// Keys of the records that carry the row, in order, from `start` on.
    pub fn keys<'a>(
        &'a self,
        name: &'a str,
        value: &'a str,
        start: &str,
    ) -> impl Iterator<Item = &'a Key> {
        let rows = Arc::new([(name.to_owned(), value.to_owned())]);
        self.0
            .range(Entry { rows, position: 0, key: Key::new(start) }..)
            .take_while(move |entry| entry.row() == (name, value))
            .map(|entry| &entry.key)
    }
}

fn entries(record: &Record) -> impl Iterator<Item = Entry> {
    let entry = |position| Entry { rows: record.index.clone(), position, key: record.key.clone() };
    (0..record.index.len()).map(entry)
}

impl Entry {
    fn row(&self) -> (&str, &str) {
        let (name, value) = &self.rows[self.position];
        (name, value)
    }
}

impl Ord for Entry {
    fn cmp(&self, other: &Self) -> Ordering {
        (self.row(), &self.key).cmp(&(other.row(), &other.key))
    }
}

impl PartialOrd for Entry {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Entry {
    fn eq(&self, other: &Self) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for Entry {}
