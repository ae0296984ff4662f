//! Device classes, and the scheduling and accounting of host devices.

use novacron_control::Resource;
use novacron_control::compute::capacity;
use novacron_model::compute::host_device::HostDevice;
use novacron_model::{Bytes, DeviceClass, Node, Quota, Vm, key};
use serde_json::{Value, json};

use super::fixture::{World, error_text};

fn device(address: &str, id: &str, group: u32, cell: u32) -> HostDevice {
    HostDevice {
        address: address.into(),
        id: id.into(),
        iommu_group: Some(group),
        cell: Some(cell),
        ..HostDevice::default()
    }
}

/// Node `b` has a GPU with an audio function in each NUMA cell, and one GPU that the host uses.
fn world() -> World {
    let mut world = World::new(&[("a", 8, 64), ("b", 8, 16)]);
    world.set_numa_cells("b", 2);
    let mut report = world.get::<Node>("b").status.report.unwrap();
    let unavailable = Some("it is the host's boot display".to_owned());
    report.devices = vec![
        HostDevice { unavailable, ..device("display", "10de:2236", 0, 0) },
        device("gpu1", "10de:2236", 1, 1),
        device("audio1", "10de:1aef", 1, 1),
        device("audio0", "10de:1aef", 2, 0),
        device("gpu0", "10de:2236", 2, 0),
    ];
    world.report(&key::object::<Node>(None, "b"), "report", &report);
    world.create::<DeviceClass>("gpu", json!({"match": ["10DE:2236"]})).unwrap();
    world.create::<DeviceClass>("audio", json!({"match": ["10de:1aef"]})).unwrap();
    world
}

fn spec(classes: &[&str]) -> Value {
    let devices: Vec<_> = classes.iter().map(|class| json!({"class": class})).collect();
    json!({"memory": Bytes::gib(1), "cpus": 1, "nics": [], "devices": devices, "run": "stopped"})
}

fn assigned(world: &World, name: &str) -> Vec<String> {
    let placement = world.get::<Vm>(name).status.placement.unwrap();
    placement.devices.into_iter().map(|device| device.address).collect()
}

#[test]
fn each_vm_gets_its_own_iommu_group_and_the_numa_cell_of_its_device() {
    let mut world = world();
    world.create::<Vm>("one", spec(&["gpu", "audio"])).unwrap();
    world.run();
    world.create::<Vm>("two", spec(&["gpu"])).unwrap();
    world.run();
    assert_eq!(assigned(&world, "one"), ["gpu0", "audio0"]);
    assert_eq!(assigned(&world, "two"), ["gpu1"]);
    for (name, cell) in [("one", 0), ("two", 1)] {
        let cells = world.get::<Vm>(name).status.placement.unwrap().cells;
        assert_eq!(cells.iter().map(|share| share.cell).collect::<Vec<_>>(), [cell]);
    }

    world.create::<Vm>("three", spec(&["audio"])).unwrap();
    world.run();
    let reason = world.get::<Vm>("three").status.reason.unwrap();
    assert!(reason.contains("b: it has no free device of class \"audio\""), "{reason}");
    let mut class = world.get::<DeviceClass>("gpu");
    DeviceClass::complete(&world.snapshot(), &mut class);
    assert_eq!((class.status.total, class.status.free), (3, 0));

    world.set::<Vm>("two", &json!({"devices": []})).unwrap();
    world.run();
    assert_eq!(assigned(&world, "three"), ["audio1"]);
    assert_eq!(capacity::recount(&world.snapshot(), "b"), []);
}

#[test]
fn concurrent_requests_cannot_reserve_the_same_device() {
    let mut world = world();
    world.set::<Node>("b", &json!({"zone": "gpus"})).unwrap();
    for name in ["one", "two"] {
        world.create::<Vm>(name, json!({"nics": [], "on": {"zone": "gpus"}})).unwrap();
    }
    world.run();
    let both = json!({"devices": [{"class": "gpu", "count": 2}]});
    world.stale_snapshot = Some(world.snapshot());
    world.set::<Vm>("one", &both).unwrap();
    assert!(error_text(world.set::<Vm>("two", &both)).contains("reserved for another VM"));
    world.stale_snapshot = None;
    assert!(error_text(world.set::<Vm>("two", &both)).contains("too few free devices"));
}

#[test]
fn a_running_guest_keeps_its_device_until_it_has_released_it() {
    let mut world = world();
    let mut running = spec(&["gpu"]);
    running["run"] = json!("running");
    world.create::<Vm>("web", running).unwrap();
    world.run();
    let vm = world.get::<Vm>("web");
    let mut runtime = vm.status.runtime.unwrap();
    runtime.hardware = Some(vm.spec.hardware());
    world.report(&world.key::<Vm>("web"), "runtime", &runtime);
    world.set::<Vm>("web", &json!({"devices": []})).unwrap();
    world.run_control_loop();
    assert_eq!(assigned(&world, "web"), ["gpu0"]);

    runtime.hardware = Some(world.get::<Vm>("web").spec.hardware());
    world.report(&world.key::<Vm>("web"), "runtime", &runtime);
    world.run_control_loop();
    assert!(assigned(&world, "web").is_empty());
}

#[test]
fn requests_are_validated_and_count_against_quotas() {
    let mut world = world();
    assert!(error_text(world.create::<Vm>("web", spec(&["fpga"]))).contains("does not exist"));
    assert!(error_text(world.create::<Vm>("web", spec(&["gpu", "gpu"]))).contains("named twice"));
    world.create::<Quota>("project.default", json!({"hard": {"devices": 1}})).unwrap();
    world.create::<Vm>("web", spec(&["gpu"])).unwrap();
    assert!(error_text(world.create::<Vm>("db", spec(&["gpu"]))).contains("1 device"));
    assert!(error_text(world.delete::<DeviceClass>("gpu", false)).contains("is used by"));
    world.delete::<DeviceClass>("audio", false).unwrap();
}

#[test]
fn a_running_vm_under_a_quota_cannot_swap_device_classes() {
    let mut world = world();
    world.create::<Quota>("project.default", json!({"hard": {"devices": 1}})).unwrap();
    let mut running = spec(&["gpu"]);
    running["run"] = json!("running");
    world.create::<Vm>("web", running).unwrap();
    world.run();
    let swap = json!({"devices": [{"class": "audio"}]});
    assert!(error_text(world.set::<Vm>("web", &swap)).contains("under a quota"));
}
