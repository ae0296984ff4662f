//! Reads the source files and checks their module comment and name.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// Names that do not describe a file's content.
const VAGUE_NAMES: [&str; 5] = ["utils", "util", "common", "helpers", "misc"];

/// Code that compiles in the checkout's path. Checkouts share their builds (`setup/build-cache`),
/// so read `CARGO_MANIFEST_DIR` at run time instead.
const CHECKOUT_PATHS: [&str; 2] = ["env!(\"CARGO_MANIFEST_DIR", "include_str!(\"../../../"];

/// One Rust file of the product, without its test module.
pub struct Source {
    pub path: PathBuf,
    /// Everything, tests included.
    pub text: String,
    /// Lines before the first `#[cfg(test)]` module; all of the file when it has none.
    pub product: usize,
    /// The whole file is a test.
    pub test: bool,
}

impl Source {
    pub fn product_lines(&self) -> impl Iterator<Item = &str> {
        self.text.lines().take(self.product)
    }
}

/// All Rust files of the workspace, in path order.
pub fn read(root: &Path) -> Result<Vec<Source>> {
    let mut paths = Vec::new();
    for dir in ["crates", "xtask", "tests"] {
        walk(&root.join(dir), &mut paths)?;
    }
    paths.sort();
    paths.iter().map(|path| source(root, path)).collect()
}

fn walk(dir: &Path, paths: &mut Vec<PathBuf>) -> Result<()> {
    let Ok(entries) = fs::read_dir(dir) else { return Ok(()) };
    for entry in entries {
        let path = entry?.path();
        if path.is_dir() && !path.ends_with("target") {
            walk(&path, paths)?;
        } else if path.extension().is_some_and(|extension| extension == "rs") {
            paths.push(path);
        }
    }
    Ok(())
}

fn source(root: &Path, path: &Path) -> Result<Source> {
    let text = fs::read_to_string(path).with_context(|| path.display().to_string())?;
    let path = path.strip_prefix(root).unwrap_or(path).to_path_buf();
    let in_tests = path.components().any(|part| part.as_os_str() == "tests");
    let name = path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
    let is_test = in_tests || name == "tests" || name.ends_with("_tests");
    let lines = text.lines().count();
    let product = text.lines().position(|line| line == "#[cfg(test)]").unwrap_or(lines);
    Ok(Source { path, text, product, test: is_test })
}

pub fn violations(sources: &[Source]) -> Vec<String> {
    let mut found = Vec::new();
    for source in sources {
        let path = source.path.display();
        let name = source.path.file_stem().and_then(|stem| stem.to_str()).unwrap_or_default();
        if VAGUE_NAMES.contains(&name) {
            found.push(format!("{path}: \"{name}\" does not describe the file's content"));
        }
        if !source.text.starts_with("//!") {
            found.push(format!(
                "{path}: must start with a `//!` comment that states its responsibility"
            ));
        }
        // `setup/build-cache` tracks this one file outside the crates.
        let untracked = source.text.replace("../../../../docs/reference/openapi.json", "");
        if let Some(text) = CHECKOUT_PATHS.iter().find(|text| untracked.contains(**text))
            && !source.path.starts_with("xtask/src/tidy")
        {
            found.push(format!("{path}: `{text}` ties a cached build to one checkout"));
        }
    }
    found
}
