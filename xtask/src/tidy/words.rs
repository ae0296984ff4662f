//! Checks for forbidden constructs: clocks and randomness in pure crates, `anyhow` in libraries,
//! and HTTP clients without a policy.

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
const ANYHOW: &[&str] = &["crates/testing/bench/", "crates/novacron/", "xtask/", "tests/"];

/// The crate that builds HTTP clients, and the ways to get one from `reqwest` directly.
const HTTP_CRATE: &str = "crates/http/";
const HTTP_CLIENTS: [&str; 5] =
    ["Client::builder", "ClientBuilder", "Client::new()", "Client::default", "reqwest::get"];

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
    let needs_policy = !path.starts_with(HTTP_CRATE) && source.text.contains("reqwest");

    let mut found = Vec::new();
    for (number, line) in source.product_lines() {
        let code = line.split("//").next().unwrap_or_default();
        if pure && let Some(word) = IMPURE.iter().find(|word| code.contains(**word)) {
            found.push(format!("{path}:{number}: `{word}` in a deterministic crate"));
        }
        if !anyhow && code.contains("anyhow::") {
            found.push(format!("{path}:{number}: `anyhow` in a library"));
        }
        if needs_policy && HTTP_CLIENTS.iter().any(|word| code.contains(word)) {
            found.push(format!("{path}:{number}: build the client with `novacron_http`"));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_http_crate_builds_a_client() {
        let count = |path: &str, text: &str| {
            let source = Source { path: path.into(), text: text.into(), test: false };
            violations(&[source]).len()
        };
        let builds = "use reqwest::Client;\nClient::builder()";
        assert_eq!(count("crates/storage/src/fetch.rs", builds), 1);
        assert_eq!(count("crates/http/src/policy.rs", builds), 0);
        assert_eq!(count("crates/cli/src/client.rs", "Client::new()"), 0);
    }
}
