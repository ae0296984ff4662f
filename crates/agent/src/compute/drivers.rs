//! The registry of a node's drivers.

use std::sync::Arc;

use futures::stream::{BoxStream, StreamExt};
use novacron_driver::{Forward, GuestEvent, Handle, Hypervisor, MissingDriver};
use novacron_model::compute::driver::Driver;
use novacron_model::{Error, Result};
use uuid::Uuid;

use crate::config::AgentConfig;

/// One entry for each of [`Driver::ALL`], in that order; the disabled ones are stand-ins.
pub(crate) struct Drivers([Arc<dyn Hypervisor>; Driver::ALL.len()]);

impl Drivers {
    pub fn new(config: &AgentConfig) -> Self {
        Self(Driver::ALL.map(|driver| -> Arc<dyn Hypervisor> {
            let mut given = config.other_drivers.iter().chain([&config.hypervisor]);
            match given
                .find(|candidate| Driver::of_name(candidate.capabilities().driver) == Some(driver))
            {
                Some(found) => found.clone(),
                None => Arc::new(MissingDriver::new(driver)),
            }
        }))
    }

    pub fn get(&self, driver: Driver) -> &Arc<dyn Hypervisor> {
        &self.0[driver as usize]
    }

    /// The driver that started a guest.
    pub fn of_handle(&self, handle: &Handle) -> &Arc<dyn Hypervisor> {
        self.get(Driver::of_name(&handle.driver).unwrap_or_default())
    }

    pub fn enabled(&self) -> Vec<&dyn Hypervisor> {
        self.0.iter().filter(|driver| driver.is_enabled()).map(|driver| &**driver).collect()
    }

    /// Finds the live guest of a VM whose driver is not known.
    pub async fn find(&self, uid: Uuid) -> Result<Option<Handle>> {
        for driver in &self.0 {
            if let Some(handle) = driver.find(uid).await? {
                return Ok(Some(handle));
            }
        }
        Ok(None)
    }

    /// The live guests of all drivers.
    pub async fn guests(&self) -> Result<Vec<Handle>> {
        let mut all = Vec::new();
        for driver in &self.0 {
            all.extend(driver.guests().await?);
        }
        Ok(all)
    }

    pub fn events(&self) -> BoxStream<'static, GuestEvent> {
        let streams: Vec<_> = self.enabled().into_iter().map(Hypervisor::events).collect();
        futures::stream::select_all(streams).boxed()
    }

    /// Changes the port forwards of a guest's NIC on a `user` network.
    pub async fn change_forwards(
        &self,
        handle: &Handle,
        nic: usize,
        to_remove: &[Forward],
        to_add: &[Forward],
    ) -> Result<()> {
        let driver = self.of_handle(handle);
        if let Some(hotplug) = driver.hotplug() {
            return hotplug.change_forwards(handle, nic, to_remove, to_add).await;
        }
        let forwards = driver.port_forwards().ok_or_else(|| {
            Error::unsupported(format!("driver {} cannot change port forwards", handle.driver))
        })?;
        forwards.change_forwards(handle, nic, to_remove, to_add).await
    }
}
