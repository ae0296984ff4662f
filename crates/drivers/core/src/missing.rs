//! The stand-in for a driver that a node does not have.

use async_trait::async_trait;
use futures::stream::BoxStream;
use novacron_model::compute::driver::Driver;
use novacron_model::{Error, Result};
use uuid::Uuid;

use crate::{Capabilities, GuestEvent, Handle, Hypervisor, Machine, Observed, Stop};

/// A driver without guests. A guest that was started before its driver was disabled may still run,
/// so it is never reported as absent.
pub struct MissingDriver(Capabilities);

impl MissingDriver {
    pub fn new(driver: Driver) -> Self {
        Self(Capabilities {
            driver: driver.as_str(),
            version: String::new(),
            accelerator: String::new(),
            reason: String::new(),
            max_cpus: 0,
            optional: Vec::new(),
            lacks: Vec::new(),
            cpu: None,
            machine_types: Vec::new(),
        })
    }

    fn error(&self) -> Error {
        Error::unavailable(format!("driver {} is not enabled on this node", self.0.driver))
            .hint("enable it in the node's settings; see docs/compute/drivers.md")
    }
}

#[async_trait]
impl Hypervisor for MissingDriver {
    fn capabilities(&self) -> &Capabilities {
        &self.0
    }

    fn is_enabled(&self) -> bool {
        false
    }

    async fn ensure(&self, _machine: &Machine) -> Result<Handle> {
        Err(self.error())
    }

    async fn observe(&self, _handle: &Handle) -> Result<Observed> {
        Err(self.error())
    }

    async fn find(&self, _uid: Uuid) -> Result<Option<Handle>> {
        Ok(None)
    }

    async fn guests(&self) -> Result<Vec<Handle>> {
        Ok(Vec::new())
    }

    async fn stop(&self, _handle: &Handle, _how: Stop) -> Result<()> {
        Err(self.error())
    }

    async fn destroy(&self, _handle: &Handle) -> Result<()> {
        Err(self.error())
    }

    async fn forget(&self, _uid: Uuid) -> Result<()> {
        Ok(())
    }

    async fn log(&self, _uid: Uuid, _limit: u64) -> Result<Vec<u8>> {
        Err(self.error())
    }

    fn events(&self) -> BoxStream<'static, GuestEvent> {
        Box::pin(futures::stream::pending())
    }
}
