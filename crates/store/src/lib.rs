//! The transactional key-value store that holds the cluster state. It has three operations.
//!
//! ```text
//!  snapshot() ─▶ Snapshot    immutable, O(1), at a revision
//!  watch(..)  ─▶ Watch       ordered and gap-free from a revision, or Compacted
//!  commit(..) ─▶ Revision    an atomic transaction with preconditions
//! ```
//!
//! Records are opaque bytes under opaque keys; the store knows no domain types. [`State`] is the
//! pure, deterministic state machine that all implementations share; [`Hub`] feeds applied
//! transactions to watches. [`MemStore`] is the smallest implementation and the reference for the
//! contract test suite (`contract`, behind the feature of that name).
//!
//! A node without a replica uses a [`RemoteStore`]: a partial view, streamed by the [`ViewServer`] of a
//! node that has a replica.
//!
//! [`object`] is the typed layer on top. It assembles an object from its spec record and status
//! sections, and writes only differences, so unknown fields are preserved.

pub mod events;
pub mod hub;
mod index;
pub mod key;
pub mod mem;
pub mod object;
pub mod remote;
pub mod snapshot;
pub mod state;
mod topics;
pub mod trace;
pub mod txn;
pub mod version;
pub mod view;
pub mod watch;

#[cfg(feature = "contract")]
pub mod contract;

use futures::future::BoxFuture;

pub use hub::Hub;
pub use key::Key;
pub use mem::MemStore;
pub use object::ReadExt;
pub use remote::{RemoteStore, ReplicaClient};
pub use snapshot::{Record, Snapshot};
pub use state::{State, StreamEntry};
pub use txn::{CommitError, CounterAdd, Precondition, Put, Txn};
pub use view::ViewServer;
pub use watch::{Change, Compacted, Selection, Watch};

/// Position in the store's history: the number of committed transactions. Each committed
/// transaction has its own revision; rejected ones have none. Zero is the empty store.
pub type Revision = u64;

/// The interface of every store implementation.
pub trait Store: Send + Sync + 'static {
    /// The state after the latest transaction applied on this node.
    fn snapshot(&self) -> Snapshot;

    /// Watches all changes to `selection` after revision `from`, in order and without gaps.
    fn watch(&self, selection: Selection, from: Revision) -> Watch;

    /// Commits a transaction; when it returns `Ok`, the transaction is durable and visible in
    /// [`Store::snapshot`].
    fn commit(&self, txn: Txn) -> BoxFuture<'_, Result<Revision, CommitError>>;
}
