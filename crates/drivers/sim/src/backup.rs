//! The simulated `backups` capability. A disk's content is its number followed by zeros. There is
//! no change tracking.

use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use futures::FutureExt;
use novacron_backup::BlockSource;
use novacron_backup::nbd::{NbdClient, serve};
use novacron_driver::Handle;
use novacron_driver::backup::{
    Backups, Capture, CaptureDisk, DirtyBitmap, DiskExport, DiskLayers, DiskWriter, NbdExport,
};
use novacron_model::{Error, Result};
use uuid::Uuid;

use super::SimHypervisor;
use super::disks::disk_key;

const PIPE: usize = 256 << 10;
const SECTOR: u64 = 512;

struct Content {
    number: u64,
    size: u64,
}

#[async_trait]
impl BlockSource for Content {
    fn size(&self) -> u64 {
        self.size
    }

    async fn read_at(&self, offset: u64, length: usize) -> novacron_backup::Result<bytes::Bytes> {
        let mut data = vec![0; length];
        let skipped = usize::try_from(offset).unwrap_or(usize::MAX);
        for (to, from) in data.iter_mut().zip(self.number.to_be_bytes().into_iter().skip(skipped)) {
            *to = from;
        }
        Ok(data.into())
    }

    async fn allocated(&self, range: Range<u64>) -> novacron_backup::Result<Vec<Range<u64>>> {
        let first_sector = range.start..range.end.min(SECTOR);
        Ok(Some(first_sector).into_iter().filter(|part| !part.is_empty()).collect())
    }
}

#[async_trait]
impl Backups for SimHypervisor {
    async fn bitmaps(&self, _: Option<&Handle>, _: &DiskLayers) -> Result<Vec<DirtyBitmap>> {
        Ok(Vec::new())
    }

    async fn remove_bitmap(&self, _: Option<&Handle>, _: &DiskLayers, name: &str) -> Result<()> {
        Err(Error::conflict(format!("the disk has no dirty bitmap \"{name}\"")))
    }

    async fn prepare(&self, _: &Capture) -> Result<()> {
        self.latency().await;
        Ok(())
    }

    /// [`Self::export`] reads all disks at once.
    async fn capture(&self, _: &Capture) -> Result<()> {
        Ok(())
    }

    async fn export(&self, capture: &Capture) -> Result<Vec<DiskExport>> {
        let state = self.world.lock();
        let export = |disk: &CaptureDisk| {
            let number =
                state.disks.get(&disk_key(&disk.layers.source)).map_or(0, |disk| disk.written);
            let (local, remote) = tokio::io::duplex(PIPE);
            let server =
                tokio::spawn(serve(remote, "", Arc::new(Content { number, size: disk.size.0 })));
            DiskExport {
                view: NbdExport { stream: Box::new(local), name: String::new() },
                bitmap: None,
                current: None,
                close: async move { server.abort() }.boxed(),
            }
        };
        Ok(capture.disks.iter().map(export).collect())
    }

    async fn release(&self, _: Uuid) -> Result<()> {
        Ok(())
    }

    async fn write_disk(&self, disk: &DiskLayers, _: bool) -> Result<DiskWriter> {
        let (local, remote) = tokio::io::duplex(PIPE);
        let (world, path) = (self.world.clone(), disk_key(&disk.source));
        let done = async move {
            let failed = |error: novacron_backup::Error| Error::unavailable(error.to_string());
            let client = NbdClient::connect(remote, "", None).await.map_err(failed)?;
            let data = client.read_at(0, size_of::<u64>()).await.map_err(failed)?;
            let number = data.first_chunk().copied().map_or(0, u64::from_be_bytes);
            world.change_disk(&path, |disk| disk.written = number);
            Ok(())
        };
        Ok(DiskWriter { stream: Box::new(local), done: done.boxed() })
    }
}
