//! Backups of the cluster state: streamed on request, written daily, and taken before an upgrade.
//!
//! `novacron_raft` defines the backup format. This module decides what a backup contains and when
//! one is taken. `restore` restores one.

pub mod recover;
pub mod restore;

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context, Result};
use bytes::Bytes;
use futures::StreamExt;
use novacron_api::gateway::ByteStream;
use novacron_model::{Error, Event, Level, Node};
use novacron_raft::{BackupDir, OpenError, RaftStore, backup, upgrade};
use novacron_store::{Snapshot, Store, Txn, events, object};
use tokio::sync::mpsc;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use crate::clock;
use crate::cluster::Member;
use crate::config::Config;
use crate::data_dir::DataDir;
use crate::identity;

/// The files of the data directory that are backed up with the store. No other file is backed up,
/// and a backup that contains another is rejected.
const FILES: [&str; 3] = ["data.key", "tls/ca.pem", "tls/ca.key"];
/// Interval for checking whether a daily backup is due; also the retry delay after a failure.
const POLL_INTERVAL: Duration = Duration::from_mins(10);

/// The daemon's automatic daily backups.
pub fn daily_backups(config: &Config, data: &Path) -> Result<BackupDir> {
    Ok(BackupDir::new(folder(config, data)?, config.backup.keep))
}

/// The backup directory. Several nodes may share the configured one, so each uses a subdirectory.
fn folder(config: &Config, data: &Path) -> Result<PathBuf> {
    let Some(dir) = &config.backup.dir else { return Ok(data.join("backups")) };
    let node = config.name.clone().map_or_else(identity::node_name, Ok)?;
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
    let opened = match copy_before_upgrade(config, data, &dir).await? {
        Ok(()) => {
            let member = member()?;
            let (options, links) = member.store_options();
            let opened = RaftStore::open_member(&dir, options, links).await;
            opened.map(|store| (store, member))
        }
        Err(error) => Err(error),
    };
    let error = match opened {
        Ok(opened) => return Ok(opened),
        Err(error) => error,
    };
    let lost = error.is_loss();
    let failed = anyhow::Error::new(error);
    if !lost {
        return Err(failed);
    }
    let copies = daily_backups(config, data.path())?;
    let newest = tokio::task::spawn_blocking(move || copies.newest()).await?;
    let Some(newest) = newest else { return Err(failed) };
    let (newest, data) = (newest.display(), data.path().display());
    Err(failed.context(format!(
        "the store cannot be opened; restore the newest backup with `novacron state restore \
         {newest} --data-dir {data} --replace`, which keeps the damaged store aside"
    )))
}

/// Backs up a store in an older format. The inner error comes from opening the store.
async fn copy_before_upgrade(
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
    let folder = folder(config, data.path())?;
    let name = format!("store-format-{format}");
    let copying = move || upgrade::copy(&dir, &key, &folder, &name);
    let copy = tokio::task::spawn_blocking(copying).await?;
    let copy = copy.context("cannot back up the store before upgrading it; nothing was changed")?;
    info!(copy = %copy.display(), format, "backed up the store before upgrading it");
    Ok(Ok(()))
}

/// A state snapshot and its accompanying files, by name.
type Taken = (Snapshot, BTreeMap<String, Vec<u8>>);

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
        let taken = self.take().map_err(|error| Error::unavailable(error.to_string()))?;
        let (source, (sender, receiver)) = (self.clone(), mpsc::channel(4));
        tokio::task::spawn_blocking(move || {
            let written = source.write(taken, &mut |piece| {
                let piece = Bytes::copy_from_slice(piece);
                sender.blocking_send(Ok(piece)).map_err(|_| io::ErrorKind::BrokenPipe.into())
            });
            if let Err(error) = written {
                // If the reader has gone, the error cannot be reported.
                let _ = sender.blocking_send(Err(Error::unavailable(error.to_string())));
            }
        });
        let pieces = futures::stream::unfold(receiver, async |mut receiver| {
            let piece = receiver.recv().await?;
            Some((piece, receiver))
        });
        Ok(pieces.boxed())
    }

    /// Writes one backup per day until `end` is cancelled.
    pub async fn keep(self, copies: BackupDir, end: CancellationToken) {
        // Only the first of consecutive failures is published as an event.
        let mut told = false;
        loop {
            let (source, copies) = (self.clone(), copies.clone());
            let kept = tokio::task::spawn_blocking(move || source.keep_one(&copies)).await;
            match kept.map_err(io::Error::other).flatten() {
                Ok(None) => {}
                Ok(Some(path)) => {
                    info!(path = %path.display(), "state backup written");
                    told = false;
                }
                Err(error) => {
                    warn!(%error, "the daily state backup failed and will be retried");
                    told = told || self.tell(&error).await;
                }
            }
            if end.run_until_cancelled(tokio::time::sleep(POLL_INTERVAL)).await.is_none() {
                return;
            }
        }
    }

    /// Publishes a backup failure as an event. Returns false if the commit failed.
    async fn tell(&self, error: &io::Error) -> bool {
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

    fn keep_one(&self, copies: &BackupDir) -> io::Result<Option<PathBuf>> {
        let now = clock::now();
        if !copies.is_due(now) {
            return Ok(None);
        }
        let taken = self.take()?;
        let path = copies.add(now, |file| {
            let mut out = io::BufWriter::new(file);
            self.write(taken, &mut |piece| out.write_all(piece))?;
            out.flush()
        });
        let named = |error: io::Error| {
            io::Error::new(error.kind(), format!("{}: {error}", copies.dir().display()))
        };
        path.map(Some).map_err(named)
    }

    fn write(
        &self,
        (at, files): Taken,
        sink: &mut dyn FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        backup::write(&at, &self.node, clock::now(), files, sink)
    }

    fn take(&self) -> io::Result<Taken> {
        // Snapshot first: a key is written to its file before any state refers to it.
        let at = self.store.snapshot();
        let mut files = BTreeMap::new();
        for name in FILES {
            match fs::read(self.data.join(name)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound && name != FILES[0] => {}
                read => {
                    files.insert(name.to_owned(), read?);
                }
            }
        }
        Ok((at, files))
    }
}

/// Makes a directory's entries durable (fsync).
pub fn sync_dir(dir: &Path) -> io::Result<()> {
    File::open(dir)?.sync_all()
}
