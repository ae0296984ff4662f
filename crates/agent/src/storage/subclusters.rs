//! Finds the volumes with subclusters, which release 0.4.0 gave to all clusters above 64 KiB.
//!
//! QEMU may have lost writes to them, and nothing in a disk shows whether it has. The result stays
//! in the volume's status even after a move, which copies any damage.

use novacron_model::storage::cluster_size;
use novacron_model::storage::volume::VolumeData;
use novacron_model::{Object, Result, Volume};
use novacron_storage::qcow2;
use novacron_store::{Key, Snapshot, version};

use super::volume_usage;
use crate::node::Node;

pub(super) fn is_check_due(state: &Snapshot, volume: &Object<Volume>) -> bool {
    volume.spec.qcow2_cluster_size().is_some_and(|size| size > cluster_size::MIN)
        && volume.status.data.as_ref().is_some_and(|data| data.had_subclusters.is_none())
        && version::active(state.state()) >= version::QEMU_DEFECTS
}

/// Reads the disk's header, and reports whether it has subclusters.
pub(super) async fn check(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    volume: &Object<Volume>,
) -> Result<()> {
    let Some(data) = volume.status.data.clone() else { return Ok(()) };
    let pool = node.pool(state, volume.spec.pool.as_str()).await?;
    let source = pool.volumes().source(volume.meta.uid, volume.spec.format).await?;

    let had_subclusters = Some(qcow2::device::has_subclusters(source.require_path()?).await?);
    volume_usage::report(node, state, key, &VolumeData { had_subclusters, ..data }).await
}
