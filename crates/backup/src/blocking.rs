//! Blocking work on a bounded number of threads. The allocator keeps free memory for each thread,
//! so a thread for every concurrent read costs more than the buffers do.

use std::sync::Arc;

use novacron_base::task::{spawn, spawn_blocking};
use tokio::sync::Semaphore;

use crate::{Error, Result};

/// Runs `work` on a blocking thread once `threads` has a permit.
pub(crate) async fn run_limited<T: Send + 'static>(
    threads: Arc<Semaphore>,
    work: impl FnOnce() -> T + Send + 'static,
) -> Result<T> {
    // A separate task holds the permit, so a stream that is not being polled cannot block others.
    let task = spawn(async move {
        let _permit = threads.acquire_owned().await;
        spawn_blocking(work).await
    });
    let joined = task.await?;
    joined.map_err(Error::from)
}
