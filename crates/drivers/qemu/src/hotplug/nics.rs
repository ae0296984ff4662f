//! Adds and removes the last NICs of a live guest.

use std::os::fd::AsFd;

use novacron_driver::Machine;
use novacron_model::Result;
use novacron_network::Tap;
use serde_json::json;

use crate::Shared;
use crate::command::slots::{nic_id, nic_options};
use crate::command::tuning::tap_backend;
use crate::failure::Refusal;
use crate::guest::Guest;

impl Guest {
    pub(super) async fn set_nics(
        &self,
        host: &Shared,
        machine: &Machine,
        keep: usize,
    ) -> Result<()> {
        // NICs change one at a time, so an interrupted change leaves at most one more behind.
        for index in (keep..=keep + 1).rev() {
            self.remove_nic(index).await?;
        }

        for index in 0..machine.nics.len() {
            if !self.has_device(&nic_id(index)).await? {
                // The guest may have released the NIC late, which leaves its backend.
                self.remove_nic(index).await?;
                self.add_nic(host, machine, index).await?;
            }
        }
        Ok(())
    }

    async fn add_nic(&self, host: &Shared, machine: &Machine, index: usize) -> Result<()> {
        let tap = host.tap(machine, index).await?;
        let nic = nic_options(machine, index, tap.as_ref())?;

        if let Some(tap) = tap {
            self.add_tap(index, &tap).await?;
        } else {
            self.call("netdev_add", nic.backend).await?;
        }

        if let Err(error) = self.call("device_add", nic.device).await {
            self.remove_nic(index).await?;
            return Err(error);
        }
        Ok(())
    }

    async fn add_tap(&self, index: usize, tap: &Tap) -> Result<()> {
        let mut names = Vec::new();
        let descriptors: Vec<_> = tap.queues().chain(&tap.vhost).collect();
        for fd in descriptors {
            names.push(self.pass_socket("tap", fd.as_fd()).await?);
        }

        let (queues, vhost) = names.split_at(names.len() - tap.vhost.len());
        let added =
            self.call("netdev_add", tap_backend(&format!("net{index}"), queues, vhost)).await;
        if added.is_err() {
            for name in &names {
                // QEMU has already closed the descriptors that it had taken.
                let _ = self.call("closefd", json!({"fdname": name})).await;
            }
        }
        added.map(drop)
    }

    /// Removes a NIC and its backend, if they exist. Its tap and port forwards go with the backend.
    async fn remove_nic(&self, index: usize) -> Result<()> {
        let device = &nic_id(index);
        if self.has_device(device).await? {
            let is_gone = || async move { Ok(!self.has_device(device).await?) };
            self.unplug(device, &format!("NIC {index}"), is_gone).await?;
        }

        match self.call("netdev_del", json!({"id": format!("net{index}")})).await {
            Err(error) if !Refusal::NotFound.matches(&error) => Err(error),
            _ => Ok(()),
        }
    }
}
