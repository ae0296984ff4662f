//! Benchmarks of the models. The argument selects those whose name contains it.
//!
//! `generated-*` run on seeded series. `nab`, `wsd` and `load` score the public data in the
//! directories that `NOVACRON_DATA` lists, separated by colons.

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

fn main() -> Result<()> {
    let only = std::env::args().nth(1).unwrap_or_default();
    let benchmarks: [(&str, Benchmark); 7] = [
        ("generated-anomalies", anomalies::generated),
        ("generated-causes", causes::generated),
        ("generated-forecasts", forecasts::generated),
        ("nab", anomalies::nab),
        ("wsd", anomalies::wsd),
        ("load", forecasts::public),
        ("forecast-cost", forecasts::cost),
    ];
    for (name, run) in benchmarks.into_iter().filter(|(name, _)| name.contains(&only)) {
        println!("\n## {name}\n");
        run()?;
    }
    Ok(())
}
