//! Keeps a VM's definition the same at two sites, apart from what each site must choose itself.
//!
//! The sites share a [`PortableDefinition`], and exchange only its *changes*. So a standby can
//! have less memory, another address or a host device. Those differences survive the source's
//! updates, and do not travel back in a failback.

use std::collections::BTreeMap;

use novacron_model::backup::restore::NetworkMapping;
use novacron_model::compute::vm::{CopyKind, Nic, VmSpec};
use novacron_model::network::NetworkKind;
use novacron_model::site::report::PortableDefinition;
use novacron_model::storage::image::ImageKind;
use novacron_model::{Error, Image, Name, Network, Object, Replication, Result, Vm, key, network};
use novacron_store::{Snapshot, Txn, object};
use serde::{Deserialize, Serialize};
use serde_json::Value;
use uuid::Uuid;

use super::replication::{plan_of, site_of};
use crate::admission::ProjectRef;
use crate::controller::Controller;
use crate::network::port;

/// The hidden section of a VM with its [`SharedDefinition`]. A VM has none until it has been a
/// standby.
pub(super) const SECTION: &str = "shared_definition";

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct SharedDefinition {
    /// What the sites last had in common, with the other site's names of networks.
    pub shared: PortableDefinition,
    /// While this site is the source: the VM as it was when it became that.
    pub promoted: Option<PortableDefinition>,
}

/// Where the VMs of a replication go at this site.
pub(super) struct Mappings {
    pub pool: Option<Name>,
    networks: Vec<NetworkMapping>,
}

impl Mappings {
    pub fn read(state: &Snapshot, replication: &Object<Replication>) -> Result<Self> {
        let mut mappings = Self { pool: None, networks: Vec::new() };
        if let Some(plan) = plan_of(state, replication)? {
            mappings = Self { pool: plan.spec.pool, networks: plan.spec.networks };
        }
        if let Some(site) = site_of(state, replication)? {
            mappings.pool = mappings.pool.or(site.spec.pool);
            mappings.networks.extend(site.spec.networks);
        }
        Ok(mappings)
    }

    /// Takes a definition from the other site, without anything that it must not choose.
    pub fn to_local(&self, definition: &PortableDefinition) -> PortableDefinition {
        let mut local = definition.clone();
        local.settings = portable_settings(&definition.settings);
        for nic in local.nics.values_mut() {
            *nic = nic.copy_for(CopyKind::Standby);
            let mapping = self.networks.iter().find(|map| Some(&map.from) == nic.network.as_ref());
            if let Some(mapping) = mapping {
                nic.network = Some(mapping.to.clone());
            }
        }
        local
    }

    fn to_peer(&self, mut definition: PortableDefinition) -> PortableDefinition {
        for nic in definition.nics.values_mut() {
            let mapping = self.networks.iter().find(|map| Some(&map.to) == nic.network.as_ref());
            if let Some(mapping) = mapping {
                nic.network = Some(mapping.from.clone());
            }
        }
        definition
    }
}

/// The settings that the sites share. The disks, the NICs and the VM's ID are reported apart.
fn portable_settings(spec: &VmSpec) -> VmSpec {
    let copy = spec.copy_for(CopyKind::Standby);
    VmSpec { disks: Vec::new(), nics: None, smbios_uuid: None, ..copy.spec }
}

/// The portable part of a VM, with the addresses that this site has chosen for it.
pub(super) fn describe(state: &Snapshot, vm: &Object<Vm>) -> Result<PortableDefinition> {
    let scope = Some(ProjectRef::of(state, vm)?.uid);
    let mut settings = portable_settings(&vm.spec);

    // Only an image whose kernel the VM boots is needed beside its disks.
    if let Some(name) = &settings.image {
        let content = object::get::<Image>(state, scope, name.as_str())?
            .and_then(|image| image.status.content);
        let has_kernel = content
            .is_some_and(|content| content.kind == ImageKind::Bundle && content.machine.is_none());
        settings.image.take_if(|_| !has_kernel);
    }

    let ports = port::of_vm(state, vm.meta.uid);
    let mut nics = by_device_index(&vm.spec);
    for (index, nic) in &mut nics {
        let mac = nic.mac_address(vm.meta.uid, usize::from(*index));
        *nic = Nic { mac: Some(mac), ..nic.copy_for(CopyKind::Standby) };

        let name = nic.network.as_ref().map_or(network::DEFAULT, Name::as_str);
        let network = object::get::<Network>(state, scope, name)?;
        if network.is_some_and(|network| network.spec.kind == NetworkKind::Managed) {
            let port = ports.iter().find(|port| port.spec.mac == mac.to_string());
            nic.ip = nic.ip.or(port.and_then(|port| port.spec.ipv4));
        }
    }
    Ok(PortableDefinition { labels: vm.meta.labels.clone(), settings, nics })
}

fn by_device_index(spec: &VmSpec) -> BTreeMap<u16, Nic> {
    let mut nics = BTreeMap::new();
    for (position, nic) in (0..).zip(spec.nics.iter().flatten()) {
        let index = nic.device_index.unwrap_or(position);
        nics.insert(index, Nic { device_index: None, ..nic.clone() });
    }
    nics
}

/// The NICs of a definition as a spec lists them.
pub(super) fn nic_list(nics: BTreeMap<u16, Nic>) -> Vec<Nic> {
    nics.into_iter().map(|(index, nic)| Nic { device_index: Some(index), ..nic }).collect()
}

pub(super) fn stored(state: &Snapshot, vm: &Object<Vm>) -> Result<Option<SharedDefinition>> {
    let vm_key = key::object::<Vm>(Some(ProjectRef::of(state, vm)?.uid), vm.name());
    object::section(state, &vm_key, SECTION)
}

pub(super) fn store(
    txn: &mut Txn,
    state: &Snapshot,
    project: Uuid,
    vm_name: &str,
    definition: &SharedDefinition,
) -> Result<()> {
    let vm_key = key::object::<Vm>(Some(project), vm_name);
    object::put_section(txn, state, &vm_key, SECTION, definition, Vec::new())
}

/// The definition that this site reports: the shared one, with the changes that were made here.
pub(super) fn shared(
    state: &Snapshot,
    vm: &Object<Vm>,
    mappings: &Mappings,
) -> Result<PortableDefinition> {
    let present = || describe(state, vm).map(|definition| mappings.to_peer(definition));
    match stored(state, vm)? {
        None => present(),
        Some(SharedDefinition { shared, promoted: None }) => Ok(shared),
        Some(SharedDefinition { shared, promoted: Some(promoted) }) => {
            merge(&shared, &mappings.to_peer(promoted), &present()?)
        }
    }
}

pub(super) fn record_promotion(controller: &mut Controller<'_>, vm: &Object<Vm>) -> Result<()> {
    let state = controller.state;
    let Some(mut definition) = stored(state, vm)? else { return Ok(()) };
    definition.promoted = Some(describe(state, vm)?);
    store(&mut controller.txn, state, ProjectRef::of(state, vm)?.uid, vm.name(), &definition)
}

pub(super) fn record_demotion(
    controller: &mut Controller<'_>,
    replication: &Object<Replication>,
    vm: &Object<Vm>,
) -> Result<()> {
    let state = controller.state;
    let shared = shared(state, vm, &Mappings::read(state, replication)?)?;
    let definition = SharedDefinition { shared, promoted: None };
    store(&mut controller.txn, state, ProjectRef::of(state, vm)?.uid, vm.name(), &definition)
}

/// The VM with the changes from one local form of its shared definition to the next.
pub(super) fn apply_changes(
    vm: &Object<Vm>,
    before: &PortableDefinition,
    after: &PortableDefinition,
) -> Result<Object<Vm>> {
    let whole = PortableDefinition {
        labels: vm.meta.labels.clone(),
        settings: vm.spec.clone(),
        nics: by_device_index(&vm.spec),
    };
    let merged = merge(&whole, before, after)?;

    let mut new = vm.clone();
    new.meta.labels = merged.labels;
    new.spec = merged.settings;
    new.spec.image.clone_from(&vm.spec.image);
    if merged.nics != whole.nics {
        new.spec.nics = Some(nic_list(merged.nics));
    }
    Ok(new)
}

/// Returns `target` with the fields in which `after` differs from `before`.
fn merge(
    target: &PortableDefinition,
    before: &PortableDefinition,
    after: &PortableDefinition,
) -> Result<PortableDefinition> {
    let invalid = |error: serde_json::Error| Error::internal(error.to_string());
    let mut merged = serde_json::to_value(target).map_err(invalid)?;
    let before = serde_json::to_value(before).map_err(invalid)?;
    merge_json(&mut merged, &before, &serde_json::to_value(after).map_err(invalid)?);
    serde_json::from_value(merged).map_err(invalid)
}

fn merge_json(target: &mut Value, before: &Value, after: &Value) {
    let (Value::Object(target), Value::Object(before), Value::Object(after)) =
        (&mut *target, before, after)
    else {
        target.clone_from(after);
        return;
    };

    target.retain(|field, _| after.contains_key(field) || !before.contains_key(field));
    for (field, value) in after.iter().filter(|(field, value)| before.get(*field) != Some(value)) {
        let slot = target.entry(field).or_insert(Value::Null);
        merge_json(slot, before.get(field).unwrap_or(&Value::Null), value);
    }
}
