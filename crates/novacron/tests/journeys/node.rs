//! One daemon: its settings, logs and state, and its recovery from crashes.

pub mod apply;
pub mod clock;
pub mod crash_steps;
pub mod daemon_crash;
pub mod damaged_store;
mod decision_log;
pub mod disk_full;
pub mod node_logs;
pub mod proxy;
pub mod settings;
pub mod state;
