//! Hypervisors and disks for the tests of an import's timing.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU32, Ordering};

use async_trait::async_trait;
use novacron_driver::remote::{Extents, RemoteDisk, RemoteExport};
use novacron_model::compute::hypervisor::source::SourceVm;
use novacron_model::compute::hypervisor::source::access::SourceAccess;
use novacron_model::{Error, Result};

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
