//! Opens this node's history database. The services that fill it are in `services::history`.

use std::path::{Path, PathBuf};

use anyhow::Result;
use novacron_history::Database;
use novacron_model::{Code, Error};
use tracing::warn;

use crate::state::restore::create_private_dir;

/// The path of the embedded database.
pub fn database_path(data: &Path) -> PathBuf {
    data.join("history/history.sqlite")
}

/// Opens the embedded database and migrates its schema. A schema from a newer release is an error.
/// A full disk or damaged file yields `None`, because guests and leases matter more than history.
pub async fn open(data: &Path) -> Result<Option<Database>> {
    match open_and_migrate(data).await {
        Ok(database) => Ok(Some(database)),
        Err(error) if error.code == Code::Unavailable => {
            warn!(%error, "history is disabled until the next start");
            Ok(None)
        }
        Err(error) => Err(match &error.hint {
            Some(hint) => anyhow::anyhow!("{error}; {hint}"),
            None => error.into(),
        }),
    }
}

async fn open_and_migrate(data: &Path) -> novacron_model::Result<Database> {
    let file = database_path(data);
    let dir = file.parent().unwrap_or(data);
    create_private_dir(dir)
        .map_err(|error| Error::unavailable(format!("cannot create {}: {error}", dir.display())))?;
    let database = Database::file(&file).await?;
    database.migrate_up().await?;
    Ok(database)
}
