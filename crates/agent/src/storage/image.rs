//! The image actor: imports an image from a URL or a client upload, and deletes it.
//!
//! An import is atomic. An import from a URL restarts if a daemon shutdown interrupted it.
//! [`crate::storage::upload`] receives the bytes from clients. For a file passed as an open
//! descriptor, the checksum may be computed after the image is ready, unless it had to be verified.

pub(crate) mod replicate;

use std::sync::Arc;
use std::time::Duration;

use novacron_base::Backoff;
use novacron_model::monitoring::event::Level;
use novacron_model::storage::image::{ImageContent, ImageKind, ImageSource};
use novacron_model::task::Live;
use novacron_model::{Bytes, Error, Image, Name, Object, Result};
use novacron_store::version::EXPORTED_SETTINGS;
use novacron_store::{Key, Snapshot, object, version};
use tokio::time::sleep;
use tracing::{info, warn};
use uuid::Uuid;

use crate::actors::ActorSlot;
use crate::node::Node;
use crate::report;
use crate::storage::pool::{ImageRequest, Pool, PoolImageSource, Progress};

const SECTION: &str = "content";
const RETRY_MAX: Duration = Duration::from_secs(30);

/// Reconciles one image until it is idle, or the agent shuts down.
pub(crate) async fn run(node: Arc<Node>, mut slot: ActorSlot) {
    let mut backoff = Backoff::new(Duration::from_secs(1), RETRY_MAX);
    while !node.shutdown.is_cancelled() {
        slot.clear_wakeup();
        let span = crate::trace::storage_span(&node.store.snapshot(), slot.object_key());
        let result = span.scope(reconcile(&node, &slot)).await;

        match span.finish(result) {
            Ok(()) if slot.try_release() => return,
            Ok(()) => backoff.reset(),
            Err(error) => {
                warn!(%error, "cannot reconcile image; retrying");
                tokio::select! {
                    () = node.shutdown.cancelled() => return,
                    () = sleep(backoff.next_delay()) => {}
                    () = slot.wait_for_wakeup() => {}
                }
            }
        }
    }
}

/// Reconciles the image once; the caller retries on error.
async fn reconcile(node: &Arc<Node>, slot: &ActorSlot) -> Result<()> {
    let state = node.store.snapshot();
    let Some(image) = object::by_key::<Image>(&state, slot.object_key().as_str())? else {
        return Ok(());
    };
    // The location is the node that imports the image. Any other node can only have a copy.
    if image.status.location.as_ref().is_none_or(|location| location.node != node.config.node) {
        return replicate::reconcile(node, slot, &state, &image).await;
    }
    if image.meta.deleting.is_some() {
        return delete(node, slot, &state, &image).await;
    }

    let content = image.status.content.as_ref();
    if let Some(content) = content.filter(|content| content.ready.is_some()) {
        // An image from a local file can become ready before its checksum has been computed.
        if content.sha256.is_empty() {
            add_checksum(node, slot, &state, &image, content).await?;
        }
        return Ok(());
    }

    if node.uploads.is_receiving(image.meta.uid) {
        // The upload is still running; it wakes this actor when it finishes.
        return Ok(());
    }

    let pool = node.pool(&state, image.spec.pool.as_str()).await?;
    if pool.require_images()?.arrived(image.meta.uid).await? {
        // The pool has all the bytes, from an upload or an interrupted import, so no source is
        // needed.
        return import(node, slot, pool.as_ref(), &image, None).await;
    }

    let source = match &image.spec.source {
        // Only the client can continue an upload. One that has been inactive for a day is removed.
        ImageSource::Upload {} => return pool.require_images()?.drop_stale(image.meta.uid).await,
        // Content that is not ready reports a failed import. That result is final: the user retries
        // with a new import, which replaces the image.
        _ if content.is_some() => return Ok(()),
        ImageSource::Url(url) => Some(PoolImageSource::Url(url.clone())),
        ImageSource::Catalogue(name) => Some(PoolImageSource::Catalogue(name.clone())),
        // `import` exports the VM or links the shared files, so that a failure is stored in the
        // image's status like that of any other import.
        ImageSource::Vm(_) | ImageSource::Shared(_) => None,
    };
    import(node, slot, pool.as_ref(), &image, source).await
}

async fn delete(
    node: &Node,
    slot: &ActorSlot,
    state: &Snapshot,
    image: &Object<Image>,
) -> Result<()> {
    if report::is_cleaned(state, slot.object_key()) {
        return Ok(());
    }

    node.uploads.cancel(image.meta.uid);
    let pool = node.pool(state, image.spec.pool.as_str()).await?;
    pool.require_images()?.delete_image(image.meta.uid).await?;
    info!(pool = %image.spec.pool, uid = %image.meta.uid, "deleted the image");

    let txn = report::cleaned(node, state, slot.object_key(), image.meta.uid, SECTION)?;
    commit(node, slot.object_key(), txn).await?;
    node.progress.clear(image.meta.uid);
    Ok(())
}

/// Imports the image and reports the result. Without a `source`, it uses the bytes that the pool
/// has received, or exports the VM that the spec names. A failed import is stored in the image's
/// status, and is not returned as an error.
async fn import(
    node: &Arc<Node>,
    slot: &ActorSlot,
    pool: &dyn Pool,
    image: &Object<Image>,
    source: Option<PoolImageSource>,
) -> Result<()> {
    let uid = image.meta.uid;
    info!(pool = %image.spec.pool, "importing the image");
    let imported = tokio::select! {
        imported = fetch_and_build(node, pool, image, source) => Some(imported),
        () = wait_for_deletion(node, slot, uid) => None,
        () = node.shutdown.cancelled() => None,
    };
    // This ends the progress display, but keeps its log for the report below.
    node.progress.pause(uid);
    // An interrupted import reports nothing: the next pass deletes the image, or the next daemon
    // imports it again.
    let Some(imported) = imported else { return Ok(()) };

    let mut content = match imported {
        Ok(content) => {
            info!(bytes = content.size.0, "stored the image in its pool");
            content
        }
        Err(error) => failed_content(&error),
    };

    // Members with an older version must be able to parse the report. So a kind of image that they
    // do not know fails the import, and a format that they do not know is left out.
    let state = node.store.snapshot();
    if content.kind == ImageKind::Container && version::active(state.state()) < version::DRIVERS {
        content = failed_content(&Error::unsupported("container images need cluster version 4"));
    }
    if version::active(state.state()) < version::MORE_IMAGE_FORMATS {
        content.format = content.format.filter(|format| format.predates_version_4());
    }

    let mut txn = report::section(&state, slot.object_key(), SECTION, &content)?;
    let name = image.name();
    let (level, kind, text) = match &content.error {
        None => (Level::Info, "image.imported", format!("image \"{name}\" is ready")),
        Some(error) => {
            (Level::Error, "image.failed", format!("image \"{name}\" was not imported: {error}"))
        }
    };
    report::add_event(&mut txn, node, image, level, kind, text)?;
    report::add_log(&mut txn, node, &state, slot.object_key(), uid)?;
    commit(node, slot.object_key(), txn).await?;

    node.progress.clear(uid);
    // A client may be waiting for the end of the import, whether or not it has succeeded.
    node.uploads.notify_created(uid);
    Ok(())
}

/// Computes the checksum of an image that became ready without one.
async fn add_checksum(
    node: &Arc<Node>,
    slot: &ActorSlot,
    state: &Snapshot,
    image: &Object<Image>,
    content: &ImageContent,
) -> Result<()> {
    let uid = image.meta.uid;
    let pool = node.pool(state, image.spec.pool.as_str()).await?;
    let images = pool.require_images()?;
    let sha256 = tokio::select! {
        sha256 = images.checksum(uid) => sha256?,
        () = wait_for_deletion(node, slot, uid) => return Ok(()),
        () = node.shutdown.cancelled() => return Ok(()),
    };

    let content = ImageContent { sha256, ..content.clone() };
    let txn = report::section(&node.store.snapshot(), slot.object_key(), SECTION, &content)?;
    commit(node, slot.object_key(), txn).await
}

/// Receives the source's bytes unless they have arrived, and builds the image from them.
async fn fetch_and_build(
    node: &Arc<Node>,
    pool: &dyn Pool,
    image: &Object<Image>,
    source: Option<PoolImageSource>,
) -> Result<ImageContent> {
    let uid = image.meta.uid;
    let source = match &image.spec.source {
        ImageSource::Vm(copy) if !pool.require_images()?.arrived(uid).await? => {
            Some(Box::pin(crate::storage::export::vm::as_image_source(node, image, copy)).await?)
        }
        ImageSource::Shared(original) => {
            pool.require_images()?.link_image(uid, original.uid).await?;
            None
        }
        _ => source,
    };
    if let Some(source) = source {
        pool.require_images()?.receive(&image_request(image), source, progress(node, uid)).await?;
    }

    let mut content =
        pool.require_images()?.finish(&image_request(image), progress(node, uid)).await?;
    if matches!(image.spec.source, ImageSource::Shared(_)) {
        let name = Name::new(image.name())?;
        content.machine = content.machine.map(|machine| machine.hardware_only(name));
    }
    if let Some(machine) = &mut content.machine {
        machine.settings.take_if(|_| !node.has_version(EXPORTED_SETTINGS));
    }
    Ok(ImageContent { ready: Some(node.now()), ..content })
}

pub(crate) fn image_request(image: &Object<Image>) -> ImageRequest {
    ImageRequest {
        uid: image.meta.uid,
        sha256: image.spec.sha256.clone(),
        format: image.spec.format,
    }
}

pub(crate) fn progress(node: &Node, uid: Uuid) -> Progress {
    let progress = node.progress.clone();
    Arc::new(move |live: Live| progress.set(uid, live))
}

/// Whether this node has no work for an image until the image changes.
pub(crate) fn is_idle(node: &str, image: &Object<Image>) -> bool {
    let status = &image.status;

    // A node that has not imported the image can only have a copy to fetch or to delete.
    if status.location.as_ref().is_none_or(|location| location.node.as_str() != node) {
        if status.is_prefetched_to(node) && !status.is_on(node) {
            return false;
        }
        let mut copies = status.copies.iter().filter(|copy| copy.node.as_str() == node);
        return copies.all(|copy| copy.ready.is_some() && image.meta.deleting.is_none());
    }

    let is_final = |content: &ImageContent| {
        content.error.is_some() || (content.ready.is_some() && !content.sha256.is_empty())
    };
    image.meta.deleting.is_none() && status.content.as_ref().is_some_and(is_final)
}

/// Returns once the image is being deleted.
async fn wait_for_deletion(node: &Node, slot: &ActorSlot, uid: Uuid) {
    while !is_deleted(node, slot.object_key(), uid) {
        slot.wait_for_wakeup().await;
    }
}

/// An image that cannot be decoded still exists.
pub(crate) fn is_deleted(node: &Node, key: &Key, uid: Uuid) -> bool {
    let image = object::by_key::<Image>(&node.store.snapshot(), key.as_str());
    image.is_ok_and(|image| {
        image.is_none_or(|image| image.meta.deleting.is_some() || image.meta.uid != uid)
    })
}

fn failed_content(error: &Error) -> ImageContent {
    ImageContent {
        kind: ImageKind::Disk,
        format: None,
        ready: None,
        sha256: String::new(),
        size: Bytes(0),
        virtual_size: Bytes(0),
        stored: None,
        machine: None,
        error: Some(error.clone()),
    }
}

async fn commit(node: &Node, key: &Key, txn: novacron_store::Txn) -> Result<()> {
    node.commit(txn).await.map_err(|error| {
        report::warn(key, &error);
        Error::unavailable(error.to_string())
    })
}
