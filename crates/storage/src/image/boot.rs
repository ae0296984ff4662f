//! Identifies the current host boot. Data that is only in the page cache is lost at the next one.

use std::fs;

/// The boot id, which changes on every boot; empty if unknown.
pub fn id() -> String {
    let id = fs::read_to_string("/proc/sys/kernel/random/boot_id").unwrap_or_default();
    id.trim().to_owned()
}

/// Whether `boot` is the id of the current boot.
pub fn is_now(boot: &str) -> bool {
    !boot.is_empty() && boot == id()
}
