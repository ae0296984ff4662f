//! What a pool records about the content of a volume. Unlike the cluster's state, the record cannot
//! be older than the data, so a [search](super::volume_search) relies on it.

use novacron_model::backup::restore::VolumeRestore;
use novacron_model::storage::archive::VolumeArchive;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::{Error, Object, Result, Volume};
use novacron_store::version;
use serde::{Deserialize, Serialize};
use uuid::Uuid;

use super::pool::Pool;
use crate::node::Node;

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Record {
    pub content: Content,
    pub format: DiskFormat,
    /// The data does not depend on an image.
    pub independent: bool,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub(crate) enum Content {
    Complete,
    /// A restore has begun to write it. For a recall, it has the archive.
    Restoring(Box<VolumeRestore>, Option<VolumeArchive>),
    /// A move is filling it.
    Incoming,
    /// A move has copied it to another pool.
    Obsolete,
    /// The data is in this archive, and may have been deleted here.
    Archived(VolumeArchive),
}

/// Reads a volume's record; `None` if there is none, or this version cannot parse it.
pub(crate) async fn read(pool: &dyn Pool, uid: Uuid) -> Result<Option<Record>> {
    let text = pool.volumes().read_record(uid).await?;
    Ok(text.and_then(|text| serde_json::from_str(&text).ok()))
}

/// Writes a volume's record in the given pool.
pub(crate) async fn write_in(
    node: &Node,
    pool: &dyn Pool,
    uid: Uuid,
    record: Record,
) -> Result<()> {
    // A node with an older binary would leave the record outdated.
    if !node.has_version(version::VOLUME_SEARCH) {
        return Ok(());
    }

    let text =
        serde_json::to_string(&record).map_err(|error| Error::internal(error.to_string()))?;
    pool.volumes().write_record(uid, Some(text)).await
}

/// Writes the record in the volume's own pool.
pub(crate) async fn write(node: &Node, volume: &Object<Volume>, content: Content) -> Result<()> {
    let pool = node.pool(&node.store.snapshot(), volume.spec.pool.as_str()).await?;
    let independent = volume.spec.image.is_none();
    let record = Record { content, format: volume.spec.format, independent };
    write_in(node, pool.as_ref(), volume.meta.uid, record).await
}

/// Lets work go on that frees space in a pool which is too full for a record.
pub(crate) fn unless_full(written: Result<()>) -> Result<()> {
    match written {
        Err(error) if error.code == novacron_model::Code::StorageFull => Ok(()),
        other => other,
    }
}
