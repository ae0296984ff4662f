//! Plans the moves of volumes between tiers, by predicted I/O per byte.
//!
//! The moves must run in order, because a demotion makes the space for the promotion after it.

/// The cost of a move in operations per byte: one read and one write for each MiB.
pub const MOVE_COST: f64 = 2.0 / 1_048_576.0;
/// A volume displaces others only if it is this much busier than they are together.
pub(crate) const MARGIN: f64 = 1.3;
/// The number of volumes that one promotion considers displacing.
const DISPLACED_MAX: usize = 64;

/// A shared pool, or a local pool on one node.
#[derive(Clone, Copy, Debug)]
pub struct Store {
    /// 0 is the fastest.
    pub tier: u8,
    /// The bytes left until the low watermark, which promotions do not exceed. May be negative.
    pub below_low: i64,
    /// The bytes left until the high watermark, above which volumes are demoted.
    pub below_high: i64,
}

#[derive(Clone, Copy, Debug)]
pub struct Volume {
    pub bytes: u64,
    /// The predicted operations.
    pub heat: f64,
    /// An index into the stores.
    pub store: usize,
    /// An index into the lists of reachable stores.
    pub reach: usize,
    pub rule: Rule,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Rule {
    Movable,
    /// It belongs on the slowest tier, unless I/O is predicted.
    Idle,
    /// It belongs on this tier.
    Pinned(u8),
    /// It may not move now.
    Fixed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cause {
    Busy,
    /// It makes space for this volume.
    Displaced(usize),
    Watermark,
    Idle,
    Pinned,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Move {
    pub volume: usize,
    pub to: usize,
    pub cause: Cause,
}

#[derive(Clone, Copy, Debug)]
pub struct Budget {
    pub bytes: u64,
    pub moves: usize,
}

impl Volume {
    fn density(&self) -> f64 {
        self.heat / self.bytes.max(1) as f64
    }

    fn cost(&self) -> f64 {
        self.bytes as f64 * MOVE_COST
    }
}

struct Planner<'a> {
    stores: Vec<Store>,
    reach: &'a [Vec<usize>],
    volumes: &'a [Volume],
    /// The volumes that may still leave each store, the least busy last.
    residents: Vec<Vec<usize>>,
    is_moved: Vec<bool>,
    budget: Budget,
    moves: Vec<Move>,
}

/// Plans moves within the budget. Each volume moves at most once. All indexes must be in range.
pub fn plan(
    stores: &[Store],
    reach: &[Vec<usize>],
    volumes: &[Volume],
    budget: Budget,
) -> Vec<Move> {
    let mut by_density: Vec<usize> = (0..volumes.len()).collect();
    by_density.sort_by(|a, b| volumes[*b].density().total_cmp(&volumes[*a].density()));

    let mut movable = by_density.clone();
    let mut residents = vec![Vec::new(); stores.len()];
    movable.retain(|index| matches!(volumes[*index].rule, Rule::Movable | Rule::Idle));
    for index in &movable {
        residents[volumes[*index].store].push(*index);
    }

    let stores = stores.to_vec();
    let is_moved = vec![false; volumes.len()];
    let mut planner =
        Planner { stores, reach, volumes, residents, is_moved, budget, moves: Vec::new() };

    // The phases share the budget, so their order is their priority.
    for store in 0..planner.stores.len() {
        planner.relieve(store);
    }
    for index in by_density {
        planner.apply_pin(index);
    }
    for index in &movable {
        planner.promote(*index);
    }
    for index in movable.into_iter().rev() {
        planner.demote_idle(index);
    }
    planner.moves
}

impl Planner<'_> {
    /// Moves the least busy volumes out of a store that is above its high watermark.
    fn relieve(&mut self, store: usize) {
        if self.stores[store].below_high >= 0 {
            return;
        }

        for index in self.residents[store].clone().into_iter().rev() {
            if self.stores[store].below_low < 0 {
                self.demote(index, Cause::Watermark);
            }
        }
    }

    fn apply_pin(&mut self, index: usize) {
        let Rule::Pinned(tier) = self.volumes[index].rule else { return };
        if self.tier_of(index) != tier {
            self.enter_first(index, |other| other == tier, f64::INFINITY, Cause::Pinned);
        }
    }

    fn promote(&mut self, index: usize) {
        let volume = self.volumes[index];
        let tier = self.tier_of(index);
        if !self.is_moved[index] && volume.heat > volume.cost() {
            self.enter_first(index, |other| other < tier, volume.heat - volume.cost(), Cause::Busy);
        }
    }

    fn demote_idle(&mut self, index: usize) {
        let volume = self.volumes[index];
        if volume.rule == Rule::Idle && !self.is_moved[index] && volume.heat <= volume.cost() {
            self.demote(index, Cause::Idle);
        }
    }

    fn tier_of(&self, index: usize) -> u8 {
        self.stores[self.volumes[index].store].tier
    }

    /// The stores that a volume can reach: the fastest first, and within a tier the emptiest.
    fn targets(&self, index: usize, is_wanted: impl Fn(u8) -> bool) -> Vec<usize> {
        let mut targets = self.reach[self.volumes[index].reach].clone();
        targets.retain(|store| is_wanted(self.stores[*store].tier));
        targets.sort_by_key(|store| (self.stores[*store].tier, -self.stores[*store].below_low));
        targets
    }

    /// Moves a volume to the next slower store with space, or an idle one to the slowest.
    fn demote(&mut self, index: usize, cause: Cause) -> bool {
        let tier = self.tier_of(index);
        let bytes = self.volumes[index].bytes as i64;
        let mut targets = self.targets(index, |other| other > tier);
        targets.retain(|store| self.stores[*store].below_high >= bytes);
        if cause == Cause::Idle {
            targets.sort_by_key(|store| u8::MAX - self.stores[*store].tier);
        }

        targets.first().is_some_and(|to| self.push(Move { volume: index, to: *to, cause }))
    }

    fn enter_first(&mut self, index: usize, tiers: impl Fn(u8) -> bool, gain: f64, cause: Cause) {
        for to in self.targets(index, tiers) {
            let start = self.moves.len();
            let step = Move { volume: index, to, cause };
            if self.make_space(step, gain) && self.push(step) {
                return;
            }

            // The volume does not move here, so the demotions that made space for it are taken
            // back.
            while self.moves.len() > start {
                self.undo();
            }
        }
    }

    /// Displaces less busy volumes for as long as the gain pays for their I/O and their moves.
    fn make_space(&mut self, step: Move, mut gain: f64) -> bool {
        let bytes = self.volumes[step.volume].bytes as i64;
        let store = self.stores[step.to];
        // A store between its watermarks may exchange volumes, but may not fill further.
        let floor = store.below_low.min(0).max(store.below_low - store.below_high);

        let residents =
            self.residents[step.to].iter().rev().filter(|index| !self.is_moved[**index]);
        let residents: Vec<usize> = residents.take(DISPLACED_MAX).copied().collect();
        for index in residents {
            if self.stores[step.to].below_low - bytes >= floor {
                break;
            }
            let loss = self.volumes[index].heat * MARGIN + self.volumes[index].cost();
            if loss < gain && self.demote(index, Cause::Displaced(step.volume)) {
                gain -= loss;
            }
        }

        self.stores[step.to].below_low - bytes >= floor
    }

    /// Adds a move if the budget allows it.
    fn push(&mut self, step: Move) -> bool {
        let bytes = self.volumes[step.volume].bytes;
        if bytes > self.budget.bytes || self.moves.len() >= self.budget.moves {
            return false;
        }

        self.budget.bytes -= bytes;
        self.transfer(step, bytes as i64);
        self.is_moved[step.volume] = true;
        self.moves.push(step);
        true
    }

    fn undo(&mut self) {
        let Some(step) = self.moves.pop() else { return };
        let bytes = self.volumes[step.volume].bytes;
        self.budget.bytes += bytes;
        self.transfer(step, -(bytes as i64));
        self.is_moved[step.volume] = false;
    }

    fn transfer(&mut self, step: Move, bytes: i64) {
        for (store, freed) in [(self.volumes[step.volume].store, bytes), (step.to, -bytes)] {
            self.stores[store].below_low += freed;
            self.stores[store].below_high += freed;
        }
    }
}
