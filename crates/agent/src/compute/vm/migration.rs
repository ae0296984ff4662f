//! Decisions of the source and target actors during a migration. Pure.
//!
//! Each actor acts on the stored step and reports its state; the migration planner advances the
//! step. Until the VM is placed on the target, only the source's guest runs.
//!
//! For a VM without a guest, only the disks move ([`offline`]), and the source is done once the
//! target has them. A guest that resumes before all its memory has arrived needs both nodes for a
//! while ([`post_copy`]).

mod offline;
mod post_copy;

use std::time::Duration;

use novacron_driver::{Handle, Phase};
use novacron_driver::{MigrationProgress, TransferState};
use novacron_model::compute::vm::{
    Migration, MigrationSide, MigrationStats, MigrationStep, SideState,
};
use novacron_model::task::{Live, step};
use novacron_model::{Error, Name, Object, Vm};

use super::decide::{unchanged, with_guest};
use super::view::{Decision, Disks, Effect, Guest, Side, Step, View};

/// Progress polling interval.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// Progress polling interval during downtime.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// This node's next migration step; `None` if the normal VM decisions apply.
pub fn decide(view: &View<'_>) -> Option<Decision> {
    let status = &view.vm.status;
    let is_this_node = |name: &Name| name.as_str() == view.node;
    let is_placed_here = view.is_placed_here();

    // The placement changes at the switchover, after which only a post-copy needs both sides.
    // `split` says that the migration has entered post-copy.
    match &status.migration {
        Some(migration) if is_serving_memory(view) => {
            Some(post_copy::source(&Reporter::new(view, migration, Side::Source)))
        }
        Some(migration) if is_placed_here && is_this_node(&migration.to) && migration.split => {
            post_copy::target(&Reporter::new(view, migration, Side::Target))
        }
        Some(migration) if !is_placed_here && is_this_node(&migration.to) => {
            Some(target(view, migration))
        }
        Some(migration) if is_placed_here && is_this_node(&migration.from) => {
            Some(source(view, migration))
        }
        // `left` lists the nodes that still have to clean up after a migration.
        _ if !is_placed_here && status.left.iter().any(|left| is_this_node(&left.node)) => {
            Some(clean_up_source(view))
        }
        // A migration may have ended while this node was lost, and left its guest halted.
        None if is_placed_here => recover_stranded_guest(view),
        _ => None,
    }
}

/// Rolls back or kills a guest whose migration ended while this node was lost.
fn recover_stranded_guest(view: &View<'_>) -> Option<Decision> {
    if let Some(guest) = view.guest
        && !has_ended(guest)
        && needs_rollback(guest, guest.observed.transfer.as_ref())
    {
        return Some(roll_back(view, guest));
    }
    post_copy::kill_if_abandoned(view)
}

fn has_ended(guest: &Guest) -> bool {
    matches!(guest.observed.phase, Phase::ShutDown | Phase::Crashed)
}

/// Whether the VM has left this node but may still need memory from its process here.
pub fn is_serving_memory(view: &View<'_>) -> bool {
    let status = &view.vm.status;
    let is_whole = status.arrival.as_ref().is_some_and(|report| report.state == SideState::Whole);
    let has_left = |migration: &Migration| migration.split && migration.from.as_str() == view.node;
    !view.is_placed_here() && !is_whole && status.migration.as_ref().is_some_and(has_left)
}

/// Resumes the guest on the source. After a cluster recovery it may have run elsewhere, so it
/// restarts from its disks instead, as does a guest that was halted for post-copy.
fn roll_back(view: &View<'_>, guest: &Guest) -> Decision {
    let epoch = view.vm.status.placement.as_ref().map_or(0, |placement| placement.epoch);
    let recovered = guest.observed.phase == Phase::Migrated && guest.handle.epoch < epoch;
    let halted = guest.observed.phase == Phase::PostCopySource;
    let effect = if recovered || halted { Effect::Destroy } else { Effect::RollBack };
    unchanged(view, Step::Do(effect))
}

/// Whether the VM is migrating to this node. A migration that is being rolled back does not count.
pub fn is_incoming(node: &Name, vm: &Object<Vm>) -> bool {
    let placement = vm.status.placement.as_ref();
    let is_here = placement.is_some_and(|placement| placement.node.as_ref() == Some(node));
    let targets_node =
        |migration: &Migration| migration.to == *node && migration.step.is_in_progress();
    !is_here && vm.status.migration.as_ref().is_some_and(targets_node)
}

/// Whether a process of a VM that is placed elsewhere receives its guest, or serves its memory.
pub fn is_part_of_migration(node: &Name, vm: &Object<Vm>, process: &Handle) -> bool {
    let epoch = vm.status.placement.as_ref().map_or(0, |placement| placement.epoch);
    let has_left = |migration: &Migration| migration.split && migration.from == *node;
    let is_serving = vm.status.migration.as_ref().is_some_and(has_left);
    (is_serving && process.epoch < epoch) || (is_incoming(node, vm) && process.epoch > epoch)
}

/// A migration's progress as this node sees it. `file_progress` is the file bytes sent and their
/// total.
pub fn progress(migration: &Migration, guest: Option<&Guest>, file_progress: (u64, u64)) -> Live {
    let transfer = guest.and_then(|guest| transfer(guest, migration));
    let sent = transfer.map_or(0, |transfer| transfer.statistics.bytes.0);
    let left = transfer.map_or(0, |transfer| transfer.remaining.0);
    let so_far = |step| Live::at(step, sent, sent + left);
    let (files_sent, files_total) = file_progress;

    match (migration.step, transfer.map(|transfer| &transfer.state)) {
        (MigrationStep::Prepare, _) => Live::at(step::PREPARE_NODES, 0, 0),
        (MigrationStep::Snapshots, _) => Live::at(step::COPY_SNAPSHOTS, files_sent, files_total),
        (MigrationStep::Copy, _) if migration.still => {
            Live::at(step::COPY_DISKS, files_sent, files_total)
        }
        (MigrationStep::Copy, None | Some(TransferState::Disks { .. }))
            if !migration.disks.is_empty() =>
        {
            so_far(step::COPY_DISKS)
        }
        (MigrationStep::Copy, _) => so_far(step::COPY_MEMORY),
        (MigrationStep::Resume, _) if migration.split => so_far(step::FETCH_MEMORY),
        (MigrationStep::PostCopy | MigrationStep::Resume, _) => Live::at(step::SWITCHOVER, 0, 0),
        (MigrationStep::Undo | MigrationStep::Release, _) => Live::at(step::ROLL_BACK, 0, 0),
    }
}

/// Decides on the source of a migration, while the VM is still placed there.
///
/// A rollback has two steps. In `Undo`, the target removes its process. In `Release`, the source
/// resumes its guest and reports `Back`.
fn source(view: &View<'_>, migration: &Migration) -> Decision {
    let reporter = Reporter::new(view, migration, Side::Source);

    // Once the guest has halted for post-copy, it can never resume here. This comes before the
    // check for errors, because a rollback would now lose the guest.
    let is_halted_or_gone =
        view.guest.is_none_or(|guest| guest.observed.phase == Phase::PostCopySource);
    if migration.step == MigrationStep::PostCopy && is_halted_or_gone {
        return post_copy::source(&reporter);
    }

    if let Some(error) = reporter.local_error() {
        return reporter.report_failure(error);
    }
    let is_offline = migration.still;
    if is_offline {
        return offline::source(view, &reporter);
    }

    let has_entered_post_copy = migration.split;
    match (migration.step, view.guest) {
        (step, None) if step.is_in_progress() => reporter.report_failure(guest_exited()),
        (MigrationStep::Prepare, Some(guest)) => prepare_source(view, guest, &reporter),
        // Disk files with snapshots are sent ahead of the guest, and then reported as `Seeded`.
        (MigrationStep::Snapshots, _) => offline::send_files(&reporter, SideState::Seeded),
        (MigrationStep::Copy | MigrationStep::PostCopy, Some(guest)) => {
            send(view, guest, &reporter)
        }
        // Stop the transfer and resume the guest; `roll_back` kills one that must not run again.
        // This waits for `Release`, because the target may still have a process during `Undo`.
        (MigrationStep::Release, Some(guest))
            if needs_rollback(guest, transfer(guest, migration))
                || view.local_state.migration.transferring =>
        {
            roll_back(view, guest)
        }
        // A post-copy cannot be undone: with the source's process gone too, the guest is lost, and
        // the rollback ends with an error.
        (MigrationStep::Release, None) if has_entered_post_copy => {
            reporter.report_with(SideState::Back, Some(guest_exited()), None)
        }
        (MigrationStep::Release, _) => reporter.report_state(SideState::Back),
        // During `Undo`, the source waits until the target's process is gone.
        _ => unchanged(view, Step::Wait(None)),
    }
}

fn guest_exited() -> Error {
    Error::conflict("the guest has exited")
}

/// Completes requests from before the migration first. The `MeasureMigration` effect then reports
/// the source as ready.
fn prepare_source(view: &View<'_>, guest: &Guest, reporter: &Reporter<'_>) -> Decision {
    if !matches!(guest.observed.phase, Phase::Running | Phase::Paused) {
        return reporter.report_failure(Error::conflict("the guest is no longer running"));
    }
    if reporter.report.is_some() {
        return unchanged(view, Step::Wait(None));
    }

    let before = with_guest(view, guest);
    let reconciled = before.runtime.observed_generation >= view.vm.meta.generation;
    match before.then {
        Step::Wait(_) if reconciled => {
            Decision { then: Step::Do(Effect::MeasureMigration), ..before }
        }
        _ => before,
    }
}

/// Starts the transfer of a live guest, waits for it, and reports how it has ended.
fn send(view: &View<'_>, guest: &Guest, reporter: &Reporter<'_>) -> Decision {
    let is_transferring = view.local_state.migration.transferring;
    let to = &reporter.migration.to;

    match transfer(guest, reporter.migration).map(|transfer| (&transfer.state, transfer.statistics))
    {
        Some((TransferState::Done, statistics)) => {
            reporter.report_with(SideState::Done, None, Some(statistics))
        }
        _ if has_ended(guest) => {
            reporter.report_failure(Error::conflict("the guest has shut itself down"))
        }
        Some((TransferState::Failed(why), _)) => {
            let message = format!("the guest could not be sent to node \"{to}\": {why}");
            reporter.report_failure(Error::unavailable(message))
        }
        Some((TransferState::Active, statistics))
            if is_transferring && reporter.migration.method.post_copy =>
        {
            // The guest still runs here. Decide whether to change from pre-copy to post-copy.
            post_copy::before_halt(reporter, statistics)
        }
        _ if is_transferring => unchanged(view, Step::Wait(Some(POLL_INTERVAL))),
        // No transfer is running in this daemon: it has failed, has not begun, or was interrupted.
        current => match (reporter.failure(), current) {
            (Some(error), _) => reporter.report_failure(error),
            (None, None) => unchanged(view, Step::Do(Effect::SendGuest)),
            // Only the hypervisor knows the transfer, so the daemon that relayed it has died.
            (None, Some(_)) => {
                let message = format!("the stream to node \"{to}\" broke");
                reporter.report_failure(Error::unavailable(message))
            }
        },
    }
}

fn transfer<'a>(guest: &'a Guest, migration: &Migration) -> Option<&'a MigrationProgress> {
    guest.observed.transfer.as_ref().filter(|transfer| transfer.id == migration.task)
}

/// Whether the guest cannot continue here by itself, or its disks are still being mirrored.
fn needs_rollback(guest: &Guest, transfer: Option<&MigrationProgress>) -> bool {
    let active = |transfer: &MigrationProgress| {
        transfer.state == TransferState::Active || transfer.mirrors > 0
    };
    matches!(guest.observed.phase, Phase::Migrated | Phase::PostCopySource)
        || transfer.is_some_and(active)
}

/// Decides on the target of a migration, until the VM is placed there. `view.guest` is the incoming
/// process.
///
/// `Undo` and `Release` are the steps of a rollback. Each side reports `Seeded` when it has done
/// its part for the disk files that are sent ahead with their snapshots.
fn target(view: &View<'_>, migration: &Migration) -> Decision {
    let reporter = Reporter::new(view, migration, Side::Target);
    if let Some(error) = reporter.local_error() {
        return reporter.report_failure(error);
    }

    // A live migration sends disk files that have snapshots before it starts the incoming process.
    // So in `Prepare`, and in a rollback without a process, the target has only files to deal with,
    // as in an offline migration.
    let rolled_back = matches!(migration.step, MigrationStep::Undo | MigrationStep::Release);
    let has_only_files =
        migration.step == MigrationStep::Prepare || (rolled_back && view.guest.is_none());
    let is_offline = migration.still;
    if is_offline || (migration.has_snapshots() && has_only_files) {
        return offline::target(view, &reporter);
    }

    let source_has_sent =
        reporter.peer_report().is_some_and(|source| source.state == SideState::Seeded);
    let awaits_files = view.local_state.migration.transferring || !source_has_sent;
    match (migration.step, view.guest) {
        // `Resume` follows the switchover, so there is nothing left to receive or to roll back.
        (MigrationStep::Resume, _) => unchanged(view, Step::Wait(None)),
        // `Back` lets the source resume its guest, so the process here must be gone first.
        (MigrationStep::Undo | MigrationStep::Release, Some(_)) => {
            unchanged(view, Step::Do(Effect::Destroy))
        }
        (MigrationStep::Undo | MigrationStep::Release, None) => {
            reporter.report_state(SideState::Back)
        }
        // The process must not open a file that is still being written.
        (MigrationStep::Snapshots, _) if awaits_files => unchanged(view, Step::Wait(None)),
        (MigrationStep::Snapshots, None) if !reporter.has_reported(SideState::Seeded) => {
            start_incoming(view, &reporter)
        }
        // Without a report, the process is still to be started. After one, it must have exited.
        (_, None) if reporter.report.is_none() => start_incoming(view, &reporter),
        (_, None) => reporter.report_failure(Error::unavailable(format!(
            "the incoming process on node \"{}\" has exited",
            view.node
        ))),
        (MigrationStep::Snapshots, Some(_)) => reporter.report_state(SideState::Seeded),
        (_, Some(guest)) => receive(view, guest, &reporter),
    }
}

/// Decides on the target of a migration: waits until the incoming process has the guest's state and
/// the source has paused (halted) its guest, and then switches over.
fn receive(view: &View<'_>, guest: &Guest, reporter: &Reporter<'_>) -> Decision {
    let migration_state = &view.local_state.migration;
    let task = reporter.migration.task;
    let source_has_halted = migration_state.halt_notice.is_some_and(|notice| notice.task == task);

    // A post-copy fails if memory is missing and the source's stream has been down for too long.
    if let Some(error) = post_copy::page_timeout_error(reporter) {
        return reporter.report_failure(error);
    }

    if guest.observed.phase == Phase::Incoming {
        let ready = reporter.report_state(SideState::Ready);
        // Once the source has halted, the guest runs nowhere, so any delay adds to its downtime.
        let interval = if source_has_halted && migration_state.transferring {
            FAST_POLL_INTERVAL
        } else {
            POLL_INTERVAL
        };
        // No event signals that the device state of a post-copy has arrived, so poll.
        let is_post_copy = guest.observed.partial;
        return if is_post_copy { cap_wait(ready, interval) } else { ready };
    }

    // The guest's state has arrived. The planner (the cluster's migration controller) has stored
    // the transaction that places the VM here. This node tries once to commit it, which gives the
    // shortest downtime.
    if source_has_halted && migration_state.handover_attempted_for != Some(task) {
        // The switchover resumes the guest, so it waits for a lease if the guest needs one.
        let may_run = !view.lease.needed || view.lease.held.is_some();
        let then =
            if may_run { Step::Do(Effect::SwitchOver) } else { Step::Wait(Some(POLL_INTERVAL)) };
        return unchanged(view, then);
    }

    if migration_state.transferring && !source_has_halted {
        // The control connection will report whether the source is done too.
        return unchanged(view, Step::Wait(Some(POLL_INTERVAL)));
    }

    // The attempt above has failed, or the source's notice of the halt was lost. The planner
    // commits the switchover instead, once both sides have reported `Done`.
    reporter.report_state(SideState::Done)
}

/// Caps the decision's wait time at `limit`.
fn cap_wait(decision: Decision, limit: Duration) -> Decision {
    let Step::Wait(time) = decision.then else { return decision };
    Decision { then: Step::Wait(Some(time.map_or(limit, |time| time.min(limit)))), ..decision }
}

/// Starts the incoming process once the VM's boot images and media are on this node.
fn start_incoming(view: &View<'_>, reporter: &Reporter<'_>) -> Decision {
    match view.disks() {
        Disks::Ready => unchanged(view, Step::Do(Effect::StartIncoming)),
        Disks::Waiting(_) | Disks::Archived(_) => unchanged(view, Step::Wait(None)),
        Disks::Failed(reason) => reporter.report_failure(Error::unavailable(reason.clone())),
    }
}

/// Cleans up after the VM has moved to another node.
fn clean_up_source(view: &View<'_>) -> Decision {
    let then = match view.guest {
        // The transfer is still sending its final messages.
        _ if view.local_state.migration.transferring => Step::Wait(Some(POLL_INTERVAL)),
        Some(_) => Step::Do(Effect::Destroy),
        None => Step::Do(Effect::CleanUpSource),
    };
    unchanged(view, then)
}

/// Reports this side's migration state to the planner, unless it is already stored.
struct Reporter<'a> {
    view: &'a View<'a>,
    migration: &'a Migration,
    side: Side,
    report: Option<&'a MigrationSide>,
}

impl<'a> Reporter<'a> {
    fn new(view: &'a View<'a>, migration: &'a Migration, side: Side) -> Self {
        let status = &view.vm.status;
        let report = match side {
            Side::Source => &status.departure,
            Side::Target => &status.arrival,
        };
        let report = report.as_ref().filter(|report| report.task == migration.task);
        Self { view, migration, side, report }
    }

    fn has_reported(&self, state: SideState) -> bool {
        self.report.is_some_and(|report| report.state == state)
    }

    /// The other side's report.
    fn peer_report(&self) -> Option<&'a MigrationSide> {
        let side = if self.side == Side::Source { Side::Target } else { Side::Source };
        Self::new(self.view, self.migration, side).report
    }

    /// A local failure that requires the migration to be rolled back.
    fn local_error(&self) -> Option<Error> {
        let is_in_progress = self.migration.step.is_in_progress();
        let (task, error) = self.view.local_state.migration.local_error.as_ref()?;
        (is_in_progress && *task == self.migration.task).then(|| error.clone())
    }

    /// The error of this node's transfer as the source, if it failed.
    fn failure(&self) -> Option<Error> {
        let ended = self.view.local_state.migration.outcome.as_ref();
        ended.filter(|ended| ended.task == self.migration.task)?.result.clone().err()
    }

    fn report_state(&self, state: SideState) -> Decision {
        // `Back` is reported only once, even if that report carried a cleanup error.
        if state == SideState::Back && self.has_reported(state) {
            return unchanged(self.view, Step::Wait(None));
        }
        self.report_with(state, None, None)
    }

    fn report_failure(&self, error: Error) -> Decision {
        self.report_with(SideState::Ready, Some(error), None)
    }

    fn report_with(
        &self,
        state: SideState,
        error: Option<Error>,
        statistics: Option<MigrationStats>,
    ) -> Decision {
        let task = self.migration.task;
        let report = MigrationSide { task, state, error, passage: statistics, pace: None };
        let then = match self.report {
            Some(before) if *before == report => Step::Wait(None),
            _ => Step::Do(Effect::ReportMigration(self.side, report)),
        };
        unchanged(self.view, then)
    }
}
