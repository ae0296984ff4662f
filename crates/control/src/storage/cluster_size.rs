//! Chooses and validates the cluster size of a volume's new disk.

use novacron_model::storage::cluster_size::{MIN, check, recommended};
use novacron_model::storage::volume::{DiskFormat, VolumeSpec};
use novacron_model::{Bytes, Error, Object, Result, Volume};
use novacron_store::Snapshot;
use novacron_store::version::LARGE_VOLUMES;

use crate::cluster::member::version;

pub(crate) fn is_supported(state: &Snapshot, format: DiskFormat) -> bool {
    format == DiskFormat::Qcow2 && version::is_active(state, LARGE_VOLUMES)
}

/// Whether a volume's clusters are larger than a new one's because they may have subclusters. In a
/// copy, which has none, each small write would take a whole cluster of that size.
pub(crate) fn depends_on_subclusters(volume: &Object<Volume>) -> bool {
    let had_subclusters = volume.status.data.as_ref().and_then(|data| data.had_subclusters);
    had_subclusters != Some(false)
        && volume.spec.cluster_size.is_some_and(|size| size > recommended(volume.spec.size))
}

/// The cluster size of a copy that does not name one.
pub(crate) fn of_copy(original: &Object<Volume>) -> Option<Bytes> {
    if depends_on_subclusters(original) {
        return Some(recommended(original.spec.size));
    }
    original.spec.cluster_size
}

/// The cluster size to store in `spec`: the requested one, or the default for its size.
pub(crate) fn resolve(state: &Snapshot, spec: &VolumeSpec, field: &str) -> Result<Option<Bytes>> {
    let Some(requested) = spec.cluster_size else {
        // A copy has inherited the cluster size of its source, so that it can be a reflink.
        let has_choice = spec.source.is_none() && is_supported(state, spec.format);
        let size = recommended(spec.size);
        return Ok(if has_choice && size != MIN { Some(size) } else { None });
    };

    if spec.format != DiskFormat::Qcow2 {
        return Err(Error::invalid(field, "a raw volume has no cluster size"));
    }
    version::require(state, LARGE_VOLUMES, "a cluster size").map_err(|error| error.at(field))?;
    check(requested, field)?;
    Ok(Some(requested))
}
