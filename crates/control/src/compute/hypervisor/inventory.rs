//! Copies a hypervisor's inventory into the store: hosts as nodes, and VMs as discovered VMs.

use std::collections::{BTreeMap, BTreeSet};

use novacron_model::cluster::node::{NodeSpec, NodeStatus};
use novacron_model::compute::hypervisor::discovered::{
    self, DiscoveredVmSpec, DiscoveredVmStatus, object_name,
};
use novacron_model::compute::hypervisor::inventory::{HostInfo, HostState, VmInfo};
use novacron_model::compute::hypervisor::{HypervisorConnection, RemoteHost, to_label};
use novacron_model::{
    DiscoveredVm, Error, Hypervisor, Level, Meta, Name, Node, Object, Result, Time, key,
};
use novacron_store::{Key, Precondition, ReadExt, Snapshot, Txn, object, version};
use uuid::Uuid;

use super::{CONNECTION, HOSTS_INDEX, REMOTE, discovered_prefix, hosts};
use crate::cluster::node::self_registered_meta;
use crate::events::{self, CONTROL, EventDraft};
use crate::index::{self, row};

/// A hypervisor's hosts and VMs, by their IDs.
#[derive(Debug, Clone, Default)]
pub struct Inventory {
    pub product: String,
    pub hosts: BTreeMap<String, HostInfo>,
    pub vms: BTreeMap<String, VmInfo>,
    pub datastore_error: Option<Error>,
}

/// The stored VMs of a hypervisor.
pub fn stored_vms(state: &Snapshot, hypervisor: &str) -> Vec<VmInfo> {
    let prefix = discovered_prefix(hypervisor);
    let read = |key: &Key| object::get_spec::<DiscoveredVm>(state, key.as_str()).skip_undecodable();
    let stored = state.scan(&prefix, &prefix).filter_map(|record| read(&record.key));
    stored.map(|discovered| discovered.spec.vm).collect()
}

/// Builds the transactions of a gateway that uses this generation of `hypervisor`.
pub struct Mirror<'a> {
    pub state: &'a Snapshot,
    pub hypervisor: &'a Object<Hypervisor>,
    pub now: Time,
    pub fresh_uid: fn() -> Uuid,
}

impl Mirror<'_> {
    /// Creates, updates or removes the discovered VMs with these IDs, so that they match
    /// `inventory`. All others are left as they are.
    pub fn vms(&self, inventory: &Inventory, ids: &[String]) -> Result<Txn> {
        let hypervisor = Name::new(self.hypervisor.name())?;
        let spec =
            |vm: &VmInfo| DiscoveredVmSpec { hypervisor: hypervisor.clone(), vm: vm.clone() };

        let mut txn = Txn::new();
        for id in ids {
            let name = object_name(hypervisor.as_str(), id);
            let old = object::get::<DiscoveredVm>(self.state, None, &name)?;
            match (old, inventory.vms.get(id)) {
                (Some(old), Some(vm)) if old.spec.vm != *vm => {
                    let new = Object { spec: spec(vm), ..old.clone() };
                    let rows = object::label_rows(&old.meta);
                    object::update(&mut txn, self.state, None, &old, &new, rows)?;
                }
                (Some(old), None) => object::remove(&mut txn, self.state, None, &old),
                (None, Some(vm)) => {
                    let new = Object::<DiscoveredVm> {
                        meta: self.meta(name)?,
                        spec: spec(vm),
                        status: DiscoveredVmStatus::default(),
                    };
                    object::create(&mut txn, None, &new, object::label_rows(&new.meta))?;
                }
                _ => {}
            }
        }

        // The hypervisor's deletion requires that the connection section is unchanged. Rewriting it
        // keeps a concurrent deletion from leaving discovered VMs behind.
        if !txn.is_empty() {
            let unchanged = self.stored_connection()?.unwrap_or_default();
            self.put_connection(&mut txn, &unchanged)?;
        }
        Ok(txn)
    }

    /// Records the hosts as nodes, and that the hypervisor is reachable. Call it after
    /// [`Self::vms`], so that a ready hypervisor has its whole inventory.
    pub fn reachable(&self, inventory: &Inventory) -> Result<Txn> {
        let mut txn = Txn::new();
        let known = hosts(self.state, self.hypervisor.name());
        for (node, remote) in &known {
            self.update_host(&mut txn, node, remote, inventory.hosts.get(&remote.host.id))?;
        }

        // `add_host` collects the names that it chooses, so that no two new hosts get the same one.
        let mut new_node_names = BTreeSet::new();
        for host in inventory.hosts.values() {
            if known.iter().all(|(_, remote)| remote.host.id != host.id) {
                self.add_host(&mut txn, host, &mut new_node_names)?;
            }
        }

        // Members with an older binary do not know the field `datastore_error`.
        let may_store_error = version::active(self.state.state()) >= version::DATASTORE_CHECK;
        let connection = HypervisorConnection {
            datastore_error: if may_store_error { inventory.datastore_error.clone() } else { None },
            product: inventory.product.clone(),
            hosts: inventory.hosts.len() as u64,
            vms: inventory.vms.len() as u64,
            ..HypervisorConnection::default()
        };
        self.record_contact(&mut txn, connection)?;
        Ok(txn)
    }

    /// Records that the hypervisor is unreachable. Its inventory is kept.
    pub fn unreachable(&self, error: &Error) -> Result<Txn> {
        let mut txn = Txn::new();
        for (node, remote) in hosts(self.state, self.hypervisor.name()) {
            if remote.reachable {
                self.put_host(&mut txn, node.name(), &RemoteHost { reachable: false, ..remote })?;
            }
        }

        let old = self.stored_connection()?.unwrap_or_default();
        self.record_contact(&mut txn, HypervisorConnection { error: Some(error.clone()), ..old })?;
        Ok(txn)
    }

    /// Stores the result of a connection attempt, with an event if the reachability has changed.
    /// `new.error` is set if the hypervisor is unreachable. `new.since` and `new.generation` are
    /// filled in here.
    fn record_contact(&self, txn: &mut Txn, mut new: HypervisorConnection) -> Result<()> {
        let old = self.stored_connection()?;
        // Generation 0 marks the empty section that `vms` writes before the first contact is
        // recorded.
        let previous = old.as_ref().filter(|old| old.generation > 0);
        new.generation = self.hypervisor.meta.generation;

        if let Some(previous) = previous
            && previous.error.is_some() == new.error.is_some()
        {
            new.since = previous.since;
        } else {
            new.since = self.now;
            let name = self.hypervisor.name();
            let (level, kind, text) = match &new.error {
                None => (Level::Info, "hypervisor.ready", "is connected".to_owned()),
                Some(error) => {
                    (Level::Error, "hypervisor.unreachable", format!("is unreachable: {error}"))
                }
            };
            let text = format!("hypervisor \"{name}\" {text}");
            let object = Some(self.hypervisor.reference());
            events::note(txn, self.now, EventDraft { actor: CONTROL, level, kind, object, text })?;
        }

        // Even an unchanged section is written if `txn` changes the inventory. That makes a
        // concurrent deletion of the hypervisor fail, which would otherwise leave new nodes behind.
        if txn.is_empty() && old.as_ref() == Some(&new) {
            return Ok(());
        }
        self.put_connection(txn, &new)
    }

    fn stored_connection(&self) -> Result<Option<HypervisorConnection>> {
        object::section(self.state, &self.key(), CONNECTION)
    }

    fn put_connection(&self, txn: &mut Txn, connection: &HypervisorConnection) -> Result<()> {
        object::put_section(txn, self.state, &self.key(), CONNECTION, connection, Vec::new())
    }

    /// Updates the node of a known host. If the host is no longer `reported`, its node is removed,
    /// or is shown as disconnected while VMs are still placed on it.
    fn update_host(
        &self,
        txn: &mut Txn,
        node: &Object<Node>,
        stored: &RemoteHost,
        reported: Option<&HostInfo>,
    ) -> Result<()> {
        if reported.is_none() && self.state.indexed(index::NODE, node.name(), "").is_empty() {
            // A VM may be placed there before this commits.
            let (name, value) = row(index::NODE, node.name());
            txn.preconditions.push(Precondition::NoIndex(name, value));
            object::remove(txn, self.state, None, node);
            return Ok(());
        }

        let host = match reported {
            Some(host) => host.clone(),
            None => HostInfo { state: HostState::Disconnected, ..stored.host.clone() },
        };
        // `reachable` is about the hypervisor, which has just answered, and not about the host.
        let new = RemoteHost { reachable: true, host, ..stored.clone() };
        if new != *stored {
            self.put_host(txn, node.name(), &new)?;
        }
        Ok(())
    }

    /// Creates the node of a new host. `taken` holds the names of the nodes that `txn` creates,
    /// which the snapshot lacks.
    fn add_host(&self, txn: &mut Txn, host: &HostInfo, taken: &mut BTreeSet<String>) -> Result<()> {
        let name = self.choose_node_name(host, taken);
        let node = Object::<Node> {
            meta: self.meta(name.clone())?,
            spec: NodeSpec::default(),
            status: NodeStatus::default(),
        };
        object::create(txn, None, &node, object::label_rows(&node.meta))?;

        let remote = RemoteHost {
            hypervisor: Name::new(self.hypervisor.name())?,
            driver: self.hypervisor.spec.kind,
            reachable: true,
            host: host.clone(),
        };
        self.put_host(txn, &name, &remote)?;
        taken.insert(name);
        Ok(())
    }

    /// Names a node `HYPERVISOR-HOST`, without the host's domain if that is unambiguous.
    fn choose_node_name(&self, host: &HostInfo, taken: &BTreeSet<String>) -> String {
        let is_address = host.name.starts_with(|c: char| c.is_ascii_digit());
        let short_name = match host.name.split_once('.') {
            Some((first_label, _)) if !is_address => first_label,
            _ => host.name.as_str(),
        };

        let hypervisor = self.hypervisor.name();
        let names = [
            format!("{hypervisor}-{short_name}"),
            format!("{hypervisor}-{}", host.name),
            format!("{}-{hypervisor}", host.id),
            format!("host-{}", (self.fresh_uid)()),
        ];
        let is_free = |name: &String| {
            !taken.contains(name) && self.state.get(&key::object::<Node>(None, name)).is_none()
        };
        names.iter().map(|name| to_label(name)).find(is_free).unwrap_or_default()
    }

    fn put_host(&self, txn: &mut Txn, node: &str, remote: &RemoteHost) -> Result<()> {
        let rows = vec![row(HOSTS_INDEX, self.hypervisor.name())];
        object::put_section(txn, self.state, &key::object::<Node>(None, node), REMOTE, remote, rows)
    }

    fn meta(&self, name: String) -> Result<Meta> {
        let hypervisor = Name::new(self.hypervisor.name())?;
        Ok(Meta {
            name,
            owner: format!("hypervisor {hypervisor}"),
            labels: [(discovered::LABEL.to_owned(), hypervisor.to_string())].into(),
            ..self_registered_meta(&hypervisor, (self.fresh_uid)(), self.now)
        })
    }

    fn key(&self) -> String {
        key::object::<Hypervisor>(None, self.hypervisor.name())
    }
}
