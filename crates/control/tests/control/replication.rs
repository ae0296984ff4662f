//! Replicated volumes. This file has the fixture: one volume, with its primary copy on node `a` and
//! its secondary on `b`. Node `c` has the pool too.

mod current_copies;
mod promotion;
mod rebuild;
mod removal;
mod validations;
mod vms;

use novacron_control::storage::replication::verbs::move_replica;
use novacron_model::storage::replication::{
    REPORTS, ReplicaDisk, ReplicaPlacement, ReplicaReport, ReplicaRequest, ReplicaSet, SET,
};
use novacron_model::{Bytes, Name, Node, Pool, Vm, Volume};
use novacron_store::Key;
use serde_json::json;

use crate::failover::launch;
use crate::fixture::World;

const VOLUME: &str = "web-root";
const VM_MEMORY: Bytes = Bytes::gib(4);

fn name(text: &str) -> Name {
    Name::new(text).unwrap()
}

fn with_pool() -> World {
    let mut world = World::new(&[("a", 8, 64), ("b", 8, 16), ("c", 8, 16)]);
    world.activate_version(6);
    let lvm = json!({"volume_group": "vg0", "thin_pool": "thin"});
    world.create::<Pool>("mirror", json!({"kind": "drbd", "lvm": lvm})).unwrap();

    for node in ["a", "b", "c"] {
        report_pool(&mut world, node, None);
    }
    world
}

/// The volume is unattached, and both copies are current.
fn with_volume() -> World {
    let mut world = with_pool();
    world.create::<Volume>(VOLUME, json!({"size": Bytes::gib(1), "pool": "mirror"})).unwrap();
    world.run();
    finish_initial_sync(&mut world);
    world
}

/// The volume belongs to the running VM `web`, and both copies are current.
fn with_vm(ha: &str) -> World {
    let mut world = with_pool();
    let disk = json!({"name": "root", "size": Bytes::gib(1), "pool": "mirror"});
    launch(&mut world, "web", &json!({"ha": ha, "memory": VM_MEMORY, "disks": [disk]}));
    finish_initial_sync(&mut world);
    world
}

fn finish_initial_sync(world: &mut World) {
    assert_eq!(copies(world), "on a b, current a");
    set_current(world, &["a", "b"]);
    world.run_planners();
}

fn report_pool(world: &mut World, node: &str, error: Option<&str>) {
    let geometry = json!({"chunk_size_bytes": Bytes::mib(1), "logical_block_size_bytes": 512});
    let size = Bytes::gib(99);
    let usage = json!({
        "path": "vg0/thin", "total": size, "free": size, "geometry": geometry, "error": error,
    });

    let pool_key = world.key::<Pool>("mirror");
    world.report(&pool_key, &format!("nodes/{node}"), &json!({"node": node, "usage": usage}));
}

fn placement(world: &World) -> ReplicaPlacement {
    world.get::<Volume>(VOLUME).status.replica_placement.unwrap()
}

fn replica_set(world: &World) -> ReplicaSet {
    world.get::<Volume>(VOLUME).status.replica_set.unwrap()
}

fn primary(world: &World) -> String {
    world.get::<Volume>(VOLUME).status.location.unwrap().node.to_string()
}

/// The placement and the set in one line. Empty lists are left out.
fn copies(world: &World) -> String {
    let ReplicaPlacement { nodes, removing, .. } = placement(world);
    let ReplicaSet { current, is_unconfirmed, .. } = replica_set(world);

    let mut parts = Vec::new();
    for (label, list) in [("on", nodes), ("current", current), ("removing", removing)] {
        if !list.is_empty() {
            let names: Vec<&str> = list.iter().map(Name::as_str).collect();
            parts.push(format!("{label} {}", names.join(" ")));
        }
    }
    if is_unconfirmed {
        parts.push("unconfirmed".to_owned());
    }
    parts.join(", ")
}

/// Runs the volume's planner once. Returns whether it committed a change.
fn plan_volume(world: &mut World) -> bool {
    let volume_key = Key::from(world.key::<Volume>(VOLUME));
    world.plan(&volume_key)
}

/// Records which copies are current, as the primary's agent does.
fn set_current(world: &mut World, nodes: &[&str]) {
    let names: Vec<Name> = nodes.iter().copied().map(name).collect();
    let members: Vec<&Name> = names.iter().collect();
    let set = replica_set(world).with_current(&members, world.now);
    world.report(&world.key::<Volume>(VOLUME), SET, &set);
}

/// Reports the state of a copy, for the set's latest generation.
fn report_disk(world: &mut World, node: &str, disk: ReplicaDisk) {
    report_disk_with(world, node, disk, |_| {});
}

fn report_disk_with(
    world: &mut World,
    node: &str,
    disk: ReplicaDisk,
    change: impl FnOnce(&mut ReplicaReport),
) {
    let set = replica_set(world);
    let mut report = ReplicaReport {
        node: name(node),
        boot_id: "b".into(),
        secondary_boot_id: None,
        set_generation: set.generation,
        disk,
        was_created: true,
        size: set.device_size,
        is_primary: primary(world) == node,
        allows_two_primaries: false,
        has_peer_failed: false,
        port: None,
        public_key: None,
        resync_percent: None,
        error: None,
    };
    change(&mut report);
    world.report(&world.key::<Volume>(VOLUME), &format!("{REPORTS}/{node}"), &report);
}

fn move_secondary(world: &mut World, node: &str) {
    let volume = world.get::<Volume>(VOLUME);
    let body = ReplicaRequest { node: name(node) };
    world.submit(|request| move_replica(request, &volume, &body)).unwrap();
}

fn start_maintenance(world: &mut World, node: &str) {
    let maintenance = json!({"task": world.fresh_uid(), "since": world.now, "at_once": 1});
    world.report(&world.key::<Node>(node), "maintenance", &maintenance);
}

fn stop_vm(world: &mut World) {
    world.set::<Vm>("web", &json!({"run": "stopped"})).unwrap();
    world.run();
}
