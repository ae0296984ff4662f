//! Which NUMA cells and which CPUs VMs get, and why some get none.

use expect_test::{Expect, expect};
use novacron_control::compute::scheduler::explain;
use novacron_model::cluster::node::{Health, NodeState};
use novacron_model::{Bytes, Node, Vm};
use novacron_store::{Txn, object};
use serde_json::{Value, json};

use super::fixture::{World, says};

/// Nodes with two cells of four CPUs and 8 GiB each, none of which the host keeps.
fn world(nodes: &[&str]) -> World {
    let mut world = World::new(&[]);
    for node in nodes {
        world.add_node(node, 8, Bytes::gib(16));
        world.split(node, 2);
        world.set::<Node>(node, &json!({"memory_reserved": 0})).unwrap();
    }
    world
}

fn create(world: &mut World, name: &str, gib: u64, spec: &Value) {
    let mut whole = json!({"memory": Bytes::gib(gib), "nics": []});
    whole.as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    world.create::<Vm>(name, whole).unwrap();
    world.run();
}

/// What each VM has of which cell, or why it has none.
fn check(world: &World, expect: &Expect) {
    let line = |vm: &novacron_model::Object<Vm>| {
        let placement = vm.status.placement.clone().unwrap_or_default();
        let share = |share: &novacron_model::compute::vm::CellShare| {
            let (gib, own) = (share.memory.0 >> 30, share.pinned.to_string());
            let own = if own.is_empty() { own } else { format!(" on {own}") };
            format!("{}: {} CPUs{own}, {gib} GiB", share.cell, share.cpus)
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
fn a_strict_vm_lies_in_one_cell_or_waits() {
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
    // What asks for less is content with what is left.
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
fn what_is_larger_than_a_cell_is_split_and_interleaving_uses_all() {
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
fn a_pinned_cpu_belongs_to_one_vm_and_counts_all_that_it_could_have_carried() {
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
    // With another overcommit a pinned CPU is worth more or less.
    for factor in [1, 8] {
        world.set::<Node>("n1", &json!({"cpu_overcommit": factor})).unwrap();
        world.run_driven();
        let held = world.get::<Vm>("a").status.placement.unwrap().cpu.0;
        assert_eq!(held, 3000 * factor);
    }
    let too_many = world.create::<Vm>("d", json!({"pinned": true, "cpus": 8}));
    expect![[r#"invalid spec.pinned: 8 CPUs of its own are more than a VM can have on any node ("n1": 7); ask for fewer, or share CPUs with other VMs"#]].assert_eq(&says(too_many));
}

#[test]
fn decisions_on_the_same_state_do_not_oversell_a_cell() {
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
fn a_vm_grows_in_its_cell_and_changes_it_only_while_it_is_stopped() {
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
    let refused = changes.map(|change| says(world.set::<Vm>("a", &change)));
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
fn vms_that_were_placed_before_a_node_told_of_its_cells_get_theirs() {
    let mut world = World::new(&[("n1", 8, 17)]);
    create(&mut world, "a", 6, &json!({}));
    create(&mut world, "b", 6, &json!({"run": "running"}));
    world.split("n1", 2);
    world.run_driven();
    check(
        &world,
        &expect![[r#"
        a n1 0: 2 CPUs, 6 GiB
        b n1 1: 2 CPUs, 6 GiB"#]],
    );
}

#[test]
fn cells_are_left_with_the_node() {
    let mut world = world(&["n1", "n2"]);
    let spec = json!({"numa": "strict", "pinned": true, "ha": "restart", "run": "running"});
    create(&mut world, "a", 4, &spec);
    let mut runtime = world.get::<Vm>("a").status.runtime.unwrap();
    runtime.leased = true;
    world.report(&world.key::<Vm>("a"), "runtime", &runtime);
    let health = Health { state: NodeState::Lost, since: world.now, losses: 1 };
    let (mut txn, family) = (Txn::new(), world.key::<Node>("n1"));
    let rows = vec![("lost".to_owned(), "open".to_owned())];
    object::put_section(&mut txn, &world.at(), &family, "health", &health, rows).unwrap();
    world.commit(&txn).unwrap();
    world.drive();
    check(&world, &expect!["a n2 0: 2 CPUs on 1-2, 4 GiB"]);
    let of_n1 = world.counters().into_iter().filter(|(name, _)| name.contains("/n1"));
    assert_eq!(of_n1.collect::<Vec<_>>(), []);
}

#[test]
fn a_node_where_a_vm_lies_together_suits_it_better() {
    let mut world = world(&["n1", "n2"]);
    for name in ["a", "b", "c"] {
        create(&mut world, name, 5, &json!({"numa": "strict"}));
    }
    create(&mut world, "d", 4, &json!({}));
    let explanation = explain(&world.at(), &world.get::<Vm>("d")).unwrap();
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
