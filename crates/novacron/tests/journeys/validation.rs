//! `cluster validate`, on healthy clusters and on those with planted faults.

mod failover;
mod faults;
mod single_node;
mod walk_through;

use std::path::Path;

use serde_json::Value;

use crate::support::daemon::{Daemon, guest};

/// The settings with which a daemon finds the test guest.
fn guest_settings() -> String {
    format!("[images]\nvalidation_guest = \"{}\"\n", guest("micro").display())
}

/// Writes those settings for daemons in the machine's own network namespace, and returns the path.
fn write_settings(dir: &Path) -> String {
    let file = dir.join("novacron.toml");
    std::fs::write(&file, guest_settings() + "[network]\nallow_loopback = true\n").unwrap();
    file.display().to_string()
}

/// Runs a validation, and returns it if the command exits with this code.
fn validate(daemon: &Daemon, exit_code: i32, flags: &[&str]) -> Value {
    let output = daemon.cli(&[&["-o", "json", "cluster", "validate"], flags].concat());
    let printed = String::from_utf8_lossy(&output.stdout);
    let errors = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(exit_code), "{printed}{errors}");
    serde_json::from_str(&printed).unwrap()
}

/// One line for each check with this result: `NAME: MESSAGE; REMEDY`.
fn findings(validation: &Value, result: &str) -> Vec<String> {
    let checks = validation["status"]["run"]["checks"].as_array().unwrap();
    let line = |check: &Value| {
        let text = |field: &str| check[field].as_str().unwrap_or_default().to_owned();
        format!("{}: {}; {}", text("name"), text("message"), text("remedy"))
    };
    checks.iter().filter(|check| check["result"] == result).map(line).collect()
}

/// Asserts that one check has this result, and all of these texts.
#[track_caller]
fn assert_finding(validation: &Value, result: &str, texts: &[&str]) {
    let is_match = |line: &String| texts.iter().all(|text| line.contains(text));
    assert!(findings(validation, result).iter().any(is_match), "{texts:?} in {validation:#}");
}

/// Asserts that the temporary project is gone.
#[track_caller]
fn assert_cleaned_up(daemon: &Daemon, validation: &Value) {
    assert!(validation["status"]["run"]["cleanup_error"].is_null(), "{validation:#}");
    daemon.fails_with(3, &["project", "show", validation["meta"]["name"].as_str().unwrap()]);
}
