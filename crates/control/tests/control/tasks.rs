//! Task completion, cancellation and retention.

use expect_test::expect;
use novacron_control::compute::vm;
use novacron_control::{Resource, object_keys, plan_object, task};
use novacron_model::compute::vm::{Run, VmState};
use novacron_model::request::{MigrateRequest, StopRequest};
use novacron_model::{Bytes, Image, Snapshot, Task, Vm, Volume};
use novacron_store::{Key, Put, Txn};
use serde_json::value::to_raw_value;
use serde_json::{Value, json};

use super::fixture::{World, error_text};

#[test]
fn create_task_finishes_when_the_vm_matches_its_spec() {
    let mut world = World::single();
    let running = world.create::<Vm>("a", json!({"run": "running"})).unwrap();
    let stopped = world.create::<Vm>("b", json!({})).unwrap();
    world.run_planners();
    assert_eq!(world.outcome(running), "running");
    world.run();
    assert_eq!(world.outcome(running), "succeeded");
    assert_eq!(world.outcome(stopped), "succeeded");
}

#[test]
fn a_failed_volume_fails_its_task_with_the_reason() {
    let mut world = World::single();
    let task = world.create::<Volume>("v", json!({"size": 1 << 30})).unwrap();
    world.run_planners();
    let data = json!({"ready": null, "error": {"code": "unavailable", "message": "the disk of the pool is full"}});
    world.report(&world.key::<Volume>("v"), "data", &data);
    world.run_planners();
    assert_eq!(world.outcome(task), "failed: the disk of the pool is full");
    let disk = json!([{"name": "v", "volume": "v"}]);
    expect![[
        r#"conflict spec.disks[0].volume: volume "v" failed to be created and cannot be used"#
    ]]
    .assert_eq(&error_text(world.create::<Vm>("x", json!({"disks": disk}))));
}

#[test]
fn failed_import_is_deleted_and_its_task_keeps_the_error() {
    let mut world = World::single();
    let source = json!({"source": {"url": "http://example.org/a.qcow2"}});
    let failed = json!({"kind": "disk", "error": {"code": "unavailable", "message": "no answer"}});
    for _ in 0..2 {
        let task = world.create::<Image>("a", source.clone()).unwrap();
        world.run_planners();
        world.report(&world.key::<Image>("a"), "content", &failed);
        world.run_planners();
        assert_eq!(world.outcome(task), "failed: no answer");
        // Its node makes sure that no file is left.
        assert!(world.get::<Image>("a").meta.deleting.is_some());
        world.run();
        assert!(world.find::<Image>("a").is_none(), "the name is free");
    }
}

#[test]
fn failed_image_is_kept_while_objects_wait_for_it() {
    let mut world = World::single();
    let import = world.create::<Image>("debian-12", json!({"source": {"catalogue": "debian/12"}}));
    world.run_planners();
    let failed = json!({"kind": "disk", "error": {"code": "unavailable", "message": "no answer"}});
    world.report(&world.key::<Image>("debian-12"), "content", &failed);
    // The cleanup conflicts with a VM that concurrently starts waiting for the image.
    let state = world.snapshot();
    let task = world.key::<Task>(&import.as_ref().unwrap().unwrap().to_string());
    let end = plan_object(&state, &Key::from(task), world.now).txn.unwrap();
    world.create::<Vm>("web", json!({"image": "debian/12"})).unwrap();
    assert!(world.commit(&end).is_err(), "a VM waits for it now");
    world.run_planners();
    assert!(world.get::<Image>("debian-12").meta.deleting.is_none());
}

#[test]
fn failed_snapshot_is_deleted_and_its_task_keeps_the_error() {
    let mut world = World::single();
    world.create::<Vm>("web", json!({})).unwrap();
    world.run();
    let failed = json!({"error": {"code": "storage_full", "message": "full"}});
    for _ in 0..2 {
        let spec = json!({"vm": "web"});
        let task = world.create::<Snapshot>("web.a", spec).unwrap();
        world.report(&world.key::<Snapshot>("web.a"), "data", &failed);
        world.run_planners();
        assert_eq!(world.outcome(task), "failed: full");
        world.run();
        assert!(world.find::<Snapshot>("web.a").is_none(), "the name is free");
        assert_eq!(world.outcome(task), "failed: full");
    }
}

#[test]
fn resize_task_tracks_its_volume() {
    let mut world = World::single();
    let gib = 1_u64 << 30;
    world.create::<Volume>("v", json!({"size": gib})).unwrap();
    world.run();
    let resize = |world: &mut World, size: u64| {
        let old = world.get::<Volume>("v");
        let mut new = old.clone();
        new.spec.size = Bytes(size);
        world.submit(|request| Volume::update(request, &old, new.clone())).unwrap()
    };
    let report = |world: &mut World, error: Value| {
        let generation = world.get::<Volume>("v").meta.generation;
        let data = json!({"ready": world.now.to_string(), "observed_generation": generation,
            "grow_error": error});
        world.report(&world.key::<Volume>("v"), "data", &data);
        world.run_planners();
    };
    let task = resize(&mut world, 2 * gib);
    world.run_planners();
    assert_eq!(world.outcome(task), "running");
    let open = world.task(task);
    expect!["conflict the resize cannot be cancelled any more"]
        .assert_eq(&error_text(world.submit(|request| task::cancel(request, &open))));
    report(&mut world, Value::Null);
    assert_eq!(world.outcome(task), "succeeded");
    let task = resize(&mut world, 3 * gib);
    report(&mut world, json!({"code": "storage_full", "message": "full", "hint": "make room"}));
    let error = world.task(task).status.outcome.unwrap().error.unwrap();
    assert_eq!(error.message, "volume \"v\" was not resized: full");
    assert!(error.hint.unwrap().starts_with("make room; the resize is retried"));
    assert_eq!(resize(&mut world, 3 * gib), None, "nothing changes");
}

#[test]
fn failed_start_reports_the_reason() {
    let mut world = World::single();
    let task = world.create::<Vm>("a", json!({"run": "running"})).unwrap();
    world.run_planners();
    let runtime = json!({
        "state": "failed", "since": world.now.to_string(), "observed_generation": 1,
        "reason": "QEMU has ended: no memory"
    });
    world.report(&world.key::<Vm>("a"), "runtime", &runtime);
    world.run_planners();
    assert_eq!(world.outcome(task), "failed: VM \"a\" has failed: QEMU has ended: no memory");
}

#[test]
fn a_later_opposite_request_cancels_the_earlier() {
    let mut world = World::single();
    let created = world.create::<Vm>("a", json!({})).unwrap();
    world.run();
    assert_eq!(world.outcome(created), "succeeded");
    let start = world.vm_action("a", vm::start).unwrap();
    let stop =
        world.vm_action("a", |request, vm| vm::stop(request, vm, &StopRequest::default())).unwrap();
    world.run();
    assert_eq!(world.outcome(start), "cancelled: VM \"a\" received a later request to stop");
    assert_eq!(world.outcome(stop), "succeeded");
}

#[test]
fn cancelled_import_deletes_the_image() {
    let mut world = World::single();
    let url = json!({"source": {"url": "http://example.org/a"}});
    let import = world.create::<Image>("a", url).unwrap();
    world.run_planners();
    let open = world.task(import);
    world.submit(|request| task::cancel(request, &open)).unwrap();
    world.run_planners();
    assert_eq!(world.outcome(import), "running");
    world.run();
    assert_eq!(world.outcome(import), "cancelled");
    assert!(world.find::<Image>("a").is_none());
    let ended = world.task(import);
    let again = world.submit(|request| task::cancel(request, &ended));
    assert_eq!(error_text(again), format!("conflict task {} has ended already", ended.name()));
}

#[test]
fn a_cancelled_start_leaves_the_vm_stopped() {
    let mut world = World::single();
    world.create::<Vm>("a", json!({})).unwrap();
    world.run();
    let start = world.vm_action("a", vm::start).unwrap();
    let open = world.task(start);
    world.submit(|request| task::cancel(request, &open)).unwrap();
    world.run();
    assert_eq!(world.outcome(start), "cancelled");
    let vm = world.get::<Vm>("a");
    assert_eq!((vm.spec.run, vm.status.state), (Run::Stopped, VmState::Stopped));
}

#[test]
fn a_cancelled_creation_deletes_only_an_unprotected_vm() {
    let mut world = World::single();
    let creation = world.create::<Vm>("a", json!({"protected": true})).unwrap();
    let open = world.task(creation);

    let refused = error_text(world.submit(|request| task::cancel(request, &open)));
    assert!(refused.contains("would delete the protected VM"), "{refused}");

    world.set::<Vm>("a", &json!({"protected": false})).unwrap();
    world.submit(|request| task::cancel(request, &open)).unwrap();
    world.run();
    assert!(world.find::<Vm>("a").is_none());
}

#[test]
fn a_cancelled_start_does_not_stop_a_vm_that_has_begun_to_migrate() {
    let mut world = World::new(&[("n1", 8, 33), ("n2", 8, 17)]);
    world.create::<Vm>("a", json!({})).unwrap();
    world.run();
    let start = world.vm_action("a", vm::start).unwrap();
    let open = world.task(start);
    let cancellation = world.admit(|request| task::cancel(request, &open)).unwrap();

    // The planners do not run, so the start's task stays open.
    super::agent::work(&mut world);
    let body = MigrateRequest::default();
    world.vm_action("a", |request, vm| vm::migrate(request, vm, &body)).unwrap();

    assert!(world.commit(&cancellation.txn).is_err());
}

#[test]
fn a_deletion_cannot_be_cancelled() {
    let mut world = World::single();
    world.create::<Vm>("a", json!({})).unwrap();
    world.run();
    let deletion = world.delete::<Vm>("a", false).unwrap();
    let open = world.task(deletion);
    let refused = world.submit(|request| task::cancel(request, &open));
    expect![[r#"conflict the deletion cannot be cancelled any more"#]]
        .assert_eq(&error_text(refused));
    let kept = world.delete::<Task>(open.name(), false);
    assert_eq!(
        error_text(kept),
        format!(
            "conflict task {} is still running; cancel it, or wait for it to finish",
            open.name()
        )
    );
}

#[test]
fn a_deleted_target_ends_its_tasks() {
    let mut world = World::new(&[]);
    let created = world.create::<Vm>("a", json!({})).unwrap();
    world.run_planners();
    world.delete::<Vm>("a", false).unwrap();
    world.run_planners();
    let outcome = world.outcome(created);
    assert!(outcome.starts_with("cancelled") || outcome.starts_with("failed"), "{outcome}");
}

#[test]
fn the_newest_five_hundred_tasks_are_kept() {
    let mut world = World::single();
    world.create::<Vm>("a", json!({"run": "running", "nics": []})).unwrap();
    world.run();
    let first = world.vm_action("a", vm::start).unwrap();
    for _ in 0..560 {
        world.vm_action("a", vm::start).unwrap();
    }
    world.run_planners();
    assert_eq!(world.list::<Task>().len(), 562, "none is a day old");
    world.advance_clock(24 * 3600);
    let state = world.snapshot();
    let plans = object_keys(&state)
        .into_iter()
        .map(|object_key| plan_object(&state, &object_key, world.now));
    let pruning = plans.filter(|plan| plan.txn.as_ref().is_some_and(|txn| !txn.deletes.is_empty()));
    assert_eq!(pruning.count(), 1, "one task prunes for all");
    world.run_planners();
    assert_eq!(world.list::<Task>().len(), 500);
    assert!(world.find::<Task>(&first.unwrap().to_string()).is_none());
    let project = world.project().meta.uid;
    assert_eq!(world.snapshot().counter(&format!("tasks/{project}")), 500);
}

#[test]
fn undecodable_task_does_not_block_pruning() {
    let mut world = World::single();
    world.create::<Vm>("a", json!({"run": "running", "nics": []})).unwrap();
    world.run();
    let oldest = world.list::<Task>()[0].name().to_owned();
    for _ in 0..560 {
        world.vm_action("a", vm::start).unwrap();
    }
    world.run_planners();
    let value = to_raw_value(&json!({"meta": "of another version"})).unwrap();
    let key = Key::from(world.key::<Task>(&oldest));
    world.commit(&Txn { puts: vec![Put { key, value, index: Vec::new() }], ..Txn::new() }).unwrap();
    world.advance_clock(24 * 3600);
    world.run_planners();
    assert_eq!(world.list::<Task>().len(), 499, "five hundred with the one that cannot be read");
}

#[test]
fn finished_task_is_appended_to_the_history() {
    let mut world = World::single();
    let created = world.create::<Vm>("a", json!({})).unwrap().unwrap();
    assert_eq!(world.snapshot().stream("tasks", 0).count(), 0, "it runs");
    world.run();
    let state = world.snapshot();
    let entries: Vec<Value> = state
        .stream("tasks", 0)
        .map(|entry| serde_json::from_str(entry.value.get()).unwrap())
        .filter(|task: &Value| task["meta"]["name"] == created.to_string())
        .collect();
    assert_eq!(entries.len(), 1);
    assert_eq!(entries[0]["status"]["outcome"]["state"], "succeeded");
    assert_eq!(entries[0]["spec"]["target"]["name"], "a");
}
