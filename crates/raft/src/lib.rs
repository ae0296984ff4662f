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
//! file that another machine can restore, and `copies` keeps daily backups. `survivor` recovers
//! from a permanent loss of quorum, `upgrade` copies a store before a newer version converts it,
//! and `space` keeps a reserve for a full disk. All file access goes through the [`disk::Disk`]
//! trait, so that tests can inject faults.
//!
//! Members communicate through the [`Peers`] trait. `network` turns openraft's RPCs into messages
//! (`message`), and `news` piggybacks commit notifications. [`wire`] is the transport,
//! [`RaftStore::answer`] handles requests, and `incoming` receives snapshots. `reads` confirms
//! leadership, and `succession` starts an early election when the leader's process exits. `members`
//! reports the membership and changes it step by step.
//!
//! This crate does not interpret transactions, and does not decide who should be a member.

pub mod backup;
pub mod copies;
pub mod disk;
pub mod upgrade;
pub mod wire;

mod batch;
mod chunks;
mod error;
mod incoming;
mod log;
mod machine;
mod members;
mod message;
mod network;
mod news;
mod options;
mod peers;
mod reads;
mod route;
mod snapshot;
mod space;
mod store;
mod succession;
mod survivor;
mod types;

pub use backup::{Backup, BackupError};
pub use copies::Copies;
pub use error::OpenError;
pub use members::{Member, Wanted};
pub use options::Options;
pub use peers::{CallError, NoPeers, Peer, Peers};
pub use store::{Health, RaftStore};
pub use survivor::Survivor;
