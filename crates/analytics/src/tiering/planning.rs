//! Turns a policy, its volumes and their history into moves with reasons. It is a pure function.

mod rules;
mod stores;

use novacron_ml::heat::{HISTORY, HORIZON, Method};
use novacron_ml::tiering::{self as planner, Budget, Cause, Rule};
use novacron_model::storage::tiering::report::{BlockedVolume, TieringPlan, VolumeHeat};
use novacron_model::storage::tiering::{MOVES_KEPT, StorageTier, TieringMove, TieringMoveState};
use novacron_model::{Bytes, Code, Name, Object, Seconds, TieringPolicy, Time, Volume};

use super::history::IoHistory;
use super::inventory::{Inventory, size_of_volume};
use super::{Check, Evaluation};
use rules::Rules;
use stores::Stores;

const MOVES_PER_PLAN: usize = 32;
/// How often a plan is made again without the volumes whose moves admission refuses.
const ATTEMPTS_MAX: usize = 8;
const LISTED_MAX: usize = 50;
const RECENT_MOVES: usize = 20;
const HEAT_STEPS: usize = 48;

struct Planning<'a> {
    inventory: &'a Inventory,
    policy: &'a Object<TieringPolicy>,
    /// In the order of the history.
    volumes: Vec<&'a Object<Volume>>,
    history: &'a IoHistory,
    heat: Vec<f64>,
    /// The heat that counts for an idle volume: only that of recurring jobs.
    idle_heat: Vec<f64>,
    method: Method,
    check: Check,
    now: Time,
    blocked: Vec<BlockedVolume>,
}

/// Plans a policy's moves within its remaining budget, and measures the gain of finished ones.
pub(super) fn evaluate(
    inventory: &Inventory,
    policy: &Object<TieringPolicy>,
    history: &IoHistory,
    check: Check,
    now: Time,
) -> Evaluation {
    let model = history.model();
    let volumes = inventory.of_policy(policy);
    let spec = &policy.spec;
    let method = model.method();
    let heat = model.predict(model.method());
    let blocked = Vec::new();
    // A baseline cannot foresee a recurring job; its value is only I/O of the past.
    let idle_heat =
        if method == Method::Learned { model.predict_regular() } else { vec![0.0; heat.len()] };

    let mut planning = Planning {
        inventory,
        policy,
        volumes,
        history,
        heat,
        idle_heat,
        method,
        check,
        now,
        blocked,
    };

    let recorded = &policy.status.moves;
    let recent = recorded.iter().filter(|entry| spec.is_recent(entry, now)).count();
    let budget = Budget {
        bytes: spec.daily_budget.0.saturating_sub(policy.status.spent(now).0),
        moves: MOVES_PER_PLAN.min(MOVES_KEPT.saturating_sub(recent)),
    };
    let moves = planning.plan(budget);

    let needs_mark = |volume: &&&Object<Volume>| {
        let status = &volume.status;
        spec.archive_to.is_some() && status.attachment.is_none() && status.detached_since.is_none()
    };
    let detached = planning.volumes.iter().filter(needs_mark).take(MOVES_KEPT);
    let detached = detached.map(|volume| volume.reference()).collect();
    let measured = recorded.iter().filter_map(|entry| planning.measure(entry)).collect();

    let plan = TieringPlan {
        policy: policy.name().to_owned(),
        summary: planning.summary(&moves, budget),
        method: method.name().to_owned(),
        volumes: planning.volumes.len(),
        budget_left: Bytes(budget.bytes),
        moves,
        recent: recorded[recorded.len().saturating_sub(RECENT_MOVES)..].to_vec(),
        heat: planning.heat_map(),
        blocked: planning.blocked.into_iter().take(LISTED_MAX).collect(),
    };
    Evaluation { plan, measured, detached }
}

fn duration(time: Seconds) -> String {
    let mut units = [(86_400, "d"), (3600, "h"), (60, "min")].into_iter();
    let (factor, unit) = units.find(|unit| time.0.is_multiple_of(unit.0)).unwrap_or((1, "s"));
    format!("{} {unit}", time.0 / factor)
}

/// The operations that the faster tier gains by a move.
fn gain(operations: f64, from: StorageTier, to: StorageTier) -> i64 {
    operations.round() as i64 * if to < from { 1 } else { -1 }
}

impl Planning<'_> {
    fn block(&mut self, index: usize, reason: String) {
        self.blocked.push(BlockedVolume { volume: self.volumes[index].reference(), reason });
    }

    /// Plans the moves between pools, followed by those to the archive, and records why volumes are
    /// blocked.
    fn plan(&mut self, mut budget: Budget) -> Vec<TieringMove> {
        let inventory = self.inventory;
        let spec = &self.policy.spec;
        let rules = Rules::new(inventory, self.policy, self.history, self.now);
        let stores = Stores::new(inventory, spec, &self.volumes);

        // The planner's volumes, and the index of each among the policy's.
        let mut items = Vec::new();
        let mut indexes = Vec::new();
        let mut archived = Vec::new();
        for (index, volume) in self.volumes.clone().into_iter().enumerate() {
            let Some((store, reach)) = stores.locate(inventory, volume) else {
                let pool = &volume.spec.pool;
                self.block(index, format!("pool \"{pool}\" has no tier, or is not ready"));
                continue;
            };

            let mut rule = rules.rule(index, volume).unwrap_or_else(|reason| {
                self.block(index, reason);
                Rule::Fixed
            });

            if matches!(rule, Rule::Movable | Rule::Idle)
                && let Some(entry) = self.plan_archive(&rules, index, &mut budget)
            {
                archived.push(entry);
                rule = Rule::Fixed;
            }
            if rule == Rule::Idle {
                self.heat[index] = self.idle_heat[index];
            }

            let bytes = size_of_volume(volume).0;
            let heat = self.heat[index] * self.method.payback_horizons();
            items.push(planner::Volume { bytes, heat, store, reach, rule });
            indexes.push(index);
        }

        // Later moves may need the space that a refused one would have freed, so the plan is made
        // again with that volume fixed.
        for _ in 0..ATTEMPTS_MAX {
            let mut moves = Vec::new();
            let mut is_refused = false;
            for step in planner::plan(&stores.capacity, &stores.reach, &items, budget) {
                let Some(entry) = self.describe(step, &indexes, &stores) else { continue };
                if self.is_admitted(indexes[step.volume], &entry, &moves) {
                    moves.push(entry);
                } else {
                    items[step.volume].rule = Rule::Fixed;
                    is_refused = true;
                }
            }

            if !is_refused {
                self.explain_unmet_pins(items.iter().zip(&indexes), &stores, &moves);
                // Archiving is never urgent, and can take long.
                moves.append(&mut archived);
                return moves;
            }
        }
        archived
    }

    fn explain_unmet_pins<'b>(
        &mut self,
        items: impl Iterator<Item = (&'b planner::Volume, &'b usize)>,
        stores: &Stores<'_>,
        moves: &[TieringMove],
    ) {
        for (item, index) in items {
            let (Rule::Pinned(tier), uid) = (item.rule, self.volumes[*index].meta.uid) else {
                continue;
            };
            let is_on_tier = |store: &usize| stores.capacity[*store].tier == tier;
            if is_on_tier(&item.store) || moves.iter().any(|entry| entry.volume.uid == uid) {
                continue;
            }

            let problem = if stores.reach[item.reach].iter().any(is_on_tier) {
                "which has no space below its low watermark, or the budget is spent"
            } else {
                "which has no pool that it can use"
            };
            self.block(*index, format!("it is pinned to another tier, {problem}"));
        }
    }

    /// A lack of space does not count if an earlier move frees some.
    fn is_admitted(&mut self, index: usize, entry: &TieringMove, earlier: &[TieringMove]) -> bool {
        let result = (self.check)(&self.inventory.state, self.volumes[index], entry);
        let Err(error) = result else { return true };
        if error.code == Code::StorageFull && earlier.iter().any(|other| other.from == entry.to) {
            return true;
        }

        self.block(index, error.with_hint());
        false
    }

    fn plan_archive(
        &mut self,
        rules: &Rules<'_>,
        index: usize,
        budget: &mut Budget,
    ) -> Option<TieringMove> {
        let repository = self.policy.spec.archive_to.clone()?;
        let since = rules.archivable_since(index, self.volumes[index])?;
        let reason = format!("unused since {since}");
        let entry = self.new_move(index, (repository, StorageTier::Archive), reason)?;

        // Half of a plan is left for the volumes that are in use.
        let fits = entry.bytes.0 <= budget.bytes && budget.moves > MOVES_PER_PLAN / 2;
        if !fits || !self.is_admitted(index, &entry, &[]) {
            return None;
        }

        *budget = Budget { bytes: budget.bytes - entry.bytes.0, moves: budget.moves - 1 };
        Some(entry)
    }

    fn describe(
        &self,
        step: planner::Move,
        indexes: &[usize],
        stores: &Stores<'_>,
    ) -> Option<TieringMove> {
        let index = indexes[step.volume];
        let spec = &self.policy.spec;
        let horizon = duration(Seconds(spec.step.0 * HORIZON as u64));
        let prediction = format!("{:.0} operations predicted in {horizon}", self.heat[index]);
        let reason = match step.cause {
            Cause::Busy => format!("busy: {prediction}"),
            Cause::Displaced(other) => {
                let other = self.volumes[indexes[other]].name();
                format!("makes space for \"{other}\": only {prediction}")
            }
            Cause::Watermark => format!("the pool is above its high watermark: {prediction}"),
            Cause::Idle => format!("idle: no I/O for {}", duration(spec.idle_after)),
            Cause::Pinned => "pinned to this tier".to_owned(),
        };

        let to = Name::new(stores.pools[step.to]).ok()?;
        let tier = self.inventory.tier_of_pool(&to)?;
        self.new_move(index, (to, tier), reason)
    }

    /// A planned move of the volume at `index`. `None` if the volume is on no tier.
    fn new_move(
        &self,
        index: usize,
        (to, to_tier): (Name, StorageTier),
        reason: String,
    ) -> Option<TieringMove> {
        let volume = self.volumes[index];
        let from_tier = self.inventory.tier_of(volume)?;
        Some(TieringMove {
            number: 0,
            volume: volume.reference(),
            from: volume.spec.pool.clone(),
            from_tier,
            to,
            to_tier,
            bytes: size_of_volume(volume),
            reason,
            predicted_gain: gain(self.heat[index], from_tier, to_tier),
            measured_gain: None,
            state: TieringMoveState::Planned,
            planned: self.now,
            generation: self.policy.meta.generation,
            task: None,
            finished: None,
            error: None,
        })
    }

    /// The move with its measured gain, once the steps after it have ended.
    fn measure(&self, entry: &TieringMove) -> Option<TieringMove> {
        let is_due = entry.state == TieringMoveState::Succeeded && entry.measured_gain.is_none();
        let start = self.history.position_from(entry.finished.filter(|_| is_due)?)?;
        let index = self.volumes.iter().position(|volume| volume.meta.uid == entry.volume.uid)?;
        let counts = self.history.counts[index].get(start..start + HORIZON)?;

        let operations = counts.iter().map(|count| f64::from(count.max(0.0))).sum();
        let measured_gain = Some(gain(operations, entry.from_tier, entry.to_tier));
        Some(TieringMove { measured_gain, ..entry.clone() })
    }

    fn summary(&self, moves: &[TieringMove], budget: Budget) -> String {
        let spec = &self.policy.spec;
        let recorded = &self.policy.status.moves;
        let bytes = Bytes(moves.iter().map(|entry| entry.bytes.0).sum());
        let planned = match moves.len() {
            0 => "no move is planned".to_owned(),
            1 => format!("1 move of {bytes}"),
            count => format!("{count} moves of {bytes}"),
        };

        let condition = if !spec.apply {
            "; dry run"
        } else if recorded.iter().any(|entry| entry.finished.is_none()) {
            "; earlier moves are running"
        } else if !spec.is_in_window(self.now) {
            "; waiting for a time window"
        } else if budget.moves == 0 {
            "; the policy has reached its limit of recent moves"
        } else {
            ""
        };
        format!("{planned}{condition}")
    }

    fn heat_map(&self) -> Vec<VolumeHeat> {
        let total = |(index, counts): (usize, &Vec<f32>)| {
            let shown = counts[HISTORY - HEAT_STEPS..].iter().map(|count| count.max(0.0));
            (index, shown.sum::<f32>())
        };
        let mut order: Vec<_> = self.history.counts.iter().enumerate().map(total).collect();
        order.sort_by(|a, b| b.1.total_cmp(&a.1));

        let describe = |(index, _): (usize, f32)| {
            let prediction = (self.heat[index], self.method);
            self.inventory.heat(self.volumes[index], self.history, (index, HEAT_STEPS), prediction)
        };
        order.into_iter().take(LISTED_MAX).map(describe).collect()
    }
}
