//! Storage migration: manages the files of a migrating VM's local disks on both nodes.

use std::sync::Arc;

use novacron_model::compute::vm::{LeftoverFile, MigratingDisk, Migration};
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::volume::{DiskFormat, VolumeSpec};
use novacron_model::{Bytes, Error, KindId, Name, Object, Result, Vm, Volume, key};
use novacron_storage::ReceiveMode;
use novacron_store::{Key, Snapshot, object};
use uuid::Uuid;

use crate::node::{Node, project_of};
use crate::storage::pool::{ByteStream, Pool, PoolVolumeRequest};
use crate::storage::volume::image_disk;

/// A disk file on the source node.
pub(crate) struct DiskFile {
    pub uid: Uuid,
    pub format: DiskFormat,
    pub pool: Arc<dyn Pool>,
    /// The space it occupies in the pool.
    pub used: Bytes,
    /// The file has snapshots, so it is sent before the guest.
    pub snapshots: bool,
}

pub(super) async fn files(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    migration: &Migration,
) -> Result<Vec<DiskFile>> {
    let mut files = Vec::with_capacity(migration.disks.len());
    for disk in &migration.disks {
        let volume = volume(state, key, disk)?;
        let pool = node.pool(state, disk.pool.as_str()).await?;
        let uid = disk.uid;
        let format = volume.spec.format;

        // Fail if the file is missing on this node.
        pool.volumes().source(uid, format).await?;
        let used = pool.volumes().volume_used(uid).await?;
        files.push(DiskFile { uid, format, pool, used, snapshots: disk.snapshots });
    }
    Ok(files)
}

/// Creates empty disks, backed by the same images, for an incoming guest. Disks with snapshots have
/// already been copied.
pub(super) async fn create_disks(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    migration: &Migration,
) -> Result<()> {
    for disk in migration.disks.iter().filter(|disk| !disk.snapshots) {
        let (pool, request) = volume_request(node, state, key, migration, disk).await?;
        prepare_incoming(node, pool.as_ref(), migration, disk).await?;
        pool.volumes().ensure_volume(&request).await?;
        check_same_size(pool.as_ref(), &request, &disk.volume).await?;
    }
    Ok(())
}

/// A mirror needs disks of equal size, and LVM rounds sizes up.
async fn check_same_size(pool: &dyn Pool, request: &PoolVolumeRequest, name: &Name) -> Result<()> {
    let PoolVolumeRequest { uid, size, format, .. } = *request;
    if !matches!(pool.volumes().source(uid, format).await?, DiskSource::Block(_)) {
        return Ok(());
    }

    let rounded = pool.volumes().grow_volume(uid, format, size, request.key.as_ref()).await?;
    if rounded == size {
        return Ok(());
    }

    let message = format!("the size of volume \"{name}\" is not a whole number of LVM extents");
    let mib = rounded.0.div_ceil(1 << 20);
    Err(Error::conflict(message)
        .hint(format!("run `novacron volume resize {name} {mib}MiB` first")))
}

/// Receives a disk's file.
pub(crate) async fn receive_disk(
    node: &Node,
    key: &Key,
    vm: &Object<Vm>,
    disk: Uuid,
    content: ByteStream,
) -> Result<()> {
    let state = node.store.snapshot();
    let (migration, disk) = migrating_disk(vm, disk)?;
    let (pool, request) = volume_request(node, &state, key, migration, disk).await?;
    prepare_incoming(node, pool.as_ref(), migration, disk).await?;

    let keep = if migration.still { ReceiveMode::All } else { ReceiveMode::Snapshots };
    pool.volumes().require_transfers()?.receive_volume(&request, content, keep).await
}

/// Prepares for an incoming disk. Only the remains of an earlier attempt may be replaced, because
/// any other file may be the only copy.
async fn prepare_incoming(
    node: &Node,
    pool: &dyn Pool,
    migration: &Migration,
    disk: &MigratingDisk,
) -> Result<()> {
    let transfers = pool.volumes().require_transfers()?;
    transfers.prepare_incoming(disk.uid, migration.task).await.map_err(|error| {
        let name = node.name();
        let volume = &disk.volume;
        let message = format!("node \"{name}\" refused volume \"{volume}\": {}", error.message);
        Error { message, ..error }
    })
}

/// The local source of an incoming disk.
pub(crate) async fn source(
    node: &Node,
    key: &Key,
    vm: &Object<Vm>,
    disk: Uuid,
) -> Result<DiskSource> {
    let state = node.store.snapshot();
    let (migration, disk) = migrating_disk(vm, disk)?;
    let pool = node.pool(&state, migration.pool_of(disk).as_str()).await?;
    pool.volumes().source(disk.uid, volume(&state, key, disk)?.spec.format).await
}

/// Removes the disks that a rolled-back migration created here.
pub(super) async fn discard_incoming(
    node: &Node,
    state: &Snapshot,
    migration: &Migration,
) -> Result<()> {
    for copy in migration.target_files() {
        let pool = node.pool(state, copy.pool.as_str()).await?;
        pool.volumes().require_transfers()?.discard_incoming(copy.volume, migration.task).await?;
        tracing::info!(volume = %copy.volume, pool = %copy.pool, "discarded an incoming disk");
    }
    Ok(())
}

/// Removes local files of disks that now belong to another node.
pub(super) async fn remove(node: &Node, files: &[LeftoverFile]) -> Result<()> {
    // They may have returned with another VM since the removal was decided.
    let state = node.store.snapshot();
    for file in files {
        if !is_wanted(node, &state, file)? {
            let pool = node.pool(&state, file.pool.as_str()).await?;
            pool.volumes().delete_volume(file.volume).await?;
            tracing::info!(
                volume = %file.volume,
                pool = %file.pool,
                "deleted the local file of a disk that belongs to another node"
            );
        }
    }
    Ok(())
}

/// Whether a file belongs to a volume that is stored on this node or is migrating to it.
fn is_wanted(node: &Node, state: &Snapshot, file: &LeftoverFile) -> Result<bool> {
    let assigned = state.indexed(key::NODE_INDEX, node.name(), "");
    if let Some(volume_key) = object::key_with_uid::<Volume>(state, assigned.clone(), file.volume)?
        && let Some(volume) = object::get_spec::<Volume>(state, volume_key.as_str())?
        && volume.spec.pool == file.pool
    {
        return Ok(true);
    }

    // Only the migrations are decoded, so that the node's other VMs cannot fail the removal.
    for object_key in assigned.iter().filter(|key| KindId::of_key(key.as_str()) == Some(KindId::Vm))
    {
        let migration = object::section::<Migration>(state, object_key.as_str(), "migration")?;
        let incoming = migration.filter(|migration| migration.to == node.config.node);
        if incoming.is_some_and(|migration| migration.target_files().contains(file)) {
            return Ok(true);
        }
    }
    Ok(false)
}

/// The pool on this node that stores a volume of the VM, or will store it after the migration.
pub(super) fn pool_here(node: &Node, vm: &Object<Vm>, volume: &Object<Volume>) -> Name {
    if let Some(migration) = &vm.status.migration
        && migration.to == node.config.node
        && let Some(disk) = migration.disk(volume.name())
    {
        return migration.pool_of(disk).clone();
    }
    volume.spec.pool.clone()
}

/// The target pool and the desired state of an incoming disk.
async fn volume_request(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    migration: &Migration,
    disk: &MigratingDisk,
) -> Result<(Arc<dyn Pool>, PoolVolumeRequest)> {
    let volume = volume(state, key, disk)?;
    let pool = node.pool(state, migration.pool_of(disk).as_str()).await?;
    let image = match disk.image {
        Some(_) => image_disk(node, state, key, &volume.spec).await?,
        None => None,
    };

    // Use the size that the guest currently sees.
    let current = volume.status.data.as_ref().and_then(|data| data.size);
    let size = current.unwrap_or(volume.spec.size);
    let key = crate::storage::volume_key::open(node, key, &volume).await?;
    let VolumeSpec { format, cluster_size, .. } = volume.spec;
    Ok((pool, PoolVolumeRequest { uid: disk.uid, size, format, cluster_size, image, key }))
}

fn volume(state: &Snapshot, key: &Key, disk: &MigratingDisk) -> Result<Object<Volume>> {
    let volume = object::expect::<Volume>(state, Some(project_of(key)?), disk.volume.as_str())?;
    if volume.meta.uid == disk.uid {
        return Ok(volume);
    }
    let message = format!("volume \"{}\" was replaced during the migration", disk.volume);
    Err(Error::conflict(message))
}

fn migrating_disk(vm: &Object<Vm>, disk: Uuid) -> Result<(&Migration, &MigratingDisk)> {
    let unknown = || Error::conflict(format!("no such disk migrates with VM \"{}\"", vm.name()));
    let migration = vm.status.migration.as_ref().ok_or_else(unknown)?;
    let found = migration.disks.iter().find(|candidate| candidate.uid == disk);
    Ok((migration, found.ok_or_else(unknown)?))
}
