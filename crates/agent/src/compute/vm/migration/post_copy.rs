//! Post-copy migration: the guest resumes on the target before all its memory has arrived. Pure.
//!
//! ```text
//!  source  Behind ─▶ step PostCopy ─▶ halts: Done ─▶ serves memory, reconnecting ─▶ Whole
//!  target                                    Done ─▶ switchover ─▶ runs, fetches ─▶ Whole
//! ```
//!
//! The source serves memory for as long as it can reach the target. The target gives up first,
//! because only it knows whether any memory is missing.

use std::time::Duration;

use novacron_driver::Phase;
use novacron_driver::TransferState;
use novacron_model::compute::vm::{MigrationMode, MigrationStep, Passage, SideState};
use novacron_model::{Code, Error};

use super::super::view::{Decision, Effect, Step, View};
use super::{POLL_INTERVAL, Reporter, ended, transfer, unchanged, with_guest, within};

/// How long a guest waits for memory without a stream. That is enough for a daemon restart and for
/// most network outages.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Decides on the source while the guest still runs; `passage` is the progress so far.
pub(super) fn approach(teller: &Reporter<'_>, passage: Passage) -> Decision {
    let Reporter { view, migration, .. } = *teller;
    let moving = &view.memory.moving;
    let is_due = migration.mode == MigrationMode::PostCopy || passage.passes > 1;
    match migration.step {
        MigrationStep::Copy if is_due => within(teller.is(SideState::Behind), POLL_INTERVAL),
        MigrationStep::PostCopy if moving.prepared && moving.tried != Some(migration.task) => {
            unchanged(view, Step::Do(Effect::Split))
        }
        _ => unchanged(view, Step::Wait(Some(POLL_INTERVAL))),
    }
}

/// Decides on the source once the guest can no longer resume there. Actions that need no leader
/// come before reports.
pub(super) fn source(teller: &Reporter<'_>) -> Decision {
    let Reporter { view, migration, .. } = *teller;
    let Some(guest) = view.guest else { return teller.tells(SideState::Done, Some(ended()), None) };
    let in_vain = teller.failure().is_some_and(|error| error.code == Code::Timeout);
    let does = |effect| unchanged(view, Step::Do(effect));
    match transfer(guest, migration).map(|transfer| (&transfer.state, transfer.passage)) {
        // The process no longer serves memory, and may have reactivated its disks.
        None | Some((TransferState::Failed(_), _)) => does(Effect::Destroy),
        // The process has not released its disks yet.
        Some((TransferState::Active, _)) => unchanged(view, Step::Wait(Some(POLL_INTERVAL))),
        Some((TransferState::PostCopy { .. }, _)) if in_vain => does(Effect::Destroy),
        // The lease exists to kill guests that could run, and this one cannot.
        _ if view.lease.guarded => does(Effect::Release),
        Some((TransferState::PostCopy { .. }, _)) if !view.memory.moving.carrying => {
            does(Effect::Serve)
        }
        Some((TransferState::Done, passage)) if migration.step == MigrationStep::Resume => {
            teller.tells(SideState::Whole, None, Some(passage))
        }
        _ => within(teller.is(SideState::Done), POLL_INTERVAL),
    }
}

/// Decides on the target once it owns the VM; `None` when the normal VM decisions apply.
pub(super) fn target(teller: &Reporter<'_>) -> Option<Decision> {
    let (view, moving) = (teller.view, &teller.view.memory.moving);
    if teller.has_reported(SideState::Whole) {
        return None;
    }
    if teller.told.is_some_and(|told| told.error.is_some()) {
        return Some(unchanged(view, Step::Wait(None)));
    }
    let Some(guest) = view.guest else {
        let why = moving.trouble.clone().map_or_else(ended, |(_, why)| why);
        return Some(teller.fails(why));
    };
    if let Some(error) = starved(teller) {
        return Some(unchanged(view, Step::Do(Effect::GiveUp(error))));
    }
    if !guest.observed.partial && !moving.carrying {
        return Some(teller.tells(SideState::Whole, None, migration_stats(teller)));
    }
    Some(match guest.observed.phase {
        Phase::Running | Phase::Paused => within(with_guest(view, guest), POLL_INTERVAL),
        _ => unchanged(view, Step::Wait(Some(POLL_INTERVAL))),
    })
}

/// The reason why the target's guest will never get all its memory, once that is certain or the
/// wait has timed out.
pub(super) fn starved(teller: &Reporter<'_>) -> Option<Error> {
    let (view, from) = (teller.view, &teller.migration.from);
    let waited = view.uptime.saturating_sub(view.memory.moving.starving?);
    // The source's last data may not have been read yet.
    if teller.other().is_some_and(|source| source.error.is_some()) && waited >= TIMEOUT / 10 {
        return Some(Error::unavailable(format!("node \"{from}\" stopped serving guest memory")));
    }
    let message = format!("no data received from node \"{from}\" for {} s", TIMEOUT.as_secs());
    (waited >= TIMEOUT).then(|| Error::unavailable(message))
}

/// Kills a guest that still lacks memory after its migration has ended, because none will arrive.
pub(super) fn abandoned(view: &View<'_>) -> Option<Decision> {
    let waited = view.uptime.saturating_sub(view.memory.moving.starving?);
    // The hypervisor may just be slow to report that the memory is complete.
    let is_sure = waited >= TIMEOUT || view.guest?.observed.phase != Phase::Arriving;
    Some(unchanged(
        view,
        if is_sure { Step::Do(Effect::Destroy) } else { Step::Wait(Some(POLL_INTERVAL)) },
    ))
}

/// The source's statistics, with the downtime measured until the guest resumed here.
fn migration_stats(teller: &Reporter<'_>) -> Option<Passage> {
    let whole = teller.view.memory.moving.heard?.passage;
    let switched = teller.told.and_then(|told| told.passage).unwrap_or(whole);
    Some(Passage { downtime_ms: switched.downtime_ms, ..whole })
}
