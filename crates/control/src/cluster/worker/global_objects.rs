//! The global objects that every worker sees, regardless of its workload.

use std::collections::{BTreeMap, BTreeSet};

use novacron_model::network::NetworkKind;
use novacron_model::{Kind, Member, Network, Node, Pool, key};
use novacron_store::{Change, Key, Record, Snapshot, object};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::kind;
use crate::storage::storage_placement::is_witness;

/// The keys of the global objects.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct GlobalObjects {
    /// Members with a replica, which serve requests, and awaited members, which block VM starts.
    pub members: BTreeSet<Key>,
    pub pools: BTreeSet<Key>,
    pub bridges: BTreeSet<Key>,
    /// One node per hardware class.
    pub nodes: BTreeMap<HardwareClass, Key>,
}

/// A hardware class: a node's reported hypervisors and the CPU models they offer.
pub(super) type HardwareClass = String;

impl GlobalObjects {
    pub fn of(at: &Snapshot) -> Self {
        let mut commons = Self::default();
        for prefix in [key::prefix::<Member>(None), key::prefix::<Pool>(None)] {
            for (family, records) in object_keys(at, &prefix) {
                if kind(&prefix) == Pool::KIND {
                    commons.pools.insert(family);
                } else if is_asked(&records) {
                    commons.members.insert(family);
                }
            }
        }
        let networks = object_keys(at, &key::prefix::<Network>(None)).into_iter();
        let bridges = networks.filter(|(_, records)| is_bridge(records));
        commons.bridges = bridges.map(|(family, _)| family).collect();
        for (family, records) in object_keys(at, &key::prefix::<Node>(None)) {
            let name = family.as_str().rsplit('/').next().unwrap_or_default();
            if let Some(make) = make(&records)
                && !is_witness(at, name)
            {
                commons.nodes.entry(make).or_insert(family);
            }
        }
        commons
    }

    /// Whether a change can affect the set of global objects.
    pub fn may_change(&self, change: &Change) -> bool {
        let (family, records): (&Key, Vec<&Record>) = match change {
            Change::Family { family, records, .. } => (family, records.iter().collect()),
            Change::Gone { family, .. } => (family, Vec::new()),
            Change::Entry { .. } => return false,
        };
        match kind(family.as_str()) {
            Member::KIND => is_asked(&records) != self.members.contains(family),
            Pool::KIND => records.is_empty() == self.pools.contains(family),
            Network::KIND => is_bridge(&records) != self.bridges.contains(family),
            Node::KIND => {
                let make = make(&records);
                let shown = |(known, node): (&HardwareClass, &Key)| {
                    node == family && make.as_ref() != Some(known)
                };
                // The first node by name represents its class, so all replicas choose the same one.
                let is_first =
                    |make: &HardwareClass| self.nodes.get(make).is_none_or(|first| family < first);
                make.as_ref().is_some_and(is_first) || self.nodes.iter().any(shown)
            }
            _ => false,
        }
    }
}

fn object_keys<'a>(at: &'a Snapshot, prefix: &str) -> Vec<(Key, Vec<&'a Record>)> {
    let mut families: Vec<(Key, Vec<&Record>)> = Vec::new();
    for record in at.scan(prefix, prefix) {
        match families.last_mut() {
            Some((family, records)) if family.as_str() == record.key.object_key() => {
                records.push(record);
            }
            _ => families.push((Key::new(record.key.object_key()), vec![record])),
        }
    }
    families
}

fn is_asked(records: &[&Record]) -> bool {
    let member = object::assemble::<Member>(records).ok().flatten();
    member.is_some_and(|member| member.spec.replica || member.status.awaited.is_some())
}

fn is_bridge(records: &[&Record]) -> bool {
    let own: Vec<&Record> = records.iter().copied().take(1).collect();
    let network = object::assemble::<Network>(&own).ok().flatten();
    network.is_some_and(|network| network.spec.kind == NetworkKind::Bridge)
}

/// The hardware class of a node; `None` until it has reported.
fn make(records: &[&Record]) -> Option<HardwareClass> {
    #[derive(Deserialize)]
    struct Report<'a> {
        #[serde(borrow)]
        hypervisors: &'a RawValue,
    }
    let report = records.iter().find(|record| record.key.section() == Some("report"))?;
    let report: Report<'_> = serde_json::from_str(report.value.get()).ok()?;
    Some(report.hypervisors.get().to_owned())
}
