//! Parses `log.level`. A filter names Rust modules, so their released paths are part of the
//! settings and must keep matching.

use anyhow::{Context, Result};
use tracing_subscriber::EnvFilter;

/// Released target prefixes with their current ones. A module that logged nothing needs no entry.
const MOVED_TARGETS: [(&str, &str); 6] = [
    ("novacron_api::auth::directory", "novacron_api::identity::ldap"),
    ("novacron_api::endpoints::events", "novacron_api::monitoring::events"),
    ("novacron_api::metrics", "novacron_api::monitoring::metrics"),
    ("novacron_directory", "novacron_ldap"),
    // Without `::`, these two would also match the current names.
    ("novacron_node::", "novacron_node_services::"),
    ("novacron_remote::", "novacron_remote_hypervisors::"),
];

/// Parses a filter whose targets may be released or current module paths.
pub fn parse(filter: &str) -> Result<EnvFilter> {
    EnvFilter::try_new(with_current_targets(filter))
        .with_context(|| format!("[log] level = \"{filter}\" is not a filter"))
}

/// Adds a directive for the current path of each moved module that the filter selects.
///
/// `tracing` matches targets by prefix. The longest target wins, and among equal ones the last.
fn with_current_targets(filter: &str) -> String {
    let mut directives: Vec<_> = filter.split(',').map(split_target).collect();
    // A module and its parent can translate to the same target, and the module must still win.
    directives.sort_by_key(|(target, _)| target.len());

    let mut translated = Vec::new();
    for (old, new) in MOVED_TARGETS {
        let selects_new_path = directives
            .iter()
            .any(|&(target, _)| new.starts_with(target) && !old.starts_with(target));
        for &(target, rest) in &directives {
            let is_former_parent = old.starts_with(target) && !new.starts_with(target);
            if let Some(suffix) = target.strip_prefix(old) {
                translated.push(format!("{new}{suffix}{rest}"));
            } else if is_former_parent && !selects_new_path {
                translated.push(format!("{new}{rest}"));
            }
        }
    }

    translated.push(filter.to_owned());
    translated.join(",")
}

/// Splits `target[span]=level` after the target.
fn split_target(directive: &str) -> (&str, &str) {
    directive.split_at(directive.find(['[', '=']).unwrap_or(directive.len()))
}
