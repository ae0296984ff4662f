//! Templates: what they copy from a VM, and their versions.

use novacron_control::Resource;
use novacron_control::rename::rename;
use novacron_model::{
    Group, Image, KindId, Name, Network, ScalingGroup, Secret, Snapshot, Template, Vm,
};
use serde_json::json;

use super::fixture::{World, error_text};
use super::scaling_groups::{member_vm, with_group};

#[test]
fn a_template_copies_a_running_vm_without_its_identity() {
    let mut world = World::single();
    world.image("base", Some(2));
    let nics = json!([{"mac": "00:50:56:00:00:01", "ports": [{"host": 8080, "guest": 80}]}]);
    let cloud_init = json!({"hostname": "web", "password": "hunter2"});
    let spec = json!({"run": "running", "image": "base", "nics": nics, "cloud_init": cloud_init});
    world.create::<Vm>("web", spec).unwrap();
    world.run_event_driven();
    let task = world.create::<Template>("web-v1", json!({"from": {"vm": "web"}})).unwrap();
    let group = json!({"template": "web-v1", "policy": {"max": 1}});
    world.create::<ScalingGroup>("web", group).unwrap();
    world.run_event_driven();
    assert!(world.get::<Image>("template-web-v1-1").status.location.is_some());
    assert_eq!((world.list::<Snapshot>().len(), world.list::<Vm>().len()), (1, 1));
    assert!(world.get::<ScalingGroup>("web").status.reason.unwrap().contains("being imported"));

    let content = json!({"kind": "disk", "ready": world.now.to_string(), "virtual_size": 1 << 30});
    world.report(&world.key::<Image>("template-web-v1-1"), "content", &content);
    world.run();
    assert_eq!(world.outcome(task), "succeeded");
    assert!(world.list::<Snapshot>().is_empty());
    let member = world.list::<Vm>().pop().unwrap().spec;
    assert_eq!(member.image.unwrap().as_str(), "template-web-v1-1");
    let (nic, cloud_init) = (member.nics.unwrap().remove(0), member.cloud_init.unwrap());
    assert_eq!((nic.mac, nic.ports.len(), cloud_init.hostname), (None, 0, None));
    assert_eq!(cloud_init.password, Some(Secret::Sealed { sealed: "sealed hunter2".into() }));

    world.delete::<ScalingGroup>("web", false).unwrap();
    world.run();
    world.delete::<Template>("web-v1", false).unwrap();
    world.run();
    assert_eq!(world.list::<Image>().len(), 1, "the copied disks go with their template");
}

#[test]
fn no_other_vm_takes_the_name_of_one_that_is_being_copied() {
    let mut world = World::single();
    world.create::<Vm>("web", member_vm(1)).unwrap();
    world.run();
    world.create::<Template>("app", json!({"from": {"vm": "web"}})).unwrap();
    world.run_event_driven();
    let new_name = Name::new("old").unwrap();
    let rename_vm =
        |world: &mut World| world.submit(|request| rename(request, KindId::Vm, "web", &new_name));
    for refused in [rename_vm(&mut world), world.delete::<Vm>("web", true)] {
        let error = error_text(refused);
        assert!(error.contains("is being copied into image \"template-app-1\""), "{error}");
    }

    let content = json!({"kind": "disk", "ready": world.now.to_string(), "virtual_size": 1 << 30});
    world.report(&world.key::<Image>("template-app-1"), "content", &content);
    world.run_event_driven();
    rename_vm(&mut world).unwrap();
    world.delete::<Vm>("old", false).unwrap();
}

#[test]
fn what_only_a_pinned_version_names_is_neither_renamed_nor_deleted() {
    let mut world = World::single();
    world.create::<Group>("rack", json!({"policy": "affinity"})).unwrap();
    let mut first = member_vm(1);
    first["groups"] = json!(["rack"]);
    world.create::<Template>("app", json!({"vm": first})).unwrap();
    let policy = json!({"min": 0, "max": 1, "size": 0});
    let group = json!({"template": "app", "template_version": 1, "policy": policy});
    world.create::<ScalingGroup>("web", group).unwrap();
    world.set::<Template>("app", &json!({"vm": member_vm(2)})).unwrap();
    world.run();
    assert!(world.get::<Template>("app").spec.vm.groups.is_empty());
    let new_name = Name::new("shelf").unwrap();
    let renamed = world.submit(|request| rename(request, KindId::Group, "rack", &new_name));
    for refused in [renamed, world.delete::<Group>("rack", false)] {
        let error = error_text(refused);
        assert!(error.contains("is used by scaling group \"web\""), "{error}");
    }
}

#[test]
fn each_change_is_a_version_and_old_ones_are_pruned_unless_used() {
    let mut world = World::new(&[("n1", 64, 512)]);
    world.create::<Template>("app", json!({"vm": member_vm(1)})).unwrap();
    let group = json!({"template": "app", "template_version": 1, "policy": {"min": 0, "max": 1}});
    world.create::<ScalingGroup>("web", group).unwrap();
    for cpus in (1..=25).chain([25]) {
        world.set::<Template>("app", &json!({"vm": member_vm(cpus)})).unwrap();
    }
    let status = world.get::<Template>("app").status;
    let kept: Vec<u64> = status.versions.iter().map(|summary| summary.version).collect();
    assert_eq!((status.version, kept), (25, std::iter::once(1).chain(6..=25).collect()));
}

#[test]
fn the_image_and_network_of_a_pinned_version_cannot_be_deleted() {
    let mut world = World::single();
    world.image("old", Some(1));
    world.create::<Network>("lan", json!({"kind": "bridge", "bridge": "br0"})).unwrap();
    let first = json!({"image": "old", "nics": [{"network": "lan"}]});
    world.create::<Template>("app", json!({"vm": first})).unwrap();
    let policy = json!({"min": 0, "max": 1, "size": 0});
    let group = json!({"template": "app", "template_version": 1, "policy": policy});
    world.create::<ScalingGroup>("web", group).unwrap();
    world.set::<Template>("app", &json!({"vm": member_vm(1)})).unwrap();
    world.run();
    assert!(error_text(world.delete::<Image>("old", false)).contains("scaling group \"web\""));
    assert!(error_text(world.delete::<Network>("lan", false)).contains("scaling group \"web\""));

    world.set::<ScalingGroup>("web", &json!({"template_version": 2})).unwrap();
    world.run();
    world.delete::<Image>("old", false).unwrap();
    world.delete::<Network>("lan", false).unwrap();
}

#[test]
fn a_copied_image_is_deleted_with_its_last_version() {
    let mut world = World::new(&[("n1", 64, 512)]);
    world.create::<Vm>("web", member_vm(1)).unwrap();
    world.run();
    world.create::<Template>("app", json!({"from": {"vm": "web"}})).unwrap();
    world.run_planners();
    let content = json!({"kind": "disk", "ready": world.now.to_string(), "virtual_size": 1 << 30});
    world.report(&world.key::<Image>("template-app-1"), "content", &content);
    world.run();
    for cpus in 2..=21 {
        assert!(world.get::<Image>("template-app-1").meta.deleting.is_none(), "{cpus}");
        world.set::<Template>("app", &json!({"vm": member_vm(cpus)})).unwrap();
    }
    world.run();
    assert!(world.list::<Image>().is_empty());
}

#[test]
fn settings_unique_to_one_vm_are_refused() {
    let mut world = World::single();
    for (field, value, expected) in [
        ("nics", json!([{"ports": [{"host": 80, "guest": 80}]}]), "spec.vm.nics[0]: "),
        ("disks", json!([{"name": "root", "volume": "data"}]), "spec.vm.disks[0].volume: "),
        ("disks", json!([]), "nothing to boot from"),
        ("cpus", json!(0), "spec.vm.cpus: "),
    ] {
        let mut vm = member_vm(1);
        vm[field] = value;
        let error = error_text(world.create::<Template>("app", json!({"vm": vm})));
        assert!(error.contains(expected), "{error}");
    }
    let copy = json!({"source": {"vm": {"vm": "web"}}});
    assert!(error_text(world.create::<Image>("copy", copy)).contains("only a template"));
}

#[test]
fn a_mac_address_is_unique_on_its_network() {
    let mut world = World::single();
    world.create::<Network>("lan", json!({"kind": "bridge", "bridge": "br0"})).unwrap();
    let spec = json!({"nics": [{"network": "lan", "mac": "00:50:56:00:00:01"}]});
    world.create::<Vm>("first", spec.clone()).unwrap();
    assert!(error_text(world.create::<Vm>("second", spec)).contains("is used by VM \"first\""));
}

#[test]
fn a_template_for_a_remote_hypervisor_is_refused_with_the_name_of_its_driver() {
    let spec = json!({"vm": {"driver": "vsphere", "remote": {"template": "Debian"}}});
    let error = error_text(World::single().create::<Template>("app", spec));
    assert!(error.contains("driver vsphere does not support"), "{error}");
}

#[test]
fn a_template_without_copied_disks_keeps_their_encryption() {
    let mut world = World::single();
    let mut spec = member_vm(1);
    spec["disks"][0]["encrypted"] = json!(true);
    world.create::<Vm>("web", spec).unwrap();
    world.run();

    world.create::<Template>("app", json!({"from": {"vm": "web", "no_disks": true}})).unwrap();
    assert_eq!(world.get::<Template>("app").spec.vm.disks[0].encrypted, Some(true));
}

#[test]
fn a_pinned_version_of_another_template_does_not_prevent_pruning() {
    let fields = json!({"policy": {"min": 1, "max": 1}});
    let mut world = with_group(World::new(&[("n1", 64, 512)]), &fields);
    world.create::<Template>("other", json!({"vm": member_vm(1)})).unwrap();
    world.set::<Template>("other", &json!({"vm": member_vm(2)})).unwrap();
    world.set::<ScalingGroup>("web", &json!({"template": "other", "template_version": 2})).unwrap();

    for cpus in 2..=22 {
        world.set::<Template>("app", &json!({"vm": member_vm(cpus)})).unwrap();
    }

    // The group's member still uses version 1.
    let versions = world.get::<Template>("app").status.versions;
    let oldest: Vec<u64> = versions.iter().take(2).map(|summary| summary.version).collect();
    assert_eq!(oldest, [1, 3]);
}

#[test]
fn a_version_that_is_pinned_concurrently_is_not_pruned() {
    let mut world = World::new(&[("n1", 64, 512)]);
    world.create::<Template>("app", json!({"vm": member_vm(1)})).unwrap();
    for cpus in 2..=20 {
        world.set::<Template>("app", &json!({"vm": member_vm(cpus)})).unwrap();
    }
    let old = world.get::<Template>("app");
    let mut new = old.clone();
    new.spec.vm.cpus = 1;
    let pruning = world.admit(|request| Template::update(request, &old, new.clone())).unwrap();

    let group = json!({"template": "app", "template_version": 1, "policy": {"min": 0, "max": 1}});
    world.create::<ScalingGroup>("web", group).unwrap();
    assert!(world.commit(&pruning.txn).is_err());

    world.submit(|request| Template::update(request, &old, new)).unwrap();
    assert_eq!(world.get::<Template>("app").status.versions[0].version, 1);
}
