//! Reversible schema migrations. Each run is one transaction, so a crash midway changes nothing,
//! and only one of several concurrent runs migrates.

use novacron_model::{Code, Error, Result};
use sqlx::migrate::{Migrate, MigrateError, Migration, MigrationType, Migrator};
use sqlx::{SqlSafeStr, SqlStr};

use crate::database::{Database, Engine};

/// The table in which sqlx records applied migrations.
const TABLE: &str = "_sqlx_migrations";

struct Script {
    name: &'static str,
    /// Up and down.
    sqlite: [&'static str; 2],
    postgres: [&'static str; 2],
}

macro_rules! script {
    ($name:literal) => {
        Script {
            name: $name,
            sqlite: [
                include_str!(concat!("../migrations/sqlite/", $name, ".up.sql")),
                include_str!(concat!("../migrations/sqlite/", $name, ".down.sql")),
            ],
            postgres: [
                include_str!(concat!("../migrations/postgres/", $name, ".up.sql")),
                include_str!(concat!("../migrations/postgres/", $name, ".down.sql")),
            ],
        }
    };
}

/// The migrations in order, with versions from 1. A released migration is never changed.
static SCRIPTS: [Script; 2] = [script!("1_entries"), script!("2_view")];

/// The newest schema version that this binary knows.
const NEWEST: i64 = 2;

/// The migration status of a database.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Schema {
    /// The database's schema version; 0 if it has no schema yet.
    pub version: i64,
    /// The schema version that this binary uses.
    pub wanted: i64,
    pub steps: Vec<Step>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Step {
    pub version: i64,
    pub name: &'static str,
    pub applied: bool,
}

impl Database {
    /// Migrates the schema to this binary's version. A newer schema is left unchanged.
    pub async fn migrate_up(&self) -> Result<()> {
        let mut txn = self.migrate().await?;
        let done = migrator(self.engine).run_direct(None, &mut *txn, false).await;
        done.map_err(|error| self.migration_error(&error))?;
        txn.commit().await.map_err(|error| self.failed(&error))
    }

    /// Reverts all migrations above `version`. Their data is lost.
    pub async fn migrate_down(&self, version: i64) -> Result<()> {
        let mut txn = self.migrate().await?;
        let done = migrator(self.engine).undo(&mut *txn, version).await;
        done.map_err(|error| self.migration_error(&error))?;
        txn.commit().await.map_err(|error| self.failed(&error))
    }

    /// Reads the migration status without changing the database.
    pub async fn schema(&self) -> Result<Schema> {
        let mut txn = self.migrate().await?;
        let applied = async {
            txn.ensure_migrations_table(TABLE).await?;
            txn.list_applied_migrations(TABLE).await
        };
        let applied = applied.await.map_err(|error| self.migration_error(&error))?;
        txn.rollback().await.map_err(|error| self.failed(&error))?;

        let steps = SCRIPTS.iter().zip(1..).map(|(script, version)| Step {
            version,
            name: script.name,
            applied: applied.iter().any(|migration| migration.version == version),
        });
        let version = applied.iter().map(|migration| migration.version).max().unwrap_or(0);
        Ok(Schema { version, wanted: NEWEST, steps: steps.collect() })
    }

    fn migration_error(&self, error: &MigrateError) -> Error {
        let failed = self.failed(error);
        match error {
            MigrateError::VersionMissing(version) => {
                let message = format!(
                    "{}: its schema has version {version}, but this binary supports only {NEWEST}",
                    failed.message.split(": ").next().unwrap_or_default()
                );
                Error::new(Code::Conflict, message).hint(format!(
                    "run the newer binary, or use it to revert the schema: \
                     `novacron db revert --to {NEWEST}`"
                ))
            }
            _ => failed,
        }
    }
}

fn migrator(engine: Engine) -> Migrator {
    let steps = SCRIPTS.iter().zip(1..).flat_map(|(script, version)| {
        let [up, down] = match engine {
            Engine::Sqlite => script.sqlite,
            Engine::Postgres => script.postgres,
        };
        let step = move |direction, sql: SqlStr| {
            Migration::new(version, script.name.into(), direction, sql, false)
        };
        [
            step(MigrationType::ReversibleUp, up.into_sql_str()),
            step(MigrationType::ReversibleDown, down.into_sql_str()),
        ]
    });

    let mut migrator = Migrator::with_migrations(steps.collect());
    // The caller's transaction already holds a lock for longer.
    migrator.set_locking(false);
    migrator
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_newest_version_is_that_of_the_last_script() {
        assert_eq!(SCRIPTS.iter().zip(1..).last().map(|(_, version)| version), Some(NEWEST));
    }
}
