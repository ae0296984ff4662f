//! Hooks of pools, volumes, images and snapshots.

use std::collections::BTreeSet;

use novacron_model::storage::image::COPIES;
use novacron_model::storage::{pool, replication};
use novacron_model::tenancy::quota::{Amounts, QuotaResource};
use novacron_model::{
    Bytes, Image, KindId, Member, Name, Node, Pool, Snapshot as VmSnapshot, Vm, Volume, key,
};
use novacron_store::view::NodeView;
use novacron_store::{Key, ReadExt, Snapshot, object};
use serde::Deserialize;
use serde_json::value::RawValue;

use super::{Controlled, Hooks, QuotaUsage, Since, TaskHooks};
use crate::admission::ProjectRef;
use crate::cluster::worker::{References, Sections, WorkerRules, Write};
use crate::compute::vm::PLACEMENT;
use crate::index::{self, OPEN, row};
use crate::storage::replication::ReplicatedVolume;
use crate::storage::storage_placement::LOCATION;
use crate::storage::{image, san, snapshot, volume};
use crate::task::goal;

impl Controlled for Pool {
    const HOOKS: Hooks = Hooks {
        since: Since::FirstVersion,
        planner: Some(|state, key, _, _| san::plan(state, key)),
        related: Some(related_to_pool),
        quota: QuotaUsage::None,
        tasks: None,
        worker: Some(WorkerRules {
            global: Some(|_| true),
            sections: Sections::PerNode { list: pool::NODES, shared: Some(add_shared_records) },
            references: None,
            follow_from_index: false,
            assignment: None,
            writes: &[
                (pool::NODES, Write::PerNode { index: None }),
                ("founder", Write::PoolFounder),
            ],
        }),
    };
}

impl Controlled for Volume {
    const HOOKS: Hooks = Hooks {
        since: Since::FirstVersion,
        planner: Some(|state, key, now, _| volume::plan(state, key, now)),
        related: Some(|state, key| waiting_vm(state, key).into_iter().collect()),
        quota: QuotaUsage::Computed(volume_usage),
        tasks: Some(TaskHooks {
            goal: |state, project, task, _| goal::of_volume(state, project, task),
            progress_node: |state, key| {
                Some(object::by_key::<Self>(state, key).for_display()?.status.location?.node)
            },
        }),
        worker: Some(WorkerRules {
            global: None,
            sections: Sections::All,
            references: Some(volume_references),
            follow_from_index: false,
            assignment: Some(|key| Some(key::section(key, LOCATION))),
            writes: &[
                (novacron_model::storage::archive::PROGRESS, Write::Assigned),
                ("data", Write::Assigned),
                ("restored", Write::Assigned),
                (novacron_model::backup::restore::LOST, Write::Assigned),
                (novacron_model::storage::volume_search::RESULT, Write::Assigned),
                (novacron_model::storage::volume_move::MOVED, Write::Assigned),
                (novacron_model::storage::encryption::KEYS, Write::Assigned),
                (novacron_model::storage::encryption::REPORT, Write::Assigned),
                (replication::SET, Write::Assigned),
                (replication::REPORTS, Write::OwnReplica),
                (key::CLEANED, Write::Assigned),
            ],
        }),
    };
}

impl Controlled for Image {
    const HOOKS: Hooks = Hooks {
        since: Since::FirstVersion,
        planner: Some(|state, key, now, _| {
            match crate::storage::vm_image::plan(state, key, now)? {
                Some(plan) => Ok(plan),
                None => image::plan(state, key),
            }
        }),
        related: Some(related_to_image),
        quota: QuotaUsage::One(QuotaResource::Images),
        tasks: Some(TaskHooks {
            goal: |state, project, task, _| goal::of_image(state, project, task),
            progress_node: |state, key| {
                Some(object::by_key::<Self>(state, key).for_display()?.status.location?.node)
            },
        }),
        worker: Some(WorkerRules {
            global: None,
            sections: Sections::All,
            references: Some(image_references),
            follow_from_index: false,
            assignment: Some(|key| Some(key::section(key, LOCATION))),
            writes: &[
                ("content", Write::Assigned),
                (key::CLEANED, Write::Assigned),
                (COPIES, Write::PerNode { index: Some(index::COPY) }),
            ],
        }),
    };
}

impl Controlled for VmSnapshot {
    const HOOKS: Hooks = Hooks {
        since: Since::FirstVersion,
        planner: Some(|state, key, now, _| snapshot::plan(state, key, now)),
        // The VM's snapshot schedule may be waiting for it.
        related: Some(|_, key| snapshot::vm_of(key).into_iter().collect()),
        quota: QuotaUsage::One(QuotaResource::Snapshots),
        tasks: Some(TaskHooks {
            goal: |state, project, task, _| goal::of_snapshot(state, project, task),
            progress_node: |_, _| None,
        }),
        worker: Some(WorkerRules {
            global: None,
            sections: Sections::All,
            references: None,
            // Tasks wait on the snapshot itself, not on its VM.
            follow_from_index: true,
            assignment: Some(|key| Some(key::section(snapshot::vm_of(key)?.as_str(), PLACEMENT))),
            writes: &[
                ("data", Write::Assigned),
                (novacron_model::compute::vm::firmware_state::SECTION, Write::Assigned),
                (key::CLEANED, Write::Assigned),
            ],
        }),
    };
}

/// More nodes may be able to access the pool now.
fn related_to_pool(state: &Snapshot, key: &str) -> Vec<Key> {
    let mut related = state.indexed(index::LOST, OPEN, "");
    let pool = object::get_spec::<Pool>(state, key).skip_undecodable();
    if let Some(pool) = pool.filter(|pool| pool.spec.shared || pool.spec.kind.is_block()) {
        related.extend(state.indexed(index::PENDING, OPEN, ""));
        related.extend(state.indexed(index::POOL, pool.name(), ""));
    }
    related
}

/// The objects that wait for the image, and their tasks.
fn related_to_image(state: &Snapshot, key: &str) -> Vec<Key> {
    let mut related = Vec::new();
    let Some(image) = object::by_key::<Image>(state, key).skip_undecodable() else {
        return related;
    };
    for user in state.indexed(index::IMAGE, &image.meta.uid.to_string(), "") {
        related.extend(state.indexed(index::WAITS_ON, user.as_str(), ""));
        related.push(user);
    }
    related
}

/// The replicated volumes of a VM, whose copies follow its migration.
pub(crate) fn replicated_volumes(state: &Snapshot, vm_key: &str) -> Vec<Key> {
    let Some(vm) = object::get_spec::<Vm>(state, vm_key).skip_undecodable() else {
        return Vec::new();
    };
    let volumes = ReplicatedVolume::of_vm(state, &vm).unwrap_or_default();
    volumes.into_iter().map(|replicated| Key::from(replicated.key)).collect()
}

/// The tasks and VMs of the volume copies in `waiting`, whose source became ready or failed.
pub(crate) fn dependents_of_copies(state: &Snapshot, waiting: &[Key]) -> Vec<Key> {
    let mut dependents = Vec::new();
    for copy in waiting.iter().map(Key::as_str) {
        if KindId::of_key(copy) == Some(KindId::Volume) {
            dependents.extend(state.indexed(index::WAITS_ON, copy, ""));
            dependents.extend(waiting_vm(state, copy));
        }
    }
    dependents
}

/// The VM that waits for a volume which has no node, or whose node depends on the volume's copies.
fn waiting_vm(state: &Snapshot, object_key: &str) -> Option<Key> {
    let volume = object::by_key::<Volume>(state, object_key).skip_undecodable()?;
    let status = &volume.status;
    let is_awaited = status.location.is_none() || status.replica_placement.is_some();
    if !is_awaited {
        return None;
    }

    let attachment = status.attachment.as_ref()?;
    let project = ProjectRef::of(state, &volume).ok()?;
    Some(Key::from(key::object::<Vm>(Some(project.uid), attachment.vm.as_str())))
}

/// The owner of standbys' journals. They are nearly empty, and count against no quota.
pub(crate) const JOURNAL_OWNER: &str = "replication journal";

fn volume_usage(owner: &str, spec: &RawValue) -> Option<Amounts> {
    #[derive(Deserialize)]
    struct Spec {
        #[serde(default)]
        size: Bytes,
    }

    if owner == JOURNAL_OWNER {
        return None;
    }
    let Spec { size } = serde_json::from_str(spec.get()).ok()?;
    Some(Amounts::from([(QuotaResource::Volumes, 1), (QuotaResource::Storage, size.0)]))
}

/// Adds the lock of a SAN pool, and the pool's founder and its node. While that node exists, no
/// other may write the pool's marker.
fn add_shared_records(state: &Snapshot, view: &mut NodeView, pool: &str) {
    let pool_name = pool.rsplit('/').next().unwrap_or_default();
    view.add_record(state, &pool::SanLock::key(pool_name));

    view.add_record(state, &key::section(pool, pool::WRITE_TEST));

    let section = key::section(pool, "founder");
    view.add_record(state, &section);
    let founder = state.get(&section).map(|record| serde_json::from_str(record.value.get()));
    if let Some(Ok(pool::PoolInitializer { node, .. })) = founder {
        view.add_record(state, &key::object::<Node>(None, node.as_str()));
    }
}

fn volume_references(state: &Snapshot, key: &str, references: &mut References) {
    let Some(volume) = object::by_key::<Volume>(state, key).skip_undecodable() else { return };
    references.add_project(&volume);
    crate::backup::secrets::add_references(state, key, references);
    references.add_indexed(row(index::COPIES, &volume.meta.uid));

    if let Some(image) = &volume.spec.image {
        references.add_with_references::<Image>(image.as_str());
    }
    if let Some(source) = &volume.spec.source {
        references.add::<Volume>(source.volume.as_str());
    }
    if let Some(attachment) = &volume.status.attachment {
        references.add::<Vm>(attachment.vm.as_str());
    }
    for node in volume.status.replica_placement.iter().flat_map(|placement| &placement.nodes) {
        references.add::<Member>(node.as_str());
    }
}

/// The image's project and the members that can serve it.
fn image_references(state: &Snapshot, key: &str, references: &mut References) {
    let Some(image) = object::by_key::<Image>(state, key).skip_undecodable() else { return };
    references.add_project(&image);

    let original = image.status.location.iter().map(|location| &location.node);
    let nodes: BTreeSet<&Name> =
        original.chain(image.status.copies.iter().map(|copy| &copy.node)).collect();
    for node in nodes {
        references.add::<Member>(node.as_str());
    }
}
