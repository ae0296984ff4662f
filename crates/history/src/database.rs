//! The connection to a SQLite or PostgreSQL database, and its errors.

use std::fmt::Write;
use std::path::Path;
use std::time::Duration;

use novacron_model::{Error, Result};
use sqlx::any::{AnyConnectOptions, AnyPoolOptions, install_default_drivers};
use sqlx::{Any, AnyPool, Transaction};

/// The connection pool's size: one writer and concurrent readers.
const CONNECTIONS: u32 = 4;
/// Timeout for acquiring a connection.
const TIMEOUT: Duration = Duration::from_secs(3);

/// Commits survive a process crash without being synced one by one. Those lost in a power failure
/// are copied again.
const PRAGMAS: &str = "PRAGMA journal_mode = WAL; PRAGMA synchronous = NORMAL;";

/// The advisory lock held while migrating a PostgreSQL database. The key is arbitrary, but must be
/// the same on all nodes.
const MIGRATION_LOCK: &str = "SELECT pg_advisory_xact_lock(7600760076007600)";

#[derive(Debug, Clone)]
pub struct Database {
    pub(crate) pool: AnyPool,
    pub(crate) engine: Engine,
    /// The database's name in error messages, without a password.
    display_name: String,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Engine {
    Sqlite,
    Postgres,
}

impl Database {
    /// Opens the embedded SQLite database, creating the file if needed.
    pub async fn file(path: &Path) -> Result<Self> {
        let display_name = path.display().to_string();
        Self::open(&format!("sqlite://{}?mode=rwc", encoded(path)), Engine::Sqlite, display_name)
            .await
    }

    /// Opens a PostgreSQL database: `postgres://USER:PASSWORD@HOST/DATABASE`.
    pub async fn url(url: &str) -> Result<Self> {
        if !url.starts_with("postgres://") && !url.starts_with("postgresql://") {
            let error =
                Error::invalid("history.url", "that is not the URL of a PostgreSQL database");
            return Err(
                error.hint("write postgres://USER:PASSWORD@HOST/DATABASE?sslmode=verify-full")
            );
        }
        Self::open(url, Engine::Postgres, Self::redact_url(url)).await
    }

    /// A URL without the parts that may hold a password.
    pub fn redact_url(url: &str) -> String {
        let location = url.split_once("://").map_or(url, |(_, location)| location);
        // Either the password before the host has a `?`, or one in the query has an `@`.
        if location.split_once('?').is_some_and(|(_, query)| query.contains('@')) {
            return "postgres://(hidden)".to_owned();
        }

        let location = location.rsplit_once('@').map_or(location, |(_, location)| location);
        format!("postgres://{}", location.split('?').next().unwrap_or_default())
    }

    async fn open(url: &str, engine: Engine, display_name: String) -> Result<Self> {
        install_default_drivers();
        let options =
            url.parse::<AnyConnectOptions>().map_err(|error| failed(&display_name, &error))?;

        let pool = AnyPoolOptions::new().max_connections(CONNECTIONS).acquire_timeout(TIMEOUT);
        let pool = pool.after_connect(move |connection, _| {
            Box::pin(async move {
                if engine == Engine::Sqlite {
                    sqlx::raw_sql(PRAGMAS).execute(connection).await?;
                }
                Ok(())
            })
        });

        let pool =
            pool.connect_with(options).await.map_err(|error| failed(&display_name, &error))?;
        Ok(Self { pool, engine, display_name })
    }

    pub async fn close(&self) {
        self.pool.close().await;
    }

    /// Begins a write transaction.
    pub(crate) async fn write(&self) -> Result<Transaction<'static, Any>> {
        let begin = match self.engine {
            // A transaction that starts as a reader cannot write once another has written.
            Engine::Sqlite => "BEGIN IMMEDIATE",
            Engine::Postgres => "BEGIN",
        };
        self.pool.begin_with(begin).await.map_err(|error| self.failed(&error))
    }

    /// Begins a transaction that excludes other migrations.
    pub(crate) async fn migrate(&self) -> Result<Transaction<'static, Any>> {
        let mut txn = self.write().await?;
        if self.engine == Engine::Postgres {
            let locked = sqlx::query(MIGRATION_LOCK).execute(&mut *txn).await;
            locked.map_err(|error| self.failed(&error))?;
        }
        Ok(txn)
    }

    pub(crate) fn failed(&self, error: &dyn std::fmt::Display) -> Error {
        failed(&self.display_name, error)
    }
}

fn failed(display_name: &str, error: &dyn std::fmt::Display) -> Error {
    Error::unavailable(format!("the history in {display_name} cannot be used: {error}"))
}

/// Percent-encodes a path for use in a URL.
fn encoded(path: &Path) -> String {
    let mut url = String::new();
    for byte in path.as_os_str().as_encoded_bytes() {
        match byte {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' | b'/' | b'-' | b'_' | b'.' => {
                url.push(char::from(*byte));
            }
            // Writing to a string cannot fail.
            _ => drop(write!(url, "%{byte:02X}")),
        }
    }
    url
}
