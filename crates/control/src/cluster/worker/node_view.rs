//! Computes a worker's node view: the objects on the node and the objects they refer to.

use std::collections::{BTreeMap, BTreeSet};

use novacron_model::network::routing::SEGMENT;
use novacron_model::{Member, Node, Vm, key};
use novacron_store::version::ACTIVE;
use novacron_store::view::{NodeView, ViewBuilder};
use novacron_store::{Key, Record, Revision, Snapshot};
use serde::Deserialize;
use uuid::Uuid;

use super::{References, Sections, WorkerPolicy, rules_of};
use crate::index::{self, row};

pub(super) struct NodeViewBuilder {
    policy: WorkerPolicy,
    node: String,
    /// Uids of the guests that may be running on the node, until their VMs have been looked up.
    guests: Vec<String>,
    /// VMs assigned to other nodes whose guests still run on this one.
    foreign_vms: Vec<Key>,
    /// The references of each object, cached from the last computation.
    cache: BTreeMap<Key, CachedReferences>,
}

/// The cached references of one object.
struct CachedReferences {
    /// The object's highest revision and record count, for cache validation.
    version: (Revision, usize),
    references: References,
}

impl NodeViewBuilder {
    pub fn new(policy: WorkerPolicy, node: &str, guests: Vec<String>) -> Self {
        Self {
            policy,
            node: node.to_owned(),
            guests,
            foreign_vms: Vec::new(),
            cache: BTreeMap::new(),
        }
    }
}

impl ViewBuilder for NodeViewBuilder {
    /// Collects everything that the worker may read in this state. A worker is a node without a
    /// replica of the store; it receives only this view.
    fn build(&mut self, state: &Snapshot) -> NodeView {
        let mut view = NodeView::default();
        let node = self.node.as_str();
        view.add_object(state, &key::object::<Node>(None, node));
        view.add_object(state, &key::object::<Member>(None, node));
        self.add_global_objects(state, &mut view);

        // The workload is the objects assigned to the node, and the images and replicated volumes
        // of which it has copies.
        let mut workload = Vec::new();
        for name in [index::NODE, index::COPY, index::REPLICA] {
            view.watch_index(name, node);
            workload.extend(state.indexed(name, node, ""));
        }

        // `guests` holds the UIDs of the VMs that the worker was running when it subscribed to this
        // view. If one is now assigned to another node, the worker must see that, so that it kills
        // the guest. The search may scan all VMs, so only the first build does it: it empties
        // `guests`, and later builds reuse `foreign_vms`.
        if !self.guests.is_empty() {
            self.foreign_vms = find_foreign_vms(state, &workload, std::mem::take(&mut self.guests));
        }
        workload.extend(self.foreign_vms.iter().cloned());

        for object_key in &workload {
            self.add_object(state, &mut view, object_key.as_str());
        }
        self.add_references(state, &mut view, workload);
        view
    }
}

impl NodeViewBuilder {
    fn add_global_objects(&self, state: &Snapshot, view: &mut NodeView) {
        view.add_record(state, ACTIVE);
        view.add_record(state, crate::cluster::settings::KEY);
        view.add_record(state, crate::network::egress::KEY);

        let globals = self.policy.global_objects();
        for object_key in &globals.objects {
            self.add_object(state, view, object_key.as_str());
        }
        for object_key in globals.nodes.values() {
            view.add_record(state, object_key.as_str());
            view.add_record(state, &key::section(object_key.as_str(), "report"));
        }
        if let Some(network_key) = &globals.managed_network {
            view.add_record(state, &key::section(network_key.as_str(), SEGMENT));
        }
    }

    /// Adds to the worker's view the objects that those in `pending` refer to, by key or through an
    /// index. Access is not transitive by default: an added object's own references are added only
    /// if the referring object marks it as `followed`, or if it was found through an index and its
    /// kind sets `follow_from_index`. Each object's references are cached between builds until the
    /// object changes.
    fn add_references(&mut self, state: &Snapshot, view: &mut NodeView, mut pending: Vec<Key>) {
        let mut visited = BTreeMap::new();
        // Most VMs of a node refer to the same project, network and image.
        let mut added = BTreeSet::new();
        while let Some(object_key) = pending.pop() {
            if visited.contains_key(&object_key) {
                continue;
            }
            let cached = match self.cache.remove(&object_key) {
                Some(cached) if cached.version == version(state, &object_key) => cached,
                _ => CachedReferences::collect(state, &object_key),
            };

            // A reference to an index row stands for every object that has the row, now or later.
            for (name, value) in &cached.references.rows {
                view.watch_index(name, value);
                for referenced in state.indexed(name, value, "") {
                    self.add_object(state, view, referenced.as_str());
                    if rules_of(referenced.as_str()).is_some_and(|rules| rules.follow_from_index) {
                        pending.push(referenced);
                    }
                }
            }

            for referenced in &cached.references.objects {
                if added.insert(referenced.clone()) {
                    self.add_object(state, view, referenced.as_str());
                }
            }
            pending.extend(cached.references.followed.iter().cloned());
            visited.insert(object_key, cached);
        }

        // Replacing the cache drops the objects that have left the view.
        self.cache = visited;
    }

    /// Adds an object to the view. For per-node status sections, a worker receives only its own.
    fn add_object(&self, state: &Snapshot, view: &mut NodeView, object_key: &str) {
        match rules_of(object_key).map(|rules| &rules.sections) {
            None => {}
            Some(Sections::All) => view.add_object(state, object_key),
            Some(Sections::PerNode { list, shared }) => {
                view.add_record(state, object_key);
                view.add_record(state, &key::section(object_key, &format!("{list}/{}", self.node)));
                if let Some(add_shared) = shared {
                    add_shared(state, view, object_key);
                }
            }
        }
    }
}

fn version(state: &Snapshot, object_key: &Key) -> (Revision, usize) {
    let records = state.object_records(object_key.as_str());
    (records.iter().map(|record| record.revision).max().unwrap_or(0), records.len())
}

impl CachedReferences {
    fn collect(state: &Snapshot, object_key: &Key) -> Self {
        let name = object_key.as_str();
        let project = name.split('/').nth(1).and_then(|project| Uuid::parse_str(project).ok());
        let mut references = References { project, ..References::default() };
        references.add_indexed(row(index::WAITS_ON, name));
        if let Some(collect) = rules_of(name).and_then(|rules| rules.references) {
            collect(state, name, &mut references);
        }
        Self { version: version(state, object_key), references }
    }
}

/// The keys of the VMs whose uids are in `guests`, except those among the node's `own` objects. A
/// uid that belongs to no readable VM is ignored.
fn find_foreign_vms(state: &Snapshot, own: &[Key], mut guests: Vec<String>) -> Vec<Key> {
    #[derive(Deserialize)]
    struct Head {
        meta: Uid,
    }
    #[derive(Deserialize)]
    struct Uid {
        uid: Uuid,
    }

    // Only the uid is decoded, because this may run for every VM in the cluster.
    let uid = |record: &Record| {
        let head = serde_json::from_str::<Head>(record.value.get()).ok()?;
        Some(head.meta.uid.to_string())
    };

    let own: BTreeSet<String> =
        own.iter().filter_map(|object_key| uid(state.get(object_key.as_str())?)).collect();
    guests.retain(|guest| !own.contains(guest));
    if guests.is_empty() {
        // The common case: avoid scanning all VMs in the cluster.
        return Vec::new();
    }

    let prefix = key::prefix::<Vm>(None);
    let specs = state.scan(&prefix, &prefix).filter(|record| record.key.section().is_none());
    let foreign = specs.filter(|record| uid(record).is_some_and(|uid| guests.contains(&uid)));
    foreign.map(|record| record.key.clone()).collect()
}
