//! Offline migration: moves the disk files of a VM without a guest. Also sends files with snapshots
//! ahead of a live guest. Pure.

use novacron_model::Error;
use novacron_model::compute::vm::{MigrationStep, SideState};

use super::super::view::{Decision, Disks, Effect, Step, View};
use super::{POLL_INTERVAL, Reporter, unchanged};

pub(super) fn source(view: &View<'_>, reporter: &Reporter<'_>) -> Decision {
    match reporter.migration.step {
        step if step.is_in_progress() && view.guest.is_some() => {
            reporter.report_failure(Error::conflict("its guest was started"))
        }
        MigrationStep::Release if view.local_state.migration.transferring => {
            unchanged(view, Step::Do(Effect::RollBack))
        }
        MigrationStep::Release => reporter.report_state(SideState::Back),
        MigrationStep::Prepare if reporter.report.is_none() => {
            unchanged(view, Step::Do(Effect::MeasureMigration))
        }
        MigrationStep::Copy => send_files(reporter, SideState::Done),
        _ => unchanged(view, Step::Wait(None)),
    }
}

/// Sends the files, then reports the state `done_state`.
pub(super) fn send_files(reporter: &Reporter<'_>, done_state: SideState) -> Decision {
    let view = reporter.view;
    let migration_state = &view.local_state.migration;
    let outcome =
        migration_state.outcome.as_ref().filter(|outcome| outcome.task == reporter.migration.task);

    match outcome.map(|outcome| &outcome.result) {
        // The report is final: nothing is sent again once the target has everything.
        _ if reporter.has_reported(done_state) => unchanged(view, Step::Wait(None)),
        _ if migration_state.transferring => unchanged(view, Step::Wait(Some(POLL_INTERVAL))),
        Some(Ok(statistics)) => reporter.report_with(done_state, None, Some(*statistics)),
        Some(Err(error)) => reporter.report_failure(error.clone()),
        // After a daemon crash, this also restarts the transfer from the beginning.
        None => unchanged(view, Step::Do(Effect::SendDiskFiles)),
    }
}

pub(super) fn target(view: &View<'_>, reporter: &Reporter<'_>) -> Decision {
    match reporter.migration.step {
        MigrationStep::Resume => unchanged(view, Step::Wait(None)),
        // Wait for writes in progress to stop.
        MigrationStep::Undo | MigrationStep::Release if view.local_state.migration.transferring => {
            unchanged(view, Step::Wait(Some(POLL_INTERVAL)))
        }
        MigrationStep::Undo | MigrationStep::Release => reporter.report_state(SideState::Back),
        _ => match view.disks() {
            Disks::Ready => reporter.report_state(SideState::Ready),
            Disks::Waiting(_) | Disks::Archived(_) => unchanged(view, Step::Wait(None)),
            Disks::Failed(reason) => reporter.report_failure(Error::unavailable(reason.clone())),
        },
    }
}
