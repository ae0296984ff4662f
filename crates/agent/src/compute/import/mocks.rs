//! Hypervisors and disks for the tests of an import's timing.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes as Chunk;
use novacron_driver::offline::OpenDisk;
use novacron_driver::remote::{Extents, RemoteDisk, RemoteExport};
use novacron_model::compute::hypervisor::source::SourceVm;
use novacron_model::compute::hypervisor::source::access::SourceAccess;
use novacron_model::{Error, Result};
use tokio::time::{Instant, sleep};

/// Measures the free space once after each `outage` failures.
pub(super) struct FlakyExport {
    outage: u32,
    failures: AtomicU32,
}

impl FlakyExport {
    pub fn new(outage: u32) -> Self {
        Self { outage, failures: AtomicU32::new(0) }
    }
}

#[async_trait]
impl RemoteExport for FlakyExport {
    async fn refresh_free_space(&self, _: &str) -> Result<()> {
        if self.failures.fetch_add(1, Ordering::Relaxed) < self.outage {
            return Err(Error::unavailable("the host is busy"));
        }
        self.failures.store(0, Ordering::Relaxed);
        Ok(())
    }

    async fn inspect(&self, _: &str) -> Result<SourceVm> {
        Ok(SourceVm::default())
    }

    async fn folders(&self) -> Result<BTreeMap<String, Vec<String>>> {
        unreachable!()
    }

    async fn check_access(&self, _: &SourceVm) -> SourceAccess {
        unreachable!()
    }

    async fn enable_tracking(&self, _: &str) -> Result<()> {
        unreachable!()
    }

    async fn take_snapshot(&self, _: &str, _: &str) -> Result<()> {
        unreachable!()
    }

    async fn remove_snapshot(&self, _: &str, _: &str) -> Result<()> {
        unreachable!()
    }

    async fn open_disk<'a>(
        &'a self,
        _: &str,
        _: Option<&str>,
        _: &str,
    ) -> Result<Box<dyn RemoteDisk + 'a>> {
        unreachable!()
    }

    async fn export_disk<'a>(&'a self, _: &str, _: Option<&str>, _: &str) -> Result<Extents<'a>> {
        unreachable!()
    }
}

/// A source's disk of zeros, of which each read takes seconds.
pub(super) struct SlowDisk {
    pub locked_until: Instant,
}

#[async_trait]
impl RemoteDisk for SlowDisk {
    fn size(&self) -> u64 {
        32 << 20
    }

    fn change_id(&self) -> Option<&str> {
        None
    }

    async fn is_locked(&self) -> Result<bool> {
        Ok(Instant::now() < self.locked_until)
    }

    async fn read(&self, range: Range<u64>) -> Result<Chunk> {
        sleep(Duration::from_secs(7)).await;
        let length = usize::try_from(range.end - range.start).unwrap();
        Ok(Chunk::from(vec![0_u8; length]))
    }

    async fn allocated(&self) -> Result<Vec<Range<u64>>> {
        unreachable!()
    }

    async fn changed_since(&self, _: &str) -> Result<Option<Vec<Range<u64>>>> {
        unreachable!()
    }
}

/// A new volume, to which a copy of zeros writes nothing.
pub(super) struct EmptyVolume;

#[async_trait]
impl OpenDisk for EmptyVolume {
    async fn flush(&self) -> Result<()> {
        Ok(())
    }

    async fn close(self: Box<Self>) {}

    fn size(&self) -> u64 {
        unreachable!()
    }

    async fn read(&self, _: Range<u64>) -> Result<Chunk> {
        unreachable!()
    }

    async fn allocated(&self, _: Range<u64>) -> Result<Vec<Range<u64>>> {
        unreachable!()
    }

    async fn write(&self, _: u64, _: Chunk) -> Result<()> {
        unreachable!()
    }

    async fn write_zeros(&self, _: Range<u64>) -> Result<()> {
        unreachable!()
    }
}
