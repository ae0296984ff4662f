//! Inspects a volume in its pool, for the comparison with a copy.

use novacron_model::storage::snapshot::SnapshotState;
use novacron_model::{Object, Result, Snapshot, Volume};
use novacron_storage::DiskInfo;
use novacron_store::{Key, object};

use super::volume_key;
use crate::node::{Node, project_of};

/// What a copy of the volume must keep. `key` is that of any object in its project.
pub(crate) async fn read(node: &Node, key: &Key, volume: &Object<Volume>) -> Result<DiskInfo> {
    let state = node.store.snapshot();
    let pool = node.pool(&state, volume.spec.pool.as_str()).await?;
    let secret = volume_key::open(node, key, volume).await?;
    let mut info =
        pool.volumes().inspect(volume.meta.uid, volume.spec.format, secret.as_ref()).await?;

    // A volume still holds the snapshots of the VMs that it has left. Nothing can use them.
    if !info.snapshots.is_empty() {
        let vm = volume.status.attachment.as_ref().map(|attachment| &attachment.vm);
        let project = Some(project_of(key)?);
        let mut usable = Vec::new();
        for snapshot_key in object::keys::<Snapshot>(&state, project) {
            // Only a snapshot that the volume holds must be decodable.
            let uid = object::uid(&state, snapshot_key.as_str())?;
            if uid.is_some_and(|uid| info.snapshots.contains(&uid)) {
                usable.extend(object::by_key::<Snapshot>(&state, snapshot_key.as_str())?);
            }
        }
        usable.retain(|snapshot| {
            snapshot.status.state == SnapshotState::Ready && Some(&snapshot.spec.vm) == vm
        });
        info.snapshots.retain(|tag| usable.iter().any(|snapshot| snapshot.meta.uid == *tag));
    }
    Ok(info)
}
