//! Project rules that the compiler does not check.
//!
//! Each rule returns its violations; all are printed, then the run fails.

mod dependencies;
mod docs;
mod flags;
mod layers;
mod modules;
mod sources;
mod store_reads;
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
    violations.extend(store_reads::violations(&sources));
    violations.extend(words::violations(&sources));
    violations.extend(flags::violations(&sources));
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
