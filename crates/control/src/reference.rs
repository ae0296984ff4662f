//! Resolves references by name in specs. Errors name the field, and a precondition requires that
//! the referenced object is unchanged at commit.
//!
//! A stored name always stands for the object that it was resolved to. [`enforce`] binds it to that
//! object's UID, and applies the kind's rule when the object is deleted.

mod binding;
mod deletion;
mod migration;
pub(crate) mod recorded;

use novacron_model::storage::catalogue::ImageName;
use novacron_model::storage::image::{ImageSource, ImageState};
use novacron_model::{
    Error, Group, Image, Kind, Name, Network, Object, Pool, Result, Time, key, missing_object,
};
use novacron_store::{Snapshot, Txn, object};
use uuid::Uuid;

use crate::admission::{ProjectRef, Request, require_unchanged};
use crate::storage::pending_image;

pub(crate) use binding::{referrers, target_uids};
pub(crate) use deletion::check_unused_by_versions;
pub use deletion::describe_effects;
pub(crate) use migration::bind_stored;

/// Adds the effects of a transaction on references to it. Fails if it deletes an object that
/// another one needs.
pub(crate) fn enforce(state: &Snapshot, txn: &mut Txn, now: Time) -> Result<()> {
    deletion::release_deleted(state, txn, now)?;
    binding::bind_written(state, txn)
}

pub(crate) fn pool(state: &Snapshot, txn: &mut Txn, name: &Name, field: &str) -> Result<()> {
    find::<Pool>(state, txn, None, name.as_str(), field).map(drop)
}

pub(crate) fn network(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    name: &Name,
    field: &str,
) -> Result<Object<Network>> {
    find(state, txn, Some(project.uid), name.as_str(), field)
}

pub(crate) fn group(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    name: &Name,
    field: &str,
) -> Result<Object<Group>> {
    find(state, txn, Some(project.uid), name.as_str(), field)
}

/// An image that can be used now.
pub(crate) fn image(
    state: &Snapshot,
    txn: &mut Txn,
    project: &ProjectRef,
    name: &Name,
    field: &str,
) -> Result<Object<Image>> {
    let image: Object<Image> = find(state, txn, Some(project.uid), name.as_str(), field)?;
    check_ready(&image, field)?;
    Ok(image)
}

/// An image that is ready, or is being imported from the catalogue; its users then wait for it.
pub(crate) fn ready_or_pending_image(
    request: &Request<'_>,
    txn: &mut Txn,
    project: &ProjectRef,
    name: &ImageName,
    field: &str,
) -> Result<Object<Image>> {
    if let Some(imported) = request.published.imported(name.as_str()) {
        return Ok(imported.clone());
    }

    let image: Object<Image> = find(request.state, txn, Some(project.uid), name.as_str(), field)?;
    let from_catalogue = matches!(image.spec.source, ImageSource::Catalogue(_));
    let is_pending = from_catalogue && pending_image::is_awaited(&image);
    if !is_pending {
        check_ready(&image, field)?;
    }
    Ok(image)
}

fn check_ready(image: &Object<Image>, field: &str) -> Result<()> {
    let state = match image.status.state {
        ImageState::Ready => return Ok(()),
        ImageState::Importing => "still being imported",
        ImageState::Failed => "not usable: its import failed",
        ImageState::Deleting => "being deleted",
    };
    Err(Error::conflict(format!("image \"{}\" is {state}", image.name())).at(field))
}

/// Resolves a reference to an object of any kind.
pub(crate) fn find<K: Kind>(
    state: &Snapshot,
    txn: &mut Txn,
    scope: Option<Uuid>,
    name: &str,
    field: &str,
) -> Result<Object<K>> {
    let Some(found) = object::get::<K>(state, scope, name)? else {
        let kind = key::display_kind(K::KIND);
        return Err(Error::invalid(field, missing_object::message(kind, name))
            .hint(format!("see `novacron {}`", key::list_command(K::KIND))));
    };
    require_unchanged(txn, scope, &found);
    Ok(found)
}
