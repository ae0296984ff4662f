//! Tests of migration decisions.

use novacron_driver::{MigrationProgress, TransferState};
use novacron_model::compute::vm::migration::DEADLINE;
use novacron_model::compute::vm::{
    Migration, MigrationCleanup, MigrationMethod, MigrationMode, MigrationStats, MigrationStep,
    SideState,
};

use super::super::migration;
use super::super::view::Side;
use super::*;
use crate::compute::migration_transport::TransferResult;

const TASK: Uuid = Uuid::from_u128(9);

/// A VM at this step of a migration from n1 to n2, as n1 sees it.
fn on_source(step: MigrationStep) -> Fixture {
    let mut fixture = running();
    fixture.vm.status.migration = Some(Migration {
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
        huge_pages: false,
        devices: Vec::new(),
        still: false,
        disks: Vec::new(),
        pool: None,
        forecast: None,
        calm: false,
        pause_ms: None,
        failure: None,
    });
    fixture
}

/// The same as n2 sees it.
fn on_target(step: MigrationStep, phase: Option<Phase>) -> Fixture {
    let mut fixture = Fixture { node: "n2", ..on_source(step) };
    fixture.guest = phase.map(|phase| Guest { handle: handle(4), ..guest(phase) });
    fixture
}

fn sent(state: TransferState, phase: Phase) -> Guest {
    let mut guest = guest(phase);
    let statistics = MigrationStats::default();
    let remaining = Bytes(0);
    guest.observed.transfer =
        Some(MigrationProgress { id: TASK, state, statistics, remaining, mirrors: 0 });
    guest
}

fn reported(fixture: &Fixture) -> Option<(Side, SideState, bool)> {
    match fixture.step() {
        Step::Do(Effect::ReportMigration(side, side_report)) => {
            Some((side, side_report.state, side_report.error.is_some()))
        }
        _ => None,
    }
}

#[test]
fn source_completes_earlier_requests_first() {
    let mut fixture = on_source(MigrationStep::Prepare);
    fixture.vm.status.orders.reset = 1;
    assert_eq!(fixture.step(), Step::Do(Effect::Reset));
    fixture.runtime.done.reset = 1;
    assert_eq!(fixture.step(), Step::Do(Effect::MeasureMigration));
    fixture.guest = Some(guest(Phase::PausedOnIoError));
    assert_eq!(reported(&fixture), Some((Side::Source, SideState::Ready, true)), "not migratable");
}

#[test]
fn a_guest_is_sent_once() {
    let mut fixture = on_source(MigrationStep::Copy);
    assert_eq!(fixture.step(), Step::Do(Effect::SendGuest));
    fixture.local_state.migration.transferring = true;
    assert!(matches!(fixture.step(), Step::Wait(Some(_))), "it has only begun");
    fixture.guest = Some(sent(TransferState::Active, Phase::Paused));
    assert!(matches!(fixture.step(), Step::Wait(Some(_))), "halted for a moment, not by a user");
    fixture.local_state.migration.transferring = false;
    assert_eq!(
        reported(&fixture),
        Some((Side::Source, SideState::Ready, true)),
        "its daemon has died"
    );
    fixture.guest = Some(sent(TransferState::Done, Phase::Migrated));
    assert_eq!(reported(&fixture), Some((Side::Source, SideState::Done, false)));
    fixture.guest =
        Some(sent(TransferState::Failed("the connection broke".into()), Phase::Running));
    assert_eq!(reported(&fixture), Some((Side::Source, SideState::Ready, true)));
    fixture.guest = None;
    assert_eq!(reported(&fixture), Some((Side::Source, SideState::Ready, true)), "it crashed");
}

#[test]
fn sent_guest_rolls_back_only_after_release() {
    let mut fixture = on_source(MigrationStep::Undo);
    fixture.guest = Some(sent(TransferState::Done, Phase::Migrated));
    assert_eq!(fixture.step(), Step::Wait(None), "the target may have it still");
    fixture.vm.status.migration = on_source(MigrationStep::Release).vm.status.migration;
    assert_eq!(fixture.step(), Step::Do(Effect::RollBack));
    fixture.guest = Some(sent(TransferState::Failed(String::new()), Phase::Running));
    assert_eq!(reported(&fixture), Some((Side::Source, SideState::Back, false)));
    // The migration was rolled back while this node was lost.
    fixture.vm.status.migration = None;
    fixture.guest = Some(sent(TransferState::Done, Phase::Migrated));
    assert_eq!(fixture.step(), Step::Do(Effect::RollBack));
    fixture.guest = Some(sent(TransferState::Active, Phase::Paused));
    assert_eq!(fixture.step(), Step::Do(Effect::RollBack), "halted for the final disk sync");
    fixture.guest = Some(sent(TransferState::Failed(String::new()), Phase::Running));
    assert_eq!(fixture.step(), Step::Wait(None));
}

#[test]
fn target_stays_paused_until_the_switchover() {
    let mut fixture = on_target(MigrationStep::Prepare, None);
    assert_eq!(fixture.step(), Step::Do(Effect::StartIncoming));
    fixture = on_target(MigrationStep::Prepare, Some(Phase::Incoming));
    assert_eq!(reported(&fixture), Some((Side::Target, SideState::Ready, false)));
    fixture = on_target(MigrationStep::Copy, Some(Phase::Paused));
    assert_eq!(reported(&fixture), Some((Side::Target, SideState::Done, false)));
    fixture.local_state.migration.transferring = true;
    assert!(matches!(fixture.step(), Step::Wait(Some(_))), "the halt notice is pending");
    let placement = fixture.vm.status.placement.as_mut().unwrap();
    (placement.node, placement.epoch) = (Name::new("n2").ok(), 4);
    assert_eq!(fixture.step(), Step::Do(Effect::Resume));
    fixture.vm.spec.run = Run::Paused;
    assert_eq!(fixture.step(), Step::Wait(None), "the spec says paused");
}

#[test]
fn rolled_back_migration_leaves_nothing_on_the_target() {
    for phase in [Phase::Incoming, Phase::Paused] {
        assert_eq!(on_target(MigrationStep::Undo, Some(phase)).step(), destroy());
    }
    let fixture = on_target(MigrationStep::Undo, None);
    assert_eq!(reported(&fixture), Some((Side::Target, SideState::Back, false)));
}

#[test]
fn migration_failure_is_reported_once() {
    let mut fixture = on_target(MigrationStep::Prepare, None);
    fixture.local_state.migration.local_error = Some((TASK, Error::conflict("no bridge")));
    assert_eq!(reported(&fixture), Some((Side::Target, SideState::Ready, true)));
    let Step::Do(Effect::ReportMigration(_, side_report)) = fixture.step() else { panic!() };
    fixture.vm.status.arrival = Some(side_report);
    assert_eq!(fixture.step(), Step::Wait(None));
}

#[test]
fn source_kills_its_process_and_cleans_up_after_the_switchover() {
    let mut fixture = running();
    let placement = fixture.vm.status.placement.as_mut().unwrap();
    (placement.node, placement.epoch) = (Name::new("n2").ok(), 4);
    fixture.vm.status.left =
        vec![MigrationCleanup { node: Name::new("n1").unwrap(), files: Vec::new() }];
    assert_eq!(fixture.step(), destroy());
    fixture.guest = None;
    assert_eq!(fixture.step(), Step::Do(Effect::CleanUpSource));
    fixture.local_state.migration.transferring = true;
    assert!(matches!(fixture.step(), Step::Wait(Some(_))), "the transfer is still closing");
    fixture.vm.status.left.clear();
    assert_eq!(fixture.step(), Step::Leave);
}

#[test]
fn guest_with_active_mirrors_is_rolled_back() {
    let mut fixture = on_source(MigrationStep::Copy);
    fixture.guest = Some(sent(TransferState::Disks { in_sync: true }, Phase::Running));
    assert_eq!(
        reported(&fixture),
        Some((Side::Source, SideState::Ready, true)),
        "no transfer is active"
    );
    let mut guest = sent(TransferState::Failed("the connection broke".into()), Phase::Running);
    guest.observed.transfer.as_mut().unwrap().mirrors = 1;
    let mut fixture = on_source(MigrationStep::Release);
    fixture.guest = Some(guest);
    assert_eq!(fixture.step(), Step::Do(Effect::RollBack));
}

#[test]
fn rollback_waits_for_no_image_and_is_reported_once() {
    let target = Name::new("n2").unwrap();
    let is_incoming = |step| migration::is_incoming(&target, &on_source(step).vm);
    assert!(is_incoming(MigrationStep::Prepare) && is_incoming(MigrationStep::Copy));
    assert!(!is_incoming(MigrationStep::Undo) && !is_incoming(MigrationStep::Release));
    let mut fixture = on_target(MigrationStep::Undo, None);
    let Step::Do(Effect::ReportMigration(_, mut side_report)) = fixture.step() else { panic!() };
    // The target could not remove its files.
    side_report.error = Some(Error::unavailable("read-only"));
    fixture.vm.status.arrival = Some(side_report);
    assert_eq!(fixture.step(), Step::Wait(None));
}

/// The same VM, stopped, in an offline migration.
fn offline(step: MigrationStep, node: &'static str) -> Fixture {
    let mut fixture = Fixture { node, guest: None, ..on_source(step) };
    fixture.vm.status.migration.as_mut().unwrap().still = true;
    fixture
}

#[test]
fn disks_of_a_stopped_vm_are_copied_until_the_target_has_them() {
    assert_eq!(offline(MigrationStep::Prepare, "n1").step(), Step::Do(Effect::MeasureMigration));
    let target = offline(MigrationStep::Prepare, "n2");
    assert_eq!(reported(&target), Some((Side::Target, SideState::Ready, false)));
    let mut fixture = offline(MigrationStep::Copy, "n1");
    assert_eq!(fixture.step(), Step::Do(Effect::SendDiskFiles));
    fixture.local_state.migration.transferring = true;
    assert!(matches!(fixture.step(), Step::Wait(Some(_))));
    fixture.local_state.migration.transferring = false;
    let result = Ok(MigrationStats::default());
    fixture.local_state.migration.outcome = Some(TransferResult { task: TASK, result });
    let Step::Do(Effect::ReportMigration(Side::Source, done)) = fixture.step() else { panic!() };
    assert_eq!(done.state, SideState::Done);
    // A new daemon, which has no memory of the transfer.
    fixture.vm.status.departure = Some(done);
    fixture.local_state.migration.outcome = None;
    assert_eq!(fixture.step(), Step::Wait(None), "the target may be writing to them by now");
}

#[test]
fn target_finishes_writes_before_it_reports_the_rollback() {
    let mut fixture = offline(MigrationStep::Undo, "n2");
    fixture.local_state.migration.transferring = true;
    assert!(matches!(fixture.step(), Step::Wait(Some(_))));
    fixture.local_state.migration.transferring = false;
    assert_eq!(reported(&fixture), Some((Side::Target, SideState::Back, false)));
}

#[test]
fn post_copy_starts_after_one_pass_once_the_switchover_is_prepared() {
    let mut fixture = on_source(MigrationStep::Copy);
    fixture.vm.status.migration.as_mut().unwrap().method.post_copy = true;
    fixture.local_state.migration.transferring = true;
    for (passes, expected_report) in
        [(1, None), (2, Some((Side::Source, SideState::Behind, false)))]
    {
        let mut guest = sent(TransferState::Active, Phase::Running);
        guest.observed.transfer.as_mut().unwrap().statistics.passes = passes;
        fixture.guest = Some(guest);
        assert_eq!(reported(&fixture), expected_report);
    }
    fixture.vm.status.migration.as_mut().unwrap().step = MigrationStep::PostCopy;
    assert!(matches!(fixture.step(), Step::Wait(_)), "the switchover is not prepared");
    fixture.local_state.migration.prepared = true;
    assert_eq!(fixture.step(), Step::Do(Effect::StartPostCopy));
}

#[test]
fn a_process_that_serves_memory_outlives_its_lease_and_never_runs_again() {
    let mut fixture = on_source(MigrationStep::PostCopy);
    fixture.guest = Some(sent(TransferState::PostCopy { broken: true }, Phase::PostCopySource));
    fixture.lease.guarded = true;
    assert_eq!(fixture.step(), Step::Do(Effect::UnregisterFromWatchdog));
    fixture.lease.guarded = false;
    assert_eq!(fixture.step(), Step::Do(Effect::ResumePostCopy));
    fixture.vm.status.migration = None;
    assert_eq!(fixture.step(), Step::Do(Effect::Destroy));
}

#[test]
fn a_target_that_does_not_answer_is_killed_only_for_a_rollback() {
    let incoming = handle(4);
    let step_at = |step| {
        let fixture = on_target(step, None);
        decide(&View { unresponsive: Some(&incoming), ..fixture.view() }).then
    };

    assert!(matches!(step_at(MigrationStep::Copy), Step::Wait(Some(_))));
    assert_eq!(step_at(MigrationStep::Undo), destroy());
}
