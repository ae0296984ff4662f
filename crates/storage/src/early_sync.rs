//! Syncs a file repeatedly while it is written, so that the disk and the writer work at the same
//! time and the final sync waits only for the tail.

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::time::Duration;

use novacron_model::Result;
use rustix::fs::{Advice, fadvise};
use tokio::sync::oneshot;

use crate::io_error;

/// The pause between two syncs.
const INTERVAL: Duration = Duration::from_millis(20);

/// Awaits `write`, and syncs its file meanwhile. The file need not exist yet, and is closed again
/// when this returns.
pub async fn during<T>(path: &Path, write: impl Future<Output = Result<T>>) -> Result<T> {
    EarlySync::begin(path).finish_after(write).await
}

/// Like [`during`], but frees the page cache of the synced data. The writer then reuses a few pages,
/// and a large file does not displace what the running guests have cached.
pub async fn during_uncached<T>(path: &Path, write: impl Future<Output = Result<T>>) -> Result<T> {
    let sync = |file: &File| {
        file.sync_data()?;
        // It is only advice.
        let _ = fadvise(file, 0, None, Advice::DontNeed);
        Ok(())
    };
    EarlySync::begin_with(path, sync).finish_after(write).await
}

type SyncFile = fn(&File) -> io::Result<()>;

/// The kernel does not report a write error again to a descriptor that is opened later. So the file
/// is intact only if `finish` succeeds.
#[must_use]
pub(crate) struct EarlySync {
    path: PathBuf,
    /// A message asks for the last sync. Without one, the thread stops when this is dropped.
    stop: Sender<()>,
    result: oneshot::Receiver<io::Result<()>>,
}

impl EarlySync {
    pub fn begin(path: &Path) -> Self {
        Self::begin_with(path, File::sync_data)
    }

    fn begin_with(path: &Path, sync: SyncFile) -> Self {
        let (stop, stopped) = channel();
        let (sender, result) = oneshot::channel();
        let file = path.to_owned();
        std::thread::spawn(move || sender.send(sync_until_stopped(&file, sync, &stopped)));
        Self { path: path.to_owned(), stop, result }
    }

    async fn finish_after<T>(self, write: impl Future<Output = Result<T>>) -> Result<T> {
        let written = write.await;
        // Also after a failed write, so that the file is closed when this returns.
        let synced = self.finish().await;

        let value = written?;
        synced?;
        Ok(value)
    }

    async fn finish(self) -> Result<()> {
        // After an error, the thread has already sent its result.
        let _ = self.stop.send(());
        let result = self.result.await.map_err(io::Error::other).flatten();
        result.map_err(io_error::at(&self.path, "write"))
    }

    /// For a thread outside the runtime.
    pub fn finish_blocking(self) -> Result<()> {
        futures::executor::block_on(self.finish())
    }
}

fn sync_until_stopped(path: &Path, sync: SyncFile, stopped: &Receiver<()>) -> io::Result<()> {
    let mut file = File::open(path);
    loop {
        let event = stopped.recv_timeout(INTERVAL);
        // The writer may not have created the file yet.
        file = file.or_else(|_| File::open(path));

        match event {
            Ok(()) => return sync(&file?),
            Err(RecvTimeoutError::Timeout) => {
                if let Ok(file) = &file {
                    sync(file)?;
                }
            }
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_failed_sync_fails_the_write() {
        // This device refuses every sync.
        let written = during(Path::new("/dev/null"), async { Ok(()) }).await;
        assert!(written.unwrap_err().message.contains("/dev/null"));
    }
}
