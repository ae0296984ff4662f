//! Wakes only the watches that a transaction may affect, so that the cost of a commit does not grow
//! with the number of unrelated watches.
//!
//! A topic is an object kind or an index row. Topics share a fixed number of slots; a collision
//! costs one needless wake-up.

use tokio::sync::Notify;

use crate::hub::AppliedTxn;
use crate::watch::Selection;

const SLOTS: usize = 1021;

#[derive(Debug)]
pub(crate) struct Topics {
    slots: Vec<Notify>,
    /// For selections without a topic, which every transaction may affect.
    any: Notify,
}

impl Topics {
    pub(crate) fn new() -> Self {
        Self { slots: (0..SLOTS).map(|_| Notify::new()).collect(), any: Notify::new() }
    }

    /// What a watch of `selection` waits on.
    pub(crate) fn of_selection(&self, selection: &Selection) -> &Notify {
        match selection {
            Selection::Prefix(prefix) => {
                prefix.split_once('/').map_or(&self.any, |(kind, _)| self.slot(kind, ""))
            }
            Selection::Index { name, value, .. } => self.slot(name, value),
            Selection::Stream(_) => &self.any,
        }
    }

    pub(crate) fn notify_affected(&self, txn: &AppliedTxn) {
        self.any.notify_waiters();
        for change in &txn.objects {
            if let Some((kind, _)) = change.key.as_str().split_once('/') {
                self.slot(kind, "").notify_waiters();
            }
            let rows = change.records.iter().flat_map(|record| record.index.iter());
            for (name, value) in rows.chain(&change.removed_rows) {
                self.slot(name, value).notify_waiters();
            }
        }
    }

    pub(crate) fn notify_all(&self) {
        self.any.notify_waiters();
        self.slots.iter().for_each(Notify::notify_waiters);
    }

    fn slot(&self, name: &str, value: &str) -> &Notify {
        let bytes = name.bytes().chain(value.bytes());
        &self.slots[bytes.fold(0, |hash, byte| (hash * 31 + usize::from(byte)) % SLOTS)]
    }
}
