//! Tests of both engines: SQLite in a directory, and a PostgreSQL server that the test starts.

#![expect(clippy::unwrap_used, reason = "tests panic on failure")]

mod migrations;
mod postgres;
mod replication;
mod rows;
mod state;
