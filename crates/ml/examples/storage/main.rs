//! Benchmarks of storage tiering and prefetching. The argument selects them by part of their name.
//!
//! They learn from the first half of each trace and score the second. With `--tune` as the second
//! argument they see only the first half, other seeds, other disks and the first two boots; only
//! those results may choose parameters.

// Counts and offsets in a benchmark are small.
#![allow(
    clippy::cast_possible_truncation,
    clippy::cast_possible_wrap,
    clippy::cast_precision_loss,
    clippy::cast_sign_loss
)]

mod placement;
mod prefetch;
mod tiering;
mod traces;

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

fn main() -> Result<()> {
    let only = std::env::args().nth(1).unwrap_or_default();
    let is_tuning = std::env::args().any(|argument| argument == "--tune");
    let is_selected = |name: &str| {
        if name.contains(&only) {
            println!("\n## {name}\n");
        }
        name.contains(&only)
    };
    if is_selected("tiering-traces") {
        tiering::on_traces(&traces::public(is_tuning)?, is_tuning);
    }
    if is_selected("tiering-disks") {
        tiering::on_disks(&traces::disk_counts(is_tuning)?);
    }
    if is_selected("tiering-seasonal") {
        tiering::on_seasons(is_tuning);
    }
    if is_selected("tiering-cost") {
        tiering::cost();
    }
    if is_selected("prefetch-traces") {
        prefetch::on_traces(&traces::public(is_tuning)?);
    }
    if is_selected("prefetch-boots") {
        prefetch::on_boots(&traces::boots(is_tuning)?);
    }
    Ok(())
}
