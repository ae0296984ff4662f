//! Chooses and validates the cluster size of a volume's new disk.

use novacron_model::storage::cluster_size::{MIN, check, recommended};
use novacron_model::storage::volume::{DiskFormat, VolumeSpec};
use novacron_model::{Bytes, Error, Result};
use novacron_store::Snapshot;
use novacron_store::version::LARGE_VOLUMES;

use crate::cluster::member::version;

pub(crate) fn is_supported(state: &Snapshot, format: DiskFormat) -> bool {
    format == DiskFormat::Qcow2 && version::is_active(state, LARGE_VOLUMES)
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
