//! Disks that come along with a VM on its way: their files on both nodes.

use std::path::PathBuf;
use std::sync::Arc;

use novacron_host::storage::Adopt;
use novacron_model::vm::{LeftFile, Migration, MovingDisk};
use novacron_model::volume::DiskFormat;
use novacron_model::{Bytes, Error, Name, Object, Result, Vm, Volume, key};
use novacron_store::{Key, Snapshot, object};
use uuid::Uuid;

use crate::node::{Node, project_of};
use crate::pool::{ByteStream, Pool, VolumeOrder};
use crate::volume::image_disk;

/// A disk on the node that it comes from.
pub(crate) struct DiskFile {
    pub uid: Uuid,
    pub format: DiskFormat,
    pub pool: Arc<dyn Pool>,
    /// What it takes in the pool.
    pub used: Bytes,
    /// It goes ahead of its guest.
    pub snapshots: bool,
}

pub(super) async fn files(
    node: &Node,
    at: &Snapshot,
    family: &Key,
    migration: &Migration,
) -> Result<Vec<DiskFile>> {
    let mut files = Vec::with_capacity(migration.disks.len());
    for disk in &migration.disks {
        let volume = volume(at, family, disk)?;
        let pool = node.pool(at, disk.pool.as_str()).await?;
        let (uid, format) = (disk.uid, volume.spec.format);
        // One that is not here cannot come along.
        pool.volume(uid, format).await?;
        let used = pool.volume_used(uid).await?;
        files.push(DiskFile { uid, format, pool, used, snapshots: disk.snapshots });
    }
    Ok(files)
}

/// Makes empty disks for a guest that is to come, over the same images; those with snapshots are here already.
pub(super) async fn make(
    node: &Node,
    at: &Snapshot,
    family: &Key,
    migration: &Migration,
) -> Result<()> {
    for disk in migration.disks.iter().filter(|disk| !disk.snapshots) {
        let (pool, order) = order(node, at, family, migration, disk).await?;
        expect(node, pool.as_ref(), migration, disk).await?;
        pool.ensure_volume(&order).await?;
    }
    Ok(())
}

/// Takes a disk's file.
pub(crate) async fn adopt(
    node: &Node,
    family: &Key,
    vm: &Object<Vm>,
    disk: Uuid,
    content: ByteStream,
) -> Result<()> {
    let at = node.store.snapshot();
    let (migration, disk) = moving(vm, disk)?;
    let (pool, order) = order(node, &at, family, migration, disk).await?;
    expect(node, pool.as_ref(), migration, disk).await?;
    let keep = if migration.still { Adopt::All } else { Adopt::Snapshots };
    pool.adopt_volume(&order, content, keep).await
}

/// Makes way for a disk. Only what is left of an earlier try may be in the way: any other file may be the only one.
async fn expect(
    node: &Node,
    pool: &dyn Pool,
    migration: &Migration,
    disk: &MovingDisk,
) -> Result<()> {
    pool.expect_volume(disk.uid, migration.task).await.map_err(|error| {
        let (name, volume) = (node.name(), &disk.volume);
        let message =
            format!("node \"{name}\" does not take volume \"{volume}\": {}", error.message);
        Error { message, ..error }
    })
}

/// Where a disk lies that comes here.
pub(crate) async fn path(
    node: &Node,
    family: &Key,
    vm: &Object<Vm>,
    disk: Uuid,
) -> Result<PathBuf> {
    let at = node.store.snapshot();
    let (migration, disk) = moving(vm, disk)?;
    let pool = node.pool(&at, migration.pool_of(disk).as_str()).await?;
    pool.volume(disk.uid, volume(&at, family, disk)?.spec.format).await
}

/// Removes what a migration that is undone has brought here.
pub(super) async fn forgo(node: &Node, at: &Snapshot, migration: &Migration) -> Result<()> {
    for copy in migration.copies() {
        let pool = node.pool(at, copy.pool.as_str()).await?;
        pool.forgo_volume(copy.volume, migration.task).await?;
    }
    Ok(())
}

/// Removes what this node has of disks that are another's.
pub(super) async fn remove(node: &Node, files: &[LeftFile]) -> Result<()> {
    // They may have come back with another VM since it was decided.
    let at = node.store.snapshot();
    for file in files {
        if !is_wanted(node, &at, file) {
            node.pool(&at, file.pool.as_str()).await?.delete_volume(file.volume).await?;
        }
    }
    Ok(())
}

/// Whether a file is that of a volume which lies here, or is on its way.
fn is_wanted(node: &Node, at: &Snapshot, file: &LeftFile) -> bool {
    let lies_there =
        |volume: &Object<Volume>| volume.meta.uid == file.volume && volume.spec.pool == file.pool;
    let comes_there = |vm: &Object<Vm>| {
        let migration = vm.status.migration.as_ref().filter(|it| it.to == node.config.node);
        migration.is_some_and(|migration| migration.copies().contains(file))
    };
    object::indexed::<Volume>(at, key::NODE_INDEX, node.name()).iter().any(lies_there)
        || object::indexed::<Vm>(at, key::NODE_INDEX, node.name()).iter().any(comes_there)
}

/// The pool of this node in which a volume of the VM lies, or is to lie once that has come here.
pub(super) fn pool_here(node: &Node, vm: &Object<Vm>, volume: &Object<Volume>) -> Name {
    let migration = vm.status.migration.as_ref().filter(|it| it.to == node.config.node);
    let coming = migration.and_then(|it| Some(it.pool_of(it.disk(volume.name())?)));
    coming.unwrap_or(&volume.spec.pool).clone()
}

/// The disk as it is to be here.
async fn order(
    node: &Node,
    at: &Snapshot,
    family: &Key,
    migration: &Migration,
    disk: &MovingDisk,
) -> Result<(Arc<dyn Pool>, VolumeOrder)> {
    let volume = volume(at, family, disk)?;
    let pool = node.pool(at, migration.pool_of(disk).as_str()).await?;
    let image = match disk.image {
        Some(_) => image_disk(node, at, family, &volume.spec).await?,
        None => None,
    };
    // As large as the guest sees it now.
    let now = volume.status.data.as_ref().and_then(|data| data.size);
    let size = now.unwrap_or(volume.spec.size);
    Ok((pool, VolumeOrder { uid: disk.uid, size, format: volume.spec.format, image }))
}

fn volume(at: &Snapshot, family: &Key, disk: &MovingDisk) -> Result<Object<Volume>> {
    let volume = object::expect::<Volume>(at, Some(project_of(family)?), disk.volume.as_str())?;
    if volume.meta.uid == disk.uid {
        return Ok(volume);
    }
    let message = format!("volume \"{}\" is another one than was to come along", disk.volume);
    Err(Error::conflict(message))
}

fn moving(vm: &Object<Vm>, disk: Uuid) -> Result<(&Migration, &MovingDisk)> {
    let migration = vm.status.migration.as_ref();
    let found = migration.and_then(|it| Some((it, it.disks.iter().find(|each| each.uid == disk)?)));
    found.ok_or_else(|| Error::conflict(format!("no such disk comes with VM \"{}\"", vm.name())))
}
