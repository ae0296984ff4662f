//! Runs the programs of `crates/testing/bench`, which measure single components.

use std::path::PathBuf;
use std::process::Command;

use anyhow::{Context, Result, ensure};
use serde_json::Value;

use super::daemon;

/// The program that was built together with the release binary.
pub fn path(name: &str) -> Result<PathBuf> {
    let path = daemon::binary().with_file_name(name);
    ensure!(path.is_file(), "{} is missing; run `make bench-programs`", path.display());
    Ok(path)
}

/// Runs a program, and parses the last line of its output.
pub fn run(name: &str, args: &[&str]) -> Result<Value> {
    let output = Command::new(path(name)?).args(args).output()?;
    ensure!(output.status.success(), "{name}: {}", String::from_utf8_lossy(&output.stderr));
    let text = String::from_utf8(output.stdout)?;
    Ok(serde_json::from_str(text.lines().last().context("it printed nothing")?)?)
}
