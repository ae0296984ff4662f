//! Checks for forbidden constructs: clocks and randomness in pure crates, `unsafe` without a
//! `SAFETY` comment, and `anyhow` in libraries.

use super::sources::Source;

/// Deterministic crates, and the nondeterministic APIs that they must not use.
const PURE: [&str; 3] = ["crates/model/", "crates/store/", "crates/control/"];
const IMPURE: [&str; 8] = [
    "SystemTime::now",
    "Instant::now",
    "Timestamp::now",
    "Uuid::now_v7",
    "Uuid::new_v4",
    "rand::",
    "HashMap",
    "HashSet",
];

/// Crates that may use `anyhow`.
const ANYHOW: [&str; 3] = ["crates/novacron/", "xtask/", "tests/"];

pub fn violations(sources: &[Source]) -> Vec<String> {
    sources.iter().filter(|source| !source.test).flat_map(source_violations).collect()
}

fn source_violations(source: &Source) -> Vec<String> {
    let path = source.path.to_string_lossy();
    if path.starts_with("xtask/src/tidy/") {
        return Vec::new();
    }
    let pure = PURE.iter().any(|dir| path.starts_with(dir));
    let anyhow = ANYHOW.iter().any(|dir| path.starts_with(dir));
    let lines: Vec<&str> = source.product_lines().collect();
    let mut found = Vec::new();
    for (index, line) in lines.iter().enumerate() {
        let code = line.split("//").next().unwrap_or_default();
        if pure && let Some(word) = IMPURE.iter().find(|word| code.contains(**word)) {
            found.push(format!("{path}:{}: `{word}` in a deterministic crate", index + 1));
        }
        if !anyhow && code.contains("anyhow::") {
            found.push(format!("{path}:{}: `anyhow` in a library", index + 1));
        }
        if code.contains("unsafe {") && !has_safety_comment(&lines[..index]) {
            found.push(format!("{path}:{}: `unsafe` without a `// SAFETY:` reason", index + 1));
        }
    }
    found
}

/// Whether one of the preceding lines has a `SAFETY` comment.
fn has_safety_comment(above: &[&str]) -> bool {
    above.iter().rev().take(8).any(|line| line.contains("SAFETY:"))
}
