//! The share of I/O that a fast tier serves after the cost of its moves, and the time of planning.

use std::collections::BTreeMap;
use std::time::Instant;

use novacron_ml::heat::{HISTORY, HeatModel, Method, SCORED_STEPS};
use novacron_ml::synthetic::Random;
use novacron_ml::tiering::{Budget, Rule, Volume, plan};
use novacron_ml::{HOUR, MINUTE};

use crate::placement::{Load, Outcome, Replay, store};
use crate::traces::Trace;

/// The size of the regions that stand for volumes.
const REGION: u64 = 4 << 20;
/// The size of a generated volume, whose level is about 1,000 operations per hour.
const GENERATED_VOLUME: u64 = 64 << 20;
/// The size that is assumed for each whole disk.
const DISK: u64 = 10 << 30;
const HEADER: &str = "| workload | fast tier | product | LRU | LFU | moving average | learned | \
                      ratio | moves: product, best baseline |\n\
                      |---|---|---|---|---|---|---|---|---|";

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
        let step = if trace.name.ends_with("w106") { HOUR } else { MINUTE };
        compare(trace.name, &load, step, REGION);
        if is_tuning && trace.name.ends_with("2h") {
            // This half has a single burst, so only a repetition shows what is learned from it.
            compare("the same, repeated", &[&load[..], &load[10..]].concat(), MINUTE, REGION);
        }
    }
}

/// Each disk is one volume.
pub fn on_disks(load: &Load) {
    if !load.is_empty() {
        println!("{HEADER}");
        compare("cloudphysics-disks", load, HOUR, DISK);
    }
}

pub fn on_seasons(is_tuning: bool) {
    println!("{HEADER}");
    let loads = [("daily", 1, 10.0), ("weekly", 7, 70.0), ("weekly, light jobs", 7, 10.0)];
    for (name, days, job) in loads {
        let mut random = Random::new(if is_tuning { 0 } else { 1000 } + days as u64);
        let load = seasonal(&mut random, 400, 4 * 168, (days, job));
        compare(name, &load, HOUR, GENERATED_VOLUME);
    }
}

/// Equal numbers of steady volumes, volumes that are busy for nine hours, volumes with a job of two
/// to four hours, and volumes with random bursts. In a period of `days`, the nine hours recur on up
/// to five days and the job on one, at `job` times the volume's level.
fn seasonal(random: &mut Random, volumes: usize, steps: usize, (days, job): (usize, f64)) -> Load {
    let mut load = vec![Vec::new(); steps];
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
            counts.push((level * factor * (0.3 * random.normal()).exp()).floor());
        }
    }
    load
}

/// The heat that the planner gets after each step: from the chosen method, and from each method.
/// As in the leader, each plan has a new model that learns from the last [`HISTORY`] steps.
fn forecast(load: &Load, step: i64, bytes: u64) -> (Load, [Load; 4]) {
    let sizes = vec![bytes; load[0].len()];
    let mut model = HeatModel::new(&sizes, step);
    let mut chosen = Load::new();
    let mut by_method: [Load; 4] = Default::default();
    for end in 1..=load.len() {
        // While every step is scored, the last model needs only the new step to equal a new one.
        if end <= SCORED_STEPS {
            model.observe(&load[end - 1]);
        } else {
            model = HeatModel::new(&sizes, step);
            let history = &load[end.saturating_sub(HISTORY)..end];
            for (position, counts) in (HISTORY - history.len()..).zip(history) {
                model.replay(position, counts);
            }
        }
        let heat = |method: Method| -> Vec<f64> {
            model.predict(method).iter().map(|heat| heat * method.payback_horizons()).collect()
        };
        chosen.push(heat(model.method()));
        for method in Method::ALL {
            by_method[method as usize].push(heat(method));
        }
    }
    (chosen, by_method)
}

/// A baseline counts with the better of two placements: the planner's, and a plain ranking.
fn compare(name: &str, load: &Load, step: i64, bytes: u64) {
    let (chosen, by_method) = forecast(load, step, bytes);
    let better = |a: Outcome, b: Outcome| if b.net_share > a.net_share { b } else { a };
    for percent in [10, 20] {
        let replay = Replay { load, bytes, capacity: load[0].len() * percent / 100 };
        let product = replay.with_planner(&chosen);
        let learned = replay.with_planner(&by_method[Method::Learned as usize]);
        let [lru, lfu, average] = [Method::Lru, Method::Lfu, Method::Average].map(|method| {
            let heat = &by_method[method as usize];
            better(replay.with_planner(heat), replay.with_ranking(heat))
        });
        let best = better(better(lru, lfu), average);
        let outcomes = [product, lru, lfu, average, learned];
        let shares = outcomes.map(|outcome| format!("{:.3}", outcome.net_share)).join(" | ");
        let ratio = product.net_share / best.net_share;
        let moves = format!("{}, {}", product.moves, best.moves);
        println!("| {name} | {percent} % | {shares} | {ratio:.3} | {moves} |");
    }
}

pub fn cost() {
    println!("| volumes | learning from {HISTORY} steps | planning | moves |\n|---|---|---|---|");
    for count in [1000, 10_000] {
        let mut random = Random::new(7);
        let load = seasonal(&mut random, count, HISTORY, (7, 70.0));
        let start = Instant::now();
        let mut model = HeatModel::new(&vec![GENERATED_VOLUME; count], HOUR);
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
