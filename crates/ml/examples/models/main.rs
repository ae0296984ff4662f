//! Benchmarks of the models. The argument selects those whose name contains it.
//!
//! `generated-*` run on seeded series. `public-*` and `set-aside-*` score the data in the directories
//! that `NOVACRON_DATA` lists, separated by colons. `set-aside-*` run only if the argument begins
//! with `set-aside`, so that their results do not guide a design.

// Counts and times in a benchmark are small.
#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss
)]

mod anomalies;
mod causes;
mod data;
mod forecasts;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;
type Benchmark = fn() -> Result<()>;

const SET_ASIDE: &str = "set-aside";

fn main() -> Result<()> {
    let only = std::env::args().nth(1).unwrap_or_default();
    let benchmarks: [(&str, Benchmark); 9] = [
        // This is first because memory that another benchmark has freed would hide its growth.
        ("anomaly-cost", anomalies::cost),
        ("forecast-cost", forecasts::cost),
        ("generated-anomalies", anomalies::generated),
        ("generated-causes", causes::generated),
        ("generated-forecasts", forecasts::generated),
        ("public-anomalies", anomalies::public),
        ("public-forecasts", forecasts::public),
        ("set-aside-anomalies", anomalies::set_aside),
        ("set-aside-forecasts", forecasts::set_aside),
    ];

    for (name, run) in benchmarks {
        if name.contains(&only) && name.starts_with(SET_ASIDE) == only.starts_with(SET_ASIDE) {
            println!("\n## {name}\n");
            run()?;
        }
    }
    Ok(())
}
