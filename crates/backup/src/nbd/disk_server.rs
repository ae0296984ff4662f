//! A server for one disk of a backup, from which a running guest reads.
//!
//! It runs for as long as it has clients, so no process ID is needed to stop it.

use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use tokio::net::UnixListener;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};

use super::serve;
use crate::{BlockSource, Error, IndexCache, Location, PrefetchingReader, Repository, Result};

/// How long a read waits for a repository that is down before the guest gets an I/O error.
const OUTAGE_MAX: Duration = Duration::from_mins(2);
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// Everything that a server needs. It holds secrets, so pass it through a pipe.
#[derive(Serialize, Deserialize)]
pub struct DiskServerConfig {
    pub location: Location,
    /// The result of [`crate::Key::export`].
    pub key: String,
    /// The backup's id.
    pub backup: String,
    pub disk: String,
    /// The damaged ranges of the disk that read as zeros.
    #[serde(default)]
    pub lost: Vec<Range<u64>>,
    /// The directory of the namespace's [`IndexCache`].
    pub cache_dir: Option<PathBuf>,
}

impl DiskServerConfig {
    /// Opens the disk. Its reads wait out a short outage of the repository. Each one that fails on
    /// damaged data calls `on_damage`, because NBD tells the client only of an I/O error.
    pub async fn open(
        &self,
        cache: IndexCache,
        on_damage: impl Fn() + Send + Sync + 'static,
    ) -> Result<Arc<dyn BlockSource>> {
        let repository = Repository::open(&self.location).await?.with_cache(cache);
        let namespace = repository.namespace(&self.key.parse()?).await?;
        let disk = namespace.open_disk_for_guest(&self.backup, &self.disk, &self.lost).await?;
        Ok(Arc::new(ServedDisk { disk, on_damage: Box::new(on_damage) }))
    }
}

struct ServedDisk {
    disk: PrefetchingReader,
    on_damage: Box<dyn Fn() + Send + Sync>,
}

impl ServedDisk {
    fn notice(&self, error: &Error) {
        if matches!(error, Error::Damaged(_)) {
            (self.on_damage)();
        }
    }
}

#[async_trait]
impl BlockSource for ServedDisk {
    fn size(&self) -> u64 {
        self.disk.size()
    }

    async fn read_at(&self, offset: u64, length: usize) -> Result<Bytes> {
        let read = retry_during_outage(|| self.disk.read_at(offset, length)).await;
        read.inspect_err(|error| self.notice(error))
    }

    async fn allocated(&self, range: Range<u64>) -> Result<Vec<Range<u64>>> {
        let ranges = retry_during_outage(|| self.disk.allocated(range.clone())).await;
        ranges.inspect_err(|error| self.notice(error))
    }
}

async fn retry_during_outage<T, F: Future<Output = Result<T>>>(read: impl Fn() -> F) -> Result<T> {
    let deadline = Instant::now() + OUTAGE_MAX;
    loop {
        match read().await {
            Err(error) if is_outage(&error) && Instant::now() < deadline => {
                tracing::debug!(%error, "retrying a read from a backup");
                sleep(RETRY_DELAY).await;
            }
            result => return result,
        }
    }
}

/// Whether the error may end when the repository's server or mount returns.
fn is_outage(error: &Error) -> bool {
    matches!(
        error,
        Error::Unreachable(_)
            | Error::Rejected(_)
            | Error::Storage(_)
            | Error::NotRepository(_)
            | Error::OtherRepository(_)
    )
}

/// Serves `disk` as the default export until no connection has been open for `idle`.
pub async fn serve_until_idle(listener: UnixListener, disk: Arc<dyn BlockSource>, idle: Duration) {
    let mut connections = JoinSet::new();
    loop {
        let is_idle = connections.is_empty();
        tokio::select! {
            biased;
            accepted = listener.accept() => match accepted {
                Ok((stream, _)) => drop(connections.spawn(serve(stream, "", disk.clone()))),
                // A lack of descriptors must not end the connections that are open.
                Err(_) if !is_idle => sleep(RETRY_DELAY).await,
                Err(_) => return,
            },
            _ = connections.join_next(), if !is_idle => {}
            () = sleep(idle), if is_idle => return,
        }
    }
}
