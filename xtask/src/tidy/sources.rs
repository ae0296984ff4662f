//! Reads the source files and checks their module comment and name.

use std::fs;
use std::path::{Path, PathBuf};

use anyhow::{Context, Result};

/// Names that do not describe a file's content.
const VAGUE_NAMES: [&str; 5] = ["utils", "util", "common", "helpers", "misc"];

/// Code that compiles in the checkout's path. Checkouts share their builds (`setup/build-cache`),
/// so read `CARGO_MANIFEST_DIR` at run time instead.
const CHECKOUT_PATHS: [&str; 2] = ["env!(\"CARGO_MANIFEST_DIR", "include_str!(\"../../../"];

/// One Rust file of the workspace.
pub struct Source {
    pub path: PathBuf,
    /// Everything, tests included.
    pub text: String,
    /// The whole file is a test.
    pub test: bool,
}

impl Source {
    /// The lines outside top-level `#[cfg(test)]` items, with their numbers.
    pub fn product_lines(&self) -> Vec<(usize, &str)> {
        let mut lines = Vec::new();
        let mut is_in_test_item = false;
        for (number, line) in (1..).zip(self.text.lines()) {
            if line == "#[cfg(test)]" {
                is_in_test_item = true;
            } else if is_in_test_item {
                is_in_test_item = !ends_item(line);
            } else {
                lines.push((number, line));
            }
        }
        lines
    }
}

/// Whether this line of formatted code is the last one of a top-level item.
fn ends_item(line: &str) -> bool {
    !line.starts_with([' ', '/']) && line.ends_with([';', '}'])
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
    Ok(Source { path, text, test: is_test })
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn code_after_a_test_item_belongs_to_the_product() {
        let text = "#[cfg(test)]\nmod tests;\nuse a;\n#[cfg(test)]\nmod b {\n    use c;\n}\nuse d;";
        let source = Source { path: "lib.rs".into(), text: text.into(), test: false };

        assert_eq!(source.product_lines(), [(3, "use a;"), (8, "use d;")]);
    }
}
