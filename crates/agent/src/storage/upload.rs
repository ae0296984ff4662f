//! Uploads: receives an image's content from a client into a pool.
//!
//! A local client can pass an open file, which is read directly. A single-request upload is atomic.
//! A multi-part upload is resumable: the client's new connection replaces its previous one, which
//! may be dead without the server knowing.

use std::collections::HashMap;
use std::collections::hash_map::Entry as MapEntry;
use std::fs::File;
use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use novacron_model::storage::image::{ImageSource, Uploaded};
use novacron_model::{Error, Image, Kind, Object, Result};
use novacron_store::{Key, Snapshot, object};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::assignments;
use crate::node::{Node, object_key_of};
use crate::storage::image::{image_request, is_deleted, progress};
use crate::storage::pool::{ByteStream, Part, PoolImageSource};

/// How long a replaced connection may take to stop.
const TAKEOVER_TIMEOUT: Duration = Duration::from_secs(10);

/// Uploads in progress.
#[derive(Default)]
pub(crate) struct Uploads {
    active: Mutex<HashMap<Uuid, Entry>>,
    ended: Notify,
}

#[derive(Default, Clone)]
struct Entry {
    cancel: CancellationToken,
    /// All bytes have arrived: the image's actor may continue while the client waits for the
    /// result.
    arrived: bool,
    import_done: Arc<Notify>,
}

impl Uploads {
    fn lock(&self) -> MutexGuard<'_, HashMap<Uuid, Entry>> {
        self.active.lock()
    }

    pub fn is_receiving(&self, image: Uuid) -> bool {
        self.lock().get(&image).is_some_and(|entry| !entry.arrived)
    }

    pub fn cancel(&self, image: Uuid) {
        if let Some(entry) = self.lock().get(&image) {
            entry.cancel.cancel();
        }
    }

    /// Notifies the waiting client that the import has succeeded or failed.
    pub fn notify_created(&self, image: Uuid) {
        if let Some(entry) = self.lock().get(&image) {
            entry.import_done.notify_one();
        }
    }
}

/// Receives an image's content and returns once all bytes are durable. The import continues in the
/// background.
pub(crate) async fn whole(
    node: &Arc<Node>,
    image: &Object<Image>,
    length: Option<u64>,
    content: ByteStream,
) -> Result<()> {
    let guard = UploadGuard::start(node, image)?;
    let state = node.store.snapshot();
    let key = object_key_of(&state, image)?;
    check_accepts_upload(&state, &key, image)?;

    let pool = node.pool(&state, image.spec.pool.as_str()).await?;
    let request = image_request(image);
    let source = PoolImageSource::Upload { length, content };
    let receiving =
        pool.require_images()?.receive(&request, source, progress(node, image.meta.uid));
    guard.unless_cancelled(&key, image, receiving).await?;

    // The image's actor does nothing while the upload is registered.
    drop(guard);
    assignments::wake(node, &key);
    Ok(())
}

/// Imports a file that a local client has opened. Returns only once the import has succeeded or
/// failed, because the bytes are not durable before that.
///
/// A failure to build the image from the received bytes is in its status, and is not returned.
pub(crate) async fn file(node: &Arc<Node>, image: &Object<Image>, file: File) -> Result<()> {
    let state = node.store.snapshot();
    let key = object_key_of(&state, image)?;
    if finished_upload(&state, &key, image)?.is_some() {
        // A retry by a client that missed the result.
        return Ok(());
    }

    // This cancels any previous upload of the image. The image may change while that stops, so it
    // is checked afterwards.
    let mut guard = UploadGuard::take_over(node, image).await?;
    let state = node.store.snapshot();
    check_accepts_upload(&state, &key, image)?;

    let pool = node.pool(&state, image.spec.pool.as_str()).await?;
    // The file may have arrived before a daemon crash, and its import may be running.
    if !pool.require_images()?.arrived(image.meta.uid).await? {
        let request = image_request(image);
        let source = PoolImageSource::File(file);
        let receiving =
            pool.require_images()?.receive(&request, source, progress(node, image.meta.uid));
        guard.unless_cancelled(&key, image, receiving).await?;
    }

    // The image's actor builds the image, and notifies this call when it has reported the result.
    let import_done = guard.mark_arrived();
    assignments::wake(node, &key);
    let import_done = import_done.notified().map(Ok);
    guard.unless_cancelled(&key, image, import_done).await
}

/// Receives a part of the content. The import continues once all bytes have arrived.
pub(crate) async fn part(node: &Arc<Node>, image: &Object<Image>, part: Part) -> Result<Uploaded> {
    let state = node.store.snapshot();
    let key = object_key_of(&state, image)?;
    if let Some(done) = finished_upload(&state, &key, image)?
        && part.offset == done.offset.0
        && part.total == done.offset.0
    {
        // The image is ready, and this empty last part is a retry by a client that missed the
        // result. Any other part for a ready image is refused below.
        return Ok(done);
    }

    // This cancels any previous upload, whose connection may be dead. The image may change while
    // that stops, so it is checked afterwards.
    let guard = UploadGuard::take_over(node, image).await?;
    let state = node.store.snapshot();
    check_accepts_upload(&state, &key, image)?;

    let pool = node.pool(&state, image.spec.pool.as_str()).await?;
    let request = image_request(image);
    let receiving =
        pool.require_images()?.receive_part(&request, part, progress(node, image.meta.uid));
    let uploaded = guard.unless_cancelled(&key, image, receiving).await?;

    // The image's actor does nothing while the upload is registered.
    drop(guard);
    if uploaded.complete {
        assignments::wake(node, &key);
    }
    Ok(uploaded)
}

/// How much of an upload has arrived, so that its client can resume it.
pub(crate) async fn uploaded(node: &Arc<Node>, image: &Object<Image>) -> Result<Uploaded> {
    let state = node.store.snapshot();
    let key = object_key_of(&state, image)?;
    if let Some(done) = finished_upload(&state, &key, image)? {
        return Ok(done);
    }

    check_accepts_upload(&state, &key, image)?;
    let pool = node.pool(&state, image.spec.pool.as_str()).await?;
    pool.require_images()?.uploaded(image.meta.uid).await
}

/// A guard that allows one upload per image at a time; released on drop.
struct UploadGuard {
    node: Arc<Node>,
    uid: Uuid,
    cancel: CancellationToken,
}

impl UploadGuard {
    fn start(node: &Arc<Node>, image: &Object<Image>) -> Result<Self> {
        let uid = image.meta.uid;
        match node.uploads.lock().entry(uid) {
            MapEntry::Occupied(_) => {
                let name = image.name();
                Err(Error::conflict(format!("image \"{name}\" is already being uploaded")))
            }
            MapEntry::Vacant(vacant) => {
                let cancel = vacant.insert(Entry::default()).cancel.clone();
                Ok(Self { node: node.clone(), uid, cancel })
            }
        }
    }

    /// Cancels the image's current upload, if any, and takes its place.
    async fn take_over(node: &Arc<Node>, image: &Object<Image>) -> Result<Self> {
        loop {
            // Subscribe before checking, so that no notification is missed.
            let ended = node.uploads.ended.notified();
            match Self::start(node, image) {
                Ok(guard) => return Ok(guard),
                Err(error) => {
                    node.uploads.cancel(image.meta.uid);
                    timeout(TAKEOVER_TIMEOUT, ended).await.map_err(|_| error)?;
                }
            }
        }
    }

    /// Lets the image's actor continue. The returned `Notify` fires when the import ends.
    fn mark_arrived(&mut self) -> Arc<Notify> {
        let mut uploads = self.node.uploads.lock();
        let entry = uploads.entry(self.uid).or_default();
        entry.arrived = true;
        entry.import_done.clone()
    }

    /// Runs `receiving` until the image is deleted, another upload takes over, or the agent stops.
    async fn unless_cancelled<T>(
        &self,
        key: &Key,
        image: &Object<Image>,
        receiving: impl Future<Output = Result<T>>,
    ) -> Result<T> {
        let name = image.name();
        tokio::select! {
            received = receiving => received,
            () = self.cancel.cancelled() => {
                let deleted = is_deleted(&self.node, key, self.uid);
                let what = if deleted { "was deleted" } else { "is sent over another connection" };
                Err(Error::conflict(format!("image \"{name}\" {what}")))
            }
            () = self.node.shutdown.cancelled() => {
                Err(Error::unavailable("the server is shutting down").hint("send it again"))
            }
        }
    }
}

impl Drop for UploadGuard {
    fn drop(&mut self) {
        self.node.uploads.lock().remove(&self.uid);
        self.node.progress.pause(self.uid);
        self.node.uploads.ended.notify_waiters();
    }
}

/// The upload status of an image that is already ready; `None` otherwise.
fn finished_upload(state: &Snapshot, key: &Key, image: &Object<Image>) -> Result<Option<Uploaded>> {
    let current = object::by_key::<Image>(state, key.as_str())?;
    let current = current
        .filter(|current| current.meta.uid == image.meta.uid && current.meta.deleting.is_none());
    let content = current.and_then(|current| current.status.content);
    let ready = content.filter(|content| content.ready.is_some());
    Ok(ready.map(|content| Uploaded { offset: content.size, complete: true }))
}

/// Checks that the image, in its current state, accepts an upload.
fn check_accepts_upload(state: &Snapshot, key: &Key, image: &Object<Image>) -> Result<()> {
    let name = image.name();
    let current = object::by_key::<Image>(state, key.as_str())?;
    let current = current
        .filter(|current| current.meta.uid == image.meta.uid && current.meta.deleting.is_none());
    let current = current.ok_or_else(|| Error::not_found(Image::KIND, name))?;

    if current.spec.source != (ImageSource::Upload {}) {
        return Err(Error::conflict(format!("image \"{name}\" is fetched by its node")));
    }
    if current.status.content.as_ref().is_some_and(|content| content.ready.is_some()) {
        return Err(Error::conflict(format!("image \"{name}\" already has content"))
            .hint("an image never changes; create another one"));
    }
    Ok(())
}
