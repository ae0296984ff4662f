//! Random sequences of commands and faults lose no data. A model knows the bytes of every volume
//! and backup, and is compared with the real ones after each step.
//!
//! `NOVACRON_SEED=N` repeats one sequence. A failure is shrunk, and printed as a script.

mod commands;
mod model;
mod site;
mod step;
mod view;

use std::ops::Range;
use std::time::{Duration, Instant};

use self::model::Model;
use self::site::Site;
use self::step::Step;

const STEPS: usize = 100;
/// Seeds for each of the four tests: 20,000 steps in the nightly.
const NIGHTLY_SEEDS: u64 = 50;
const SHRINK_TIME_MAX: Duration = Duration::from_mins(3);

/// A step after which the data was not what the model expects.
struct Violation {
    /// The number of steps up to and including it.
    steps: usize,
    problem: String,
    script: Vec<String>,
}

fn run(steps: &[Step]) -> Result<(), Violation> {
    let (mut site, mut model) = (Site::start(), Model::default());
    let mut before = site.view();
    for (number, step) in steps.iter().enumerate() {
        let checked = commands::perform(&mut site, &model, &before, *step).and_then(|effects| {
            let after = site.view();
            model.check(&mut site, &before, &after, &effects)?;
            Ok(after)
        });
        before = checked.map_err(|problem| Violation {
            steps: number + 1,
            problem,
            script: site.script.clone(),
        })?;
    }
    Ok(())
}

/// Leaves out ever smaller runs of steps for as long as the rest still fails.
fn shrink(mut steps: Vec<Step>, mut violation: Violation) -> Violation {
    let deadline = Instant::now() + SHRINK_TIME_MAX;
    steps.truncate(violation.steps);
    let mut length = steps.len().div_ceil(2);
    while length > 0 {
        let mut end = steps.len() - 1;
        while end > 0 && Instant::now() < deadline {
            let start = end.saturating_sub(length);
            let shorter = [&steps[..start], &steps[end..]].concat();
            if let Err(found) = run(&shorter) {
                (steps, violation) = (shorter[..found.steps].to_vec(), found);
            }
            end = start.min(steps.len() - 1);
        }
        length /= 2;
    }
    violation
}

fn seeds(part: u64) -> Range<u64> {
    if let Ok(seed) = std::env::var("NOVACRON_SEED") {
        let seed: u64 = seed.parse().unwrap();
        return seed..seed + u64::from(part == 0);
    }
    let count = if std::env::var_os("NOVACRON_NIGHTLY").is_some() { NIGHTLY_SEEDS } else { 1 };
    part * NIGHTLY_SEEDS..part * NIGHTLY_SEEDS + count
}

fn assert_no_data_is_lost(part: u64) {
    for seed in seeds(part) {
        let steps = step::generate(seed, STEPS);
        if let Err(violation) = run(&steps) {
            eprintln!("seed {seed}: {}\n{}", violation.problem, violation.script.join("\n"));
            let Violation { problem, script, .. } = shrink(steps, violation);
            panic!("seed {seed}, shrunk: {problem}\n{}", script.join("\n"));
        }
    }
}

#[test]
fn the_first_seeds_lose_no_data() {
    assert_no_data_is_lost(0);
}

#[test]
fn the_second_seeds_lose_no_data() {
    assert_no_data_is_lost(1);
}

#[test]
fn the_third_seeds_lose_no_data() {
    assert_no_data_is_lost(2);
}

#[test]
fn the_fourth_seeds_lose_no_data() {
    assert_no_data_is_lost(3);
}
