//! Performance profiles and the accounting of huge pages.

use novacron_control::compute::capacity;
use novacron_model::compute::vm::NumaPolicy;
use novacron_model::{Bytes, Node, Profile, Vm, key};
use serde_json::json;

use super::fixture::{World, error_text};

fn create(world: &mut World, name: &str, gib: u64, profile: &str) {
    let spec = json!({"memory": Bytes::gib(gib), "cpus": 1, "nics": [], "profile": profile,
        "run": "stopped"});
    world.create::<Vm>(name, spec).unwrap();
    world.run();
}

/// One node with 16 GiB for guests, of which 6 GiB are huge pages.
fn world_with_huge_pages() -> World {
    let mut world = World::new(&[("a", 8, 16)]);
    world.set::<Node>("a", &json!({"memory_reserved": 0})).unwrap();
    let mut report = world.get::<Node>("a").status.report.unwrap();
    report.huge_pages = Bytes::gib(6);
    world.report(&key::object::<Node>(None, "a"), "report", &report);
    world
}

#[test]
fn a_new_vm_is_balanced_and_built_in_profiles_are_fixed() {
    let mut world = World::single();
    world.create::<Vm>("web", json!({"tuning": {"cpu_weight": 10_000}})).unwrap();
    let spec = world.get::<Vm>("web").spec;
    assert_eq!(spec.profile.unwrap().as_str(), "balanced");
    assert_eq!(spec.tuning.unwrap().cpu_weight, 100, "only a profile sets the weight");
    let raised = world.set::<Vm>("web", &json!({"tuning": {"cpu_weight": 10_000}}));
    assert!(error_text(raised).contains("set by the VM's profile"));
    assert_eq!(world.list::<Profile>().len(), 4);
    assert!(error_text(world.set::<Profile>("dense", &json!({"ksm": false}))).contains("built-in"));
    assert!(error_text(world.delete::<Profile>("dense", false)).contains("built-in"));
    let unknown = world.create::<Vm>("db", json!({"profile": "fast"}));
    assert!(error_text(unknown).contains("profile \"fast\" does not exist"));
}

#[test]
fn a_vm_keeps_its_copy_of_a_custom_profile_until_it_is_assigned_again() {
    let mut world = World::single();
    assert!(
        error_text(world.create::<Profile>("db", json!({"net_queues": 0}))).contains("1 and 16")
    );
    world.create::<Profile>("db", json!({"io_threads": 3})).unwrap();
    create(&mut world, "db", 1, "db");
    world.set::<Profile>("db", &json!({"io_threads": 5, "numa": "interleave"})).unwrap();
    world.set::<Vm>("db", &json!({"notes": "unrelated"})).unwrap();
    assert_eq!(world.get::<Vm>("db").spec.tuning.unwrap().io_threads, 3);
    world.set::<Vm>("db", &json!({"tuning": null})).unwrap();
    let spec = world.get::<Vm>("db").spec;
    assert_eq!((spec.tuning.unwrap().io_threads, spec.numa), (5, NumaPolicy::Interleave));
    world.delete::<Profile>("db", false).unwrap();
    world.set::<Vm>("db", &json!({"profile": "balanced"})).unwrap();
    assert_eq!(world.get::<Vm>("db").spec.numa, NumaPolicy::Preferred);
}

#[test]
fn huge_pages_are_counted_and_serve_only_vms_that_ask_for_them() {
    let mut world = world_with_huge_pages();
    let huge = |world: &World, name| world.get::<Vm>(name).status.placement.unwrap().huge_pages;
    create(&mut world, "first", 4, "throughput");
    create(&mut world, "second", 4, "throughput");
    assert_eq!((huge(&world, "first"), huge(&world, "second")), (true, false));
    assert_eq!(capacity::allocated(&world.snapshot(), "a").huge_pages, Bytes::gib(4));

    // 8 GiB are unallocated, but 2 GiB of that are huge pages.
    create(&mut world, "plain", 7, "balanced");
    assert!(world.get::<Vm>("plain").status.reason.unwrap().contains("7 GiB of memory"));
    world.delete::<Vm>("plain", true).unwrap();
    let grown = world.set::<Vm>("second", &json!({"memory": Bytes::gib(11)}));
    assert!(error_text(grown).contains("enough free memory"));

    world.set::<Vm>("first", &json!({"profile": "balanced"})).unwrap();
    world.run();
    assert_eq!((huge(&world, "first"), huge(&world, "second")), (false, true));
    assert_eq!(capacity::recount(&world.snapshot(), "a"), []);
}
