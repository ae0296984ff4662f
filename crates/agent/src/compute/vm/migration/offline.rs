//! Offline migration: moves the disk files of a VM without a guest. Also sends files with snapshots
//! ahead of a live guest. Pure.

use novacron_model::Error;
use novacron_model::compute::vm::{MigrationStep, SideState};

use super::super::view::{Decision, Disks, Effect, Step, View};
use super::{POLL_INTERVAL, Reporter, unchanged};

pub(super) fn source(view: &View<'_>, teller: &Reporter<'_>) -> Decision {
    match teller.migration.step {
        step if step.is_going() && view.guest.is_some() => {
            teller.fails(Error::conflict("its guest was started"))
        }
        MigrationStep::Release if view.memory.moving.carrying => {
            unchanged(view, Step::Do(Effect::TakeBack))
        }
        MigrationStep::Release => teller.is(SideState::Back),
        MigrationStep::Prepare if teller.told.is_none() => {
            unchanged(view, Step::Do(Effect::Measure))
        }
        MigrationStep::Copy => send_files(teller, SideState::Done),
        _ => unchanged(view, Step::Wait(None)),
    }
}

/// Sends the files, then reports the state `shipped`.
pub(super) fn send_files(teller: &Reporter<'_>, shipped: SideState) -> Decision {
    let (view, moving) = (teller.view, &teller.view.memory.moving);
    let ended = moving.ended.as_ref().filter(|ended| ended.task == teller.migration.task);
    match ended.map(|ended| &ended.how) {
        // The report is final: nothing is sent again once the target has everything.
        _ if teller.has_reported(shipped) => unchanged(view, Step::Wait(None)),
        _ if moving.carrying => unchanged(view, Step::Wait(Some(POLL_INTERVAL))),
        Some(Ok(passage)) => teller.tells(shipped, None, Some(*passage)),
        Some(Err(error)) => teller.fails(error.clone()),
        // After a daemon crash, this also restarts the transfer from the beginning.
        None => unchanged(view, Step::Do(Effect::Ship)),
    }
}

pub(super) fn target(view: &View<'_>, teller: &Reporter<'_>) -> Decision {
    match teller.migration.step {
        MigrationStep::Resume => unchanged(view, Step::Wait(None)),
        // Wait for writes in progress to stop.
        MigrationStep::Undo | MigrationStep::Release if view.memory.moving.carrying => {
            unchanged(view, Step::Wait(Some(POLL_INTERVAL)))
        }
        MigrationStep::Undo | MigrationStep::Release => teller.is(SideState::Back),
        _ => match view.disks() {
            Disks::Ready => teller.is(SideState::Ready),
            Disks::Waiting(_) => unchanged(view, Step::Wait(None)),
            Disks::Failed(reason) => teller.fails(Error::unavailable(reason.clone())),
        },
    }
}
