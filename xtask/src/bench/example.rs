//! Runs the crates' examples that measure internals.

use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use crate::tidy::root;

/// Builds and runs an example, and parses the last line of its output.
pub fn run(name: &str, args: &[&str]) -> Result<Value> {
    let cargo = Command::new(env!("CARGO"))
        .args(["run", "--quiet", "--release", "--features", "bench", "--example", name, "--"])
        .args(args)
        .current_dir(root())
        .output()?;
    ensure!(cargo.status.success(), "{name}: {}", String::from_utf8_lossy(&cargo.stderr));
    let text = String::from_utf8(cargo.stdout)?;
    Ok(serde_json::from_str(text.lines().last().context("it printed nothing")?)?)
}
