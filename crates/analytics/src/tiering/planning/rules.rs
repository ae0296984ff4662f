//! Decides whether each volume may move now, and whether it is due for the archive.

use std::collections::BTreeMap;

use novacron_ml::heat::HISTORY;
use novacron_ml::tiering::Rule;
use novacron_model::cluster::node::NodeState;
use novacron_model::compute::vm::{Run, VmState};
use novacron_model::storage::tiering::{DAY, TieringMoveState, TieringPolicySpec};
use novacron_model::storage::volume::VolumeState;
use novacron_model::task::Action;
use novacron_model::{Backup, Node, Object, Seconds, Task, TieringPolicy, Time, Volume};
use novacron_store::object;

use crate::tiering::history::IoHistory;
use crate::tiering::inventory::{Inventory, size_of_volume};

/// The earlier moves of a volume.
#[derive(Clone, Copy, Default)]
struct Moves {
    last: Time,
    last_failure: Time,
    within_a_day: u32,
    is_queued: bool,
}

pub(super) struct Rules<'a> {
    inventory: &'a Inventory,
    spec: &'a TieringPolicySpec,
    history: &'a IoHistory,
    now: Time,
    ready_nodes: Vec<String>,
    /// By the UID of the volume.
    moves: BTreeMap<u128, Moves>,
    /// By the UID of the VM.
    last_backups: BTreeMap<u128, Time>,
}

impl<'a> Rules<'a> {
    /// Collects what the rules depend on: earlier moves, the latest backups and the ready nodes.
    pub fn new(
        inventory: &'a Inventory,
        policy: &'a Object<TieringPolicy>,
        history: &'a IoHistory,
        now: Time,
    ) -> Self {
        let state = &inventory.state;
        let spec = &policy.spec;
        let mut moves: BTreeMap<u128, Moves> = BTreeMap::new();
        for entry in &policy.status.moves {
            let of_volume = moves.entry(entry.volume.uid.as_u128()).or_default();
            let end = entry.finished.unwrap_or(now);
            match entry.state {
                TieringMoveState::Planned | TieringMoveState::Running => of_volume.is_queued = true,
                TieringMoveState::Skipped => continue,
                TieringMoveState::Failed => of_volume.last_failure = end,
                TieringMoveState::Succeeded => {}
            }
            of_volume.last = end;
            of_volume.within_a_day += u32::from(now < end.plus(DAY));
        }

        // A user's move also starts the minimum stay.
        for task in object::list::<Task>(state, None) {
            if let Some(outcome) = task.status.outcome.filter(|_| task.spec.action == Action::Move)
            {
                let of_volume = moves.entry(task.spec.target.uid.as_u128()).or_default();
                of_volume.last = of_volume.last.max(outcome.finished);
            }
        }

        let mut last_backups: BTreeMap<u128, Time> = BTreeMap::new();
        let backups = spec.archive_to.iter().flat_map(|_| object::list::<Backup>(state, None));
        for data in backups.filter_map(|backup| backup.status.data) {
            let last = last_backups.entry(data.vm_uid.as_u128()).or_default();
            *last = data.taken.max(*last);
        }

        let mut nodes = object::list::<Node>(state, None);
        nodes.retain(|node| node.status.state == NodeState::Ready);
        let ready_nodes = nodes.into_iter().map(|node| node.meta.name).collect();

        Self { inventory, spec, history, now, ready_nodes, moves, last_backups }
    }

    /// The rule of the volume at `index` of the history, or the reason why it cannot move.
    pub fn rule(&self, index: usize, volume: &Object<Volume>) -> Result<Rule, String> {
        let status = &volume.status;
        let spec = self.spec;
        let moves = self.moves.get(&volume.meta.uid.as_u128()).copied().unwrap_or_default();
        let is_changing = moves.is_queued || status.moving.is_some() || status.restoring.is_some();
        if is_changing || status.state != VolumeState::Ready || status.blocking_archive().is_some()
        {
            return Ok(Rule::Fixed);
        }

        let node = status.location.as_ref().map_or("", |location| location.node.as_str());
        if !self.ready_nodes.iter().any(|ready| ready == node) {
            return Err(format!("node \"{node}\" is not ready"));
        }
        if size_of_volume(volume) > spec.daily_budget {
            let size = size_of_volume(volume);
            let budget = spec.daily_budget;
            return Err(format!("its {size} exceed the daily budget of {budget}"));
        }

        let matches = |label: &str, value: &str| self.inventory.has_label(volume, label, value);
        let pin = spec.pins.iter().find(|pin| matches(&pin.label, &pin.value));
        // A pinned volume waits only after a failed move.
        let since =
            if pin.is_some() { moves.last_failure } else { moves.last.max(volume.meta.created) };
        // From the third move within a day, each one doubles the stay, which damps oscillation.
        let stay = Seconds(spec.min_stay.0 << moves.within_a_day.saturating_sub(2).min(10));
        if self.now < since.plus(stay) {
            let whole_seconds = Time(since.plus(stay).0 / 1000 * 1000);
            return Err(format!("its minimum stay ends at {whole_seconds}"));
        }

        if let Some(pin) = pin {
            return Ok(Rule::Pinned(pin.tier as u8));
        }

        // Missing metrics must not make a busy volume look idle.
        let vm = self.inventory.vm_of(volume);
        let is_running = vm.is_some_and(|vm| vm.status.state == VmState::Running);
        if is_running && self.history.counts[index][HISTORY - 1].is_nan() {
            return Err("its VM is running, but the last step has no metrics for it".to_owned());
        }

        let is_idle = spec.idle_after.0 > 0
            && self.history.idle_since[index].plus(spec.idle_after) <= self.history.end;
        Ok(if is_idle { Rule::Idle } else { Rule::Movable })
    }

    /// Since when a volume is unused, if that is long enough for the archive. A backup is a use,
    /// because an archived VM cannot be backed up.
    pub fn archivable_since(&self, index: usize, volume: &Object<Volume>) -> Option<Time> {
        let since = match self.inventory.vm_of(volume) {
            None => volume.status.detached_since?,
            Some(vm) if vm.spec.run == Run::Stopped && vm.status.state == VmState::Stopped => {
                let exit = vm.status.runtime.as_ref()?.exit.as_ref().map(|exit| exit.time);
                let backup = self.last_backups.get(&vm.meta.uid.as_u128()).copied();
                exit.max(backup).unwrap_or_default().max(vm.meta.created)
            }
            Some(_) => return None,
        };

        let last_open = self.history.last_with(index, |count| !count.is_nan()).unwrap_or_default();
        let since = since.max(last_open).max(volume.status.data.as_ref()?.ready?);
        (since.plus(self.spec.archive_after) <= self.now).then_some(since)
    }
}
