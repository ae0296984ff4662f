//! What a node runs besides its agent, its metrics and the leader's work.
//!
//! The API reaches the node through [`agents`], [`history`], [`log_ring`], [`measurements`],
//! [`state_backup`], [`status`] and [`support`]. [`alerts`], [`contact`], [`history`],
//! [`host_operations`], [`sites`], [`state_backup`], [`trace_export`] and [`validations`] hold the
//! work of node services. The `novacron` crate constructs them from its settings.

pub mod agents;
pub mod alerts;
pub mod contact;
pub mod history;
pub mod host_operations;
pub mod log_ring;
pub mod measurements;
pub mod sites;
pub mod state_backup;
pub mod status;
pub mod support;
pub mod trace_export;
pub mod validations;
