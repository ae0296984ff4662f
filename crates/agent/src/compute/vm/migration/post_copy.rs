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
use novacron_model::compute::vm::{MigrationMode, MigrationStats, MigrationStep, SideState};
use novacron_model::{Code, Error};

use super::super::view::{Decision, Effect, Step, View};
use super::{POLL_INTERVAL, Reporter, cap_wait, guest_exited, transfer, unchanged, with_guest};

/// How long a guest waits for memory without a stream. That is enough for a daemon restart and for
/// most network outages.
const TIMEOUT: Duration = Duration::from_secs(30);

/// Decides on the source while the guest still runs; `statistics` is the progress so far.
pub(super) fn before_halt(reporter: &Reporter<'_>, statistics: MigrationStats) -> Decision {
    let Reporter { view, migration, .. } = *reporter;
    let migration_state = &view.local_state.migration;
    let is_due = migration.mode == MigrationMode::PostCopy || statistics.passes > 1;

    match migration.step {
        MigrationStep::Copy if is_due => {
            cap_wait(reporter.report_state(SideState::Behind), POLL_INTERVAL)
        }
        MigrationStep::PostCopy
            if migration_state.prepared
                && migration_state.handover_attempted_for != Some(migration.task) =>
        {
            unchanged(view, Step::Do(Effect::StartPostCopy))
        }
        _ => unchanged(view, Step::Wait(Some(POLL_INTERVAL))),
    }
}

/// Decides on the source of a post-copy, once the guest can no longer resume there. Local actions
/// come before reports, because a report cannot be stored while the cluster has no Raft leader.
///
/// It reports `Done` when the target may take the guest over, and `Whole` when the VM is placed
/// there and all memory has been sent.
pub(super) fn source(reporter: &Reporter<'_>) -> Decision {
    let Reporter { view, migration, .. } = *reporter;
    let Some(guest) = view.guest else {
        // The target may have received everything before this process exited, so `Done` still
        // allows the switchover. The error tells the planner that no more memory is served.
        return reporter.report_with(SideState::Done, Some(guest_exited()), None);
    };

    let timed_out = reporter.failure().is_some_and(|error| error.code == Code::Timeout);
    let is_placed_on_target = migration.step == MigrationStep::Resume;
    let run_effect = |effect| unchanged(view, Step::Do(effect));
    match transfer(guest, migration).map(|transfer| (&transfer.state, transfer.statistics)) {
        // The process no longer serves memory, so the target does not need it. It is killed because
        // it may have reopened the disks, which the target's guest uses.
        None | Some((TransferState::Failed(_), _)) => run_effect(Effect::Destroy),
        // The process has not released its disks yet, so the target must not take over.
        Some((TransferState::Active, _)) => unchanged(view, Step::Wait(Some(POLL_INTERVAL))),
        // The target has accepted no new stream for too long, so it has given up or is gone.
        Some((TransferState::PostCopy { .. }, _)) if timed_out => run_effect(Effect::Destroy),
        // The fencing watchdog would stop this process when the node's lease expires. But its guest
        // can never run here again, and the target may still need its memory.
        _ if view.lease.guarded => run_effect(Effect::UnregisterFromWatchdog),
        // The stream has broken or the daemon has restarted, and the target still needs memory.
        Some((TransferState::PostCopy { .. }, _)) if !view.local_state.migration.transferring => {
            run_effect(Effect::ResumePostCopy)
        }
        Some((TransferState::Done, statistics)) if is_placed_on_target => {
            reporter.report_with(SideState::Whole, None, Some(statistics))
        }
        _ => cap_wait(reporter.report_state(SideState::Done), POLL_INTERVAL),
    }
}

/// Decides on the target of a post-copy once it owns the VM. It reports `Whole` when all memory has
/// arrived, and from then on returns `None`, so that the normal VM decisions apply.
pub(super) fn target(reporter: &Reporter<'_>) -> Option<Decision> {
    let view = reporter.view;
    let migration_state = &view.local_state.migration;
    if reporter.has_reported(SideState::Whole) {
        return None;
    }
    // After a reported failure, the next step is the planner's.
    if reporter.report.is_some_and(|report| report.error.is_some()) {
        return Some(unchanged(view, Step::Wait(None)));
    }

    let Some(guest) = view.guest else {
        // If `AbortPostCopy` has killed the guest, it has left its reason in `local_error`.
        let why = migration_state.local_error.clone().map_or_else(guest_exited, |(_, why)| why);
        return Some(reporter.report_failure(why));
    };
    // A guest whose remaining memory does not arrive in time cannot continue, so it is killed.
    if let Some(error) = page_timeout_error(reporter) {
        return Some(unchanged(view, Step::Do(Effect::AbortPostCopy(error))));
    }

    // `partial` means that some of the guest's memory is still on the source.
    if !guest.observed.partial && !migration_state.transferring {
        return Some(reporter.report_with(SideState::Whole, None, migration_stats(reporter)));
    }
    // Memory is still arriving. A guest that responds is managed as usual meanwhile; one that is
    // blocked on a missing page can only be polled.
    Some(match guest.observed.phase {
        Phase::Running | Phase::Paused => cap_wait(with_guest(view, guest), POLL_INTERVAL),
        _ => unchanged(view, Step::Wait(Some(POLL_INTERVAL))),
    })
}

/// The reason why the target's guest will never get all its memory, once that is certain or the
/// wait has timed out.
pub(super) fn page_timeout_error(reporter: &Reporter<'_>) -> Option<Error> {
    let view = reporter.view;
    let from = &reporter.migration.from;
    let waited = view.uptime.saturating_sub(view.local_state.migration.starved_since?);

    // The source's last data may not have been read yet.
    let source_failed = reporter.peer_report().is_some_and(|source| source.error.is_some());
    if source_failed && waited >= TIMEOUT / 10 {
        return Some(Error::unavailable(format!("node \"{from}\" stopped serving guest memory")));
    }

    let message = format!("no data received from node \"{from}\" for {} s", TIMEOUT.as_secs());
    (waited >= TIMEOUT).then(|| Error::unavailable(message))
}

/// Kills a guest that still lacks memory after its migration has ended, because none will arrive.
pub(super) fn kill_if_abandoned(view: &View<'_>) -> Option<Decision> {
    let waited = view.uptime.saturating_sub(view.local_state.migration.starved_since?);
    // The hypervisor may just be slow to report that the memory is complete.
    let is_certain = waited >= TIMEOUT || view.guest?.observed.phase != Phase::Incoming;
    let then = if is_certain { Step::Do(Effect::Destroy) } else { Step::Wait(Some(POLL_INTERVAL)) };
    Some(unchanged(view, then))
}

/// The source's statistics, with the downtime measured until the guest resumed here.
fn migration_stats(reporter: &Reporter<'_>) -> Option<MigrationStats> {
    let whole = reporter.view.local_state.migration.halt_notice?.passage;
    let switched = reporter.report.and_then(|report| report.passage).unwrap_or(whole);
    Some(MigrationStats { downtime_ms: switched.downtime_ms, ..whole })
}
