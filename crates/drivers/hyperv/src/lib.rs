//! The Hyper-V driver: manages the VMs of one Windows host by running the cmdlets of its Hyper-V
//! module over WinRM. It is experimental, because it has not been run against a real host.
//!
//! * `winrm`: the remote shell protocol over HTTPS.
//! * `powershell`: passes a request to `operations.ps1` and reads its result.
//! * `inventory`: translates hosts and VMs.

mod inventory;
mod powershell;
mod winrm;

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use novacron_driver::remote::{Changes, Endpoint, NewVm, PowerAction, RemoteHypervisor, Usage};
use novacron_model::compute::hypervisor::inventory::VmInfo;
use novacron_model::compute::vm::Firmware;
use novacron_model::{Bytes, Error, Result};
use serde::de::DeserializeOwned;
use serde_json::{Value, json};
use tokio::sync::Notify;

use inventory::{HostUsage, HypervVm, Inventory};
use winrm::https::Https;
use winrm::{Shell, Winrm};

/// The pause between two listings. The remote shell has no change feed.
const POLL_INTERVAL: Duration = Duration::from_secs(5);
/// The most characters of a host's message that an error repeats.
const MAX_MESSAGE: usize = 500;

/// A connection to one Hyper-V host.
pub struct HyperV {
    shell: Box<dyn Shell>,
    /// The last listing succeeded, so the next one waits.
    listed: AtomicBool,
    /// Ends that wait after a change by this driver.
    changed: Notify,
}

impl HyperV {
    /// Does not contact the host.
    pub fn new(endpoint: Endpoint, tls: rustls::ClientConfig) -> Result<Self> {
        Ok(Self::with_shell(Box::new(Winrm::new(Https::new(endpoint, tls)?))))
    }

    fn with_shell(shell: Box<dyn Shell>) -> Self {
        Self { shell, listed: AtomicBool::new(false), changed: Notify::new() }
    }

    async fn modify<T: DeserializeOwned>(&self, request: Value) -> Result<T> {
        let result = powershell::run(&*self.shell, request).await;
        self.changed.notify_one();
        result
    }
}

#[async_trait]
impl RemoteHypervisor for HyperV {
    async fn changes(&self) -> Result<Changes> {
        if self.listed.swap(false, Ordering::Relaxed) {
            // The listing follows either way.
            let _ = tokio::time::timeout(POLL_INTERVAL, self.changed.notified()).await;
        }

        let request = json!({"operation": "inventory"});
        let inventory: Inventory = powershell::run(&*self.shell, request).await?;
        self.listed.store(true, Ordering::Relaxed);
        Ok(inventory.into())
    }

    async fn vm(&self, id: &str) -> Result<Option<VmInfo>> {
        let request = json!({"operation": "get", "id": id});
        let vm: Option<HypervVm> = powershell::run(&*self.shell, request).await?;
        Ok(vm.map(VmInfo::from))
    }

    async fn create(&self, vm: &NewVm) -> Result<String> {
        check_paths(vm)?;
        let request = json!({
            "operation": "create",
            "name": vm.name,
            "cpus": vm.cpus,
            "memory": vm.memory.0,
            "generation": if vm.firmware == Firmware::Bios { 1 } else { 2 },
            "secure_boot": vm.firmware == Firmware::UefiSecure,
            "disks": vm.disks.iter().map(|size| size.0).collect::<Vec<_>>(),
            "switches": vm.networks,
            "directory": vm.datastore,
        });
        self.modify(request).await
    }

    async fn delete(&self, id: &str) -> Result<()> {
        self.modify(json!({"operation": "delete", "id": id})).await
    }

    async fn power(&self, id: &str, action: PowerAction) -> Result<()> {
        let action = match action {
            PowerAction::On => "on",
            PowerAction::Shutdown => "shutdown",
            PowerAction::Off => "off",
            PowerAction::Pause => "pause",
            PowerAction::Reset => "reset",
        };
        self.modify(json!({"operation": "power", "id": id, "action": action})).await
    }

    async fn resize(&self, id: &str, cpus: u32, memory: Bytes) -> Result<()> {
        self.modify(json!({"operation": "resize", "id": id, "cpus": cpus, "memory": memory.0}))
            .await
    }

    async fn usage(&self, vms: &[String]) -> Result<Vec<Usage>> {
        let usage: HostUsage = powershell::run(&*self.shell, json!({"operation": "usage"})).await?;
        Ok(usage.select(vms))
    }
}

/// Checks the parts of a new VM that become file paths on the host.
fn check_paths(vm: &NewVm) -> Result<()> {
    let is_reserved = |letter: char| letter.is_control() || "\\/:*?\"<>|[]".contains(letter);
    if vm.name.is_empty() || vm.name.contains(is_reserved) {
        let message = format!("\"{}\" is not a valid file name on Windows", one_line(&vm.name));
        return Err(Error::invalid("name", message));
    }

    // The host would send its credentials to the server that a UNC path names.
    let is_unc = |path: &str| {
        path.trim_start().chars().take(2).all(|letter| letter == '\\' || letter == '/')
    };
    if vm.datastore.as_deref().is_some_and(is_unc) {
        let message = "the datastore of a Hyper-V VM must be a directory on a drive of the host";
        return Err(Error::invalid("spec.datastore", message));
    }
    Ok(())
}

/// Shortens a host's message to one line without control characters or a final full stop.
fn one_line(text: &str) -> String {
    let words = text.split(|letter: char| letter.is_whitespace() || letter.is_control());
    let line = words.filter(|word| !word.is_empty()).collect::<Vec<_>>().join(" ");
    line.trim_end_matches('.').chars().take(MAX_MESSAGE).collect()
}

#[cfg(test)]
mod tests;
