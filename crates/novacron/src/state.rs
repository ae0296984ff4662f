//! Backups of the cluster state: streamed on request, written daily, and taken before an upgrade.
//!
//! `novacron_raft` defines the backup format. This module decides what a backup contains and when
//! one is taken. `restore` restores one.

pub mod recover;
pub mod restore;

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use futures::StreamExt;
use novacron_api::gateway::ByteStream;
use novacron_cluster::{Member, Membership, clock};
use novacron_model::{Error, Event, Level, Node};
use novacron_raft::{BackupDir, OpenError, RaftStore, backup, upgrade};
use novacron_store::{Snapshot, Store, Txn, events, object};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::config::Config;
use crate::data_dir::DataDir;

/// The files of the data directory that are backed up with the store. No other file is backed up,
/// and a backup that contains another is rejected.
const FILES: [&str; 3] = ["data.key", "tls/ca.pem", "tls/ca.key"];
/// Interval for checking whether a daily backup is due; also the retry delay after a failure.
const POLL_INTERVAL: Duration = Duration::from_mins(10);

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
    let failed = anyhow::Error::new(error);
    if !damaged {
        return Err(failed);
    }
    let backups = daily_backups(config, data.path())?;
    let newest = tokio::task::spawn_blocking(move || backups.newest()).await?;
    let Some(newest) = newest else { return Err(failed) };
    let (newest, data) = (newest.display(), data.path().display());
    Err(failed.context(format!(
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
    let (dir, key) = (dir.to_owned(), data.path().join("data.key"));
    let backup_dir = backup_path(config, data.path())?;
    let name = format!("store-format-{format}");
    let copying = move || upgrade::copy(&dir, &key, &backup_dir, &name);
    let copy = tokio::task::spawn_blocking(copying).await?;
    let copy = copy.context("cannot back up the store before upgrading it; nothing was changed")?;
    info!(copy = %copy.display(), format, "backed up the store before upgrading it");
    Ok(Ok(()))
}

/// A state snapshot and its accompanying files, by name.
type Contents = (Snapshot, BTreeMap<String, Vec<u8>>);

/// Creates backups of a running node.
#[derive(Clone)]
pub struct BackupSource {
    pub store: Arc<dyn Store>,
    pub data: PathBuf,
    pub node: String,
}

impl BackupSource {
    /// Streams a backup of the current state.
    pub fn stream(&self) -> novacron_model::Result<ByteStream> {
        let contents = self.capture().map_err(|error| Error::unavailable(error.to_string()))?;
        let (source, (sender, receiver)) = (self.clone(), mpsc::channel(4));
        tokio::task::spawn_blocking(move || {
            let written = source.write(contents, &mut |chunk| {
                let chunk = Bytes::copy_from_slice(chunk);
                sender.blocking_send(Ok(chunk)).map_err(|_| io::ErrorKind::BrokenPipe.into())
            });
            if let Err(error) = written {
                // If the reader has gone, the error cannot be reported.
                let _ = sender.blocking_send(Err(Error::unavailable(error.to_string())));
            }
        });
        let chunks = futures::stream::unfold(receiver, async |mut receiver| {
            let chunk = receiver.recv().await?;
            Some((chunk, receiver))
        });
        Ok(chunks.boxed())
    }

    /// Writes one backup per day until `stop` is cancelled.
    pub async fn run_daily(self, backups: BackupDir, stop: CancellationToken) {
        // Only the first of consecutive failures is published as an event.
        let mut reported = false;
        loop {
            let (source, backups) = (self.clone(), backups.clone());
            let result = tokio::task::spawn_blocking(move || source.write_if_due(&backups)).await;
            match result.map_err(io::Error::other).flatten() {
                Ok(None) => {}
                Ok(Some(path)) => {
                    info!(path = %path.display(), "state backup written");
                    reported = false;
                }
                Err(error) => {
                    warn!(%error, "the daily state backup failed and will be retried");
                    reported = reported || self.report_failure(&error).await;
                }
            }
            if stop.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_none() {
                return;
            }
        }
    }

    /// Publishes a backup failure as an event. Returns false if the commit failed.
    async fn report_failure(&self, error: &io::Error) -> bool {
        let node = object::get::<Node>(&self.store.snapshot(), None, &self.node).ok().flatten();
        let event = Event {
            sequence: 0,
            time: clock::now(),
            level: Level::Warning,
            kind: "node.state_not_copied".to_owned(),
            object: node.map(|node| node.reference()),
            text: format!("the daily state backup failed: {error}"),
            actor: format!("node {}", self.node),
        };
        let mut txn = Txn::new();
        if let Err(error) = events::append(&mut txn, &event) {
            warn!(%error, "failed to write an event");
            return true;
        }
        self.store.commit(txn).await.is_ok()
    }

    fn write_if_due(&self, backups: &BackupDir) -> io::Result<Option<PathBuf>> {
        let now = clock::now();
        if !backups.is_due(now) {
            return Ok(None);
        }
        let contents = self.capture()?;
        let path = backups.add(now, |file| {
            let mut out = io::BufWriter::new(file);
            self.write(contents, &mut |chunk| out.write_all(chunk))?;
            out.flush()
        });
        let with_path = |error: io::Error| {
            io::Error::new(error.kind(), format!("{}: {error}", backups.dir().display()))
        };
        path.map(Some).map_err(with_path)
    }

    fn write(
        &self,
        (state, files): Contents,
        sink: &mut dyn FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        backup::write(&state, &self.node, clock::now(), files, sink)
    }

    fn capture(&self) -> io::Result<Contents> {
        // Snapshot first: a key is written to its file before any state refers to it.
        let state = self.store.snapshot();
        let mut files = BTreeMap::new();
        for name in FILES {
            match fs::read(self.data.join(name)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound && name != FILES[0] => {}
                read => {
                    files.insert(name.to_owned(), read?);
                }
            }
        }
        Ok((state, files))
    }
}
