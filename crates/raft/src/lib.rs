//! The replicated store: openraft on top of a custom on-disk log and snapshot.
//!
//! ```text
//!  commit ─▶ batch ─▶ openraft ─▶ log (segments, fdatasync on its own thread)
//!                        │
//!                        └─▶ machine (store::State, Hub) ─▶ snapshot file
//! ```
//!
//! [`RaftStore`] is the entry point. `route` forwards a transaction to the leader, `batch` groups
//! transactions into one Raft entry, `log` makes entries durable, and `machine` applies them to the
//! pure state machine of `novacron_store`. `snapshot` writes the state to a file. `backup` writes a
//! file that another machine can restore, and `backup_retention` keeps daily backups. `recovery`
//! recovers from a permanent loss of quorum, `upgrade` copies a store before a newer version
//! converts it, and `space` keeps a reserve for a full disk. All file access goes through the
//! [`disk::Disk`] trait, so that tests can inject faults.
//!
//! Members communicate through the [`Peers`] trait. `network` turns openraft's RPCs into messages
//! (`message`), and `commit_notify` piggybacks commit notifications. [`transport`] is the
//! transport, [`RaftStore::handle_request`] handles requests, and `snapshot_receive` receives
//! snapshots. `read_index` confirms leadership, `election` decides when to campaign, and
//! `failover` starts an early election when the leader's process exits. `members` reports the
//! membership and changes it step by step.
//!
//! This crate does not interpret transactions, and does not decide who should be a member.
//!
//! Every member except a worker has a [`RaftStore`], so planners, agents and the API work in a
//! cluster as they do on a single node. A commit is visible in the local snapshot before it
//! returns.

pub mod backup;
pub mod backup_retention;
pub mod disk;
pub mod transport;
pub mod upgrade;

mod batch;
mod chunks;
mod commit_notify;
mod election;
mod error;
mod failover;
mod leadership;
mod log;
mod machine;
mod members;
mod message;
mod network;
mod options;
mod peers;
mod read_index;
mod recovery;
mod route;
mod snapshot;
mod snapshot_receive;
mod space;
mod store;
mod types;

pub use backup::{Backup, BackupError};
pub use backup_retention::{BackupDir, HistoryPosition};
pub use error::OpenError;
pub use members::{DesiredMembership, Member};
pub use options::Options;
pub use peers::{CallError, NoPeers, Peer, Peers};
pub use recovery::Survivor;
pub use store::{Health, RaftStore};
