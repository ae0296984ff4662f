//! The share of I/O that a fast tier serves, and the time that planning takes.

use std::collections::BTreeMap;
use std::time::Instant;

use novacron_ml::heat::{HISTORY, HeatModel, Method};
use novacron_ml::synthetic::Random;
use novacron_ml::tiering::{Budget, Rule, Store, Volume, plan};
use novacron_ml::{HOUR, MINUTE};

use crate::traces::Trace;

/// The size of the regions that stand for volumes.
const REGION: u64 = 4 << 20;
const HEADER: &str = "| workload | fast tier | product | LRU | LFU | known rates | perfect forecast | \
                      ratio | promotions: product, LRU, LFU |\n|---|---|---|---|---|---|---|---|---|";

/// The operations by step and volume.
type Load = Vec<Vec<f64>>;

pub fn on_traces(traces: &[Trace], is_tuning: bool) {
    println!("{HEADER}");
    for trace in traces {
        let mut regions = BTreeMap::new();
        for request in &trace.requests {
            let next = regions.len();
            regions.entry(request.offset / REGION).or_insert(next);
        }
        let mut load = vec![vec![0.0; regions.len()]; trace.steps];
        for request in &trace.requests {
            load[trace.step_of(request)][regions[&(request.offset / REGION)]] += 1.0;
        }
        // Only the trace of one week has steps of about an hour.
        compare(trace.name, &load, if trace.name.ends_with("w106") { HOUR } else { MINUTE }, None);
        if is_tuning && trace.name.ends_with("2h") {
            // This half has a single burst, so only a repetition shows what is learned from it.
            compare("the same, repeated", &[&load[..], &load[10..]].concat(), MINUTE, None);
        }
    }
}

pub fn on_seasons(is_tuning: bool) {
    println!("{HEADER}");
    let loads = [("daily", 1, 10.0), ("weekly", 7, 70.0), ("weekly, light jobs", 7, 10.0)];
    for (name, days, job) in loads {
        let mut random = Random::new(if is_tuning { 0 } else { 1000 } + days as u64);
        let (load, rates) = seasonal(&mut random, 400, 4 * 168, (days, job));
        compare(name, &load, HOUR, Some(&rates));
    }
}

/// Equal numbers of steady volumes, volumes that are busy for nine hours, volumes with a job of two
/// to four hours, and volumes with random bursts. In a period of `days`, the nine hours recur on up
/// to five days and the job on one, at `job` times the volume's level. Also returns the rates
/// without the noise and the times of the bursts: all that a forecast could know.
fn seasonal(
    random: &mut Random,
    volumes: usize,
    steps: usize,
    (days, job): (usize, f64),
) -> (Load, Load) {
    let (mut load, mut rates) = (vec![Vec::new(); steps], vec![Vec::new(); steps]);
    for volume in 0..volumes {
        let level = 1000.0 * random.normal().exp();
        let (start, job_hours) = (random.index(168), 2 + random.index(3));
        for (step, counts) in load.iter_mut().enumerate() {
            let (hour, day) = ((step + start) % 24, (step + start) / 24 % days);
            let factor = match volume % 4 {
                0 => 0.5,
                1 if hour < 9 && day < 5 => 2.0,
                2 if hour < job_hours && day == 0 => job,
                3 if random.chance(0.03) => 3.0,
                _ => 0.02,
            };
            rates[step]
                .push(level * if volume % 4 == 3 { 0.03 * 3.0 + 0.97 * 0.02 } else { factor });
            counts.push((level * factor * (0.3 * random.normal()).exp()).floor());
        }
    }
    (load, rates)
}

fn compare(name: &str, load: &Load, step: i64, rates: Option<&Load>) {
    let mut model = HeatModel::new(load[0].len(), step);
    let mut forecasts: [Load; 3] = Default::default();
    for counts in load {
        model.observe(counts);
        for (all, method) in forecasts.iter_mut().zip([model.method(), Method::Lru, Method::Lfu]) {
            all.push(model.predict(method));
        }
    }
    for percent in [10, 20] {
        let capacity = load[0].len() * percent / 100;
        let product = with_planner(load, &forecasts[0], capacity);
        let [lru, lfu] = [1, 2].map(|method| with_ranking(load, &forecasts[method], capacity));
        let perfect = with_ranking(load, &load[1..], capacity).0;
        let known = rates.map(|rates| with_ranking(load, &rates[1..], capacity).0);
        let shares = [Some(product.0), Some(lru.0), Some(lfu.0), known, Some(perfect)];
        let shares = shares.map(|share| share.map_or(String::new(), |it| format!("{it:.3}")));
        let (shares, ratio) = (shares.join(" | "), product.0 / lru.0.max(lfu.0));
        let moves = format!("{}, {}, {}", product.1, lru.1, lfu.1);
        println!("| {name} | {percent} % | {shares} | {ratio:.2} | {moves} |");
    }
}

/// Returns the share of I/O on the fast tier and the promotions, both in the second half. `place`
/// changes the fast volumes after a step.
fn replay(load: &Load, mut place: impl FnMut(usize, &mut [bool])) -> (f64, usize) {
    let (mut is_fast, mut served, mut total) = (vec![false; load[0].len()], 0.0, 0.0);
    let mut promotions = 0;
    for (step, counts) in load.iter().enumerate().skip(1) {
        let before = is_fast.clone();
        place(step - 1, &mut is_fast);
        for (volume, count) in counts.iter().enumerate().filter(|_| step >= load.len() / 2) {
            total += count;
            served += if is_fast[volume] { *count } else { 0.0 };
            promotions += usize::from(is_fast[volume] && !before[volume]);
        }
    }
    (served / total, promotions)
}

/// Every method may move the same bytes in a step: enough to exchange a quarter of the fast tier.
fn moves_per_step(capacity: usize) -> usize {
    2 * (capacity / 4).max(1)
}

fn with_planner(load: &Load, forecasts: &Load, capacity: usize) -> (f64, usize) {
    replay(load, |step, is_fast| {
        let free = (capacity - is_fast.iter().filter(|it| **it).count()) as i64;
        let stores = [(0, free), (1, 1 << 40)].map(|(tier, free)| store(tier, free));
        // The score ignores the I/O of moves, so each volume counts as one byte.
        let volume = |(heat, is_fast): (&f64, &bool)| Volume {
            bytes: 1,
            heat: *heat,
            store: usize::from(!is_fast),
            reach: 0,
            rule: Rule::Movable,
        };
        let volumes: Vec<Volume> = forecasts[step].iter().zip(&*is_fast).map(volume).collect();
        let budget = Budget { bytes: moves_per_step(capacity) as u64, moves: usize::MAX };
        for planned in plan(&stores, &[vec![0, 1]], &volumes, budget) {
            is_fast[planned.volume] = planned.to == 0;
        }
    })
}

fn store(tier: u8, free: i64) -> Store {
    Store { tier, below_low: free, below_high: free }
}

/// Keeps the volumes with the highest values on the fast tier, as far as the budget allows.
fn with_ranking(load: &Load, values: &[Vec<f64>], capacity: usize) -> (f64, usize) {
    replay(load, |step, is_fast| {
        let values = &values[step];
        let mut order: Vec<usize> = (0..values.len()).collect();
        order.sort_by(|a, b| values[*b].total_cmp(&values[*a]));
        let (mut fast, slow): (Vec<usize>, Vec<usize>) = order.iter().partition(|it| is_fast[**it]);
        let (mut free, mut budget) = (capacity - fast.len(), moves_per_step(capacity));
        for volume in slow.into_iter().filter(|volume| values[*volume] > 0.0) {
            if free > 0 && budget > 0 {
                (free, budget) = (free - 1, budget - 1);
            } else if let Some(last) = fast.pop().filter(|last| values[*last] < values[volume])
                && budget >= 2
            {
                (is_fast[last], budget) = (false, budget - 2);
            } else {
                break;
            }
            is_fast[volume] = true;
        }
    })
}

pub fn cost() {
    println!("| volumes | learning from {HISTORY} steps | planning | moves |\n|---|---|---|---|");
    for count in [1000, 10_000] {
        let mut random = Random::new(7);
        let (load, _) = seasonal(&mut random, count, HISTORY, (7, 70.0));
        let start = Instant::now();
        let mut model = HeatModel::new(count, HOUR);
        for (position, counts) in load.iter().enumerate() {
            model.replay(position, counts);
        }
        let (heat, learning) = (model.predict(model.method()), start.elapsed());
        let volume = |heat: &f64| Volume {
            bytes: (1 + random.index(200) as u64) << 20,
            heat: *heat,
            store: random.index(3),
            reach: 0,
            rule: Rule::Movable,
        };
        let volumes: Vec<Volume> = heat.iter().map(volume).collect();
        let (stores, start) = ([store(0, 0), store(1, 1 << 34), store(2, 1 << 50)], Instant::now());
        let budget = Budget { bytes: u64::MAX, moves: usize::MAX };
        let moves = plan(&stores, &[vec![0, 1, 2]], &volumes, budget).len();
        println!("| {count} | {learning:.0?} | {:.0?} | {moves} |", start.elapsed());
    }
}
