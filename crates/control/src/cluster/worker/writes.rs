//! Authorizes a worker's transactions. A worker may write only the status sections that it owns.
//!
//! | section | for |
//! |---|---|
//! | `node#report`, `#absence`, `#hold`; deleting `node#fence` and `member#awaited` | itself |
//! | `pool#nodes/NODE`, `#founder`, `network#nodes/NODE`, `image#copies/NODE` | itself |
//! | deleting `vm#left/NODE` | itself |
//! | `vm#runtime`, `volume#data`, `image#content`, `snapshot#data`, `#cleaned` | objects on it |
//! | `vm#departure`, `#arrival`; the prepared switch transaction | VMs migrating from or to it |
//! | `task#log` | tasks that wait for objects on it |
//!
//! A pool's founder can be replaced only after its node is removed. Events must name the node as
//! their actor. The records that a permission depends on must be unchanged at commit, and the
//! worker's own preconditions may refer only to objects that it writes.

use std::collections::BTreeSet;

use novacron_model::compute::vm::Migration;
use novacron_model::compute::vm::migration::SWITCH;
use novacron_model::monitoring::event::{self, Event};
use novacron_model::storage::pool::PoolInitializer;
use novacron_model::{Node, ObjectRef, Project, Scope, key};
use novacron_store::txn::Append;
use novacron_store::{Key, Precondition, Put, Snapshot, Txn, object};

use super::{Write, rules_of};
use crate::admission::require_unchanged_record;
use crate::compute::vm::PLACEMENT;
use crate::index::{self, row};

/// Returns the preconditions that the node's permission depends on, or the reason for denial.
pub(super) fn check(at: &Snapshot, node: &str, txn: &Txn) -> Result<Vec<Precondition>, String> {
    let mut still = Txn::new();
    if let Some(prepared) = prepared(at, node, txn) {
        require_unchanged_record(&mut still, at, &prepared);
        return Ok(still.preconditions);
    }
    if let Some(counter) = txn.counters.first() {
        return Err(format!("node \"{node}\" may not change {}: it is a worker", counter.name));
    }
    let writer = Writer { at, node };
    let mut touched = BTreeSet::from([key::object::<Node>(None, node)]);
    let written = txn.puts.iter().map(|put| (&put.key, Some(put)));
    for (key, put) in written.chain(txn.deletes.iter().map(|key| (key, None))) {
        let right = writer.right(key, put).ok_or_else(|| {
            format!(
                "node \"{node}\" may not write {key}: a worker writes only its own status and \
                 that of its objects"
            )
        })?;
        if let Right::As(record) = right {
            require_unchanged_record(&mut still, at, &record);
        }
        if put.is_some() {
            still.preconditions.push(Precondition::Present(Key::new(key.object_key())));
        }
        touched.insert(key.object_key().to_owned());
    }
    txn.appends.iter().try_for_each(|append| writer.check_event(append, &touched))?;
    match txn.preconditions.iter().find(|it| !asks_about(it, &touched)) {
        Some(question) => {
            Err(format!("node \"{node}\" may not use precondition {question:?}: it is a worker"))
        }
        None => Ok(still.preconditions),
    }
}

/// The key of the switch record, if it contains exactly this transaction and the node is the
/// migration's target.
fn prepared(at: &Snapshot, node: &str, txn: &Txn) -> Option<String> {
    let placing = |put: &&Put| put.key.section() == Some(PLACEMENT);
    let family = txn.puts.iter().find(placing)?.key.object_key().to_owned();
    let switch = key::section(&family, SWITCH);
    let prepared: serde_json::Value = serde_json::from_str(at.get(&switch)?.value.get()).ok()?;
    let is_same = serde_json::to_value(txn).is_ok_and(|asked| asked == prepared);
    let goes_there = migration(at, &family)?.to.as_str() == node;
    (is_same && goes_there).then_some(switch)
}

fn migration(at: &Snapshot, family: &str) -> Option<Migration> {
    let record = at.get(&key::section(family, "migration"))?;
    serde_json::from_str(record.value.get()).ok()
}

/// The basis of a node's permission to write a record.
enum Right {
    /// The permission is unconditional.
    Own,
    /// The permission holds while this record is unchanged.
    As(String),
}

struct Writer<'a> {
    at: &'a Snapshot,
    node: &'a str,
}

impl Writer<'_> {
    /// `put` is the write, or `None` for a deletion.
    fn right(&self, key: &Key, put: Option<&Put>) -> Option<Right> {
        let (family, section) = (key.object_key(), key.section()?);
        let (name, section_node) =
            section.split_once('/').map_or((section, None), |(list, node)| (list, Some(node)));
        let (_, rule) = *rules_of(family)?.writes.iter().find(|(listed, _)| *listed == name)?;
        let rows = put.map_or(&[][..], |put| &put.index);
        let is_own_section = section_node == Some(self.node);
        let is_own_object = family.rsplit('/').next() == Some(self.node);
        match rule {
            Write::PerNode { index } => {
                let allowed = index.map(|index| row(index, self.node));
                let rows_allowed = rows.iter().all(|row| Some(row) == allowed.as_ref());
                (is_own_section && rows_allowed).then_some(Right::Own)
            }
            Write::DeletePerNode => (is_own_section && put.is_none()).then_some(Right::Own),
            _ if section_node.is_some() || !rows.is_empty() => None,
            Write::OwnObject => is_own_object.then_some(Right::Own),
            Write::DeleteFromOwnObject => (is_own_object && put.is_none()).then_some(Right::Own),
            Write::PoolFounder => {
                let founder: PoolInitializer = serde_json::from_str(put?.value.get()).ok()?;
                let allowed = founder.node.as_str() == self.node && self.may_initialize(key);
                allowed.then(|| Right::As(key.to_string()))
            }
            Write::MigrationSource | Write::MigrationTarget => {
                let Migration { from, to, .. } = migration(self.at, family)?;
                let side = if matches!(rule, Write::MigrationSource) { from } else { to };
                (side.as_str() == self.node).then(|| Right::As(key::section(family, "migration")))
            }
            Write::Assigned => self.here(family).map(Right::As),
            Write::TaskTargetAssigned => self.awaited(family).map(Right::As),
        }
    }

    /// Whether the pool has no founder yet, or its founder is this node or has been removed.
    fn may_initialize(&self, founder: &Key) -> bool {
        let Some(record) = self.at.get(founder.as_str()) else { return true };
        let known = serde_json::from_str::<PoolInitializer>(record.value.get());
        known.is_ok_and(|PoolInitializer { node, .. }| {
            node.as_str() == self.node
                || self.at.get(&key::object::<Node>(None, node.as_str())).is_none()
        })
    }

    /// The key of the record that places the object on this node, if it is here.
    fn here(&self, family: &str) -> Option<String> {
        let record = rules_of(family)?.assignment?(family)?;
        let placed = self.at.get(&record)?.index.contains(&row(index::NODE, self.node));
        placed.then_some(record)
    }

    /// The key of the task's `open` section, if the task waits for an object on this node.
    fn awaited(&self, task: &str) -> Option<String> {
        let open = key::section(task, "open");
        let rows = &self.at.get(&open)?.index;
        let mut awaited = rows.iter().filter(|(name, _)| name == index::WAITS_ON);
        awaited.any(|(_, family)| self.here(family).is_some()).then_some(open)
    }

    fn check_event(&self, append: &Append, touched: &BTreeSet<String>) -> Result<(), String> {
        let (node, event) = (self.node, serde_json::from_str::<Event>(append.value.get()));
        let own = event.is_ok_and(|event| {
            event.actor == format!("node {node}")
                && event.object.is_none_or(|it| self.knows(&it, touched))
        });
        if append.stream == event::STREAM && append.keep == event::KEEP && own {
            return Ok(());
        }
        Err(format!("node \"{node}\" may append only its own events to {}", append.stream))
    }

    /// Whether the node may report an event about an object: the transaction writes it, or it is
    /// indexed under this node.
    fn knows(&self, about: &ObjectRef, touched: &BTreeSet<String>) -> bool {
        let project = about.project.as_ref();
        let project =
            project.and_then(|name| object::get::<Project>(self.at, None, name.as_str()).ok()?);
        let scope = if about.project.is_some() { Scope::Project } else { Scope::Cluster };
        let family =
            key::prefix_of(&about.kind, scope, project.map(|it| it.meta.uid)) + &about.name;
        let here = row(index::NODE, self.node);
        touched.contains(&family)
            || self.at.object_records(&family).iter().any(|it| it.index.contains(&here))
    }
}

fn asks_about(precondition: &Precondition, touched: &BTreeSet<String>) -> bool {
    match precondition {
        Precondition::Absent(key) | Precondition::At(key, _) | Precondition::Present(key) => {
            touched.contains(key.object_key())
        }
        Precondition::NoIndex(..) | Precondition::NoIndexBeside(..) => false,
    }
}
