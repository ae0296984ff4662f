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
    of_snapshot(state, project, volume, &from).map(Some)
}

/// The availability of the source snapshot, if the copy has one.
fn of_snapshot(
    state: &StateSnapshot,
    project: &ProjectRef,
    volume: &Object<Volume>,
    from: &Object<Volume>,
) -> Result<SourceState> {
    let uid = volume.status.copying.as_ref().and_then(|copying| copying.snapshot_uid);
    let (Some(source), Some(uid)) = (&volume.spec.source, uid) else {
        return Ok(SourceState::Ready);
    };
    let name = snapshot_name(from, source).unwrap_or_default();
    let found = object::get::<Snapshot>(state, Some(project.uid), &name)?;
    let Some(snapshot) = found.filter(|found| found.meta.uid == uid) else {
        let message = format!("the source snapshot \"{name}\" no longer exists");
        return Ok(SourceState::Failed(Error::conflict(message)));
    };
    let included = snapshot.status.data.as_ref().map_or(&[][..], |data| &data.volumes);
    let lacks =
        !included.is_empty() && included.iter().all(|included| included.as_str() != from.name());
    if lacks {
        let message = format!("snapshot \"{name}\" does not include volume \"{}\"", from.name());
        return Ok(SourceState::Failed(
            Error::conflict(message).hint("the volume was not attached at snapshot time"),
        ));
    }
    Ok(match snapshot.status.state {
        SnapshotState::Ready => SourceState::Ready,
        SnapshotState::Creating => SourceState::Waiting(format!("waiting for snapshot \"{name}\"")),
        SnapshotState::Failed | SnapshotState::Deleting => {
            let data = snapshot.status.data;
            let error = data.and_then(|data| data.error);
            let reason =
                error.as_ref().map_or("it is being deleted", |error| error.message.as_str());
            let message = format!("snapshot \"{name}\" cannot be copied: {reason}");
            SourceState::Failed(Error {
                message,
                ..error.clone().unwrap_or_else(|| Error::conflict(""))
            })
        }
    })
}
