//! Replicated pools whose thin pools have large chunks or different sector sizes.

use novacron_control::storage::replication::verbs::move_replica;
use novacron_model::storage::replication::ReplicaRequest;
use novacron_model::{Bytes, Name, Node, Pool, Vm, Volume};
use serde_json::json;

use super::fixture::World;

/// Node `a` has the most memory.
fn with_sector_sizes(sizes: &[u64]) -> World {
    let mut world = World::new(&[("a", 8, 64), ("b", 8, 16), ("c", 8, 16), ("d", 8, 16)]);
    world.activate_version(6);
    let lvm = json!({"volume_group": "vg0", "thin_pool": "thin"});
    world.create::<Pool>("mirror", json!({"kind": "drbd", "lvm": lvm})).unwrap();

    for (node, size) in ["a", "b", "c", "d"].into_iter().zip(sizes) {
        report_thin_pool(&mut world, node, *size, Bytes::mib(2), Bytes::gib(99));
    }
    world
}

fn report_thin_pool(world: &mut World, node: &str, sector: u64, chunk: Bytes, free: Bytes) {
    let geometry = json!({"chunk_size_bytes": chunk, "logical_block_size_bytes": sector});
    let total = Bytes::gib(99);
    let usage = json!({"path": "vg0/thin", "total": total, "free": free, "geometry": geometry});

    let pool_key = world.key::<Pool>("mirror");
    world.report(&pool_key, &format!("nodes/{node}"), &json!({"node": node, "usage": usage}));
}

fn create_vm(world: &mut World, ha: &str) {
    let disk = json!({"name": "root", "size": Bytes::gib(1), "owned": true, "pool": "mirror"});
    let memory = Bytes::gib(1);
    let spec = json!({"run": "running", "ha": ha, "cpus": 1, "memory": memory, "disks": [disk]});
    world.create::<Vm>("web", spec).unwrap();
    world.run_planners();
}

#[test]
fn a_pool_with_large_chunks_has_advice() {
    let reason = with_sector_sizes(&[512; 3]).get::<Pool>("mirror").status.reason.unwrap();
    assert!(reason.contains("chunks of 2 MiB"), "{reason}");
}

#[test]
fn a_new_vm_gets_two_nodes_with_the_same_sector_size() {
    let mut world = with_sector_sizes(&[4096, 512, 512]);
    create_vm(&mut world, "none");

    let placement = world.get::<Volume>("web-root").status.replica_placement.unwrap();
    let mut nodes: Vec<&str> = placement.nodes.iter().map(Name::as_str).collect();
    nodes.sort_unstable();
    assert_eq!(nodes, ["b", "c"]);
}

#[test]
fn an_ha_vm_without_a_matching_node_names_the_sector_size() {
    let mut world = with_sector_sizes(&[4096, 512]);
    create_vm(&mut world, "restart");

    let reason = world.get::<Vm>("web").status.reason.unwrap();
    assert!(reason.contains("no other node in pool \"mirror\" has the sector size"), "{reason}");
}

#[test]
fn an_ha_vm_whose_matching_node_is_full_names_the_sector_size() {
    let mut world = with_sector_sizes(&[512, 512, 4096]);
    report_thin_pool(&mut world, "b", 512, Bytes::mib(2), Bytes(0));
    create_vm(&mut world, "restart");

    let reason = world.get::<Vm>("web").status.reason.unwrap();
    assert!(reason.contains("with the sector size of \"a\" has space"), "{reason}");
}

#[test]
fn an_ha_vm_uses_the_other_pair_when_the_best_node_has_no_peer_with_space() {
    let mut world = with_sector_sizes(&[512, 512, 4096, 4096]);
    report_thin_pool(&mut world, "b", 512, Bytes::mib(2), Bytes(0));
    create_vm(&mut world, "restart");

    let placement = world.get::<Volume>("web-root").status.replica_placement.unwrap();
    let mut nodes: Vec<&str> = placement.nodes.iter().map(Name::as_str).collect();
    nodes.sort_unstable();
    assert_eq!(nodes, ["c", "d"]);
}

#[test]
fn a_copy_needs_space_for_its_whole_device_only_with_large_chunks() {
    let mut world = with_sector_sizes(&[512, 512]);
    create_vm(&mut world, "none");
    let volume = world.get::<Volume>("web-root");
    let device_size = volume.status.replica_set.as_ref().unwrap().device_size;
    let body = ReplicaRequest { node: Name::new("c").unwrap() };

    let mut admit_move = |chunk: Bytes, free: Bytes| {
        report_thin_pool(&mut world, "c", 512, chunk, free);
        world.admit(|request| move_replica(request, &volume, &body)).map(drop)
    };
    let too_little = Bytes(device_size.0 - 1);
    let refused = admit_move(Bytes::mib(2), too_little).unwrap_err();
    assert!(refused.message.contains("no space for another copy"), "{refused}");

    admit_move(Bytes::mib(2), Bytes(device_size.0 + 1)).unwrap();
    admit_move(Bytes::mib(1), too_little).unwrap();
}

#[test]
fn a_vm_with_an_initial_node_gets_a_standby_in_its_required_zone() {
    let mut world = with_sector_sizes(&[512; 3]);
    for (node, zone) in [("a", "east"), ("b", "west"), ("c", "east")] {
        world.set::<Node>(node, &json!({"zone": zone})).unwrap();
    }

    let disk = json!({"name": "root", "size": Bytes::gib(1), "pool": "mirror"});
    let spec = json!({"run": "running", "ha": "restart", "disks": [disk],
        "initial_node": "a", "on": {"zone": "east"}});
    world.create::<Vm>("web", spec).unwrap();
    world.run_planners();

    let placement = world.get::<Volume>("web-root").status.replica_placement.unwrap();
    let mut nodes: Vec<&str> = placement.nodes.iter().map(Name::as_str).collect();
    nodes.sort_unstable();
    assert_eq!(nodes, ["a", "c"]);
}
