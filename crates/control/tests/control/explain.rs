//! Why a VM is where it is, why not elsewhere, and where it would go without its node.

use expect_test::{Expect, expect};
use novacron_control::compute::scheduler::{explain, without};
use novacron_model::cluster::node::NodeReport;
use novacron_model::compute::placement::{Explanation, NodeFit};
use novacron_model::{Bytes, Node, Project, Vm};
use serde_json::json;

use super::fixture::World;

fn explanation(world: &World, vm: &str) -> Explanation {
    explain(&world.at(), &world.get::<Vm>(vm)).unwrap()
}

fn check(world: &World, vm: &str, expect: &Expect) {
    let explanation = explanation(world, vm);
    let lines: Vec<String> = explanation.nodes.iter().map(line).collect();
    expect.assert_eq(&format!("{}\n{}\n", explanation.summary, lines.join("\n")));
}

fn line(fit: &NodeFit) -> String {
    let given = fit.scores.iter().filter(|score| score.points > 0);
    let points = given.map(|score| format!("{} {}", score.name, score.points));
    let facts: Vec<String> = fit.reasons.iter().cloned().chain(points).collect();
    let score = fit.score.map_or("-".to_owned(), |score| score.to_string());
    format!("{} {score}: {}", fit.node, facts.join("; "))
}

fn check_without(world: &World, node: &str, expect: &Expect) {
    let rehearsal = without(&world.at(), &world.get::<Node>(node)).unwrap();
    let lines = rehearsal.vms.iter().map(|each| {
        let next = each.node.as_ref().map(|node| format!("goes to {node}"));
        format!("\n{} {}", each.vm.name, next.or(each.reason.clone()).unwrap())
    });
    expect.assert_eq(&format!("{}{}", rehearsal.summary, lines.collect::<String>()));
}

fn create(world: &mut World, name: &str, spec: &serde_json::Value) {
    let mut whole = json!({"memory": Bytes::gib(4), "nics": []});
    whole.as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    world.create::<Vm>(name, whole).unwrap();
    world.run();
}

#[test]
fn the_points_of_a_placed_vm_are_as_if_it_were_placed_now() {
    let mut world = World::new(&[("n1", 8, 9), ("n2", 8, 17)]);
    create(&mut world, "a", &json!({}));
    let before = explanation(&world, "a");
    assert_eq!((&before.node, before.node.as_ref().unwrap().as_str()), (&before.choice, "n2"));
    check(
        &world,
        "a",
        &expect![[r#"
        it is on node "n2", which suits it best
        n2 953: room 750; balance 203
        n1 641: room 500; balance 141
    "#]],
    );
    // It counts for others, not for itself.
    create(&mut world, "b", &json!({}));
    check(
        &world,
        "a",
        &expect![[r#"
        it is on node "n2", which suits it best
        n2 657: room 500; balance 157
        n1 641: room 500; balance 141
    "#]],
    );
    check(
        &world,
        "b",
        &expect![[r#"
        it is on node "n2", which suits it best
        n2 657: room 500; balance 157
        n1 641: room 500; balance 141
    "#]],
    );
}

#[test]
fn every_reason_against_a_node_is_said() {
    let mut world = World::new(&[("n1", 1, 3), ("n2", 8, 9), ("n3", 8, 64)]);
    let report = world.get::<Node>("n3").status.report.unwrap();
    let bare = NodeReport { hypervisors: vec![], ..report };
    world.report(&world.key::<Node>("n3"), "report", &bare);
    create(&mut world, "a", &json!({"memory": Bytes::gib(16), "on": {"labels": {"disk": "nvme"}}}));
    check(
        &world,
        "a",
        &expect![[r#"
        no node fits; it will be placed on the first that does
        n1 -: it does not carry the label disk=nvme; it has less than 16 GiB of memory left
        n2 -: it does not carry the label disk=nvme; it has less than 16 GiB of memory left
        n3 -: it has no hypervisor; it does not carry the label disk=nvme
    "#]],
    );
}

#[test]
fn zone_and_labels_of_the_node_are_asked_for_or_preferred() {
    let mut world = World::new(&[("n1", 8, 13), ("n2", 8, 64)]);
    world.set::<Node>("n1", &json!({"zone": "east"})).unwrap();
    let east = |preferred: bool| json!({"on": {"zone": "east", "preferred": preferred}});
    for (name, preferred) in [("a", false), ("b", true), ("c", false), ("d", false), ("e", true)] {
        create(&mut world, name, &east(preferred));
    }
    let node = |name: &str| world.get::<Vm>(name).status.placement.unwrap().node;
    let nodes = ["a", "b", "c", "d", "e"].map(|name| node(name).map(|node| node.to_string()));
    assert_eq!(nodes.map(Option::unwrap_or_default), ["n1", "n1", "n1", "", "n2"]);
    check(
        &world,
        "b",
        &expect![[r#"
        it is on node "n1", which suits it best
        n1 2047: balance 47; preference 2000
        n2 1124: room 874; balance 250
    "#]],
    );
    check(
        &world,
        "d",
        &expect![[r#"
        no node fits; it will be placed on the first that does
        n1 -: it has less than 4 GiB of memory left
        n2 -: it is not in zone "east"
    "#]],
    );
    let wrong = json!({"on": {"labels": {"a b": ""}}});
    let error = world.create::<Vm>("wrong", wrong).unwrap_err();
    assert_eq!(error.field.as_deref(), Some("spec.on.labels"));
}

#[test]
fn a_project_spreads_its_vms_or_fills_nodes() {
    for (policy, expected) in [("spread", ["n1", "n2", "n3"]), ("binpack", ["n1", "n1", "n1"])] {
        let mut world = World::new(&[("n1", 8, 64), ("n2", 8, 64), ("n3", 8, 64)]);
        world.set::<Project>("default", &json!({"placement": policy})).unwrap();
        let nodes = ["a", "b", "c"].map(|name| {
            create(&mut world, name, &json!({}));
            world.get::<Vm>(name).status.placement.unwrap().node.unwrap().to_string()
        });
        assert_eq!(nodes, expected, "{policy}");
    }
}

#[test]
fn firmware_is_looked_for_where_some_node_has_it() {
    let mut world = World::new(&[("n1", 8, 64), ("n2", 8, 16)]);
    let lack = |world: &mut World, node: &str| {
        let mut report = world.get::<Node>(node).status.report.unwrap();
        report.hypervisors[0].lacks = vec!["uefi".into(), "uefi_secure".into()];
        world.report(&world.key::<Node>(node), "report", &report);
    };
    lack(&mut world, "n1");
    create(&mut world, "a", &json!({"firmware": "uefi"}));
    check(
        &world,
        "a",
        &expect![[r#"
        it is on node "n2", which suits it best
        n2 933: room 734; balance 199
        n1 -: it has no UEFI firmware
    "#]],
    );
    // Where none has it, the VM goes anywhere and says so when it starts.
    lack(&mut world, "n2");
    create(&mut world, "b", &json!({"firmware": "uefi"}));
    assert_eq!(world.get::<Vm>("b").status.placement.unwrap().node.unwrap().as_str(), "n1");
}

#[test]
fn a_rehearsal_places_one_after_the_other_and_changes_nothing() {
    let mut world = World::new(&[("n1", 8, 64), ("n2", 8, 6)]);
    for name in ["a", "b"] {
        create(&mut world, name, &json!({}));
    }
    create(
        &mut world,
        "disk",
        &json!({"memory": Bytes::gib(1), "disks": [{"name": "root", "size": 1 << 30}]}),
    );
    let before = world.show();
    check_without(
        &world,
        "n1",
        &expect![[r#"
        2 of 3 VMs of node "n1" would fit on no other node
        a goes to n2
        b no node fits: n1: it is down; n2: it has less than 4 GiB of memory left
        disk volume "disk-root" is on node "n1""#]],
    );
    check_without(&world, "n2", &expect![[r#"no VM is on node "n2""#]]);
    assert_eq!(world.show(), before);
}

#[test]
fn of_equal_nodes_the_one_that_has_the_image_is_taken_and_not_filled() {
    let mut world = World::new(&[("n2", 8, 64)]);
    world.image("debian", Some(2));
    world.add_node("n1", 8, Bytes::gib(64));
    for (vm, node) in [("a", "n2"), ("b", "n1")] {
        create(&mut world, vm, &json!({"image": "debian"}));
        assert_eq!(world.get::<Vm>(vm).status.placement.unwrap().node.unwrap().as_str(), node);
    }
}
