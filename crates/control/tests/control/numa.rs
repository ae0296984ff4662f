//! NUMA cell allocation and CPU pinning.

use expect_test::{Expect, expect};
use novacron_control::compute::scheduler::explain;
use novacron_model::cluster::node::{Health, NodeState};
use novacron_model::{Bytes, Node, Vm};
use novacron_store::{Txn, object};
use serde_json::{Value, json};

use super::fixture::{World, error_text};

/// Nodes with two cells of four CPUs and 8 GiB each, and no memory reserved for the host.
fn world(nodes: &[&str]) -> World {
    let mut world = World::new(&[]);
    for node in nodes {
        world.add_node(node, 8, Bytes::gib(16));
        world.set_numa_cells(node, 2);
        world.set::<Node>(node, &json!({"memory_reserved": 0})).unwrap();
    }
    world
}

fn create(world: &mut World, name: &str, gib: u64, spec: &Value) {
    let mut full_spec = json!({"memory": Bytes::gib(gib), "nics": []});
    full_spec.as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    world.create::<Vm>(name, full_spec).unwrap();
    world.run();
}

/// Checks each VM's cell allocations, or the reason why it is pending.
fn check(world: &World, expect: &Expect) {
    let line = |vm: &novacron_model::Object<Vm>| {
        let placement = vm.status.placement.clone().unwrap_or_default();
        let share = |share: &novacron_model::compute::vm::CellShare| {
            let (gib, pinned) = (share.memory.0 >> 30, share.pinned.to_string());
            let pinned = if pinned.is_empty() { pinned } else { format!(" on {pinned}") };
            format!("{}: {} CPUs{pinned}, {gib} GiB", share.cell, share.cpus)
        };
        let shares: Vec<String> = placement.cells.iter().map(share).collect();
        let node = placement.node.map_or("-".to_owned(), |node| node.to_string());
        let reason = vm.status.reason.clone().unwrap_or_default();
        format!("{} {node} {}{reason}", vm.name(), shares.join("; "))
    };
    let lines: Vec<String> = world.list::<Vm>().iter().map(line).collect();
    expect.assert_eq(&lines.join("\n"));
}

#[test]
fn strict_vm_fits_in_one_cell_or_stays_pending() {
    let mut world = world(&["n1"]);
    for name in ["a", "b", "c"] {
        create(&mut world, name, 5, &json!({"numa": "strict"}));
    }
    check(
        &world,
        &expect![[r#"
            a n1 0: 2 CPUs, 5 GiB
            b n1 1: 2 CPUs, 5 GiB
            c - no node fits: n1: no NUMA cell has 5 GiB left"#]],
    );
    // A VM without a strict policy uses the remaining capacity.
    create(&mut world, "d", 5, &json!({}));
    world.delete::<Vm>("a", true).unwrap();
    world.run();
    check(
        &world,
        &expect![[r#"
            b n1 1: 2 CPUs, 5 GiB
            c n1 0: 2 CPUs, 5 GiB
            d n1 0: 1 CPUs, 2 GiB; 1: 1 CPUs, 2 GiB"#]],
    );
}

#[test]
fn large_vm_is_split_and_interleave_uses_all_cells() {
    let mut world = world(&["n1"]);
    create(&mut world, "large", 10, &json!({"numa": "strict", "cpus": 3}));
    create(&mut world, "wide", 2, &json!({"numa": "interleave"}));
    create(&mut world, "many", 1, &json!({"cpus": 6}));
    check(
        &world,
        &expect![[r#"
        large n1 0: 2 CPUs, 5 GiB; 1: 1 CPUs, 5 GiB
        many n1 0: 3 CPUs, 0 GiB; 1: 3 CPUs, 0 GiB
        wide n1 0: 1 CPUs, 1 GiB; 1: 1 CPUs, 1 GiB"#]],
    );
}

#[test]
fn pinned_cpu_is_exclusive_and_costs_its_overcommitted_capacity() {
    let mut world = world(&["n1"]);
    create(&mut world, "a", 1, &json!({"pinned": true, "cpus": 3}));
    create(&mut world, "b", 1, &json!({"pinned": true, "cpus": 3}));
    create(&mut world, "c", 1, &json!({"pinned": true, "cpus": 2}));
    check(
        &world,
        &expect![[r#"
        a n1 0: 3 CPUs on 1-3, 1 GiB
        b n1 1: 3 CPUs on 4-6, 1 GiB
        c - no node fits: n1: it has fewer than 2 CPUs available for pinning"#]],
    );
    create(&mut world, "shared", 1, &json!({"cpus": 4}));
    let counters = || -> Vec<String> {
        let all = world.counters().into_iter().filter(|(name, _)| name.contains("cpu"));
        all.map(|(name, count)| format!("{name} = {count}")).collect()
    };
    expect![[r#"
        cell_cpu/n1/0 = 16000
        cell_cpu/n1/1 = 12000
        cpu/n1 = 28000"#]]
    .assert_eq(&counters().join("\n"));
    // The cost of a pinned CPU follows the overcommit factor.
    for factor in [1, 8] {
        world.set::<Node>("n1", &json!({"cpu_overcommit": factor})).unwrap();
        world.run_event_driven();
        let allocated = world.get::<Vm>("a").status.placement.unwrap().cpu.0;
        assert_eq!(allocated, 3000 * factor);
    }
    let too_many = world.create::<Vm>("d", json!({"pinned": true, "cpus": 8}));
    expect![[r#"invalid spec.pinned: 8 pinned CPUs are more than any node can provide ("n1": 7); request fewer, or share CPUs with other VMs"#]].assert_eq(&error_text(too_many));
}

#[test]
fn concurrent_placements_do_not_oversubscribe_a_cell() {
    let mut world = world(&["n1"]);
    for n in 0..4 {
        let spec = json!({"memory": Bytes::gib(5), "nics": [], "numa": "strict", "pinned": n > 1});
        world.create::<Vm>(&format!("a{n}"), spec).unwrap();
    }
    world.plan_together();
    let placed = world.list::<Vm>().into_iter().filter_map(|vm| vm.status.placement?.node);
    assert_eq!(placed.count(), 1, "all had chosen the same cell");
    world.run();
    let placed = world.list::<Vm>().into_iter().filter_map(|vm| vm.status.placement?.node);
    assert_eq!(placed.count(), 2);
}

#[test]
fn running_vm_grows_only_within_its_cell() {
    let mut world = world(&["n1"]);
    create(&mut world, "a", 4, &json!({"numa": "strict", "run": "running"}));
    create(&mut world, "b", 3, &json!({"numa": "strict"}));
    create(&mut world, "c", 3, &json!({"numa": "strict"}));
    world.set::<Vm>("a", &json!({"memory": Bytes::gib(5)})).unwrap();
    check(
        &world,
        &expect![[r#"
        a n1 0: 2 CPUs, 5 GiB
        b n1 1: 2 CPUs, 3 GiB
        c n1 1: 2 CPUs, 3 GiB"#]],
    );
    let changes =
        [json!({"memory": Bytes::gib(9)}), json!({"numa": "interleave"}), json!({"pinned": true})];
    let refused = changes.map(|change| error_text(world.set::<Vm>("a", &change)));
    expect![[r#"
        exhausted spec.memory: the VM does not fit on node "n1": no NUMA cell has 9 GiB left; a running VM can grow only within its NUMA cells; stop it first
        conflict spec.numa: spec.numa cannot change while VM "a" runs; stop the VM first
        conflict spec.pinned: spec.pinned cannot change while VM "a" runs; stop the VM first"#]].assert_eq(&refused.join("\n"));
    world.set::<Vm>("a", &json!({"run": "stopped"})).unwrap();
    world.run();
    let change = json!({"numa": "interleave", "pinned": true, "memory": Bytes::gib(4)});
    world.set::<Vm>("a", &change).unwrap();
    world.run();
    check(
        &world,
        &expect![[r#"
        a n1 0: 1 CPUs on 1, 2 GiB; 1: 1 CPUs on 4, 2 GiB
        b n1 1: 2 CPUs, 3 GiB
        c n1 1: 2 CPUs, 3 GiB"#]],
    );
}

#[test]
fn existing_vms_get_cells_once_the_node_reports_them() {
    let mut world = World::new(&[("n1", 8, 17)]);
    create(&mut world, "a", 6, &json!({}));
    create(&mut world, "b", 6, &json!({"run": "running"}));
    world.set_numa_cells("n1", 2);
    world.run_event_driven();
    check(
        &world,
        &expect![[r#"
        a n1 0: 2 CPUs, 6 GiB
        b n1 1: 2 CPUs, 6 GiB"#]],
    );
}

#[test]
fn failover_releases_the_old_cells() {
    let mut world = world(&["n1", "n2"]);
    let spec = json!({"numa": "strict", "pinned": true, "ha": "restart", "run": "running"});
    create(&mut world, "a", 4, &spec);
    let mut runtime = world.get::<Vm>("a").status.runtime.unwrap();
    runtime.leased = true;
    world.report(&world.key::<Vm>("a"), "runtime", &runtime);
    let health = Health { state: NodeState::Lost, since: world.now, losses: 1 };
    let (mut txn, object_key) = (Txn::new(), world.key::<Node>("n1"));
    let rows = vec![("lost".to_owned(), "open".to_owned())];
    object::put_section(&mut txn, &world.snapshot(), &object_key, "health", &health, rows).unwrap();
    world.commit(&txn).unwrap();
    world.run_control_loop();
    check(&world, &expect!["a n2 0: 2 CPUs on 1-2, 4 GiB"]);
    let of_n1 = world.counters().into_iter().filter(|(name, _)| name.contains("/n1"));
    assert_eq!(of_n1.collect::<Vec<_>>(), []);
}

#[test]
fn node_where_the_vm_fits_in_one_cell_scores_higher() {
    let mut world = world(&["n1", "n2"]);
    for name in ["a", "b", "c"] {
        create(&mut world, name, 5, &json!({"numa": "strict"}));
    }
    create(&mut world, "d", 4, &json!({}));
    let explanation = explain(&world.snapshot(), &world.get::<Vm>("d")).unwrap();
    let line = |fit: &novacron_model::compute::placement::NodeFit| {
        let numa = fit.scores.iter().find(|score| score.name == "numa").unwrap();
        format!("{} {}", fit.node, numa.points)
    };
    let lines: Vec<String> = explanation.nodes.iter().map(line).collect();
    expect![[r#"
        n2 500
        n1 250"#]]
    .assert_eq(&lines.join("\n"));
}

#[test]
fn a_vm_that_may_be_split_unevenly_reports_the_total_that_it_needs() {
    let mut world = world(&["n1"]);
    // The node as a whole has room, but half of its memory is in cells without CPUs.
    world.set_numa_cells("n1", 4);
    let mut report = world.get::<Node>("n1").status.report.unwrap();
    for cell in &mut report.cells[2..] {
        cell.cpus = novacron_model::CpuSet::new();
    }
    world.report(&world.key::<Node>("n1"), "report", &report);
    create(&mut world, "b", 10, &json!({}));

    let explanation = explain(&world.snapshot(), &world.get::<Vm>("b")).unwrap();
    let reasons = explanation.nodes[0].reasons.join("; ");
    assert!(reasons.contains("its NUMA cells have less than 10 GiB left in total"), "{reasons}");
}
