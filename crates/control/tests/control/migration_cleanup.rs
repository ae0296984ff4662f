//! A migration's task waits for the cleanup on the old node, but not for long.

use novacron_control::compute::vm;
use novacron_model::Vm;
use novacron_model::compute::vm::SideState;
use novacron_model::request::StopRequest;
use novacron_store::Key;
use uuid::Uuid;

use super::agent::work_on_vm;
use super::fixture::World;
use super::migrations::{migrate, report_both, running, to};

/// A VM that has arrived on n2, while n1 has not cleaned up.
fn arrived(live: bool) -> (World, Option<Uuid>) {
    let mut world = running();
    if !live {
        let stop = StopRequest::default();
        world.vm_action("web", |request, vm| vm::stop(request, vm, &stop)).unwrap();
        world.run();
    }
    let task = migrate(&mut world, &to("n2")).unwrap();
    world.run_planners();
    if live {
        report_both(&mut world, SideState::Ready);
        world.advance_clock(60);
        report_both(&mut world, SideState::Done);
    }
    let vm = world.get::<Vm>("web");
    work_on_vm(&mut world, &vm);
    world.run_planners();
    assert_eq!(world.outcome(task), "running");
    (world, task)
}

#[test]
fn vm_can_migrate_back_as_soon_as_the_task_has_ended() {
    for live in [true, false] {
        let (mut world, task) = arrived(live);
        world.run_event_driven();
        assert_eq!(world.outcome(task), "succeeded");
        migrate(&mut world, &to("n1")).unwrap();
    }
}

#[test]
fn task_waits_ten_seconds_for_a_node_that_cannot_clean_up() {
    for live in [true, false] {
        let (mut world, task) = arrived(live);
        let vm_key = world.key::<Vm>("web");
        let task_key = world.key::<novacron_model::Task>(&task.unwrap().to_string());
        let key = Key::from(if live { vm_key } else { task_key });
        let wake = novacron_control::plan_object(&world.snapshot(), &key, world.now).wake;
        assert_eq!(wake.unwrap().since(world.now), 10_000);
        world.now = wake.unwrap();
        world.run_planners();
        assert_eq!(world.outcome(task), "succeeded");
        assert_eq!(world.get::<Vm>("web").status.left.len(), 1);
    }
}
