//! Determines whether the source of a volume copy is ready to be read.

use novacron_model::storage::snapshot::SnapshotState;
use novacron_model::{Error, Object, Result, Snapshot, Volume};
use novacron_store::{Snapshot as StateSnapshot, object};

use super::{failure, snapshot_name, source};
use crate::admission::ProjectRef;
use crate::storage::pending_image::SourceState;

/// The availability of a copy's source; `None` if the volume is not a copy in progress.
pub(crate) fn source_state(
    state: &StateSnapshot,
    project: &ProjectRef,
    volume: &Object<Volume>,
) -> Result<Option<SourceState>> {
    let from = match source(state, project, volume) {
        Ok(Some(from)) => from,
        Ok(None) => return Ok(None),
        Err(error) => return Ok(Some(SourceState::Failed(error))),
    };

    if let Some(error) = failure(&from) {
        return Ok(Some(SourceState::Failed(error)));
    }
    if from.status.data.as_ref().is_none_or(|data| data.ready.is_none()) {
        return Ok(Some(SourceState::Waiting(format!("waiting for volume \"{}\"", from.name()))));
    }
    snapshot_state(state, project, volume, &from).map(Some)
}

/// Whether the snapshot of `from` that `volume` is copied from can be read. A copy that uses no
/// snapshot has nothing to wait for, and is `Ready`.
fn snapshot_state(
    state: &StateSnapshot,
    project: &ProjectRef,
    volume: &Object<Volume>,
    from: &Object<Volume>,
) -> Result<SourceState> {
    let Some(source) = &volume.spec.source else { return Ok(SourceState::Ready) };
    let uid = volume.status.copying.as_ref().and_then(|copying| copying.snapshot_uid);
    let Some(uid) = uid else { return Ok(SourceState::Ready) };

    // The name starts with that of the source's VM. If the source was detached, the name is empty
    // and matches nothing. The UID tells the snapshot from a later one with its name.
    let name = snapshot_name(from, source).unwrap_or_default();
    let found = object::get::<Snapshot>(state, Some(project.uid), &name)?;
    let Some(snapshot) = found.filter(|found| found.meta.uid == uid) else {
        let message = format!("the source snapshot \"{name}\" no longer exists");
        return Ok(SourceState::Failed(Error::conflict(message)));
    };

    // A snapshot that has not been taken yet lists no volumes.
    if let Some(data) = &snapshot.status.data
        && !data.volumes.is_empty()
        && data.volumes.iter().all(|included| included.as_str() != from.name())
    {
        let message = format!("snapshot \"{name}\" does not include volume \"{}\"", from.name());
        return Ok(SourceState::Failed(
            Error::conflict(message).hint("the volume was not attached at snapshot time"),
        ));
    }

    Ok(match snapshot.status.state {
        SnapshotState::Ready => SourceState::Ready,
        SnapshotState::Creating => SourceState::Waiting(format!("waiting for snapshot \"{name}\"")),
        SnapshotState::Failed | SnapshotState::Deleting => {
            let reported = snapshot.status.data.and_then(|data| data.error);
            let cause = reported.unwrap_or_else(|| Error::conflict("it is being deleted"));
            let message = format!("snapshot \"{name}\" cannot be copied: {}", cause.message);
            SourceState::Failed(Error { message, ..cause })
        }
    })
}
