//! Authorizes a worker's transactions. A worker may write only the status sections that it owns.
//!
//! | section | for |
//! |---|---|
//! | `node#report`, `#conditions`, `#absence`, `#hold`; deleting `node#fence` and `member#awaited` | itself |
//! | `node#host_command_result`, `member#data_address`, `#wireguard`, `uplink#nodes/NODE` | itself |
//! | `pool#nodes/NODE`, `#founder`, `network#nodes/NODE`, `image#copies/NODE` | itself |
//! | `security-group#nodes/NODE` | itself |
//! | its own part of `san-lock/POOL` | itself |
//! | deleting `vm#left/NODE` and `#evictions/NODE` | itself |
//! | `vm#runtime`, `volume#data`, `image#content`, `snapshot#data`, `#cleaned` | objects on it |
//! | `volume#replica_set`; `volume#replica_reports/NODE` | volumes on it; its own copies |
//! | `vm#freeze`, `#firmware`, `snapshot#firmware`, `volume#keys`, `#encryption` | objects on it |
//! | `vm#departure`, `#arrival`; the prepared switch transaction | VMs migrating from or to it |
//! | `task#log` | tasks that wait for objects on it |
//!
//! A pool's founder can be replaced only after its node is removed. Events must name the node as
//! their actor. The records that a permission depends on must be unchanged at commit, and the
//! worker's own preconditions may refer only to objects that it writes or that are on its node.

use std::collections::BTreeSet;

use novacron_model::compute::vm::Migration;
use novacron_model::compute::vm::migration::SWITCH;
use novacron_model::monitoring::event::{self, Event};
use novacron_model::storage::pool::PoolInitializer;
use novacron_model::storage::replication::{self, ReplicaReport};
use novacron_model::{Node, ObjectRef, Project, Scope, key};
use novacron_store::txn::Append;
use novacron_store::{Key, Precondition, Put, ReadExt, Snapshot, Txn, object};

use super::{Write, rules_of};
use crate::admission::require_unchanged_record;
use crate::compute::vm::PLACEMENT;
use crate::index::{self, row};
use crate::storage::encryption;
use crate::storage::san;

/// Authorizes the transaction of a worker (a node without a replica of the store), or returns the
/// reason for denial. The caller must add the returned preconditions to the transaction, so that it
/// fails if the node loses its permission before the commit.
pub(super) fn check(state: &Snapshot, node: &str, txn: &Txn) -> Result<Vec<Precondition>, String> {
    let mut guards = Txn::new();

    // The target of a migration commits the transaction that assigns the VM to it. The leader has
    // prepared and stored that transaction, so an exact copy is exempt from the rules.
    if let Some(prepared) = prepared_switch(state, node, txn) {
        require_unchanged_record(&mut guards, state, &prepared);
        return Ok(guards.preconditions);
    }
    if let Some(counter) = txn.counters.first() {
        return Err(format!("node \"{node}\" may not change {}: it is a worker", counter.name));
    }

    let writer = Writer { state, node };
    // The worker's events and preconditions may refer to its node and to the objects it writes.
    let mut touched = BTreeSet::from([key::object::<Node>(None, node)]);
    let puts = txn.puts.iter().map(|put| (&put.key, Some(put)));
    let deletes = txn.deletes.iter().map(|key| (key, None));
    for (key, put) in puts.chain(deletes) {
        let permission = writer.permission(key, put).ok_or_else(|| {
            format!(
                "node \"{node}\" may not write {key}: a worker writes only its own status and \
                 that of its objects"
            )
        })?;
        if let WritePermission::WhileUnchanged(record) = permission {
            require_unchanged_record(&mut guards, state, &record);
        }
        if put.is_some() {
            // A worker must not create records for an object that does not exist.
            guards.preconditions.push(Precondition::Present(Key::new(key.object_key())));
        }
        touched.insert(key.object_key().to_owned());
    }

    for append in &txn.appends {
        writer.check_event(append, &touched)?;
    }

    // The rotation of a volume's key must not overlap a migration of its VM, so a precondition may
    // refer to that VM too.
    let vms: Vec<_> = touched.iter().filter_map(|key| encryption::vm_key(state, key)).collect();
    touched.extend(vms);

    // The outcome of any other precondition could reveal objects that the worker may not read.
    let is_allowed = |precondition: &Precondition| {
        object_of(precondition).is_some_and(|key| touched.contains(key) || writer.is_on_node(key))
    };
    match txn.preconditions.iter().find(|precondition| !is_allowed(precondition)) {
        Some(precondition) => Err(format!(
            "node \"{node}\" may not use precondition {precondition:?}: it is a worker"
        )),
        None => Ok(guards.preconditions),
    }
}

/// The key of the switch record, if it contains exactly this transaction and the node is the
/// migration's target.
fn prepared_switch(state: &Snapshot, node: &str, txn: &Txn) -> Option<String> {
    let is_placement = |put: &&Put| put.key.section() == Some(PLACEMENT);
    let object_key = txn.puts.iter().find(is_placement)?.key.object_key().to_owned();
    let switch = key::section(&object_key, SWITCH);
    let prepared: serde_json::Value = serde_json::from_str(state.get(&switch)?.value.get()).ok()?;

    let is_same = serde_json::to_value(txn).is_ok_and(|requested| requested == prepared);
    let is_target = migration(state, &object_key)?.to.as_str() == node;
    (is_same && is_target).then_some(switch)
}

fn migration(state: &Snapshot, object_key: &str) -> Option<Migration> {
    let record = state.get(&key::section(object_key, "migration"))?;
    serde_json::from_str(record.value.get()).ok()
}

/// The basis of a node's permission to write a record.
enum WritePermission {
    /// The permission is unconditional.
    Unconditional,
    /// The permission holds while this record is unchanged.
    WhileUnchanged(String),
}

struct Writer<'a> {
    state: &'a Snapshot,
    node: &'a str,
}

impl Writer<'_> {
    /// The node's permission to change a record, or `None` if it has none. `put` is the write, or
    /// `None` for a deletion.
    fn permission(&self, key: &Key, put: Option<&Put>) -> Option<WritePermission> {
        // The lock of a SAN pool is a shared record, in which a worker may change only its own
        // part.
        if put.is_some_and(|put| san::is_own_change(self.state, self.node, put)) {
            return Some(WritePermission::WhileUnchanged(key.to_string()));
        }

        // Only the status sections that the kind lists are writable, and never a spec. A section
        // that exists once for each node is named `LIST/NODE`.
        let section = key.section()?;
        let (name, section_node) = match section.split_once('/') {
            Some((list, node)) => (list, Some(node)),
            None => (section, None),
        };
        let writable = rules_of(key.object_key())?.writes;
        let (_, rule) = *writable.iter().find(|(listed, _)| *listed == name)?;

        // Index rows decide what a worker can read, so it may write only the one that a rule names.
        let allowed_row = match rule {
            Write::PerNode { index: Some(index) } => Some(row(index, self.node)),
            _ => None,
        };
        if let Some(put) = put
            && put.index.iter().any(|row| Some(row) != allowed_row.as_ref())
        {
            return None;
        }

        match section_node {
            None => self.section_permission(rule, key, put),
            Some(node) if node == self.node => self.own_entry_permission(rule, key, put),
            Some(_) => None,
        }
    }

    /// Applies a rule to the node's own entry in a per-node status list, the section `LIST/NODE`.
    /// Returns `None` to deny the change. `put` is `None` for a deletion, so the rules that inspect
    /// the written value deny deletions as well as values that cannot be decoded.
    fn own_entry_permission(
        &self,
        rule: Write,
        key: &Key,
        put: Option<&Put>,
    ) -> Option<WritePermission> {
        match rule {
            Write::PerNode { .. } => Some(WritePermission::Unconditional),
            Write::DeletePerNode => put.is_none().then_some(WritePermission::Unconditional),
            Write::OwnReport(node_named_in) => {
                let names_itself = node_named_in(put?.value.get())?.as_str() == self.node;
                names_itself.then_some(WritePermission::Unconditional)
            }
            Write::OwnReplica => {
                let placement = key::section(key.object_key(), replication::PLACEMENT);
                let has_copy =
                    self.state.get(&placement)?.index.contains(&row(index::REPLICA, self.node));

                let report: ReplicaReport = serde_json::from_str(put?.value.get()).ok()?;
                let names_itself = report.node.as_str() == self.node;
                (has_copy && names_itself).then_some(WritePermission::WhileUnchanged(placement))
            }
            // The other rules are for sections without a node's name.
            _ => None,
        }
    }

    /// Applies a rule to a status section that is not part of a per-node list. Returns `None` to
    /// deny the change, also if something that the rule reads is missing or cannot be decoded.
    /// `put` is `None` for a deletion. `WhileUnchanged` names the record that grants the
    /// permission, which must not change before the commit.
    fn section_permission(
        &self,
        rule: Write,
        key: &Key,
        put: Option<&Put>,
    ) -> Option<WritePermission> {
        let object_key = key.object_key();
        // A node's own objects, such as its `Node` and its `Member`, have its name.
        let is_own_object = object_key.rsplit('/').next() == Some(self.node);

        match rule {
            Write::OwnObject => is_own_object.then_some(WritePermission::Unconditional),
            Write::ValidOnOwnObject(is_valid) => {
                let is_valid = put.is_none_or(|put| is_valid(put.value.get()));
                (is_own_object && is_valid).then_some(WritePermission::Unconditional)
            }
            Write::DeleteFromOwnObject => {
                (is_own_object && put.is_none()).then_some(WritePermission::Unconditional)
            }
            Write::PoolFounder => {
                // The founder is the node that initializes a pool. A worker may claim that role for
                // itself, but may not delete a claim.
                let founder: PoolInitializer = serde_json::from_str(put?.value.get()).ok()?;
                let allowed = founder.node.as_str() == self.node && self.may_initialize(key);
                allowed.then(|| WritePermission::WhileUnchanged(key.to_string()))
            }
            Write::MigrationSource | Write::MigrationTarget => {
                let Migration { from, to, .. } = migration(self.state, object_key)?;
                let side = if matches!(rule, Write::MigrationSource) { from } else { to };
                if side.as_str() != self.node {
                    return None;
                }
                Some(WritePermission::WhileUnchanged(key::section(object_key, "migration")))
            }
            Write::Assigned => {
                self.assignment_record(object_key).map(WritePermission::WhileUnchanged)
            }
            Write::TaskTargetAssigned => {
                self.open_task_record(object_key).map(WritePermission::WhileUnchanged)
            }
            // These rules are for `LIST/NODE` sections.
            Write::PerNode { .. }
            | Write::DeletePerNode
            | Write::OwnReport(_)
            | Write::OwnReplica => None,
        }
    }

    /// Whether the pool has no founder yet, or its founder is this node or has been removed.
    fn may_initialize(&self, founder: &Key) -> bool {
        let Some(record) = self.state.get(founder.as_str()) else { return true };
        let known = serde_json::from_str::<PoolInitializer>(record.value.get());
        known.is_ok_and(|PoolInitializer { node, .. }| {
            node.as_str() == self.node
                || self.state.get(&key::object::<Node>(None, node.as_str())).is_none()
        })
    }

    /// The key of the record that places the object on this node, if it is here.
    fn assignment_record(&self, object_key: &str) -> Option<String> {
        let record = rules_of(object_key)?.assignment?(object_key)?;
        let placed = self.state.get(&record)?.index.contains(&row(index::NODE, self.node));
        placed.then_some(record)
    }

    /// The key of the task's `open` section, if the task waits for an object on this node.
    fn open_task_record(&self, task: &str) -> Option<String> {
        let open = key::section(task, "open");
        let rows = &self.state.get(&open)?.index;
        let mut awaited = rows.iter().filter(|(name, _)| name == index::WAITS_ON);
        awaited.any(|(_, object_key)| self.assignment_record(object_key).is_some()).then_some(open)
    }

    fn check_event(&self, append: &Append, touched: &BTreeSet<String>) -> Result<(), String> {
        let node = self.node;
        let event = serde_json::from_str::<Event>(append.value.get());
        let is_own = event.is_ok_and(|event| {
            event.actor == format!("node {node}")
                && event.object.is_none_or(|subject| self.may_report_on(&subject, touched))
        });

        // A smaller `keep` would erase the cluster's older events.
        if append.stream == event::STREAM && append.keep == event::KEEP && is_own {
            return Ok(());
        }
        Err(format!("node \"{node}\" may append only its own events to {}", append.stream))
    }

    /// Whether the node may report an event about an object: the transaction writes it, or it is
    /// indexed under this node.
    fn may_report_on(&self, subject: &ObjectRef, touched: &BTreeSet<String>) -> bool {
        let project = subject.project.as_ref();
        let project = project.and_then(|name| {
            object::get::<Project>(self.state, None, name.as_str()).skip_undecodable()
        });
        let scope = if subject.project.is_some() { Scope::Project } else { Scope::Cluster };
        let project_uid = project.map(|project| project.meta.uid);
        let object_key = key::prefix_of(&subject.kind, scope, project_uid) + &subject.name;
        touched.contains(&object_key) || self.is_on_node(&object_key)
    }

    fn is_on_node(&self, object_key: &str) -> bool {
        let node_row = row(index::NODE, self.node);
        self.state.object_records(object_key).iter().any(|record| record.index.contains(&node_row))
    }
}

/// The key of the object that a precondition refers to.
fn object_of(precondition: &Precondition) -> Option<&str> {
    match precondition {
        Precondition::Absent(key) | Precondition::At(key, _) | Precondition::Present(key) => {
            Some(key.object_key())
        }
        Precondition::NoIndex(..)
        | Precondition::NoIndexBeside(..)
        | Precondition::IndexCount(..) => None,
    }
}
