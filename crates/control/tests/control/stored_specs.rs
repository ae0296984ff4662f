//! The specs in snapshots, backups and templates, after their names were given to other objects.

use novacron_control::autoscaling::template;
use novacron_control::backup::restore;
use novacron_control::compute::vm;
use novacron_control::rename::rename;
use novacron_model::{Backup, Image, KindId, Network, Result, Snapshot, Template, Vm};
use serde_json::{from_value, json};
use uuid::Uuid;

use super::backup_fixture::Site;
use super::fixture::{World, error_text};

/// VM `web` was on the network `lan` for a snapshot, a backup and version 1 of a template.
fn world() -> World {
    let mut site = Site::new(&["web"]);
    create_lan(&mut site.world);
    site.world.set::<Vm>("web", &json!({"nics": [{"network": "lan"}]})).unwrap();
    site.world.create::<Backup>("one", json!({"vm": "web", "repository": "vault"})).unwrap();
    site.settle();

    let mut world = site.world;
    world.create::<Snapshot>("web.one", json!({"vm": "web"})).unwrap();
    let hardware = world.get::<Vm>("web").spec.hardware();
    let data = json!({"taken": world.now, "volumes": ["web-root"], "hardware": hardware});
    world.report(&world.key::<Snapshot>("web.one"), "data", &data);

    world.create::<Template>("app", json!({"from": {"vm": "web"}})).unwrap();
    world.run();
    let content = json!({"kind": "disk", "ready": world.now, "virtual_size": 1 << 30});
    world.report(&world.key::<Image>("template-app-1"), "content", &content);
    world.run();

    world.set::<Vm>("web", &json!({"nics": []})).unwrap();
    change_template(&mut world, 1);
    world
}

fn change_template(world: &mut World, cpus: u32) {
    let spec = json!({"cpus": cpus, "disks": [{"name": "root", "size": 1 << 30}]});
    world.set::<Template>("app", &json!({"vm": spec})).unwrap();
    world.run();
}

fn create_lan(world: &mut World) {
    world.create::<Network>("lan", json!({"kind": "user"})).unwrap();
}

fn restore_hardware(world: &mut World) -> Result<Option<Uuid>> {
    let body = from_value(json!({"snapshot": "one", "hardware": true})).unwrap();
    world.vm_action("web", |request, web| vm::restore(request, web, &body))
}

fn restore_backup(world: &mut World) -> Option<Uuid> {
    let backup = world.get::<Backup>("one");
    let body = from_value(json!({"name": "restored"})).unwrap();
    world.submit(|request| restore::restore(request, &backup, &body)).unwrap()
}

#[test]
fn stored_specs_follow_a_rename() {
    let mut world = world();
    for (kind, name) in [(KindId::Network, "lan"), (KindId::Image, "template-app-1")] {
        world.submit(|request| rename(request, kind, name, &"old".parse()?)).unwrap();
    }
    create_lan(&mut world);
    change_template(&mut world, 2);

    restore_hardware(&mut world).unwrap();
    restore_backup(&mut world);
    let app = world.get::<Template>("app");
    let body = from_value(json!({"name": "launched", "version": 1})).unwrap();
    world.submit(|request| template::launch(request, &app, &body)).unwrap();

    for name in ["web", "restored", "launched"] {
        let nics = world.get::<Vm>(name).spec.nics.unwrap();
        assert_eq!(nics[0].network.as_ref().unwrap().as_str(), "old", "{name}");
    }
    assert_eq!(world.get::<Vm>("launched").spec.image.unwrap().as_str(), "old");
}

#[test]
fn a_replaced_network_is_never_joined_silently() {
    let mut world = world();
    world.delete::<Network>("lan", false).unwrap();
    world.run();
    create_lan(&mut world);

    let task = restore_backup(&mut world);
    let log = world.task(task).status.log;
    assert!(log.iter().any(|line| line.text.contains("network \"lan\" was replaced")), "{log:?}");
    assert!(error_text(restore_hardware(&mut world)).contains("network \"lan\" was replaced"));

    world.set::<Vm>("web", &json!({"nics": [{"network": "lan"}]})).unwrap();
    restore_hardware(&mut world).unwrap();
}
