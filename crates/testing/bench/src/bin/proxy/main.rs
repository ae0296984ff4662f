//! Compares the proxy with `haproxy`, one core each, and prints one JSON line per result.
//!
//! It needs root, `haproxy`, `nginx`, `wrk`, `h2load`, and the path of `novacron` in
//! `NOVACRON_BIN`. Everything runs in a network namespace of its own, which has only a loopback
//! interface. The arguments select parts: `http1`, `http2`, `tcp`, `threads`, `memory`,
//! `slow-floods` and `fast-floods`; all by default.

mod floods;
mod measure;
mod peers;

use std::process::Command;

use peers::{Kind, Testbed};

type Result<T> = std::result::Result<T, Box<dyn std::error::Error>>;

/// Each measurement alternates with its baseline this often.
const ROUNDS: usize = 5;

fn main() -> Result<()> {
    let parts: Vec<String> = std::env::args().skip(1).collect();
    // SAFETY: the call takes only flags, and this flag does not affect descriptors.
    if unsafe { libc::unshare(libc::CLONE_NEWNET) } != 0 {
        return Err("the benchmark needs root, to create its network namespace".into());
    }
    output(Command::new("ip").args(["link", "set", "lo", "up"]))?;
    let testbed = Testbed::start()?;
    let is_selected = |part: &str| parts.is_empty() || parts.iter().any(|it| it == part);
    for (part, names, measure) in measure::THROUGHPUT {
        if is_selected(part) {
            compare(names, Kind::BOTH, |kind| measure(&testbed.proxy(kind, 19_000)?))?;
        }
    }
    if is_selected("threads") {
        compare(&["CPU per request, 2 threads vs. 1"], [2, 1], |threads| {
            measure::cpu_per_request(&testbed.proxy_on_both_cores(threads)?)
        })?;
    }
    for count in [1000, 10_000].into_iter().filter(|_| is_selected("memory")) {
        let name = format!("Memory per idle connection at {count}, bytes");
        compare(&[&name], Kind::BOTH, |kind| {
            measure::idle_memory(&testbed.proxy(kind, 19_000)?, count)
        })?;
    }
    let part_of = |name: &str| if name.starts_with("slow") { "slow-floods" } else { "fast-floods" };
    for flood in floods::ALL.iter().filter(|flood| is_selected(part_of(flood.name))) {
        let name = format!("Legitimate requests that succeed under {}, %", flood.name);
        compare(&[&name], Kind::BOTH, |kind| {
            let _proxy = testbed.proxy(kind, floods::CONNECTION_LIMIT)?;
            Ok(vec![floods::success_rate(flood)?])
        })?;
    }
    Ok(())
}

/// Prints the median of each of the results that `measure` returns for a subject and its baseline.
fn compare<T: Copy>(
    names: &[&str],
    [subject, baseline]: [T; 2],
    measure: impl Fn(T) -> Result<Vec<f64>>,
) -> Result<()> {
    let mut samples = [Vec::new(), Vec::new()];
    for _ in 0..ROUNDS {
        samples[0].push(measure(subject)?);
        samples[1].push(measure(baseline)?);
    }
    for (index, name) in names.iter().enumerate() {
        let [own, peer] = samples.each_ref().map(|runs| {
            let mut values: Vec<f64> = runs.iter().map(|run| run[index]).collect();
            values.sort_by(f64::total_cmp);
            values[values.len() / 2]
        });
        println!("{}", serde_json::json!({"name": name, "measured": own, "baseline": peer}));
    }
    Ok(())
}

fn output(command: &mut Command) -> Result<String> {
    let output = command.output().map_err(|error| format!("{command:?}: {error}"))?;
    if !output.status.success() {
        return Err(format!("{command:?}: {}", String::from_utf8_lossy(&output.stderr)).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}
