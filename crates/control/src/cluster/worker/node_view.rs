//! Computes a worker's node view: the objects on the node and the objects they refer to.

use std::collections::{BTreeMap, BTreeSet};

use novacron_model::{Member, Node, Vm, key};
use novacron_store::view::{NodeView, ViewBuilder};
use novacron_store::{Key, Record, Revision, Snapshot};
use serde::Deserialize;
use uuid::Uuid;

use super::{References, Sections, WorkerPolicy, rules_of};
use crate::index::{self, row};

pub(super) struct NodeViewBuilder {
    rights: WorkerPolicy,
    node: String,
    /// Uids of the guests that may be running on the node, until their VMs have been looked up.
    guests: Vec<String>,
    /// VMs assigned to other nodes whose guests still run on this one.
    strangers: Vec<Key>,
    /// The references of each object, cached from the last computation.
    named: BTreeMap<Key, Named>,
}

/// The cached references of one object.
struct Named {
    /// The object's highest revision and record count, for cache validation.
    stamp: (Revision, usize),
    references: References,
}

impl NodeViewBuilder {
    pub fn new(rights: WorkerPolicy, node: &str, guests: Vec<String>) -> Self {
        let (node, strangers, named) = (node.to_owned(), Vec::new(), BTreeMap::new());
        Self { rights, node, guests, strangers, named }
    }
}

impl ViewBuilder for NodeViewBuilder {
    fn build(&mut self, at: &Snapshot) -> NodeView {
        let mut sight = NodeView::default();
        let node = self.node.as_str();
        sight.add_object(at, &key::object::<Node>(None, node));
        sight.add_object(at, &key::object::<Member>(None, node));
        self.add_global_objects(at, &mut sight);
        let mut open = Vec::new();
        for name in [index::NODE, index::COPY] {
            sight.watch_index(name, node);
            open.extend(at.indexed(name, node, ""));
        }
        if !self.guests.is_empty() {
            self.strangers = strangers(at, &open, std::mem::take(&mut self.guests));
        }
        open.extend(self.strangers.iter().cloned());
        for family in &open {
            self.add_object(at, &mut sight, family.as_str());
        }
        let mut named = BTreeMap::new();
        while let Some(family) = open.pop() {
            if named.contains_key(&family) {
                continue;
            }
            let known =
                self.named.remove(&family).filter(|known| known.stamp == stamp(at, &family));
            let known = known.unwrap_or_else(|| Named::by(at, &family));
            for (name, value) in &known.references.rows {
                sight.watch_index(name, value);
                for each in at.indexed(name, value, "") {
                    self.add_object(at, &mut sight, each.as_str());
                    if rules_of(each.as_str()).is_some_and(|rules| rules.follow_from_index) {
                        open.push(each);
                    }
                }
            }
            for each in &known.references.objects {
                self.add_object(at, &mut sight, each.as_str());
            }
            open.extend(known.references.followed.iter().cloned());
            named.insert(family, known);
        }
        self.named = named;
        sight
    }
}

impl NodeViewBuilder {
    fn add_global_objects(&self, at: &Snapshot, sight: &mut NodeView) {
        let commons = self.rights.global_objects();
        for family in &commons.objects {
            self.add_object(at, sight, family.as_str());
        }
        for family in commons.nodes.values() {
            sight.add_record(at, family.as_str());
            sight.add_record(at, &key::section(family.as_str(), "report"));
        }
    }

    /// Adds an object to the view. For per-node status sections, a worker receives only its own.
    fn add_object(&self, at: &Snapshot, sight: &mut NodeView, family: &str) {
        match rules_of(family).map(|rules| &rules.sections) {
            None => {}
            Some(Sections::All) => sight.add_object(at, family),
            Some(Sections::PerNode { list, shared }) => {
                sight.add_record(at, family);
                sight.add_record(at, &key::section(family, &format!("{list}/{}", self.node)));
                if let Some(add_shared) = shared {
                    add_shared(at, sight, family);
                }
            }
        }
    }
}

fn stamp(at: &Snapshot, family: &Key) -> (Revision, usize) {
    let records = at.object_records(family.as_str());
    (records.iter().map(|record| record.revision).max().unwrap_or(0), records.len())
}

impl Named {
    fn by(at: &Snapshot, family: &Key) -> Self {
        let name = family.as_str();
        let project = name.split('/').nth(1).and_then(|project| Uuid::parse_str(project).ok());
        let mut references = References { project, ..References::default() };
        references.add_indexed(row(index::WAITS_ON, name));
        if let Some(collect) = rules_of(name).and_then(|rules| rules.references) {
            collect(at, name, &mut references);
        }
        Self { stamp: stamp(at, family), references }
    }
}

/// The keys of the VMs with these uids that are not among the node's own objects.
fn strangers(at: &Snapshot, own: &[Key], mut guests: Vec<String>) -> Vec<Key> {
    #[derive(Deserialize)]
    struct Head {
        meta: Uid,
    }
    #[derive(Deserialize)]
    struct Uid {
        uid: Uuid,
    }
    let uid = |record: &Record| {
        let head = serde_json::from_str::<Head>(record.value.get()).ok()?;
        Some(head.meta.uid.to_string())
    };
    let own: BTreeSet<String> =
        own.iter().filter_map(|family| uid(at.get(family.as_str())?)).collect();
    guests.retain(|guest| !own.contains(guest));
    if guests.is_empty() {
        // The common case: avoid scanning all VMs in the cluster.
        return Vec::new();
    }
    let prefix = key::prefix::<Vm>(None);
    let specs = at.scan(&prefix, &prefix).filter(|record| record.key.section().is_none());
    let theirs = specs.filter(|record| uid(record).is_some_and(|uid| guests.contains(&uid)));
    theirs.map(|record| record.key.clone()).collect()
}
