//! Project rules that the compiler does not check.
//!
//! Each rule returns its violations; all are printed, then the run fails. Tests are exempt from the
//! size rules, because a long list of cases reads well.

mod dependencies;
mod docs;
mod functions;
mod layers;
mod modules;
mod sources;
mod words;

use std::path::PathBuf;

use anyhow::{Result, bail};

pub fn run() -> Result<()> {
    let root = root();
    let sources = sources::read(&root)?;
    let packages = crate::workspace::packages(&root)?;
    let mut violations = layers::violations(&packages);
    violations.extend(dependencies::violations(&root, &packages, &sources)?);
    violations.extend(sources::violations(&sources));
    violations.extend(modules::violations(&sources));
    violations.extend(functions::violations(&sources));
    violations.extend(words::violations(&sources));
    violations.extend(docs::violations(&root, &sources)?);
    if violations.is_empty() {
        println!("tidy: {} files pass", sources.len());
        return Ok(());
    }
    for violation in &violations {
        println!("tidy: {violation}");
    }
    bail!("{} rule violations", violations.len())
}

/// The root of the checkout that contains the current directory.
pub fn root() -> PathBuf {
    let current = std::env::current_dir().unwrap_or_default();
    let root = current.ancestors().find(|dir| dir.join("Cargo.lock").exists());
    root.unwrap_or(&current).to_path_buf()
}

/// The value at `percent` of an ordered list.
fn percentile(mut values: Vec<usize>, percent: usize) -> usize {
    values.sort_unstable();
    let last = values.len().saturating_sub(1);
    values.get(last * percent / 100).copied().unwrap_or(0)
}
