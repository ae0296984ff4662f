//! The Xen driver: runs paravirtualized (PV) guests through `xl`, from a daemon in dom0.
//!
//! * `host`, `guest`: the guests, their life cycle, and the loop that watches their domains.
//! * `config`, `disk`, `network`: the configuration and the devices of a domain.
//! * `console`, `control`, `metrics`: the optional capabilities.
//! * `xl`, `run_dir`: Xen's tools, and the files of a guest.

mod config;
mod console;
mod control;
mod disk;
mod guest;
mod host;
mod metrics;
mod network;
mod run_dir;
mod xl;

use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;
use futures::stream::BoxStream;
use novacron_base::task::spawn;
use novacron_driver::{
    Bridges, Capabilities, Control, GuestEvent, Handle, Hypervisor, LiveResize, Machine, Metrics,
    Observed, Serial, Stop, event_stream, same_epoch, still_running,
};
use novacron_model::compute::driver::Driver;
use novacron_model::{Bytes, Code, Error, Result, Time};
use tokio_util::sync::{CancellationToken, DropGuard};
use uuid::Uuid;

use config::DomainConfig;
use guest::Run;
use host::Host;
use run_dir::Record;
use xl::{DomainState, HostInfo};

/// The most vCPUs of a PV guest that the Xen project supports.
const MAX_CPUS: u32 = 512;

pub struct XenHypervisor {
    host: Arc<Host>,
    info: HostInfo,
    guest_memory: Bytes,
    capabilities: Capabilities,
    /// Stops the loop that watches the domains.
    _stop: DropGuard,
}

impl XenHypervisor {
    /// Adopts the guests in this data directory. Fails outside dom0.
    pub async fn new(data_dir: &Path) -> Result<Self> {
        let (info, dom0_memory) = probe().await?;

        let host = Arc::new(Host::load(data_dir)?);
        let stop = CancellationToken::new();
        spawn(stop.clone().run_until_cancelled_owned(Arc::clone(&host).watch()));

        let capabilities = Capabilities {
            driver: Driver::Xen.as_str(),
            version: info.version.clone(),
            accelerator: "pv".to_owned(),
            reason: "guests are paravirtualized".to_owned(),
            max_cpus: MAX_CPUS,
            optional: vec!["control", "serial", "live_resize", "figures", "bridges"],
            lacks: vec!["uefi", "uefi_secure", "tpm"],
            cpu: None,
            machine_types: Vec::new(),
        };

        let guest_memory = Bytes(info.memory.0.saturating_sub(dom0_memory.0));
        Ok(Self { host, info, guest_memory, capabilities, _stop: stop.drop_guard() })
    }

    /// The CPUs and the memory that guests can use. The kernel of dom0 knows only its own.
    pub fn capacity(&self) -> (u32, Bytes) {
        (self.info.cpus, self.guest_memory)
    }
}

/// Checks that guests can run here, and returns Xen's version.
pub async fn check_host() -> Result<String> {
    probe().await.map(|(info, _)| info.version)
}

/// Returns the facts of the host and the memory of dom0.
async fn probe() -> Result<(HostInfo, Bytes)> {
    let role = std::fs::read_to_string("/proc/xen/capabilities").unwrap_or_default();
    if !role.contains("control_d") {
        return Err(Error::unsupported("this host is not the dom0 of a Xen hypervisor")
            .hint("boot it under Xen, or set xen.enabled to false; see docs/compute/xen.md"));
    }

    let info = xl::info().await.map_err(|error| error.hint("run the server as root"))?;
    let dom0 = xl::domains().await?.into_iter().find(|domain| domain.id == 0);
    Ok((info, dom0.map_or(Bytes(0), |domain| domain.memory)))
}

#[async_trait]
impl Hypervisor for XenHypervisor {
    fn capabilities(&self) -> &Capabilities {
        &self.capabilities
    }

    async fn self_test(&self) -> Result<Capabilities> {
        xl::domains().await?;
        Ok(self.capabilities.clone())
    }

    async fn ensure(&self, machine: &Machine) -> Result<Handle> {
        let mut guest = self.host.add(machine.uid)?.lock_owned().await;
        guest.refresh().await?;
        if let Some(handle) = guest.handle() {
            return same_epoch(handle, machine).map(|()| handle.clone());
        }

        // A domain without a record belongs to the host's administrator, and `boot` would destroy
        // it.
        if let Some(domain) = xl::domain(machine.uid).await? {
            let id = domain.id;
            return Err(Error::conflict(format!(
                "Xen domain {id} already has the UUID of this VM"
            ))
            .hint(format!("this node did not start it; `xl shutdown {id}` stops it")));
        }

        let config = DomainConfig::new(machine, &self.info)?;
        self.host.networks.check(&config.nics).await?;

        let run_id = Uuid::now_v7().to_string();
        let handle = Handle {
            boot_id: novacron_host::hardware::boot_id(),
            ..Handle::opaque(Driver::Xen, machine.uid, machine.epoch, run_id)
        };
        guest.run = Some(Run::new(Record {
            handle: handle.clone(),
            started: Time(jiff::Timestamp::now().as_millisecond()),
            config,
            is_complete: false,
            backend_pid: None,
        }));

        guest.boot(&self.host.networks, machine.paused).await?;
        Ok(handle)
    }

    async fn observe(&self, handle: &Handle) -> Result<Observed> {
        if let Some(mut live) = self.host.find_live(handle).await? {
            return Ok(live.guest.run_mut()?.observe(&live.domain));
        }

        let guest = self.host.lock(handle.uid).await;
        Ok(Observed::absent(guest.and_then(|guest| guest.exit_reason.clone())))
    }

    async fn find(&self, uid: Uuid) -> Result<Option<Handle>> {
        let Some(mut guest) = self.host.lock(uid).await else { return Ok(None) };
        guest.refresh().await?;
        Ok(guest.handle().cloned())
    }

    async fn guests(&self) -> Result<Vec<Handle>> {
        let mut handles = Vec::new();
        for uid in self.host.uids() {
            handles.extend(self.find(uid).await?);
        }
        Ok(handles)
    }

    async fn stop(&self, handle: &Handle, _how: Stop) -> Result<()> {
        let live = self.host.live(handle).await?;
        match live.domain.state {
            DomainState::Running | DomainState::Paused => {
                // `xl shutdown` would wait for the guest to read the request.
                let key = format!("/local/domain/{}/control/shutdown", live.domain.id);
                xl::write_store(&key, "poweroff").await
            }
            DomainState::Rebooting => Err(Error::unavailable("the guest is rebooting")),
            DomainState::PoweredOff | DomainState::Crashed | DomainState::Dying => Ok(()),
        }
    }

    async fn destroy(&self, handle: &Handle) -> Result<()> {
        match self.host.find_live(handle).await? {
            Some(mut live) => live.guest.destroy(None).await,
            None => Ok(()),
        }
    }

    async fn forget(&self, uid: Uuid) -> Result<()> {
        let Some(mut guest) = self.host.lock(uid).await else { return Ok(()) };
        if guest.refresh().await?.is_some() {
            return Err(still_running(uid));
        }

        guest.dir.remove()?;
        self.host.remove(uid);
        Ok(())
    }

    async fn log(&self, uid: Uuid, limit: u64) -> Result<Vec<u8>> {
        self.host.run_dir(uid).log_tail(limit)
    }

    fn events(&self) -> BoxStream<'static, GuestEvent> {
        event_stream(self.host.events.subscribe())
    }

    fn control(&self) -> Option<&dyn Control> {
        Some(self)
    }

    fn serial(&self) -> Option<&dyn Serial> {
        Some(self)
    }

    fn live_resize(&self) -> Option<&dyn LiveResize> {
        Some(self)
    }

    fn metrics(&self) -> Option<&dyn Metrics> {
        Some(self)
    }

    fn bridges(&self) -> Option<&dyn Bridges> {
        Some(self)
    }
}

fn io_error(action: &str, path: &Path, error: &std::io::Error) -> Error {
    let is_full = error.kind() == std::io::ErrorKind::StorageFull;
    let code = if is_full { Code::StorageFull } else { Code::Unavailable };
    Error::new(code, format!("cannot {action} {}: {error}", path.display())).with_io_source(error)
}
