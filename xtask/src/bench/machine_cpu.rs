//! The CPU time of the whole machine, which includes the kernel's work and short-lived tools.

use anyhow::{Context, Result};

const TICKS_PER_SECOND: f64 = 100.0;
/// The columns for user, nice, system, interrupts and soft interrupts in `/proc/stat`.
const BUSY_COLUMNS: [usize; 5] = [1, 2, 3, 6, 7];

fn busy_seconds() -> Result<f64> {
    let stat = std::fs::read_to_string("/proc/stat")?;
    let mut ticks = 0.0;
    for column in BUSY_COLUMNS {
        ticks += stat
            .split_whitespace()
            .nth(column)
            .context("/proc/stat is too short")?
            .parse::<f64>()?;
    }
    Ok(ticks / TICKS_PER_SECOND)
}

/// Runs `work`, and adds its CPU seconds to `times`.
pub fn record<T>(times: &mut Vec<f64>, work: impl FnOnce() -> Result<T>) -> Result<T> {
    let before = busy_seconds()?;
    let result = work()?;
    times.push(busy_seconds()? - before);
    Ok(result)
}
