//! The kinds whose stored form differs from the form that creates them. All other kinds need no
//! code here.

use novacron_model::Bytes;
use novacron_model::kind::KindId;
use novacron_model::storage::catalogue::{image_name, is_entry};
use serde_json::Value;

use super::target::{Target, read};
use crate::client::path::collection_of;
use crate::client::segment;
use crate::failure::{Failure, Result};

/// Adapts the spec of an object that does not exist yet.
pub async fn before_create(target: &Target<'_>, spec: &mut Value) -> Result<()> {
    let name = &target.document.name;
    match target.document.kind {
        KindId::Image if spec["source"].get("upload").is_some() => {
            Err(Failure::usage("an uploaded image cannot be created without its content")
                .hint(format!("run `novacron image import FILE --name {name}` first")))
        }
        KindId::Vm => {
            // A printed VM names the volumes that were created with it. Create those that are gone.
            for disk in disks(spec).filter(|disk| disk["owned"] == true) {
                if volume_of(target, disk).await?.is_none() {
                    remove(disk, "volume");
                }
            }
            Ok(())
        }
        _ => Ok(()),
    }
}

/// Translates the fields of `spec` that only apply at creation into their `stored` form.
pub async fn before_update(target: &Target<'_>, spec: &mut Value, stored: &Value) -> Result<()> {
    if let Some(entry) = spec["image"].as_str().filter(|image| is_entry(image)) {
        spec["image"] = image_name(entry).into();
    }
    let (KindId::Vm, Some(stored)) = (target.document.kind, stored["disks"].as_array()) else {
        return Ok(());
    };
    for disk in disks(spec) {
        if let Some(old) = stored.iter().find(|old| old["name"] == disk["name"]) {
            if let Some(volume) = volume_of(target, old).await? {
                check_volume(disk, &volume)?;
            }
            // `owned` is decided by the server.
            for field in ["size", "pool", "image", "encrypted", "owned"] {
                remove(disk, field);
            }
        }
    }
    // The server adds the root disk of an image.
    if let Some(root) =
        stored.first().filter(|disk| disk["name"] == "root" && disk["owned"] == true)
        && let Some(given) = spec.get_mut("disks").and_then(Value::as_array_mut)
        && given.iter().all(|disk| disk["name"] != "root")
    {
        given.insert(0, root.clone());
    }
    Ok(())
}

/// Rejects a disk whose size, pool, image or encryption differs from that of its existing volume.
fn check_volume(disk: &Value, volume: &Value) -> Result<()> {
    let (name, spec) = (volume["meta"]["name"].as_str().unwrap_or_default(), &volume["spec"]);
    let mebibytes = |size: &Value| {
        let size = serde_json::from_value::<Bytes>(size.clone()).ok();
        size.map(|size| size.0.div_ceil(1 << 20))
    };
    // The size is zero while the volume waits for its image.
    if !disk["size"].is_null()
        && spec["size"] != 0
        && mebibytes(&disk["size"]) != mebibytes(&spec["size"])
    {
        let message = format!("the size of disk {} differs from that of its volume", disk["name"]);
        let size = mebibytes(&disk["size"]).unwrap_or_default();
        return Err(Failure::usage(message)
            .hint(format!("run `novacron volume resize {name} {size}MiB`, or correct the file")));
    }
    if disk["encrypted"].as_bool().is_some_and(|wanted| wanted != (spec["encrypted"] == true)) {
        let message = format!("the encryption of disk {} cannot be changed", disk["name"]);
        return Err(Failure::usage(message).hint(format!("see `novacron volume show {name}`")));
    }
    for field in ["pool", "image"] {
        let Some(given) = disk[field].as_str() else { continue };
        if spec[field] != image_name(given) {
            let message = format!("the {field} of disk {} cannot be changed", disk["name"]);
            return Err(Failure::usage(message).hint(format!("see `novacron volume show {name}`")));
        }
    }
    Ok(())
}

async fn volume_of(target: &Target<'_>, disk: &Value) -> Result<Option<Value>> {
    let Some(name) = disk["volume"].as_str() else { return Ok(None) };
    let path =
        format!("{}/{}", collection_of(KindId::Volume, &target.session.project), segment(name));
    Ok(read(target.session, &path).await?.map(|response| response.value))
}

fn disks(spec: &mut Value) -> impl Iterator<Item = &mut Value> {
    spec.get_mut("disks").and_then(Value::as_array_mut).into_iter().flatten()
}

fn remove(object: &mut Value, field: &str) {
    if let Some(fields) = object.as_object_mut() {
        fields.remove(field);
    }
}
