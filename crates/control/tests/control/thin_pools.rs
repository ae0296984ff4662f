//! Replicated pools whose thin pools have large chunks or different sector sizes.

use novacron_model::{Bytes, Name, Pool, Vm, Volume};
use serde_json::json;

use super::fixture::World;

/// Node `a` has the most memory.
fn with_sector_sizes(sizes: [u64; 3]) -> World {
    let mut world = World::new(&[("a", 8, 64), ("b", 8, 16), ("c", 8, 16)]);
    world.activate_version(6);
    let lvm = json!({"volume_group": "vg0", "thin_pool": "thin"});
    world.create::<Pool>("mirror", json!({"kind": "drbd", "lvm": lvm})).unwrap();

    for (node, size) in ["a", "b", "c"].into_iter().zip(sizes) {
        let space = Bytes::gib(99);
        let geometry = json!({"chunk_size_bytes": Bytes::mib(2), "logical_block_size_bytes": size});
        let usage =
            json!({"path": "vg0/thin", "total": space, "free": space, "geometry": geometry});
        let report = json!({"node": node, "usage": usage});
        world.report(&world.key::<Pool>("mirror"), &format!("nodes/{node}"), &report);
    }
    world
}

#[test]
fn a_pool_with_large_chunks_has_advice() {
    let reason = with_sector_sizes([512; 3]).get::<Pool>("mirror").status.reason.unwrap();
    assert!(reason.contains("chunks of 2 MiB"), "{reason}");
}

#[test]
fn a_new_vm_gets_two_nodes_with_the_same_sector_size() {
    let mut world = with_sector_sizes([4096, 512, 512]);
    let disk = json!({"name": "root", "size": Bytes::gib(1), "owned": true, "pool": "mirror"});
    let spec = json!({"run": "running", "cpus": 1, "memory": Bytes::gib(1), "disks": [disk]});
    world.create::<Vm>("web", spec).unwrap();
    world.run_planners();

    let placement = world.get::<Volume>("web-root").status.replica_placement.unwrap();
    let mut nodes: Vec<&str> = placement.nodes.iter().map(Name::as_str).collect();
    nodes.sort_unstable();
    assert_eq!(nodes, ["b", "c"]);
}
