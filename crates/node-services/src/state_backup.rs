//! Backups of the cluster state: streamed on request, and written daily and for new volume keys.
//!
//! `novacron_raft` defines the backup format. This module decides what a backup contains and when
//! one is taken.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Write};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::StreamExt;
use novacron_api::agents::ByteStream;
use novacron_base::file::AtomicFile;
use novacron_base::task::spawn_blocking;
use novacron_cluster::clock;
use novacron_model::storage::encryption::KEYS;
use novacron_model::{Error, Event, Level, Node, Result, Volume, key};
use novacron_raft::{BackupDir, HistoryPosition, backup};
use novacron_store::{Revision, Snapshot, Store, Txn, events, object};
use tokio::sync::mpsc;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};
use uuid::Uuid;

/// The files of the data directory that are backed up with the store. No other file is backed up,
/// and a backup that contains another is rejected.
pub const FILES: [&str; 3] = ["data.key", "tls/ca.pem", "tls/ca.key"];
/// Holds the ID of the store's history. Whatever replaces the store also removes it.
const HISTORY_FILE: &str = "store/history-id";
/// Interval for checking whether a daily backup is due; also the retry delay after a failure.
const POLL_INTERVAL: Duration = Duration::from_mins(10);
/// Interval for checking whether a volume has a key that is in no backup yet.
const KEY_POLL_INTERVAL: Duration = Duration::from_secs(10);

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
    pub fn stream(&self) -> Result<ByteStream> {
        let contents = self.capture().map_err(|error| Error::unavailable(error.to_string()))?;

        let source = self.clone();
        let (sender, receiver) = mpsc::channel(4);
        tokio::task::spawn_blocking(move || {
            // Without a history, it never expires from a directory of automatic backups.
            let written = source.write(contents, "", &mut |chunk| {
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

    /// Writes one backup per day until `stop` is cancelled. A new volume key causes an interim
    /// backup, because a restored state without that key could not open the volume.
    pub async fn run_automatic(self, backups: BackupDir, stop: CancellationToken) {
        // Only the first of consecutive failures is published as an event.
        let mut reported = false;
        let mut saved_key_revision = None;

        loop {
            let source = self.clone();
            let backups = backups.clone();

            // Read before the backup, so that a key that is stored meanwhile causes another one.
            let key_revision = self.last_key_change();
            let has_new_keys = key_revision > saved_key_revision;
            let write = move || source.write_if_due(&backups, has_new_keys);
            let result = spawn_blocking(write).await;

            match result.map_err(io::Error::other).flatten() {
                Ok(written) => {
                    if let Some(path) = written {
                        info!(path = %path.display(), "state backup written");
                    }
                    reported = false;
                    saved_key_revision = key_revision;
                }
                Err(error) => {
                    warn!(%error, "the daily state backup failed and will be retried");
                    if !reported {
                        reported = self.report_failure(&error).await;
                    }
                }
            }

            let next_check = timeout(POLL_INTERVAL, self.wait_for_key_change(key_revision));
            if stop.run_until_cancelled(next_check).await.is_none() {
                return;
            }
        }
    }

    /// When a volume's key was last stored, if any volume has one.
    fn last_key_change(&self) -> Option<Revision> {
        let state = self.store.snapshot();
        let prefix = key::prefix::<Volume>(None);
        let keys = state.scan(&prefix, "").filter(|record| record.key.section() == Some(KEYS));
        keys.map(|record| record.revision).max()
    }

    async fn wait_for_key_change(&self, seen: Option<Revision>) {
        loop {
            sleep(KEY_POLL_INTERVAL).await;
            if self.last_key_change() > seen {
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

    /// Writes the daily backup if it is due, or else an interim one for new keys. Returns its path.
    fn write_if_due(&self, backups: &BackupDir, has_new_keys: bool) -> io::Result<Option<PathBuf>> {
        let now = clock::now();
        let is_daily = backups.is_due(now);
        let needs_interim = has_new_keys && backups.is_enabled();
        if !is_daily && !needs_interim {
            return Ok(None);
        }

        let history = self.history()?;
        let contents = self.capture()?;
        let position = HistoryPosition { history: &history, revision: contents.0.revision() };
        let write = |file: &mut fs::File| {
            let mut out = io::BufWriter::new(file);
            self.write(contents, &history, &mut |chunk| out.write_all(chunk))?;
            out.flush()
        };

        let path = if is_daily {
            backups.add(now, position, write)
        } else {
            backups.add_interim(position, write)
        };
        let with_path = |error: io::Error| {
            io::Error::new(error.kind(), format!("{}: {error}", backups.dir().display()))
        };
        path.map(Some).map_err(with_path)
    }

    fn history(&self) -> io::Result<String> {
        let path = self.data.join(HISTORY_FILE);
        if !path.try_exists()? {
            AtomicFile::new(&path).private().write(Uuid::now_v7().to_string())?;
        }
        fs::read_to_string(path)
    }

    fn write(
        &self,
        (state, files): Contents,
        history: &str,
        sink: &mut dyn FnMut(&[u8]) -> io::Result<()>,
    ) -> io::Result<()> {
        backup::write(&state, &self.node, history, clock::now(), files, sink)
    }

    fn capture(&self) -> io::Result<Contents> {
        // Snapshot first: a key is written to its file before any state refers to it.
        let state = self.store.snapshot();

        let mut files = BTreeMap::new();
        for name in FILES {
            match fs::read(self.data.join(name)) {
                // Only the data key must exist.
                Err(error) if error.kind() == io::ErrorKind::NotFound && name != FILES[0] => {}
                read => {
                    files.insert(name.to_owned(), read?);
                }
            }
        }
        Ok((state, files))
    }
}
