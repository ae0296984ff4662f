//! History: keeps the entries of the store's streams in SQL, for longer than the store does.
//!
//! ```text
//!  store's streams ──copy──▶ Database: SQLite, on every replica ──copy──▶ Database: PostgreSQL
//!                                 ▲                         (by the leader)
//!                                 └── API queries and exports
//! ```
//!
//! Entries are replicated by [`copy`], which is stateless: it checks each time what the destination
//! has. So it resumes after any crash, a leader change, or a restore of the database from an older
//! dump. Entries are stored as text with their chain hashes; the other columns exist for searching.
//!
//! [`backfill`] fetches from other nodes the entries that the store dropped before they were
//! copied.
//!
//! Entries that the cluster lost when its state was restored from a backup are marked as replaced,
//! not deleted.

mod backfill;
mod copy;
mod database;
mod entries;
mod migrations;
mod mirror;
mod sync;
mod tls;
mod verify;

pub use backfill::backfill;
pub use copy::{Origin, Source, copy};
pub use database::Database;
pub use migrations::{Schema, Step};
pub use mirror::{MirrorStatus, mirror};
pub use sync::{HistorySync, oldest};
pub use tls::tls_warning;
