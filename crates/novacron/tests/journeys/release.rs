//! Installation, packages, upgrades and compatibility with the last release.

pub mod install;
pub mod system_install;
pub mod upgrades;
