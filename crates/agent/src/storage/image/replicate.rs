//! Replicates an image that another node imported. Its files are fetched once, when a VM or volume
//! on this node needs them, and are kept until the image is deleted.
//!
//! ```text
//!  needed here ─▶ #copies/NODE ─▶ fetch from another node ─▶ verify ─▶ #copies/NODE, ready
//!                  └── from now on, deletion waits until this node has removed its copy
//! ```

use std::sync::Arc;
use std::time::Duration;

use novacron_model::key::{COPY_INDEX, IMAGE_INDEX, NODE_INDEX};
use novacron_model::monitoring::event::Level;
use novacron_model::storage::catalogue::ImageName;
use novacron_model::storage::image::{COPIES, ImageContent, ImageCopy, ImageKind};
use novacron_model::storage::volume::VolumeSpec;
use novacron_model::{
    Code, Error, Image, Kind, Name, Object, Pool as PoolKind, Result, Time, Vm, Volume, key,
};
use novacron_store::{Key, Snapshot, object};
use tokio::time::sleep;

use super::{commit, deleted, progress};
use crate::actors::ActorSlot;
use crate::assignments;
use crate::node::{Node, project_of};
use crate::report;
use crate::storage::pool::ImageRequest;
use crate::storage::volume::is_backed_by;

/// Delay before fetching from the nodes that have the image is retried.
const RETRY_DELAY: Duration = Duration::from_secs(5);

/// An image that is not on this node yet.
pub(crate) struct Missing {
    pub image: Key,
    /// The CD-ROM drive that needs the image, if any.
    pub drive: Option<Name>,
    /// A sentence that describes the state of the transfer.
    pub reason: String,
}

/// The images that a VM boots or has in its drives and that this node lacks.
pub(crate) fn missing(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
) -> Result<Vec<Missing>> {
    let own = vm.spec.image.iter().map(|name| (None, name.as_str()));
    let media = vm
        .spec
        .cdroms
        .iter()
        .filter_map(|drive| Some((Some(drive.name.clone()), drive.image.as_ref()?.as_str())));
    let mut missing = missing_backing(node, state, key, vm)?;
    for (drive, name) in own.chain(media) {
        let Some(image) = object::get::<Image>(state, Some(project_of(key)?), name)? else {
            continue;
        };
        if drive.is_some() || is_booted(&image) {
            missing
                .extend(check_missing(node, state, key, &image)?.map(|it| Missing { drive, ..it }));
        }
    }
    Ok(missing)
}

/// The missing backing images of disks that migrate here with a VM.
fn missing_backing(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
) -> Result<Vec<Missing>> {
    let mut missing = Vec::new();
    let incoming = vm.status.migration.iter().filter(|it| it.to == node.config.node);
    for disk in incoming.flat_map(|it| &it.disks).filter(|disk| disk.image.is_some()) {
        let project = Some(project_of(key)?);
        let volume = object::expect::<Volume>(state, project, disk.volume.as_str())?;
        let name = volume.spec.image.as_ref().map_or("", |name| name.as_str());
        let image = object::expect::<Image>(state, project, name)?;
        missing.extend(check_missing(node, state, key, &image)?);
    }
    Ok(missing)
}

/// The base image of a new volume, if this node lacks it.
pub(crate) fn missing_base(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    spec: &VolumeSpec,
) -> Result<Option<Missing>> {
    let Some(name) = spec.image.as_ref().filter(|_| spec.source.is_none()) else { return Ok(None) };
    match object::get::<Image>(state, Some(project_of(key)?), name.as_str())? {
        Some(image) => check_missing(node, state, key, &image),
        None => Ok(None),
    }
}

/// Checks whether this node lacks the image. `key` is the key of any object in its project.
fn check_missing(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    image: &Object<Image>,
) -> Result<Option<Missing>> {
    let here = node.name();
    if image.status.is_on(here) || is_shared(state, image)? {
        return Ok(None);
    }
    let name = image.name();
    let copy = image.status.copies.iter().find(|copy| copy.node.as_str() == here);
    let reason = match copy.and_then(|copy| copy.error.as_ref()) {
        Some(error) => format!("cannot copy image \"{name}\" to node \"{here}\": {error}"),
        None => format!("image \"{name}\" is being copied to node \"{here}\""),
    };
    let image = Key::from(key::object::<Image>(Some(project_of(key)?), name));
    Ok(Some(Missing { image, drive: None, reason }))
}

/// Whether a VM that names this image needs its files to boot. For a plain disk image, the VM's
/// volume is enough.
fn is_booted(image: &Object<Image>) -> bool {
    let kind = image.status.content.as_ref().map(|content| content.kind);
    matches!(kind, Some(ImageKind::Bundle | ImageKind::Container))
}

fn is_shared(state: &Snapshot, image: &Object<Image>) -> Result<bool> {
    let pool = object::expect::<PoolKind>(state, None, image.spec.pool.as_str())?;
    Ok(pool.spec.shared)
}

/// Reconciles an image that another node imported; the caller retries on error.
pub(super) async fn reconcile(
    node: &Arc<Node>,
    slot: &ActorSlot,
    state: &Snapshot,
    image: &Object<Image>,
) -> Result<()> {
    let own = image.status.copies.iter().find(|copy| copy.node == node.config.node);
    if image.meta.deleting.is_some() {
        return remove(node, slot, image, own).await;
    }
    let content = image.status.content.as_ref().filter(|content| content.ready.is_some());
    let Some(content) = content else { return Ok(()) };
    if is_shared(state, image)? {
        return Ok(());
    }
    if own.is_some_and(|copy| copy.ready.is_some()) {
        // The report may have been stored although its commit returned an error.
        return wake_users(node, image);
    }

    if users(node, state, image)?.is_empty() && !image.status.is_prefetched_to(node.name()) {
        // No VM or volume needs the image any more.
        return remove(node, slot, image, own).await;
    }
    if own.is_none() {
        report_copy(node, slot, image, None, None).await?;
    }
    let uid = image.meta.uid;
    let fetched = tokio::select! {
        fetched = fetch(node, state, image, content) => fetched,
        () = deleted(node, slot, uid) => return Ok(()),
        () = node.shutdown.cancelled() => return Ok(()),
    };
    node.progress.pause(uid);
    let error = fetched.as_ref().err();
    let ready = error.is_none().then(|| node.now());
    let known = own.and_then(|copy| copy.error.as_ref());
    if ready.is_some() || known != error.map(|error| &error.message) {
        report_copy(node, slot, image, ready, error).await?;
    }
    node.progress.clear(uid);
    wake_users(node, image)?;
    if fetched.is_err() {
        // Waiting actors wake this one each time they reconcile; that must not shorten the delay.
        tokio::select! {
            () = sleep(RETRY_DELAY) => {}
            () = deleted(node, slot, uid) => {}
            () = node.shutdown.cancelled() => {}
        }
    }
    fetched
}

/// Lets the VMs and volumes that wait for the image continue, or report its error.
fn wake_users(node: &Arc<Node>, image: &Object<Image>) -> Result<()> {
    for user in users(node, &node.store.snapshot(), image)? {
        assignments::wake(node, &user);
    }
    Ok(())
}

/// Reports the state of this node's copy.
async fn report_copy(
    node: &Node,
    slot: &ActorSlot,
    image: &Object<Image>,
    ready: Option<Time>,
    error: Option<&Error>,
) -> Result<()> {
    let (here, name) = (node.config.node.clone(), image.name());
    let section = format!("{COPIES}/{here}");
    let copy = ImageCopy { node: here, ready, error: error.map(|error| error.message.clone()) };
    let mut txn = report::section(&node.store.snapshot(), slot.object_key(), &section, &copy)?;
    let here = node.name();
    let found_by = (COPY_INDEX.to_owned(), here.to_owned());
    txn.puts.iter_mut().for_each(|put| put.index.push(found_by.clone()));
    let (level, kind, text) = match error {
        Some(error) => {
            let text = format!("cannot copy image \"{name}\" to node \"{here}\": {error}");
            (Level::Warning, "image.not_copied", text)
        }
        None if ready.is_some() => {
            (Level::Info, "image.copied", format!("image \"{name}\" was copied to node \"{here}\""))
        }
        None => return commit(node, slot.object_key(), txn).await,
    };
    report::add_event(&mut txn, node, image, level, kind, text)?;
    commit(node, slot.object_key(), txn).await
}

/// Removes this node's copy of an image. A node without a status section has no copy.
async fn remove(
    node: &Node,
    slot: &ActorSlot,
    image: &Object<Image>,
    own: Option<&ImageCopy>,
) -> Result<()> {
    let Some(own) = own else { return Ok(()) };
    let state = node.store.snapshot();
    let pool = node.pool(&state, image.spec.pool.as_str()).await?;
    pool.require_images()?.delete_image(image.meta.uid).await?;
    node.progress.clear(image.meta.uid);
    let section = key::section(slot.object_key().as_str(), &format!("{COPIES}/{}", own.node));
    commit(node, slot.object_key(), novacron_store::Txn::new().delete(section)).await
}

/// Fetches the files, trying each node that has them until one succeeds.
async fn fetch(
    node: &Arc<Node>,
    state: &Snapshot,
    image: &Object<Image>,
    content: &ImageContent,
) -> Result<()> {
    let name = image.spec.pool.as_str();
    let pool = node.pool(state, name).await?;
    let uid = image.meta.uid;
    let sha256 = Some(content.sha256.clone()).filter(|sum| !sum.is_empty());
    let request = ImageRequest { uid, sha256, format: image.spec.format };
    let stored = content.stored.unwrap_or(content.size);
    let mut failure = Error::unavailable("no node has it");
    for source in sources(node, image) {
        let files = node.config.peers.image(&source, name, uid).await;
        let adopted = match files {
            Ok(files) => {
                pool.require_images()?
                    .receive_image(&request, stored, files, progress(node, uid))
                    .await
            }
            Err(error) => Err(error),
        };
        match adopted {
            Ok(()) => return Ok(()),
            // The image is just as large on every other source.
            Err(error) if error.code == Code::StorageFull => return Err(error),
            Err(error) => {
                let message = format!("fetching from node \"{source}\" failed: {}", error.message);
                failure = Error { message, ..error };
            }
        }
    }
    Err(failure)
}

/// The nodes that may have the files, starting with the one that imported them.
fn sources(node: &Node, image: &Object<Image>) -> Vec<Name> {
    let first = image.status.location.iter().map(|location| &location.node);
    let copies = image.status.copies.iter().filter(|copy| copy.ready.is_some());
    let all = first.chain(copies.map(|copy| &copy.node));
    all.filter(|source| **source != node.config.node).cloned().collect()
}

/// VMs and volumes of this node that need the image's files.
fn users(node: &Node, state: &Snapshot, image: &Object<Image>) -> Result<Vec<Key>> {
    let mut users = state.indexed(IMAGE_INDEX, &image.meta.uid.to_string(), "");
    let here = (NODE_INDEX.to_owned(), node.name().to_owned());
    users.retain(|user| {
        state.object_records(user.as_str()).iter().any(|it| it.index.contains(&here))
    });
    let mut needing = Vec::new();
    for user in users {
        if needs(state, &user, image)? {
            needing.push(user);
        }
    }
    Ok(needing)
}

fn needs(state: &Snapshot, user: &Key, image: &Object<Image>) -> Result<bool> {
    let kind = user.as_str().split('/').next().unwrap_or_default();
    if kind == Volume::KIND {
        let Some(volume) = object::by_key::<Volume>(state, user.as_str())? else {
            return Ok(false);
        };
        let created = volume.status.data.as_ref().is_some_and(|data| data.ready.is_some());
        return Ok(
            !created && volume.spec.source.is_none() || is_backed_by(state, user, &volume.spec)?
        );
    }
    let Some(vm) = object::by_key::<Vm>(state, user.as_str())? else { return Ok(false) };
    // This is never called for a VM that is migrating away.
    let mut disks = vm.status.migration.iter().flat_map(|migration| &migration.disks);
    if disks.any(|disk| disk.image == Some(image.meta.uid)) {
        return Ok(true);
    }
    let is_own = vm.spec.image.as_ref().map(ImageName::as_str) == Some(image.name());
    let mut media = vm.spec.cdroms.iter().filter_map(|drive| drive.image.as_ref());
    Ok(is_own && is_booted(image) || media.any(|name| name.as_str() == image.name()))
}
