//! Per-image locks that allow one operation on an image at a time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use novacron_model::{Error, Result};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};
use uuid::Uuid;

/// How long an upload waits for a previous, interrupted request to flush its data.
const LOCK_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub struct ImageLocks {
    images: Mutex<BTreeSet<Uuid>>,
    freed: Notify,
}

/// A guard that holds an image's lock until it is dropped.
#[derive(Debug)]
pub struct ImageLock {
    image: Uuid,
    all: Arc<ImageLocks>,
}

impl ImageLocks {
    pub fn lock_image(self: &Arc<Self>, image: Uuid) -> Result<ImageLock> {
        if !self.images.lock().insert(image) {
            return Err(Error::conflict("the image is being imported already"));
        }
        Ok(ImageLock { image, all: Arc::clone(self) })
    }

    /// Locks the image, waiting a limited time for the current holder.
    pub async fn lock_image_soon(self: &Arc<Self>, image: Uuid) -> Result<ImageLock> {
        let deadline = Instant::now() + LOCK_TIMEOUT;
        loop {
            // Subscribe before trying the lock, so that no release is missed.
            let freed = self.freed.notified();
            if let Ok(lock) = self.lock_image(image) {
                return Ok(lock);
            }

            tracing::debug!(%image, "waiting for the image's lock");
            timeout_at(deadline, freed).await.map_err(|_| {
                Error::unavailable("the previous part of the upload is still being written")
                    .hint("query the upload offset again in a moment")
            })?;
        }
    }
}

impl Drop for ImageLock {
    fn drop(&mut self) {
        self.all.images.lock().remove(&self.image);
        self.all.freed.notify_waiters();
    }
}
