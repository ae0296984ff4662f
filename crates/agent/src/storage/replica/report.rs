//! Builds a node's report on its copy.

use novacron_model::storage::replication::{ReplicaDisk, ReplicaReport};
use novacron_storage::replica::{DiskState, LocalCopy, Resource};

use super::decide::View;

const IN_USE: &str = "migrate or restart the VM to repair this copy";

/// Describes the copy as it is now. `error` is that of the last action that failed.
pub(super) fn build(
    view: &View<'_>,
    resync_percent: Option<u8>,
    mut error: Option<String>,
) -> ReplicaReport {
    let copy = view.copy;
    let resource = copy.resource.as_ref();
    let connection = resource.and_then(Resource::connection);

    // When the peer's copy is replaced by one on another node, the old copy is deleted only after
    // this node has reported the replica set's present generation. While DRBD is still linked to
    // the old copy, this node reports the previous generation to delay that: if its own disk
    // failed, only the old copy would have the latest writes.
    let set_generation = if view.is_linked_to_replaced_copy() {
        view.set.generation.saturating_sub(1)
    } else {
        view.set.generation
    };

    // A primary that works on its peer's disk cannot repair its own while the guest runs here.
    if error.is_none() && view.depends_on_peer() {
        error = Some(IN_USE.to_owned());
    }

    ReplicaReport {
        node: view.node.clone(),
        boot_id: view.boot_id.to_owned(),
        secondary_boot_id: view.secondary_boot_id().map(str::to_owned),
        set_generation,
        disk: disk(copy),
        // The logical volume exists if it has a size. The flag stays set, so that a lost one is not
        // taken for a new one.
        was_created: view.was_created || copy.size.is_some(),
        size: copy.size.unwrap_or_default(),
        is_primary: resource.is_some_and(|resource| resource.is_primary),
        allows_two_primaries: resource
            .is_some_and(|resource| resource.settings.allows_two_primaries),
        has_peer_failed: connection.is_some_and(|connection| connection.peer_disk.is_behind()),
        port: copy.endpoint.as_ref().map(|endpoint| endpoint.port),
        public_key: copy.endpoint.as_ref().map(|endpoint| endpoint.public_key.clone()),
        resync_percent,
        error,
    }
}

fn disk(copy: &LocalCopy) -> ReplicaDisk {
    match copy.resource.as_ref().map(|resource| resource.disk) {
        _ if copy.size.is_none() => ReplicaDisk::Absent,
        _ if copy.has_failed => ReplicaDisk::Failed,
        Some(DiskState::Diskless) => ReplicaDisk::Failed,
        None | Some(DiskState::Changing) => ReplicaDisk::Detached,
        Some(DiskState::Inconsistent) => ReplicaDisk::Inconsistent,
        Some(DiskState::Outdated | DiskState::Consistent | DiskState::UpToDate) => {
            ReplicaDisk::Consistent
        }
    }
}
