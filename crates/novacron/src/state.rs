//! Opens the store, with a backup before an upgrade, and locates the daily state backups.
//!
//! `novacron_node_services::state_backup` writes a backup, and `restore` restores one.

pub mod recover;
pub mod restore;

use std::path::{Path, PathBuf};
use std::sync::Arc;

use anyhow::{Context, Result};
use novacron_base::task::spawn_blocking;
use novacron_cluster::{Member, Membership};
use novacron_raft::{BackupDir, OpenError, RaftStore, upgrade};
use tracing::info;

use crate::config::Config;
use crate::data_dir::DataDir;

/// The daemon's automatic daily backups.
pub fn daily_backups(config: &Config, data: &Path) -> Result<BackupDir> {
    Ok(BackupDir::new(backup_path(config, data)?, config.backup.keep))
}

/// The backup directory. Several nodes may share the configured one, so each uses a subdirectory.
fn backup_path(config: &Config, data: &Path) -> Result<PathBuf> {
    let Some(dir) = &config.backup.dir else { return Ok(data.join("backups")) };
    let node = Membership::load(&config.cluster_config(), data)?.name;
    Ok(dir.join(node.as_str()))
}

/// Opens this member's store. `member`, which creates the node's keys, is called only once the
/// store's format is known to be usable. A store in an older format is backed up first. For a
/// damaged store, the error names the newest backup and the command to restore it.
pub async fn open_store(
    config: &Config,
    data: &DataDir,
    member: impl FnOnce() -> Result<Arc<Member>>,
) -> Result<(Arc<RaftStore>, Arc<Member>)> {
    let dir = data.path().join("store");
    let opened = match back_up_before_upgrade(config, data, &dir).await? {
        Ok(()) => {
            let member = member()?;
            let (options, connections) = member.store_options();
            let opened = RaftStore::open_member(&dir, options, connections).await;
            opened.map(|store| (store, member))
        }
        Err(error) => Err(error),
    };

    let error = match opened {
        Ok(opened) => return Ok(opened),
        Err(error) => error,
    };
    let damaged = error.is_loss();
    let failure = anyhow::Error::new(error);
    if !damaged {
        return Err(failure);
    }

    let backups = daily_backups(config, data.path())?;
    let newest = spawn_blocking(move || backups.newest()).await?;
    let Some(newest) = newest else { return Err(failure) };

    let newest = newest.display();
    let data = data.path().display();
    Err(failure.context(format!(
        "the store cannot be opened; restore the newest backup with `novacron state restore \
         {newest} --data-dir {data} --replace`, which keeps the damaged store aside"
    )))
}

/// Backs up a store in an older format. The inner error comes from opening the store.
async fn back_up_before_upgrade(
    config: &Config,
    data: &DataDir,
    dir: &Path,
) -> Result<Result<(), OpenError>> {
    let format = match upgrade::needed(dir) {
        Ok(None) => return Ok(Ok(())),
        Ok(Some(format)) => format,
        Err(error) => return Ok(Err(error)),
    };

    let dir = dir.to_owned();
    let key = data.path().join("data.key");
    let backup_dir = backup_path(config, data.path())?;
    let name = format!("store-format-{format}");

    let copying = move || upgrade::copy(&dir, &key, &backup_dir, &name);
    let copy = spawn_blocking(copying).await?;
    let copy = copy.context("cannot back up the store before upgrading it; nothing was changed")?;
    info!(copy = %copy.display(), format, "backed up the store before upgrading it");
    Ok(Ok(()))
}
