//! Added disks, the choice of a node, and single VMs from a template.

use novacron_control::autoscaling::template;
use novacron_control::compute::{scheduler, vm};
use novacron_model::cluster::member::MemberRole;
use novacron_model::{Bytes, DiscoveredVm, Result, Template, Vm, Volume};
use novacron_store::{Key, Put, Txn};
use serde_json::{Value, from_value, json};
use uuid::Uuid;

use super::fixture::{World, error_text};

/// The scheduler prefers `large`.
fn two_nodes() -> World {
    World::new(&[("large", 8, 64), ("small", 8, 5)])
}

fn node_of(world: &World, name: &str) -> Option<String> {
    world.get::<Vm>(name).status.placement?.node.map(|node| node.to_string())
}

fn add_disk(world: &mut World, body: Value) -> Result<Option<Uuid>> {
    let body = from_value(body).unwrap();
    let task = world.vm_action("web", |request, web| vm::add_disk(request, web, &body))?;
    world.run_event_driven();
    Ok(task)
}

#[test]
fn an_added_disk_is_on_the_node_of_its_vm_and_is_deleted_with_it() {
    let mut world = two_nodes();
    world.create::<Vm>("web", json!({"run": "running", "initial_node": "small"})).unwrap();
    world.create::<Volume>("web-disk1", json!({"size": 1 << 30})).unwrap();
    world.run_event_driven();
    let task = add_disk(&mut world, json!({"size": "20GiB"})).unwrap();
    assert_eq!(world.outcome(task), "succeeded");
    let volume = world.get::<Volume>("web-disk2");
    assert_eq!(volume.spec.size, Bytes::gib(20));
    assert_eq!(volume.status.location.unwrap().node.as_str(), "small");

    world.delete::<Vm>("web", true).unwrap();
    world.run();
    let left: Vec<_> = world.list::<Volume>().into_iter().map(|volume| volume.meta.name).collect();
    assert_eq!(left, ["web-disk1"]);
}

#[test]
fn a_refused_disk_names_its_field_and_leaves_no_volume() {
    let mut world = two_nodes();
    world.create::<Vm>("web", json!({"disks": [{"name": "root", "size": 1 << 30}]})).unwrap();
    world.run_event_driven();
    for (body, expected) in [
        (json!({"size": 0}), "invalid size: "),
        (json!({"size": "1GiB", "name": "root"}), "invalid name: "),
        (json!({"size": "1GiB", "pool": "absent"}), " pool: "),
    ] {
        let refused = error_text(add_disk(&mut world, body));
        assert!(refused.contains(expected), "{refused}");
    }
    assert_eq!(world.list::<Volume>().len(), 1);
}

#[test]
fn the_initial_node_binds_only_the_first_placement() {
    let mut world = two_nodes();
    let spec = json!({"memory": "3GiB", "initial_node": "small"});
    world.create::<Vm>("web", spec.clone()).unwrap();
    world.create::<Vm>("late", spec).unwrap();
    world.plan(&world.key::<Vm>("web").into());
    world.run();
    assert_eq!(node_of(&world, "web").as_deref(), Some("small"));
    let late = world.get::<Vm>("late");
    let reason = "no node fits: small: it has less than 3 GiB of memory left";
    assert_eq!(late.status.reason.as_deref(), Some(reason));
    let predicted = scheduler::predict_placement(&world.snapshot(), &late).unwrap();
    assert_eq!((predicted.node, predicted.reason.as_deref()), (None, Some(reason)));

    let body = from_value(json!({"name": "copy"})).unwrap();
    world.vm_action("web", |request, web| vm::clone(request, web, &body)).unwrap();
    let body = from_value(json!({})).unwrap();
    world.vm_action("web", |request, web| vm::migrate(request, web, &body)).unwrap();
    world.run();
    assert_eq!(node_of(&world, "web").as_deref(), Some("large"));
    assert_eq!(world.get::<Vm>("copy").spec.initial_node, None);
    let refused = error_text(world.create::<Vm>("lost", json!({"initial_node": "absent"})));
    assert!(refused.starts_with("invalid spec.initial_node: "), "{refused}");
}

#[test]
fn a_vm_from_a_template_has_its_settings_and_outlives_it() {
    let mut world = two_nodes();
    world.image("base", Some(2));
    let member = json!({"image": "base", "cpus": 3, "cloud_init": {"password": "hunter2"}});
    world.create::<Template>("app", json!({"vm": member, "labels": {"tier": "web"}})).unwrap();
    world.set::<Template>("app", &json!({"labels": {}})).unwrap();
    let body = json!({"name": "shop", "version": 1, "node": "small", "labels": {"env": "test"}});
    let (body, app) = (from_value(body).unwrap(), world.get::<Template>("app"));
    let task = world.submit(|request| template::launch(request, &app, &body)).unwrap();
    world.delete::<Template>("app", false).unwrap();
    world.run();
    assert_eq!(world.outcome(task), "succeeded");
    let shop = world.get::<Vm>("shop");
    assert_eq!(json!(shop.meta.labels), json!({"env": "test", "tier": "web"}));
    assert_eq!((shop.spec.cpus, shop.status.state.to_string()), (3, "running".to_owned()));
    assert_eq!(shop.spec.password(), app.spec.vm.password());
    assert_eq!(node_of(&world, "shop").as_deref(), Some("small"));
}

#[test]
fn settings_that_older_nodes_would_ignore_wait_for_cluster_version_5() {
    let mut world = two_nodes();
    world.add_member("large", 1, MemberRole::Auto);
    world.activate_version(4);
    for spec in [
        json!({"initial_node": "small"}),
        json!({"start_delay": 5}),
        json!({"wait_for_agent": true}),
        json!({"reserve_when_stopped": true}),
        json!({"nics": [{"link_down": true}]}),
        json!({"nics": [{"pci_slot": 192}]}),
    ] {
        let refused = error_text(world.create::<Vm>("web", spec));
        assert!(refused.contains("requires cluster version 5"), "{refused}");
    }
    let plan = json!({"hypervisor": "vc1", "patterns": ["*"]});
    let refused = error_text(world.create::<novacron_model::BulkImport>("wave", plan));
    assert!(refused.contains("requires cluster version 5"), "{refused}");
}

#[test]
fn the_export_of_a_snapshot_waits_for_cluster_version_6() {
    let mut world = two_nodes();
    world.add_member("large", 1, MemberRole::Auto);
    world.activate_version(5);
    let plan = json!({"hypervisor": "vc", "patterns": ["*"], "export_snapshot": true});
    let refused = error_text(world.create::<novacron_model::BulkImport>("wave", plan));
    assert!(refused.contains("requires cluster version 6"), "{refused}");
}

#[test]
fn settings_for_large_guests_and_volumes_wait_for_cluster_version_6() {
    let mut world = two_nodes();
    world.add_member("large", 1, MemberRole::Auto);
    world.activate_version(5);
    for spec in [
        json!({"hardware_version": 2}),
        json!({"freeze_timeout": 90}),
        json!({"shutdown_timeout": 90}),
        json!({"nics": vec![json!({}); 9]}),
        json!({"max_memory": "2TiB"}),
    ] {
        let refused = error_text(world.create::<Vm>("web", spec));
        assert!(refused.contains("requires cluster version 6"), "{refused}");
    }

    world.create::<Volume>("old", json!({"size": "1TiB"})).unwrap();
    world.activate_version(6);
    world.create::<Volume>("new", json!({"size": "1TiB"})).unwrap();
    let [old, new] = ["old", "new"].map(|name| world.get::<Volume>(name));
    assert_eq!((old.spec.cluster_size, old.status.warnings.len()), (None, 1));
    assert_eq!((new.spec.cluster_size, new.status.warnings.len()), (Some(Bytes(256 << 10)), 0));
}

#[test]
fn a_stop_waits_for_the_vms_shutdown_timeout_unless_it_has_its_own() {
    for (spec, body, seconds) in [
        (json!({"preset": "windows"}), json!({}), 300),
        (json!({"preset": "windows", "hardware_version": 1}), json!({}), 60),
        (json!({"shutdown_timeout": 900}), json!({}), 900),
        (json!({"shutdown_timeout": 900}), json!({"timeout": 5}), 5),
    ] {
        let mut world = two_nodes();
        world.create::<Vm>("web", spec).unwrap();
        world.run_event_driven();
        world.vm_action("web", vm::start).unwrap();

        let body = from_value(body).unwrap();
        world.vm_action("web", |request, web| vm::stop(request, web, &body)).unwrap();
        assert_eq!(world.get::<Vm>("web").status.orders.stop.timeout.0, seconds);
    }
}

#[test]
fn only_a_new_vm_gets_the_latest_hardware_unasked() {
    let mut world = two_nodes();
    world.add_member("large", 1, MemberRole::Auto);
    world.activate_version(5);
    world.create::<Vm>("old", json!({})).unwrap();
    world.activate_version(6);
    world.create::<Vm>("new", json!({})).unwrap();

    for (name, version) in [("old", None), ("new", Some(2))] {
        world.set::<Vm>(name, &json!({"notes": "changed", "hardware_version": null})).unwrap();
        assert_eq!(world.get::<Vm>(name).spec.hardware_version, version);
    }
    let refused = error_text(world.set::<Vm>("old", &json!({"hardware_version": 3})));
    assert!(refused.contains("between 1 and 2"), "{refused}");
}

#[test]
fn an_imported_vm_does_not_start_while_its_source_cannot_be_read() {
    let mut world = two_nodes();
    let source = json!({"hypervisor": "vc", "id": "vm-1", "uuid": "4201"});
    world.create::<Vm>("web", json!({"run": "stopped", "import_source": source})).unwrap();
    world.run();
    world.fork().vm_action("web", vm::start).unwrap();

    let source_key = Key::from(world.key::<DiscoveredVm>("vc.vm-1"));
    let mut txn = Txn::new();
    txn.puts.push(Put::json(source_key, &json!({"spec": "damaged"})).unwrap());
    world.commit(&txn).unwrap();

    world.vm_action("web", vm::start).unwrap_err();
}
