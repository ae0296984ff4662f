//! The simulated `offline_disks` capability. A disk keeps nothing that is written to it.

use std::ops::Range;

use async_trait::async_trait;
use bytes::Bytes as Chunk;
use novacron_driver::backup::DiskLayers;
use novacron_driver::offline::{OfflineDisks, OpenDisk};
use novacron_model::Result;
use novacron_model::compute::vm::Firmware;
use uuid::Uuid;

use super::SimHypervisor;

struct EmptyDisk;

#[async_trait]
impl OfflineDisks for SimHypervisor {
    async fn open(&self, _: Uuid, _: &DiskLayers, _: bool) -> Result<Box<dyn OpenDisk>> {
        Ok(Box::new(EmptyDisk))
    }

    async fn convert(&self, _: Uuid, _: &[DiskLayers], _: Firmware) -> Result<()> {
        self.latency().await;
        Ok(())
    }
}

#[async_trait]
impl OpenDisk for EmptyDisk {
    fn size(&self) -> u64 {
        0
    }

    async fn read(&self, range: Range<u64>) -> Result<Chunk> {
        Ok(range.map(|_| 0).collect())
    }

    async fn allocated(&self, _: Range<u64>) -> Result<Vec<Range<u64>>> {
        Ok(Vec::new())
    }

    async fn write(&self, _: u64, _: Chunk) -> Result<()> {
        Ok(())
    }

    async fn write_zeros(&self, _: Range<u64>) -> Result<()> {
        Ok(())
    }

    async fn flush(&self) -> Result<()> {
        Ok(())
    }

    async fn close(self: Box<Self>) {}
}
