//! Hooks of VMs and placement groups.

use novacron_model::compute::host_device::DeviceRequest;
use novacron_model::compute::vm::Placement;
use novacron_model::compute::vm::failover::{EVICTIONS, FREEZE};
use novacron_model::compute::vm::migration::{ARRIVAL, DEPARTURE, LEFT};
use novacron_model::storage::catalogue::ImageName;
use novacron_model::tenancy::quota::{Amounts, QuotaResource};
use novacron_model::{
    Bytes, Group, Image, Member, Name, Network, Node, Site, Vm, Volume, key, network,
};
use novacron_store::{Key, ReadExt, Snapshot, object};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::{Controlled, Hooks, QuotaUsage, Since, TaskHooks};
use crate::cluster::maintenance;
use crate::cluster::worker::{References, Sections, WorkerRules, Write};
use crate::compute::vm;
use crate::index::{self, OPEN, row};
use crate::task::goal;

/// How many pending VMs are woken when capacity is freed. The others retry on their timers.
const WAKE_LIMIT: usize = 64;

impl Controlled for Vm {
    const HOOKS: Hooks = Hooks {
        since: Since::FirstVersion,
        planner: Some(vm::plan),
        related: Some(related_to_vm),
        quota: QuotaUsage::Computed(vm_usage),
        tasks: Some(TaskHooks {
            goal: |state, project, task, _| goal::of_vm(state, project, task),
            progress_node: vm_progress_node,
        }),
        worker: Some(WorkerRules {
            global: None,
            sections: Sections::All,
            references: Some(vm_references),
            follow_from_index: false,
            assignment: Some(|key| Some(key::section(key, vm::PLACEMENT))),
            writes: &[
                ("runtime", Write::Assigned),
                (FREEZE, Write::Assigned),
                (novacron_model::compute::vm::firmware_state::SECTION, Write::Assigned),
                (novacron_model::compute::vm::firmware_state::CERTIFICATES, Write::Assigned),
                (novacron_model::compute::vm::generation_id::ROLLED_BACK_AT, Write::Assigned),
                (novacron_model::site::replicated_vm::REPORT, Write::Assigned),
                (key::CLEANED, Write::Assigned),
                (network::balancer::target::FORWARDS, Write::Assigned),
                (DEPARTURE, Write::MigrationSource),
                (ARRIVAL, Write::MigrationTarget),
                (LEFT, Write::DeletePerNode),
                (EVICTIONS, Write::DeletePerNode),
            ],
        }),
    };
}

impl Controlled for Group {
    const HOOKS: Hooks = Hooks {
        since: Since::FirstVersion,
        planner: None,
        related: Some(group_members),
        quota: QuotaUsage::One(QuotaResource::Groups),
        tasks: None,
        worker: None,
    };
}

fn related_to_vm(state: &Snapshot, key: &str) -> Vec<Key> {
    let mut related = maintenance::affected_keys(state);
    related.extend(crate::network::balancer::in_project_of(state, key));
    related.extend(crate::site::replication::in_project_of(state, key));

    let exists = state.get(key).is_some();
    if exists {
        related.extend(waiting_peers(state, key));
        related.extend(super::storage::replicated_volumes(state, key));
    }

    // The node's planner takes a failover to the next node if the guest cannot start.
    let placement = object::section::<Placement>(state, key, vm::PLACEMENT).skip_undecodable();
    if let Some(Placement { node: Some(node), failover: Some(_), .. }) = &placement {
        related.push(Key::from(key::object::<Node>(None, node.as_str())));
    }

    // The capacity that the VM has freed may suffice for a pending VM or for a failover.
    if !exists || placement.is_some_and(|placement| placement.released) {
        related.extend(state.indexed(index::PENDING, OPEN, "").into_iter().take(WAKE_LIMIT));
        related.extend(state.indexed(index::LOST, OPEN, ""));
    }
    related
}

/// Pending VMs that share a group with this VM, which may have blocked their placement.
fn waiting_peers(state: &Snapshot, vm: &str) -> Vec<Key> {
    let Some(spec_record) = state.get(vm) else { return Vec::new() };
    let groups = spec_record.index.iter().filter(|(name, _)| name == index::GROUP);
    let peers = groups.flat_map(|(_, group)| state.indexed(index::GROUP, group, ""));

    let is_pending = |peer: &Key| {
        let placement = state.get(&key::section(peer.as_str(), vm::PLACEMENT));
        placement.is_some_and(|record| record.index.iter().any(|(name, _)| name == index::PENDING))
    };
    peers.filter(is_pending).collect()
}

fn group_members(state: &Snapshot, key: &str) -> Vec<Key> {
    let Some(group) = object::by_key::<Group>(state, key).skip_undecodable() else {
        return Vec::new();
    };
    state.indexed(index::GROUP, &group.meta.uid.to_string(), "")
}

/// The amounts that a VM counts against quotas; `None` if its spec cannot be decoded.
fn vm_usage(_owner: &str, spec: &RawValue) -> Option<Amounts> {
    #[derive(Deserialize)]
    struct Spec {
        cpus: u64,
        memory: Bytes,
        #[serde(default)]
        devices: Vec<DeviceRequest>,
        #[serde(default)]
        remote: Option<novacron_model::compute::vm::remote::RemoteSpec>,
    }

    let Spec { cpus, memory, devices, remote } = serde_json::from_str(spec.get()).ok()?;
    let mut amounts = Amounts::from([
        (QuotaResource::Vms, 1),
        (QuotaResource::Cpus, cpus),
        (QuotaResource::Memory, memory.0),
    ]);

    let device_count: u64 = devices.iter().map(|request| u64::from(request.count)).sum();
    if device_count > 0 {
        amounts.insert(QuotaResource::Devices, device_count);
    }

    // Storage is normally counted with volumes, but the disks of a remote VM are not volumes.
    if let Some(remote) = remote {
        let bytes = remote.disks.iter().fold(0_u64, |sum, size| sum.saturating_add(size.0));
        amounts.insert(QuotaResource::Storage, bytes);
    }
    Some(amounts)
}

fn vm_progress_node(state: &Snapshot, key: &str) -> Option<Name> {
    let status = object::by_key::<Vm>(state, key).for_display()?.status;
    status.migration.map(|migration| migration.from).or(status.placement?.node)
}

/// Adds the objects that a worker must be able to read in order to run a VM. A worker is a node
/// without a replica of the store, and is sent only the objects that it needs.
///
/// `add_with_references` also adds what the named object refers to. A VM that is gone or cannot be
/// decoded adds nothing.
fn vm_references(state: &Snapshot, key: &str, references: &mut References) {
    let Some(vm) = object::by_key::<Vm>(state, key).skip_undecodable() else { return };
    references.add_project(&vm);
    // This index finds the VM's snapshots.
    references.add_indexed(row(index::VM, &vm.meta.uid));

    // The running guest may still have devices that were removed from the spec.
    let spec = &vm.spec;
    let live = vm.status.runtime.as_ref().and_then(|runtime| runtime.hardware.as_ref());

    // A volume's references include its backing image, which a migration's target needs while the
    // volume is still on the source.
    let disks = spec.disks.iter().chain(live.into_iter().flat_map(|live| &live.disks));
    for volume in disks.filter_map(|disk| disk.volume.as_ref()) {
        references.add_with_references::<Volume>(volume.as_str());
    }

    let drives = spec.cdroms.iter().chain(live.into_iter().flat_map(|live| &live.cdroms));
    let media = drives.filter_map(|drive| Some(drive.image.as_ref()?.as_str()));
    for image in spec.image.iter().map(ImageName::as_str).chain(media) {
        references.add_with_references::<Image>(image);
    }

    // A NIC that names no network is on the built-in one, which is therefore always added.
    let nics = spec.nics.iter().flatten().chain(live.into_iter().flat_map(|live| &live.nics));
    let networks = nics.filter_map(|nic| nic.network.as_ref()).map(Name::as_str);
    for network in networks.chain([network::DEFAULT]) {
        references.add_with_references::<Network>(network);
    }

    if let Some(replication) = &vm.status.replication {
        references.add::<Site>(replication.site.as_str());
    }

    // The source and the target of a migration find each other's address in these objects.
    if let Some(migration) = &vm.status.migration {
        for node in [&migration.from, &migration.to] {
            references.add::<Member>(node.as_str());
        }
    }
}
