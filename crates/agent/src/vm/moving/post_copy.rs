//! A guest goes on at its target before all of its memory is there. Pure.
//!
//! ```text
//!  source  behind ─▶ step post_copy ─▶ halts for good: done ─▶ serves, on one stream after another ─▶ whole
//!  target                                            done ─▶ the switch ─▶ runs, and fetches ─────▶ whole
//! ```
//!
//! The source serves for as long as it finds its target. It is that which gives up first: it alone knows whether
//! anything is missing.

use std::time::Duration;

use novacron_host::Phase;
use novacron_host::hypervisor::TransferState;
use novacron_model::vm::{MigrationMode, MigrationStep, Passage, SideState};
use novacron_model::{Code, Error};

use super::super::view::{Decision, Effect, Step, View};
use super::{LOOK, Teller, ended, transfer, unchanged, with_guest, within};

/// How long a guest waits for memory that nobody brings: a daemon is back by then, and most lines are.
const PATIENCE: Duration = Duration::from_secs(30);

/// On the source, while the guest runs and has been sent so far.
pub(super) fn approach(teller: &Teller<'_>, passage: Passage) -> Decision {
    let Teller { view, migration, .. } = *teller;
    let moving = &view.memory.moving;
    let is_due = migration.mode == MigrationMode::PostCopy || passage.passes > 1;
    match migration.step {
        MigrationStep::Copy if is_due => within(teller.is(SideState::Behind), LOOK),
        MigrationStep::PostCopy if moving.prepared && moving.tried != Some(migration.task) => {
            unchanged(view, Step::Do(Effect::Split))
        }
        _ => unchanged(view, Step::Wait(Some(LOOK))),
    }
}

/// On the source, once the guest cannot go on there. What needs no leader comes before what is told.
pub(super) fn source(teller: &Teller<'_>) -> Decision {
    let Teller { view, migration, .. } = *teller;
    let Some(guest) = view.guest else { return teller.tells(SideState::Done, Some(ended()), None) };
    let in_vain = teller.failure().is_some_and(|error| error.code == Code::Timeout);
    let does = |effect| unchanged(view, Step::Do(effect));
    match transfer(guest, migration).map(|transfer| (&transfer.state, transfer.passage)) {
        // It serves nobody any more, and may have taken its disks back.
        None | Some((TransferState::Failed(_), _)) => does(Effect::Destroy),
        // It has yet to let go of them.
        Some((TransferState::Active, _)) => unchanged(view, Step::Wait(Some(LOOK))),
        Some((TransferState::PostCopy { .. }, _)) if in_vain => does(Effect::Destroy),
        // Its lease is there to end what could run.
        _ if view.lease.guarded => does(Effect::Release),
        Some((TransferState::PostCopy { .. }, _)) if !view.memory.moving.carrying => {
            does(Effect::Serve)
        }
        Some((TransferState::Done, passage)) if migration.step == MigrationStep::Resume => {
            teller.tells(SideState::Whole, None, Some(passage))
        }
        _ => within(teller.is(SideState::Done), LOOK),
    }
}

/// On the target, once the VM is its own; none when the guest is as any other.
pub(super) fn target(teller: &Teller<'_>) -> Option<Decision> {
    let (view, moving) = (teller.view, &teller.view.memory.moving);
    if teller.has_told(SideState::Whole) {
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
        return Some(teller.tells(SideState::Whole, None, passage(teller)));
    }
    Some(match guest.observed.phase {
        Phase::Running | Phase::Paused => within(with_guest(view, guest), LOOK),
        _ => unchanged(view, Step::Wait(Some(LOOK))),
    })
}

/// Why the target's guest will never be whole, if that is known or was waited for long enough.
pub(super) fn starved(teller: &Teller<'_>) -> Option<Error> {
    let (view, from) = (teller.view, &teller.migration.from);
    let waited = view.uptime.saturating_sub(view.memory.moving.starving?);
    // What it has sent last may not have been read yet.
    if teller.other().is_some_and(|source| source.error.is_some()) && waited >= PATIENCE / 10 {
        return Some(Error::unavailable(format!("node \"{from}\" serves the guest no more")));
    }
    let message = format!("nothing has come from node \"{from}\" for {} s", PATIENCE.as_secs());
    (waited >= PATIENCE).then(|| Error::unavailable(message))
}

/// A guest that lacks memory after its migration has ended gets none any more.
pub(super) fn abandoned(view: &View<'_>) -> Option<Decision> {
    let waited = view.uptime.saturating_sub(view.memory.moving.starving?);
    // Its hypervisor may just be slow to say that it is whole.
    let is_sure = waited >= PATIENCE || view.guest?.observed.phase != Phase::Arriving;
    Some(unchanged(view, if is_sure { Step::Do(Effect::Destroy) } else { Step::Wait(Some(LOOK)) }))
}

/// What the source has counted, with the time for which the guest has stood still until it went on here.
fn passage(teller: &Teller<'_>) -> Option<Passage> {
    let whole = teller.view.memory.moving.heard?.passage;
    let switched = teller.told.and_then(|told| told.passage).unwrap_or(whole);
    Some(Passage { downtime_ms: switched.downtime_ms, ..whole })
}
