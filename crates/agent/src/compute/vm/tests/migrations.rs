//! Tests of migration decisions.

use novacron_driver::{MigrationProgress, TransferState};
use novacron_model::compute::vm::migration::DEADLINE;
use novacron_model::compute::vm::{
    Left, Migration, MigrationMethod, MigrationMode, MigrationStep, Passage, SideState,
};

use super::super::migration;
use super::super::view::Side;
use super::*;
use crate::compute::migration_transport::TransferResult;

const TASK: Uuid = Uuid::from_u128(9);

/// A VM at this step of a migration from n1 to n2, as n1 sees it.
fn on_its_way(step: MigrationStep) -> Fixture {
    let mut scene = running();
    scene.vm.status.migration = Some(Migration {
        task: TASK,
        from: Name::new("n1").unwrap(),
        to: Name::new("n2").unwrap(),
        step,
        began: NOW,
        max_downtime_ms: 300,
        deadline: DEADLINE,
        mode: MigrationMode::Auto,
        bandwidth: None,
        method: MigrationMethod::default(),
        split: false,
        cpu: novacron_model::MilliCpu(1000),
        memory: Bytes::mib(64),
        cells: Vec::new(),
        still: false,
        disks: Vec::new(),
        pool: None,
        forecast: None,
        calm: false,
        pause_ms: None,
        failure: None,
    });
    scene
}

/// The same as n2 sees it.
fn expected(step: MigrationStep, phase: Option<Phase>) -> Fixture {
    let mut scene = Fixture { node: "n2", ..on_its_way(step) };
    scene.guest = phase.map(|phase| Guest { handle: handle(4), ..guest(phase) });
    scene
}

fn sent(state: TransferState, phase: Phase) -> Guest {
    let mut guest = guest(phase);
    let (passage, left) = (Passage::default(), Bytes(0));
    guest.observed.transfer =
        Some(MigrationProgress { id: TASK, state, passage, left, mirrors: 0 });
    guest
}

fn told(scene: &Fixture) -> Option<(Side, SideState, bool)> {
    match scene.step() {
        Step::Do(Effect::Tell(side, told)) => Some((side, told.state, told.error.is_some())),
        _ => None,
    }
}

#[test]
fn the_source_does_first_what_it_was_asked_before() {
    let mut scene = on_its_way(MigrationStep::Prepare);
    scene.vm.status.orders.reset = 1;
    assert_eq!(scene.step(), Step::Do(Effect::Reset));
    scene.runtime.done.reset = 1;
    assert_eq!(scene.step(), Step::Do(Effect::Measure));
    scene.guest = Some(guest(Phase::PausedOnIoError));
    assert_eq!(told(&scene), Some((Side::Source, SideState::Ready, true)), "it cannot be sent so");
}

#[test]
fn a_guest_is_sent_once() {
    let mut scene = on_its_way(MigrationStep::Copy);
    assert_eq!(scene.step(), Step::Do(Effect::Send));
    scene.memory.moving.carrying = true;
    assert!(matches!(scene.step(), Step::Wait(Some(_))), "it has only begun");
    scene.guest = Some(sent(TransferState::Active, Phase::Paused));
    assert!(matches!(scene.step(), Step::Wait(Some(_))), "halted for a moment, not by a user");
    scene.memory.moving.carrying = false;
    assert_eq!(told(&scene), Some((Side::Source, SideState::Ready, true)), "its daemon has died");
    scene.guest = Some(sent(TransferState::Done, Phase::Sent));
    assert_eq!(told(&scene), Some((Side::Source, SideState::Done, false)));
    scene.guest = Some(sent(TransferState::Failed("the line broke".into()), Phase::Running));
    assert_eq!(told(&scene), Some((Side::Source, SideState::Ready, true)));
    scene.guest = None;
    assert_eq!(told(&scene), Some((Side::Source, SideState::Ready, true)), "it crashed");
}

#[test]
fn a_guest_that_was_sent_goes_on_only_when_it_is_released() {
    let mut scene = on_its_way(MigrationStep::Undo);
    scene.guest = Some(sent(TransferState::Done, Phase::Sent));
    assert_eq!(scene.step(), Step::Wait(None), "the target may have it still");
    scene.vm.status.migration = on_its_way(MigrationStep::Release).vm.status.migration;
    assert_eq!(scene.step(), Step::Do(Effect::TakeBack));
    scene.guest = Some(sent(TransferState::Failed(String::new()), Phase::Running));
    assert_eq!(told(&scene), Some((Side::Source, SideState::Back, false)));
    // The migration was rolled back while this node was lost.
    scene.vm.status.migration = None;
    scene.guest = Some(sent(TransferState::Done, Phase::Sent));
    assert_eq!(scene.step(), Step::Do(Effect::TakeBack));
    scene.guest = Some(sent(TransferState::Active, Phase::Paused));
    assert_eq!(scene.step(), Step::Do(Effect::TakeBack), "it was halted for the last of its disks");
    scene.guest = Some(sent(TransferState::Failed(String::new()), Phase::Running));
    assert_eq!(scene.step(), Step::Wait(None));
}

#[test]
fn the_target_holds_still_until_the_vm_is_its_own() {
    let mut scene = expected(MigrationStep::Prepare, None);
    assert_eq!(scene.step(), Step::Do(Effect::Expect));
    scene = expected(MigrationStep::Prepare, Some(Phase::Arriving));
    assert_eq!(told(&scene), Some((Side::Target, SideState::Ready, false)));
    scene = expected(MigrationStep::Copy, Some(Phase::Paused));
    assert_eq!(told(&scene), Some((Side::Target, SideState::Done, false)));
    scene.memory.moving.carrying = true;
    assert!(matches!(scene.step(), Step::Wait(Some(_))), "the source is about to say more");
    let placement = scene.vm.status.placement.as_mut().unwrap();
    (placement.node, placement.epoch) = (Name::new("n2").ok(), 4);
    assert_eq!(scene.step(), Step::Do(Effect::Resume));
    scene.vm.spec.run = Run::Paused;
    assert_eq!(scene.step(), Step::Wait(None), "as its user wants it");
}

#[test]
fn an_undone_migration_leaves_nothing_on_the_target() {
    for phase in [Phase::Arriving, Phase::Paused] {
        assert_eq!(expected(MigrationStep::Undo, Some(phase)).step(), destroy());
    }
    let scene = expected(MigrationStep::Undo, None);
    assert_eq!(told(&scene), Some((Side::Target, SideState::Back, false)));
}

#[test]
fn what_could_not_be_done_is_told_once() {
    let mut scene = expected(MigrationStep::Prepare, None);
    scene.memory.moving.trouble = Some((TASK, Error::conflict("no bridge")));
    assert_eq!(told(&scene), Some((Side::Target, SideState::Ready, true)));
    let Step::Do(Effect::Tell(_, told)) = scene.step() else { panic!() };
    scene.vm.status.arrival = Some(told);
    assert_eq!(scene.step(), Step::Wait(None));
}

#[test]
fn a_node_that_the_vm_has_left_ends_its_process_and_cleans_up() {
    let mut scene = running();
    let placement = scene.vm.status.placement.as_mut().unwrap();
    (placement.node, placement.epoch) = (Name::new("n2").ok(), 4);
    scene.vm.status.left = vec![Left { node: Name::new("n1").unwrap(), files: Vec::new() }];
    assert_eq!(scene.step(), destroy());
    scene.guest = None;
    assert_eq!(scene.step(), Step::Do(Effect::LetGo));
    scene.memory.moving.carrying = true;
    assert!(matches!(scene.step(), Step::Wait(Some(_))), "its last words are on their way");
    scene.vm.status.left.clear();
    assert_eq!(scene.step(), Step::Leave);
}

#[test]
fn a_guest_whose_disks_are_mirrored_has_to_be_taken_back() {
    let mut scene = on_its_way(MigrationStep::Copy);
    scene.guest = Some(sent(TransferState::Disks { alike: true }, Phase::Running));
    assert_eq!(told(&scene), Some((Side::Source, SideState::Ready, true)), "nobody carries them");
    let mut guest = sent(TransferState::Failed("the line broke".into()), Phase::Running);
    guest.observed.transfer.as_mut().unwrap().mirrors = 1;
    let mut scene = on_its_way(MigrationStep::Release);
    scene.guest = Some(guest);
    assert_eq!(scene.step(), Step::Do(Effect::TakeBack));
}

#[test]
fn what_is_undone_waits_for_no_image_and_is_told_once() {
    let there = Name::new("n2").unwrap();
    let is_awaited = |step| migration::is_awaited(&there, &on_its_way(step).vm);
    assert!(is_awaited(MigrationStep::Prepare) && is_awaited(MigrationStep::Copy));
    assert!(!is_awaited(MigrationStep::Undo) && !is_awaited(MigrationStep::Release));
    let mut scene = expected(MigrationStep::Undo, None);
    let Step::Do(Effect::Tell(_, mut told)) = scene.step() else { panic!() };
    // The target could not remove its files.
    told.error = Some(Error::unavailable("read-only"));
    scene.vm.status.arrival = Some(told);
    assert_eq!(scene.step(), Step::Wait(None));
}

/// The same VM, stopped, in an offline migration.
fn still(step: MigrationStep, node: &'static str) -> Fixture {
    let mut scene = Fixture { node, guest: None, ..on_its_way(step) };
    scene.vm.status.migration.as_mut().unwrap().still = true;
    scene
}

#[test]
fn disks_of_a_stopped_vm_are_copied_until_the_target_has_them() {
    assert_eq!(still(MigrationStep::Prepare, "n1").step(), Step::Do(Effect::Measure));
    let there = still(MigrationStep::Prepare, "n2");
    assert_eq!(told(&there), Some((Side::Target, SideState::Ready, false)));
    let mut scene = still(MigrationStep::Copy, "n1");
    assert_eq!(scene.step(), Step::Do(Effect::Ship));
    scene.memory.moving.carrying = true;
    assert!(matches!(scene.step(), Step::Wait(Some(_))));
    scene.memory.moving.carrying = false;
    let how = Ok(Passage::default());
    scene.memory.moving.ended = Some(TransferResult { task: TASK, how });
    let Step::Do(Effect::Tell(Side::Source, done)) = scene.step() else { panic!() };
    assert_eq!(done.state, SideState::Done);
    // A new daemon, which has no memory of the transfer.
    scene.vm.status.departure = Some(done);
    scene.memory.moving.ended = None;
    assert_eq!(scene.step(), Step::Wait(None), "the target may be writing to them by now");
}

#[test]
fn what_is_being_written_ends_before_a_target_is_back() {
    let mut scene = still(MigrationStep::Undo, "n2");
    scene.memory.moving.carrying = true;
    assert!(matches!(scene.step(), Step::Wait(Some(_))));
    scene.memory.moving.carrying = false;
    assert_eq!(told(&scene), Some((Side::Target, SideState::Back, false)));
}

#[test]
fn a_guest_halts_for_good_after_one_pass_and_only_once_that_is_stored() {
    let mut scene = on_its_way(MigrationStep::Copy);
    scene.vm.status.migration.as_mut().unwrap().method.post_copy = true;
    scene.memory.moving.carrying = true;
    for (passes, tells) in [(1, None), (2, Some((Side::Source, SideState::Behind, false)))] {
        let mut guest = sent(TransferState::Active, Phase::Running);
        guest.observed.transfer.as_mut().unwrap().passage.passes = passes;
        scene.guest = Some(guest);
        assert_eq!(told(&scene), tells);
    }
    scene.vm.status.migration.as_mut().unwrap().step = MigrationStep::PostCopy;
    assert!(matches!(scene.step(), Step::Wait(_)), "no switch lies ready");
    scene.memory.moving.prepared = true;
    assert_eq!(scene.step(), Step::Do(Effect::Split));
}

#[test]
fn a_process_that_serves_memory_outlives_its_lease_and_never_runs_again() {
    let mut scene = on_its_way(MigrationStep::PostCopy);
    scene.guest = Some(sent(TransferState::PostCopy { broken: true }, Phase::Serving));
    scene.lease.guarded = true;
    assert_eq!(scene.step(), Step::Do(Effect::Release));
    scene.lease.guarded = false;
    assert_eq!(scene.step(), Step::Do(Effect::Serve));
    scene.vm.status.migration = None;
    assert_eq!(scene.step(), Step::Do(Effect::Destroy));
}
