//! A VM's disks as sources of a backup.

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use futures::future::BoxFuture;
use novacron_backup::nbd::NbdClient;
use novacron_backup::{BlockSource, DiskInput, Incremental};
use novacron_driver::backup::{DiskExport, DiskLayers, NbdExport};
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::{Error, Name, Object, Result, Vm, Volume};
use novacron_store::{Key, Snapshot};
use uuid::Uuid;

use super::bitmaps::Base;
use super::engine_error;
use crate::compute::vm::machine;
use crate::node::Node;
use crate::storage::volume::backing;

pub(super) struct SourceDisk {
    pub name: Name,
    pub vm_uid: Uuid,
    pub volume: Object<Volume>,
    pub layers: DiskLayers,
}

/// The disks that a backup of the VM stores: all but the `excluded` ones and those that are
/// read-only views of an existing backup. Fails if a disk to be stored is incomplete.
pub(super) async fn of_vm(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
    excluded: &[Name],
) -> Result<Vec<SourceDisk>> {
    let mut disks = Vec::new();
    // `machine::volumes` returns one volume for each disk, in the same order.
    for (disk, volume) in vm.spec.disks.iter().zip(machine::volumes(state, key, &vm.spec.disks)?) {
        let status = &volume.status;
        if status.is_read_only() || excluded.contains(&disk.name) {
            continue;
        }

        let is_ready = status.data.as_ref().is_some_and(|data| data.ready.is_some());
        let is_partly_restored = status.unfinished_restore().is_some();
        // After a recovery of the cluster's state, the volume's data must first be found again.
        let is_location_unknown = status.search_requested_at.is_some();
        if !is_ready || is_partly_restored || is_location_unknown {
            return Err(Error::conflict(format!("volume \"{}\" is not ready", volume.name())));
        }

        let layers = layers_of(node, state, key, &volume).await?;
        disks.push(SourceDisk { name: disk.name.clone(), vm_uid: vm.meta.uid, volume, layers });
    }
    Ok(disks)
}

/// What a driver needs to open a volume. `key` is that of any object in the volume's project.
pub(crate) async fn layers_of(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    volume: &Object<Volume>,
) -> Result<DiskLayers> {
    let pool = node.pool(state, volume.spec.pool.as_str()).await?;
    let format = volume.spec.format;
    let backing = backing(node, state, key, &volume.spec).await?;
    let source = pool.volumes().source(volume.meta.uid, format).await?;
    let backing = backing.map(|image| (DiskSource::File(image.path), image.format));
    let key = crate::storage::volume_key::open(node, key, volume).await?;
    Ok(DiskLayers { source, format, backing, key })
}

/// The fields of a [`DiskExport`] that its reader needs.
pub(crate) struct Exports {
    view: NbdExport,
    bitmap: Option<String>,
    changes: Option<NbdExport>,
    current: Option<NbdExport>,
}

/// A disk at the instant of a capture.
pub(crate) struct CapturedDisk {
    pub source: Arc<dyn BlockSource>,
    /// The ranges that the base bitmap marks, if there is one.
    pub dirty: Option<Vec<Range<u64>>>,
}

impl Exports {
    /// Also returns the future that closes the export.
    pub fn split(export: DiskExport) -> (Self, BoxFuture<'static, ()>) {
        let DiskExport { view, bitmap, changes, current, close } = export;
        (Self { view, bitmap, changes, current }, close)
    }

    /// Connects to the exports and reads the dirty bitmap.
    pub async fn connect(self) -> Result<CapturedDisk> {
        let Self { view, bitmap, changes, current } = self;
        let view_bitmap = bitmap.as_deref().filter(|_| changes.is_none());
        let view = open_client(view, view_bitmap).await?;
        let current = match current {
            Some(export) => Some(open_client(export, None).await?),
            None => None,
        };

        let dirty = match (&bitmap, changes) {
            (Some(bitmap), Some(export)) => Some(read_bitmap(export, bitmap).await?),
            (Some(_), None) => Some(view.dirty_ranges().await.map_err(engine_error)?),
            (None, _) => None,
        };
        Ok(CapturedDisk { source: Arc::new(View { view, current }), dirty })
    }
}

async fn open_client(export: NbdExport, bitmap: Option<&str>) -> Result<NbdClient> {
    let client = export.open(|stream, name| async move {
        NbdClient::connect(stream, &name, bitmap).await.map_err(engine_error)
    });
    client.await
}

async fn read_bitmap(export: NbdExport, bitmap: &str) -> Result<Vec<Range<u64>>> {
    let client = export.open(|stream, name| async move {
        NbdClient::connect_for_bitmap(stream, &name, bitmap).await.map_err(engine_error)
    });
    client.await?.dirty_ranges().await.map_err(engine_error)
}

/// Connects to a disk's exports as the input of a backup.
pub(super) async fn connect(name: &Name, base: Base, exports: Exports) -> Result<DiskInput> {
    let CapturedDisk { source, dirty } = exports.connect().await?;
    let incremental = match (base, dirty) {
        (Base::Bitmap(name), Some(dirty)) => {
            Some(Incremental { parent: name.backup.to_string(), dirty })
        }
        _ => None,
    };
    Ok(DiskInput { name: name.to_string(), source, incremental })
}

struct View {
    view: NbdClient,
    current: Option<NbdClient>,
}

#[async_trait]
impl BlockSource for View {
    fn size(&self) -> u64 {
        self.view.size()
    }

    async fn read_at(&self, offset: u64, length: usize) -> novacron_backup::Result<bytes::Bytes> {
        self.view.read_at(offset, length).await
    }

    /// Data of the instant is either still on the disk, or was copied to scratch space before the
    /// guest discarded it. The order of the two queries ensures that one of them sees it.
    async fn allocated(&self, range: Range<u64>) -> novacron_backup::Result<Vec<Range<u64>>> {
        let Some(current) = &self.current else { return self.view.allocated(range).await };
        let mut ranges = current.allocated(range.clone()).await?;
        ranges.extend(self.view.data_ranges(range).await?);
        Ok(union(ranges))
    }

    async fn release(&self, range: Range<u64>) -> novacron_backup::Result<()> {
        // Without a guest, the view is the disk itself.
        if self.current.is_none() {
            return Ok(());
        }
        self.view.trim(range).await
    }
}

/// Sorts ranges, and merges those that overlap or touch.
fn union(mut ranges: Vec<Range<u64>>) -> Vec<Range<u64>> {
    ranges.sort_by_key(|range| range.start);
    ranges.dedup_by(|next, kept| {
        let touches = next.start <= kept.end;
        if touches {
            kept.end = kept.end.max(next.end);
        }
        touches
    });
    ranges
}

#[cfg(test)]
mod tests {
    #[test]
    fn overlapping_ranges_are_merged() {
        assert_eq!(super::union(vec![8..9, 0..6, 2..3, 6..7]), [0..7, 8..9]);
    }
}
