//! Fixtures that journeys of several areas share.

pub mod bmc;
pub mod boot_sector;
pub mod cluster;
mod conditions;
pub mod daemon;
pub mod debs;
pub mod halting_tool;
pub mod qmp;
pub mod site;
mod stalled_boot;
pub mod web_server;
