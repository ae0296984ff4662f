//! Services that run only on the Raft leader.
//!
//! ```text
//!  lead ─▶ for each term ─┬─▶ control_loop: commits the planners' plans
//!                         ├─▶ commit_log: logs the events, tasks and steps that are committed
//!                         ├─▶ leases: grants node leases and records node health
//!                         ├─▶ meters: records the resource usage of projects
//!                         └─▶ membership: reconciles Raft members and voters
//! ```
//!
//! The daemon supervises the others as separate services on every replica. [`Autoscaler`],
//! [`Models`], [`Tiering`], [`DirectorySync`] and [`HistoryMirror`] act only while their replica is
//! the leader. So do [`run_alerting`] and the sources in [`series`], except that every replica
//! reports a lost quorum and its own Raft series, and [`PowerControl`], except that every possible
//! leader checks BMCs.
//!
//! The `control` crate makes the decisions. Clocks and the transport to the leader are injected, so
//! the daemon and simulated clusters run the same code.

mod alerts;
mod autoscaler;
mod commit_log;
pub mod control_loop;
mod directory_sync;
mod history_mirror;
mod leadership;
mod leases;
mod membership;
mod meters;
mod models;
mod power;
pub mod series;
mod term;
mod tiering;

pub use alerts::run_alerting;
pub use autoscaler::Autoscaler;
pub use commit_log::CommitLogger;
pub use directory_sync::DirectorySync;
pub use history_mirror::HistoryMirror;
pub use leadership::{LeaderFlag, leader_flag};
pub use leases::{Clocks, LeaderSearch, LeaseResponse, Leases};
pub use membership::accepts_raft_from;
pub use models::Models;
pub use power::PowerControl;
pub use term::lead;
pub use tiering::Tiering;
