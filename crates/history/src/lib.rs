//! History: what streams of the store have told, in SQL, for longer than the store keeps it.
//!
//! ```text
//!  store's streams ──copy──▶ Database: SQLite, on every node with a copy of the state ──copy──▶ Database: PostgreSQL
//!                                 ▲                                                        (by the leader)
//!                                 └── pages and exports of the API
//! ```
//!
//! There is one way for entries to travel, [`copy`], and it remembers nothing: each time it looks at what the other
//! side has. So it goes on after any crash, after a leader has changed, and after a database was taken back to an
//! older dump. Entries stay text, with the hashes that prove their place; columns beside it are there to find them.
//!
//! What the store had dropped before it came here, other nodes still have: [`fill`].
//!
//! What the cluster forgot when its state was taken back to a backup is put aside here, not deleted.

mod copy;
mod database;
mod entries;
mod fill;
mod keeper;
mod migrations;
mod mirror;
mod verify;

pub use copy::{Origin, Source, copy};
pub use database::Database;
pub use fill::fill;
pub use keeper::{Keeper, oldest};
pub use migrations::{Schema, Step};
pub use mirror::{Standing, mirror};
