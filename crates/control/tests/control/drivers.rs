//! Admission and scheduling of VMs whose driver is not QEMU.

use novacron_control::backup::restore;
use novacron_control::compute::scheduler::explain;
use novacron_control::compute::vm;
use novacron_model::cluster::node::HypervisorReport;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::{Backup, Bytes, Code, Node, Secret, Snapshot, Vm, Volume};
use serde_json::{Value, from_value, json};

use super::backup_fixture::Site;
use super::fixture::World;

/// The larger node `n1` has only QEMU, and `n2` only containerd.
fn world() -> World {
    let mut world = World::new(&[("n1", 8, 64), ("n2", 8, 16)]);
    let mut report = world.get::<Node>("n2").status.report.unwrap();
    let qemu = report.hypervisors.remove(0);
    report.hypervisors.push(HypervisorReport { driver: "containerd".into(), ..qemu });
    world.report(&world.key::<Node>("n2"), "report", &report);
    world
}

fn container(more: &Value) -> Value {
    let mut spec = json!({"driver": "containerd", "container": {"image": "nginx"}});
    spec.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    spec
}

#[test]
fn a_vm_is_placed_on_a_node_with_its_driver() {
    let mut world = world();
    world.create::<Vm>("web", container(&json!({}))).unwrap();
    world.create::<Vm>("db", json!({})).unwrap();
    world.run_planners();
    for (name, node, other) in [("web", "n2", "containerd"), ("db", "n1", "qemu")] {
        let vm = world.get::<Vm>(name);
        let fits = explain(&world.snapshot(), &vm).unwrap().nodes;
        let reasons: Vec<_> = fits.into_iter().flat_map(|fit| fit.reasons).collect();
        assert_eq!(reasons, [format!("it does not have the {other} driver")]);
        assert_eq!(vm.status.placement.unwrap().node.unwrap().as_str(), node);
    }
    let error = world.create::<Vm>("x", container(&json!({"driver": "docker"}))).unwrap_err();
    assert_eq!(error.message, "no node has the docker driver");
}

#[test]
fn an_unsupported_capability_is_refused_by_name() {
    let mut world = world();
    world.create::<Volume>("data", json!({"size": 1 << 30})).unwrap();
    world.create::<Vm>("web", container(&json!({}))).unwrap();
    world.run_planners();
    let mut errors = vec![
        world.vm_action("web", vm::reset).unwrap_err(),
        world.create::<Snapshot>("web.one", json!({"vm": "web"})).unwrap_err(),
        world.set::<Vm>("web", &json!({"ha": "restart"})).unwrap_err(),
    ];
    for more in [
        json!({"tpm": true}),
        json!({"pinned": true}),
        json!({"cloud_init": {}}),
        // A VM may have written anything to it, and the host would mount it.
        json!({"disks": [{"name": "data", "volume": "data", "owned": true}]}),
    ] {
        errors.push(world.create::<Vm>("other", container(&more)).unwrap_err());
    }
    for error in errors {
        assert_eq!(error.code, Code::Unsupported, "{error}");
        assert!(error.message.starts_with("driver containerd does not support"), "{error}");
    }
    assert!(world.set::<Vm>("web", &json!({"driver": "docker"})).is_err());
}

#[test]
fn a_container_mounts_only_new_raw_volumes() {
    let mut world = world();
    let mounted = |path: &str| {
        let settings = json!({"image": "nginx", "mounts": [{"disk": "data", "path": path}]});
        container(&json!({"disks": [{"name": "data", "size": 1 << 30}], "container": settings}))
    };
    for path in ["data", "/", "/proc/sys", "/srv/../dev", "/a\nb"] {
        assert!(world.create::<Vm>("web", mounted(path)).is_err(), "{path}");
    }
    world.create::<Vm>("web", mounted("/srv")).unwrap();
    assert_eq!(world.get::<Volume>("web-data").spec.format, DiskFormat::Raw);
    let limited = world.set::<Volume>("web-data", &json!({"limits": {"iops": 100}}));
    assert_eq!(limited.unwrap_err().message, "driver containerd does not support I/O limits");
}

#[test]
fn a_backup_is_neither_restored_into_a_container_nor_attached_to_it() {
    let mut site = Site::new(&["web"]);
    site.world.create::<Backup>("one", json!({"vm": "web", "repository": "vault"})).unwrap();
    site.settle();
    let world = &mut site.world;
    let mut report = world.get::<Node>("n1").status.report.unwrap();
    let qemu = report.hypervisors[0].clone();
    report.hypervisors.push(HypervisorReport { driver: "containerd".into(), ..qemu });
    world.report(&world.key::<Node>("n1"), "report", &report);
    let settings = json!({"image": "nginx", "mounts": [{"disk": "root", "path": "/srv"}]});
    let disks = json!([{"name": "root", "size": 1 << 30}]);
    world.create::<Vm>("app", container(&json!({"disks": disks, "container": settings}))).unwrap();

    let backup = world.get::<Backup>("one");
    let in_place = from_value(json!({"name": "app", "in_place": true})).unwrap();
    let attached = from_value(json!({"vm": "app"})).unwrap();
    for refused in [
        world.submit(|request| restore::restore(request, &backup, &in_place)),
        world.submit(|request| restore::attach(request, &backup, &attached)),
        world.create::<Backup>("two", json!({"vm": "app", "repository": "vault"})),
    ] {
        assert_eq!(refused.unwrap_err().message, "driver containerd does not support backups");
    }
}

#[test]
fn an_image_must_be_of_the_kind_that_the_driver_runs() {
    let mut world = world();
    world.image("debian", Some(3));
    world.image_of_kind("app", "container", Bytes(0));
    assert!(world.create::<Vm>("a", json!({"image": "app"})).is_err());
    assert!(world.create::<Vm>("a", json!({"driver": "containerd", "image": "debian"})).is_err());
    world.create::<Vm>("a", json!({"driver": "containerd", "image": "app"})).unwrap();
    assert!(world.get::<Vm>("a").spec.disks.is_empty());
}

#[test]
fn a_stored_password_is_never_sent_to_another_registry() {
    let mut world = world();
    let settings = |image: &str, password: Value| {
        let container = json!({"image": image, "username": "alice", "password": password});
        json!({"container": container})
    };
    world.create::<Vm>("web", container(&settings("a.test/app", json!("pw")))).unwrap();
    world.set::<Vm>("web", &settings("a.test/app:2", json!({"set": true}))).unwrap();
    assert!(matches!(world.get::<Vm>("web").spec.password(), Some(Secret::Sealed { .. })));
    assert!(world.set::<Vm>("web", &settings("b.test/app", json!({"set": true}))).is_err());
}

#[test]
fn an_image_in_another_registry_drops_the_credentials() {
    let mut world = world();
    let private = json!({"image": "a.test/app", "username": "alice", "password": "pw"});
    world.create::<Vm>("web", container(&json!({"container": private}))).unwrap();
    for (image, is_kept) in [("a.test/app:2", true), ("b.test/app", false)] {
        let mut changed = json!(world.get::<Vm>("web").spec.container);
        changed["image"] = image.into();
        world.set::<Vm>("web", &json!({"container": changed})).unwrap();
        let stored = world.get::<Vm>("web").spec.container.unwrap();
        assert_eq!((stored.username.is_some(), stored.password.is_some()), (is_kept, is_kept));
    }
}
