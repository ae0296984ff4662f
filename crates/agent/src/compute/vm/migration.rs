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

use novacron_driver::Phase;
use novacron_driver::{MigrationProgress, TransferState};
use novacron_model::compute::vm::{Migration, MigrationSide, MigrationStep, Passage, SideState};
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
    let here = |name: &Name| name.as_str() == view.node;
    let ours = view.is_ours();
    match &status.migration {
        Some(migration) if serves(view) => {
            Some(post_copy::source(&Reporter::new(view, migration, Side::Source)))
        }
        Some(migration) if ours && here(&migration.to) && migration.split => {
            post_copy::target(&Reporter::new(view, migration, Side::Target))
        }
        Some(migration) if !ours && here(&migration.to) => Some(target(view, migration)),
        Some(migration) if ours && here(&migration.from) => Some(source(view, migration)),
        _ if !ours && status.left.iter().any(|left| here(&left.node)) => Some(leave(view)),
        // The migration ended while this node was lost.
        None if ours => {
            let away = view.guest.filter(|guest| {
                let ended = matches!(guest.observed.phase, Phase::ShutDown | Phase::Crashed);
                !ended && is_away(guest, guest.observed.transfer.as_ref())
            });
            away.map(|guest| roll_back(view, guest)).or_else(|| post_copy::abandoned(view))
        }
        _ => None,
    }
}

/// Whether the VM has left this node but may still need memory from its process here.
pub fn serves(view: &View<'_>) -> bool {
    let status = &view.vm.status;
    let is_whole = status.arrival.as_ref().is_some_and(|told| told.state == SideState::Whole);
    let has_left = |it: &Migration| it.split && it.from.as_str() == view.node;
    !view.is_ours() && !is_whole && status.migration.as_ref().is_some_and(has_left)
}

/// Resumes the guest on the source. After a cluster recovery it may have run elsewhere, so it
/// restarts from its disks instead, as does a guest that was halted for post-copy.
fn roll_back(view: &View<'_>, guest: &Guest) -> Decision {
    let epoch = view.vm.status.placement.as_ref().map_or(0, |placement| placement.epoch);
    let recovered = guest.observed.phase == Phase::Sent && guest.handle.epoch < epoch;
    let halted = guest.observed.phase == Phase::Serving;
    let effect = if recovered || halted { Effect::Destroy } else { Effect::TakeBack };
    unchanged(view, Step::Do(effect))
}

/// Whether the VM is migrating to this node. A migration that is being rolled back does not count.
pub fn is_awaited(node: &Name, vm: &Object<Vm>) -> bool {
    let placement = vm.status.placement.as_ref();
    let is_here = placement.is_some_and(|placement| placement.node.as_ref() == Some(node));
    let comes = |migration: &Migration| migration.to == *node && migration.step.is_going();
    !is_here && vm.status.migration.as_ref().is_some_and(comes)
}

/// A migration's progress as this node sees it. `gone` is the file bytes sent and their total.
pub fn live(migration: &Migration, guest: Option<&Guest>, gone: (u64, u64)) -> Live {
    let transfer = guest.and_then(|guest| transfer(guest, migration));
    let (sent, left) = transfer.map_or((0, 0), |it| (it.passage.bytes.0, it.left.0));
    let so_far = |step| Live::at(step, sent, sent + left);
    match (migration.step, transfer.map(|transfer| &transfer.state)) {
        (MigrationStep::Prepare, _) => Live::at(step::PREPARE_NODES, 0, 0),
        (MigrationStep::Snapshots, _) => Live::at(step::COPY_SNAPSHOTS, gone.0, gone.1),
        (MigrationStep::Copy, _) if migration.still => Live::at(step::COPY_DISKS, gone.0, gone.1),
        (MigrationStep::Copy, None | Some(TransferState::Disks { .. }))
            if !migration.disks.is_empty() =>
        {
            so_far(step::COPY_DISKS)
        }
        (MigrationStep::Copy, _) => so_far(step::COPY_MEMORY),
        (MigrationStep::Resume, _) if migration.split => so_far(step::FETCH_MEMORY),
        (MigrationStep::PostCopy | MigrationStep::Resume, _) => Live::at(step::HAND_OVER, 0, 0),
        (MigrationStep::Undo | MigrationStep::Release, _) => Live::at(step::TAKE_BACK, 0, 0),
    }
}

fn source(view: &View<'_>, migration: &Migration) -> Decision {
    let teller = Reporter::new(view, migration, Side::Source);
    let has_halted = view.guest.is_none_or(|guest| guest.observed.phase == Phase::Serving);
    if migration.step == MigrationStep::PostCopy && has_halted {
        return post_copy::source(&teller);
    }
    if let Some(error) = teller.trouble() {
        return teller.fails(error);
    }
    if migration.still {
        return offline::source(view, &teller);
    }
    match (migration.step, view.guest) {
        (step, None) if step.is_going() => teller.fails(ended()),
        (MigrationStep::Prepare, Some(guest)) => make_ready(view, guest, &teller),
        (MigrationStep::Snapshots, _) => offline::send_files(&teller, SideState::Seeded),
        (MigrationStep::Copy | MigrationStep::PostCopy, Some(guest)) => send(view, guest, &teller),
        (MigrationStep::Release, Some(guest))
            if is_away(guest, transfer(guest, migration)) || view.memory.moving.carrying =>
        {
            roll_back(view, guest)
        }
        (MigrationStep::Release, None) if migration.split => {
            teller.tells(SideState::Back, Some(ended()), None)
        }
        (MigrationStep::Release, _) => teller.is(SideState::Back),
        // Wait until the target's process is gone.
        _ => unchanged(view, Step::Wait(None)),
    }
}

fn ended() -> Error {
    Error::conflict("the guest has exited")
}

/// Completes requests from before the migration first. The `Measure` effect then reports the source
/// as ready.
fn make_ready(view: &View<'_>, guest: &Guest, teller: &Reporter<'_>) -> Decision {
    if !matches!(guest.observed.phase, Phase::Running | Phase::Paused) {
        return teller.fails(Error::conflict("the guest is no longer running"));
    }
    if teller.told.is_some() {
        return unchanged(view, Step::Wait(None));
    }
    let before = with_guest(view, guest);
    let followed = before.runtime.observed_generation >= view.vm.meta.generation;
    match before.then {
        Step::Wait(_) if followed => Decision { then: Step::Do(Effect::Measure), ..before },
        _ => before,
    }
}

fn send(view: &View<'_>, guest: &Guest, teller: &Reporter<'_>) -> Decision {
    let ended = matches!(guest.observed.phase, Phase::ShutDown | Phase::Crashed);
    let to = &teller.migration.to;
    match transfer(guest, teller.migration).map(|transfer| (&transfer.state, transfer.passage)) {
        Some((TransferState::Done, passage)) => teller.tells(SideState::Done, None, Some(passage)),
        _ if ended => teller.fails(Error::conflict("the guest has shut itself down")),
        Some((TransferState::Failed(why), _)) => {
            let message = format!("the guest could not be sent to node \"{to}\": {why}");
            teller.fails(Error::unavailable(message))
        }
        Some((TransferState::Active, passage))
            if view.memory.moving.carrying && teller.migration.method.post_copy =>
        {
            post_copy::approach(teller, passage)
        }
        _ if view.memory.moving.carrying => unchanged(view, Step::Wait(Some(POLL_INTERVAL))),
        under_way => match (teller.failure(), under_way) {
            (Some(error), _) => teller.fails(error),
            (None, None) => unchanged(view, Step::Do(Effect::Send)),
            // The previous daemon died, which broke the stream.
            (None, Some(_)) => {
                let message = format!("the stream to node \"{to}\" broke");
                teller.fails(Error::unavailable(message))
            }
        },
    }
}

fn transfer<'a>(guest: &'a Guest, migration: &Migration) -> Option<&'a MigrationProgress> {
    guest.observed.transfer.as_ref().filter(|transfer| transfer.id == migration.task)
}

/// Whether the guest cannot continue here by itself, or its disks are still being mirrored.
fn is_away(guest: &Guest, transfer: Option<&MigrationProgress>) -> bool {
    let active = |transfer: &MigrationProgress| {
        transfer.state == TransferState::Active || transfer.mirrors > 0
    };
    matches!(guest.observed.phase, Phase::Sent | Phase::Serving) || transfer.is_some_and(active)
}

fn target(view: &View<'_>, migration: &Migration) -> Decision {
    let teller = Reporter::new(view, migration, Side::Target);
    if let Some(error) = teller.trouble() {
        return teller.fails(error);
    }
    let undone = matches!(migration.step, MigrationStep::Undo | MigrationStep::Release);
    let takes_files = migration.step == MigrationStep::Prepare || undone && view.guest.is_none();
    if migration.still || migration.has_snapshots() && takes_files {
        return offline::target(view, &teller);
    }
    match (migration.step, view.guest) {
        (MigrationStep::Resume, _) => unchanged(view, Step::Wait(None)),
        (MigrationStep::Undo | MigrationStep::Release, Some(_)) => {
            unchanged(view, Step::Do(Effect::Destroy))
        }
        (MigrationStep::Undo | MigrationStep::Release, None) => teller.is(SideState::Back),
        (MigrationStep::Snapshots, _)
            if view.memory.moving.carrying
                || teller.other().is_none_or(|source| source.state != SideState::Seeded) =>
        {
            unchanged(view, Step::Wait(None))
        }
        (MigrationStep::Snapshots, None) if !teller.has_reported(SideState::Seeded) => {
            expect(view, &teller)
        }
        (_, None) if teller.told.is_none() => expect(view, &teller),
        (_, None) => teller.fails(Error::unavailable(format!(
            "the incoming process on node \"{}\" has exited",
            view.node
        ))),
        (MigrationStep::Snapshots, Some(_)) => teller.is(SideState::Seeded),
        (_, Some(guest)) => receive(view, guest, &teller),
    }
}

fn receive(view: &View<'_>, guest: &Guest, teller: &Reporter<'_>) -> Decision {
    let (moving, task) = (&view.memory.moving, teller.migration.task);
    let heard = moving.heard.is_some_and(|heard| heard.task == task);
    if let Some(error) = post_copy::starved(teller) {
        return teller.fails(error);
    }
    if guest.observed.phase == Phase::Arriving {
        let ready = teller.is(SideState::Ready);
        // No event signals that the device state of a post-copy has arrived, so poll.
        let soon = if heard && moving.carrying { FAST_POLL_INTERVAL } else { POLL_INTERVAL };
        return if guest.observed.partial { within(ready, soon) } else { ready };
    }
    if heard && moving.tried != Some(task) {
        let may_run = !view.lease.needed || view.lease.held.is_some();
        let then = if may_run { Step::Do(Effect::Switch) } else { Step::Wait(Some(POLL_INTERVAL)) };
        return unchanged(view, then);
    }
    if moving.carrying && !heard {
        // The control connection will report whether the source is done too.
        return unchanged(view, Step::Wait(Some(POLL_INTERVAL)));
    }
    teller.is(SideState::Done)
}

/// Caps the decision's wait time at `most`.
fn within(decision: Decision, most: Duration) -> Decision {
    let Step::Wait(time) = decision.then else { return decision };
    Decision { then: Step::Wait(Some(time.map_or(most, |time| time.min(most)))), ..decision }
}

/// Starts the incoming process once the VM's boot images and media are on this node.
fn expect(view: &View<'_>, teller: &Reporter<'_>) -> Decision {
    match view.disks() {
        Disks::Ready => unchanged(view, Step::Do(Effect::Expect)),
        Disks::Waiting(_) => unchanged(view, Step::Wait(None)),
        Disks::Failed(reason) => teller.fails(Error::unavailable(reason.clone())),
    }
}

/// Cleans up after the VM has moved to another node.
fn leave(view: &View<'_>) -> Decision {
    let then = match view.guest {
        // The transfer is still sending its final messages.
        _ if view.memory.moving.carrying => Step::Wait(Some(POLL_INTERVAL)),
        Some(_) => Step::Do(Effect::Destroy),
        None => Step::Do(Effect::LetGo),
    };
    unchanged(view, then)
}

/// Reports this side's migration state to the planner, unless it is already stored.
struct Reporter<'a> {
    view: &'a View<'a>,
    migration: &'a Migration,
    side: Side,
    told: Option<&'a MigrationSide>,
}

impl<'a> Reporter<'a> {
    fn new(view: &'a View<'a>, migration: &'a Migration, side: Side) -> Self {
        let status = &view.vm.status;
        let told = match side {
            Side::Source => &status.departure,
            Side::Target => &status.arrival,
        };
        let told = told.as_ref().filter(|told| told.task == migration.task);
        Self { view, migration, side, told }
    }

    fn has_reported(&self, state: SideState) -> bool {
        self.told.is_some_and(|told| told.state == state)
    }

    /// The other side's report.
    fn other(&self) -> Option<&'a MigrationSide> {
        let side = if self.side == Side::Source { Side::Target } else { Side::Source };
        Self::new(self.view, self.migration, side).told
    }

    /// A local failure that requires the migration to be rolled back.
    fn trouble(&self) -> Option<Error> {
        let going = self.migration.step.is_going();
        let (task, error) = self.view.memory.moving.trouble.as_ref()?;
        (going && *task == self.migration.task).then(|| error.clone())
    }

    /// The error of this node's transfer as the source, if it failed.
    fn failure(&self) -> Option<Error> {
        let ended = self.view.memory.moving.ended.as_ref();
        ended.filter(|ended| ended.task == self.migration.task)?.how.clone().err()
    }

    fn is(&self, state: SideState) -> Decision {
        // `Back` is reported only once, even if that report carried a cleanup error.
        if state == SideState::Back && self.has_reported(state) {
            return unchanged(self.view, Step::Wait(None));
        }
        self.tells(state, None, None)
    }

    fn fails(&self, error: Error) -> Decision {
        self.tells(SideState::Ready, Some(error), None)
    }

    fn tells(&self, state: SideState, error: Option<Error>, passage: Option<Passage>) -> Decision {
        let task = self.migration.task;
        let told = MigrationSide { task, state, error, passage, pace: None };
        let then = match self.told {
            Some(before) if *before == told => Step::Wait(None),
            _ => Step::Do(Effect::Tell(self.side, told)),
        };
        unchanged(self.view, then)
    }
}
