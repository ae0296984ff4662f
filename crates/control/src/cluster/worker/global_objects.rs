//! The global objects that every worker sees, regardless of its workload.

use std::collections::{BTreeMap, BTreeSet};

use novacron_model::network::routing::SEGMENT;
use novacron_model::{KindId, Node, key};
use novacron_store::{Change, Key, Record, Snapshot};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::rules_of;
use crate::kind::hooks;
use crate::network::managed_networks;
use crate::storage::storage_placement::is_witness;

/// The keys of the global objects.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct GlobalObjects {
    /// The objects that their kind selects as global.
    pub objects: BTreeSet<Key>,
    /// One node per hardware class.
    pub nodes: BTreeMap<HardwareClass, Key>,
    /// One managed network. It indicates to a worker that other nodes accept VXLAN from it.
    pub managed_network: Option<Key>,
}

/// A hardware class: a node's reported hypervisors and the CPU models they offer.
pub(super) type HardwareClass = String;

impl GlobalObjects {
    pub fn collect(state: &Snapshot) -> Self {
        let managed_network = managed_networks(state).into_iter().next();
        let mut globals = Self { managed_network, ..Self::default() };

        for kind in KindId::all() {
            let rules = hooks(kind).worker.as_ref();
            let Some(is_global) = rules.and_then(|rules| rules.global) else { continue };
            let objects =
                records_by_object(state, &key::prefix_of(kind.name(), kind.info().scope, None));
            let selected = objects.into_iter().filter(|(_, records)| is_global(records));
            globals.objects.extend(selected.map(|(object_key, _)| object_key));
        }

        for (object_key, records) in records_by_object(state, &key::prefix::<Node>(None)) {
            let name = object_key.as_str().rsplit('/').next().unwrap_or_default();
            if let Some(class) = hardware_class(&records)
                && !is_witness(state, name)
            {
                globals.nodes.entry(class).or_insert(object_key);
            }
        }
        globals
    }

    /// Whether a change can affect the set of global objects.
    pub fn may_change(&self, change: &Change) -> bool {
        let (object_key, records): (&Key, Vec<&Record>) = match change {
            Change::Updated { key: object_key, records, .. } => {
                (object_key, records.iter().collect())
            }
            Change::Removed { key: object_key, .. } => (object_key, Vec::new()),
            Change::Entry { .. } => return false,
        };

        if let Some(is_global) = rules_of(object_key.as_str()).and_then(|rules| rules.global) {
            let is_global_now = !records.is_empty() && is_global(&records);
            if is_global_now != self.objects.contains(object_key) {
                return true;
            }
        }

        match KindId::of_key(object_key.as_str()) {
            Some(KindId::Network) => self.may_change_managed_network(object_key, &records),
            Some(KindId::Node) => self.may_change_class_nodes(object_key, &records),
            _ => false,
        }
    }

    /// Whether the network becomes the first managed one, or ceases to be.
    fn may_change_managed_network(&self, network_key: &Key, records: &[&Record]) -> bool {
        let first = self.managed_network.as_ref();
        let is_managed = records.iter().any(|record| record.key.section() == Some(SEGMENT));
        if is_managed {
            first.is_none_or(|first| network_key < first)
        } else {
            first == Some(network_key)
        }
    }

    /// Whether the node begins or ceases to represent a hardware class.
    fn may_change_class_nodes(&self, node_key: &Key, records: &[&Record]) -> bool {
        // The first node by name represents its class, so all replicas choose the same one.
        let class = hardware_class(records);
        if let Some(class) = &class
            && self.nodes.get(class).is_none_or(|first| node_key < first)
        {
            return true;
        }

        let has_left_class = |(old_class, representative): (&HardwareClass, &Key)| {
            representative == node_key && class.as_ref() != Some(old_class)
        };
        self.nodes.iter().any(has_left_class)
    }
}

fn records_by_object<'a>(state: &'a Snapshot, prefix: &str) -> Vec<(Key, Vec<&'a Record>)> {
    let mut objects: Vec<(Key, Vec<&Record>)> = Vec::new();
    for record in state.scan(prefix, prefix) {
        match objects.last_mut() {
            Some((object_key, records)) if object_key.as_str() == record.key.object_key() => {
                records.push(record);
            }
            _ => objects.push((Key::new(record.key.object_key()), vec![record])),
        }
    }
    objects
}

/// The hardware class of a node; `None` until it has reported.
fn hardware_class(records: &[&Record]) -> Option<HardwareClass> {
    #[derive(Deserialize)]
    struct Report<'a> {
        #[serde(borrow)]
        hypervisors: &'a RawValue,
    }

    let report = records.iter().find(|record| record.key.section() == Some("report"))?;
    let report: Report<'_> = serde_json::from_str(report.value.get()).ok()?;
    Some(report.hypervisors.get().to_owned())
}
