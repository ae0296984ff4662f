//! Exports: streams the content of a volume, a whole VM or a snapshot to a client.
//!
//! The content is read under the volume lock, so that no guest starts on it and no snapshot is
//! deleted meanwhile. It is staged in an unnamed file in the pool, which disappears when the client
//! disconnects.

pub(crate) mod vm;

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt;
use novacron_model::compute::bulk_import::ImportLock;
use novacron_model::storage::snapshot::SnapshotState;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::{Error, Kind, Object, Result, Snapshot as VmSnapshot, Vm, Volume, key};
use novacron_store::{Key, Snapshot, object};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::timeout;
use tracing::info;
use uuid::Uuid;

use crate::node::{EXPORTS, Node, object_key_of, project_of};
use crate::storage::pool::{Content, PoolExportRequest};
use crate::storage::volume::backing;

/// How long an export may wait for others.
const QUEUE_MAX: Duration = Duration::from_mins(5);

/// Exports a volume, after waiting for an export slot on this node and for the volume lock.
///
/// The content is staged in a temporary file, so the lock is released on return. The slot is held
/// until the content has been read or dropped.
pub(crate) async fn volume(
    node: &Arc<Node>,
    volume: &Object<Volume>,
    snapshot: Option<&str>,
    into: DiskFormat,
) -> Result<Content> {
    let key = object_key_of(&node.store.snapshot(), volume)?;
    let staged = async {
        // Wait for the slot first, because the volume lock keeps guests from starting.
        let permit = acquire_permit(node).await?;
        let _locks = node.volume_locks.lock_for_reading(vec![volume.meta.uid]).await;

        // The volume may have been deleted during the wait, or its VM started.
        let state = node.store.snapshot();
        let volume = reread(&state, &key, volume)?;
        // A running guest changes the volume, but not its snapshots.
        let tag = if let Some(name) = snapshot {
            Some(snapshot_tag(&state, &key, &volume, name)?)
        } else {
            check_unused(node, &volume).await?;
            if let Some(attachment) = &volume.status.attachment {
                let vm = object::get(&state, Some(project_of(&key)?), attachment.vm.as_str())?;
                vm.as_ref().map_or(Ok(()), check_not_standby)?;
            }
            None
        };

        let content = stage(node, &state, &key, &volume, tag, into).await?;
        Ok(hold_permit(permit, content))
    };

    tokio::select! {
        staged = staged => staged,
        () = node.shutdown.cancelled() => Err(shutting_down()),
    }
}

/// A standby's disks may be between two recovery points.
fn check_not_standby(vm: &Object<Vm>) -> Result<()> {
    if !vm.status.is_standby() {
        return Ok(());
    }
    Err(Error::conflict(format!("VM \"{}\" is a standby, so its disks are changing", vm.name()))
        .hint("export one of its snapshots (CLI: --snapshot), which you can take now"))
}

/// Acquires one of the node's export slots.
async fn acquire_permit(node: &Node) -> Result<OwnedSemaphorePermit> {
    let permit = timeout(QUEUE_MAX, node.exports.clone().acquire_owned()).await;
    let busy = || {
        let message = format!("{EXPORTS} exports are running on node \"{}\"", node.name());
        Error::unavailable(message).hint("try again when one of them is done")
    };
    permit.map_err(|_| busy())?.map_err(|_| shutting_down())
}

/// Holds the permit until the content has been read or dropped.
fn hold_permit(permit: OwnedSemaphorePermit, content: Content) -> Content {
    let bytes = content.bytes.inspect(move |_| {
        let _held = &permit;
    });
    Content { size: content.size, bytes: bytes.boxed() }
}

/// Converts the volume, or its snapshot, into an unnamed file with the format `into`.
async fn stage(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    volume: &Object<Volume>,
    snapshot: Option<Uuid>,
    into: DiskFormat,
) -> Result<Content> {
    if volume.spec.is_encrypted() {
        let name = volume.name();
        let message = format!("volume \"{name}\" is encrypted, but an export would not be");
        return Err(Error::conflict(message).hint(format!(
            "export an unencrypted clone \
             (CLI: `novacron volume clone {name} NEW --encrypted=false`)"
        )));
    }

    info!(volume = volume.name(), uid = %volume.meta.uid, format = ?into, "exporting a volume");
    let format = volume.spec.format;
    let backing = backing(node, state, key, &volume.spec).await?;
    let pool = node.pool(state, volume.spec.pool.as_str()).await?;
    let request = PoolExportRequest { uid: volume.meta.uid, format, backing, snapshot, into };
    pool.volumes().require_exports()?.export_volume(&request).await
}

/// Re-reads the volume; an error if it is deleted or not ready.
fn reread(state: &Snapshot, key: &Key, requested: &Object<Volume>) -> Result<Object<Volume>> {
    let name = requested.name();
    let volume = object::by_key::<Volume>(state, key.as_str())?;
    let volume = volume.filter(|volume| volume.meta.uid == requested.meta.uid);
    let volume = volume.filter(|volume| volume.meta.deleting.is_none());
    let volume = volume.ok_or_else(|| Error::not_found(Volume::KIND, name))?;
    check_ready(&volume)?;

    if let Some(attachment) = &volume.status.attachment {
        let vm_key = key::object::<Vm>(Some(project_of(key)?), attachment.vm.as_str());
        if state.get(&key::section(&vm_key, ImportLock::SECTION)).is_some() {
            return Err(Error::conflict(format!("volume \"{name}\" is being imported")));
        }
    }
    Ok(volume)
}

/// Fails unless the pool has all of the volume's data.
fn check_ready(volume: &Object<Volume>) -> Result<()> {
    if volume.status.is_archived() {
        return Err(Error::conflict(format!("volume \"{}\" is archived", volume.name()))
            .hint(format!("recall it with `novacron volume recall {}`", volume.name())));
    }
    if volume.status.unfinished_restore().is_some() {
        return Err(Error::conflict(format!("volume \"{}\" is being restored", volume.name())));
    }

    if volume.status.data.as_ref().is_some_and(|data| data.ready.is_some()) {
        return Ok(());
    }
    let name = volume.name();
    Err(Error::conflict(format!("volume \"{name}\" is not ready"))
        .hint(format!("`novacron volume show {name}` says why")))
}

/// Checks that no guest can write to the volume.
async fn check_unused(node: &Node, volume: &Object<Volume>) -> Result<()> {
    let Some(attachment) = &volume.status.attachment else { return Ok(()) };
    match node.drivers.find(attachment.vm_uid).await? {
        None => Ok(()),
        Some(_) => Err(vm_is_running(attachment.vm.as_str())),
    }
}

fn vm_is_running(vm: &str) -> Error {
    Error::conflict(format!("VM \"{vm}\" is running"))
        .hint("stop it first, or name a snapshot (CLI: --snapshot)")
}

/// Resolves a snapshot name: `SNAPSHOT` of the volume's VM, or `VM.SNAPSHOT` of any VM.
fn snapshot_tag(state: &Snapshot, key: &Key, volume: &Object<Volume>, name: &str) -> Result<Uuid> {
    let full = match (&volume.status.attachment, name.contains('.')) {
        (_, true) => name.to_owned(),
        (Some(attachment), false) => format!("{}.{name}", attachment.vm),
        (None, false) => {
            let message = format!("volume \"{}\" is not attached to a VM", volume.name());
            return Err(Error::invalid("snapshot", message)
                .hint("name the snapshot with its VM: VM.SNAPSHOT"));
        }
    };

    let snapshot = ready_snapshot(state, key, &full)?;
    let volumes = snapshot.status.data.map_or_default(|data| data.volumes);
    if volumes.iter().any(|covered| covered.as_str() == volume.name()) {
        return Ok(snapshot.meta.uid);
    }

    let message = format!("snapshot \"{full}\" does not include volume \"{}\"", volume.name());
    Err(Error::conflict(message).at("snapshot"))
}

/// Finds a ready snapshot in the project of the object key `key`.
fn ready_snapshot(state: &Snapshot, key: &Key, name: &str) -> Result<Object<VmSnapshot>> {
    let snapshot_key = key::object::<VmSnapshot>(Some(project_of(key)?), name);
    let snapshot = object::by_key::<VmSnapshot>(state, &snapshot_key)?;
    let snapshot = snapshot.ok_or_else(|| Error::not_found(VmSnapshot::KIND, name))?;

    match snapshot.status.state {
        SnapshotState::Ready => Ok(snapshot),
        snapshot_state => {
            let snapshot_state = serde_json::to_value(snapshot_state).unwrap_or_default();
            let snapshot_state = snapshot_state.as_str().unwrap_or_default();
            Err(Error::conflict(format!("snapshot \"{name}\" is {snapshot_state}")).at("snapshot"))
        }
    }
}

fn shutting_down() -> Error {
    Error::unavailable("the server is shutting down").hint("export it again")
}
