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
//!
//! The plans of a deposed leader fail their preconditions. The desired membership is stored like
//! any other object, and `membership` brings Raft's in line with it one step at a time.
//!
//! # The separate services
//!
//! * `alerts` drives `novacron_alerting`, which evaluates the rules and commits only the changes of
//!   alerts.
//! * `autoscaler` queries and forecasts a scaling group's metrics, and stores only its desired
//!   size.
//! * `models` calls `novacron_analytics` for anomaly detection, training tasks and automatic
//!   rebalancing.
//! * `tiering` evaluates each policy once per step: `novacron_analytics` reads the I/O history, and
//!   `novacron_ml` predicts and plans. Only the resulting moves are stored.
//! * `power` carries out stored power operations. It stores one for a lost node when
//!   `crates/control/src/cluster/bmc/fencing.rs` says so. The node counts as fenced only once its
//!   BMC reports `off`.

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
mod resignation;
pub mod series;
mod term;
mod tiering;

pub use alerts::run_alerting;
pub use autoscaler::Autoscaler;
pub use commit_log::CommitLogger;
pub use directory_sync::DirectorySync;
pub use history_mirror::HistoryMirror;
pub use leadership::{LeaderFlag, leader_flag};
pub use leases::{Clocks, LeaderSearch, LeaseResponse, Leases, Renewal};
pub use membership::accepts_raft_from;
pub use models::Models;
pub use power::PowerControl;
pub use term::lead;
pub use tiering::Tiering;
