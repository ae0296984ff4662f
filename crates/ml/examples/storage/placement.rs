//! Replays a workload on two tiers, and charges each move the operations that it takes.

use novacron_ml::tiering::{Budget, MOVE_COST, Rule, Store, Volume, plan};

/// The default minimum stay and a day, in default steps.
const MIN_STAY: usize = 2;
const DAY: usize = 24;

/// A value by step and volume.
pub type Load = Vec<Vec<f64>>;

/// The result of the second half of a workload.
#[derive(Clone, Copy)]
pub struct Outcome {
    /// The operations on the fast tier less those of the moves, as a share of the workload's.
    pub net_share: f64,
    pub moves: usize,
}

pub struct Replay<'a> {
    pub load: &'a Load,
    /// The size of each volume.
    pub bytes: u64,
    /// The number of volumes that the fast tier holds.
    pub capacity: usize,
}

pub fn store(tier: u8, free: i64) -> Store {
    Store { tier, below_low: free, below_high: free }
}

/// The stay doubles with each move after the second in a day, as in a policy.
fn has_stayed(moved_at: &[usize], step: usize) -> bool {
    let recent = moved_at.iter().rev().take_while(|moved| step < **moved + DAY).count();
    moved_at.last().is_none_or(|last| step >= last + (MIN_STAY << recent.saturating_sub(2)))
}

impl Replay<'_> {
    /// `place` gets the heat and the volumes that may move, and changes the fast ones.
    fn run(&self, heat: &Load, place: impl Fn(&[f64], &[bool], &mut [bool])) -> Outcome {
        let mut is_fast = vec![false; self.load[0].len()];
        let mut moved_at = vec![Vec::new(); is_fast.len()];
        let (mut served, mut total, mut moves) = (0.0, 0.0, 0);
        for (step, counts) in self.load.iter().enumerate().skip(1) {
            let before = is_fast.clone();
            let may_move: Vec<bool> = moved_at.iter().map(|all| has_stayed(all, step)).collect();
            place(&heat[step - 1], &may_move, &mut is_fast);
            for (volume, count) in counts.iter().enumerate() {
                let has_moved = is_fast[volume] != before[volume];
                if has_moved {
                    moved_at[volume].push(step);
                }
                if step >= self.load.len() / 2 {
                    total += count;
                    served += if is_fast[volume] { *count } else { 0.0 };
                    moves += usize::from(has_moved);
                }
            }
        }
        let move_operations = moves as f64 * self.bytes as f64 * MOVE_COST;
        Outcome { net_share: (served - move_operations) / total, moves }
    }

    /// Every method may exchange a quarter of the fast tier in a step.
    fn moves_per_step(&self) -> usize {
        2 * (self.capacity / 4).max(1)
    }

    fn free_places(&self, is_fast: &[bool]) -> usize {
        self.capacity - is_fast.iter().filter(|is_fast| **is_fast).count()
    }

    pub fn with_planner(&self, heat: &Load) -> Outcome {
        self.run(heat, |heat, may_move, is_fast| {
            let free = self.free_places(is_fast) as i64 * self.bytes as i64;
            let stores = [store(0, free), store(1, 1 << 60)];
            let describe = |index: usize| Volume {
                bytes: self.bytes,
                heat: heat[index],
                store: usize::from(!is_fast[index]),
                reach: 0,
                rule: if may_move[index] { Rule::Movable } else { Rule::Fixed },
            };
            let volumes: Vec<Volume> = (0..heat.len()).map(describe).collect();
            let budget = Budget { bytes: u64::MAX, moves: self.moves_per_step() };
            for planned in plan(&stores, &[vec![0, 1]], &volumes, budget) {
                is_fast[planned.volume] = planned.to == 0;
            }
        })
    }

    /// Keeps the volumes with the most heat on the fast tier, whatever the moves cost.
    pub fn with_ranking(&self, heat: &Load) -> Outcome {
        self.run(heat, |heat, may_move, is_fast| {
            let mut order: Vec<usize> = (0..heat.len()).filter(|index| may_move[*index]).collect();
            order.sort_by(|a, b| heat[*b].total_cmp(&heat[*a]));
            let (mut fast, slow): (Vec<usize>, Vec<usize>) =
                order.iter().partition(|volume| is_fast[**volume]);
            let mut free = self.free_places(is_fast);
            let mut budget = self.moves_per_step();
            for volume in slow.into_iter().filter(|volume| heat[*volume] > 0.0) {
                if free > 0 && budget > 0 {
                    free -= 1;
                    budget -= 1;
                } else if let Some(last) = fast.pop().filter(|last| heat[*last] < heat[volume])
                    && budget >= 2
                {
                    is_fast[last] = false;
                    budget -= 2;
                } else {
                    break;
                }
                is_fast[volume] = true;
            }
        })
    }
}
