//! Random sequences of commands and faults lose no data. A model knows the bytes of every volume
//! and backup, and is compared with the real ones after each step.
//!
//! `NOVACRON_SEED=N` repeats one sequence. A failure is shrunk, and printed as a script.

mod commands;
mod content;
mod model;
mod predict;
mod site;
mod step;
mod view;

use std::time::{Duration, Instant, SystemTime};

use self::model::Model;
use self::site::Site;
use self::step::{Focus, Step};

const STEPS: usize = 100;
/// Seeds for each of the six tests: over 20,000 steps in the nightly.
const NIGHTLY_SEEDS: usize = 34;
const SHRINK_TIME_MAX: Duration = Duration::from_mins(3);

/// A step after which the data was not what the model expects.
struct Violation {
    /// The number of steps up to and including it.
    steps: usize,
    problem: String,
    script: Vec<String>,
}

fn run(focus: Focus, steps: &[Step]) -> Result<(), Violation> {
    let (mut site, mut model) = (Site::start(focus == Focus::Guests), Model::default());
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
fn shrink(focus: Focus, mut steps: Vec<Step>, mut violation: Violation) -> Violation {
    let deadline = Instant::now() + SHRINK_TIME_MAX;
    steps.truncate(violation.steps);
    let mut length = steps.len().div_ceil(2);
    while length > 0 {
        let mut end = steps.len() - 1;
        while end > 0 && Instant::now() < deadline {
            let start = end.saturating_sub(length);
            let shorter = [&steps[..start], &steps[end..]].concat();
            if let Err(found) = run(focus, &shorter) {
                (steps, violation) = (shorter[..found.steps].to_vec(), found);
            }
            end = start.min(steps.len() - 1);
        }
        length /= 2;
    }
    violation
}

fn seeds(focus: Focus) -> Vec<u64> {
    let is_own = |seed: &u64| Focus::of_seed(*seed) == focus;
    if let Ok(seed) = std::env::var("NOVACRON_SEED") {
        return [seed.parse().unwrap()].into_iter().filter(is_own).collect();
    }
    if std::env::var_os("NOVACRON_NIGHTLY").is_none() {
        return (0..).filter(is_own).take(1).collect();
    }

    let today = SystemTime::UNIX_EPOCH.elapsed().unwrap().as_secs() / 86_400;
    (today * 1000..).filter(is_own).take(NIGHTLY_SEEDS).collect()
}

fn assert_no_data_is_lost(focus: Focus) {
    for seed in seeds(focus) {
        let steps = step::generate(seed, STEPS);
        if let Err(violation) = run(focus, &steps) {
            eprintln!("seed {seed}: {}\n{}", violation.problem, violation.script.join("\n"));
            let Violation { problem, script, .. } = shrink(focus, steps, violation);
            panic!("seed {seed}, shrunk: {problem}\n{}", script.join("\n"));
        }
    }
}

#[test]
fn reused_names_lose_no_data() {
    assert_no_data_is_lost(Focus::Names);
}

#[test]
fn absent_storage_loses_no_data() {
    assert_no_data_is_lost(Focus::Absence);
}

#[test]
fn old_states_lose_no_data() {
    assert_no_data_is_lost(Focus::OldState);
}

#[test]
fn wrong_clocks_lose_no_data() {
    assert_no_data_is_lost(Focus::Clocks);
}

#[test]
fn running_guests_lose_no_data() {
    assert_no_data_is_lost(Focus::Guests);
}

#[test]
fn rotated_keys_lose_no_data() {
    assert_no_data_is_lost(Focus::Keys);
}
