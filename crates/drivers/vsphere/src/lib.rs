//! The driver for vCenter servers and ESXi hosts, over the SOAP API of vSphere 6.5 and later.

mod create;
mod export;
mod feed;
mod objects;
mod snapshots;
mod soap;
#[cfg(test)]
mod tests;
mod xml;

use std::collections::BTreeMap;

use async_trait::async_trait;
use novacron_driver::remote::{
    Changes, Endpoint, NewVm, PowerAction, RemoteCloning, RemoteExport, RemoteHypervisor,
    RemoteMigration, RemoteSnapshots, Usage,
};
use novacron_model::compute::hypervisor::inventory::VmInfo;
use novacron_model::{Bytes, Code, MilliCpu, Result};
use parking_lot::Mutex;
use rustls::ClientConfig;

use create::Location;
use feed::Feed;
use objects::{HOST, VM, VM_PATHS, VmRecord, mebibytes};
use soap::Client;
use xml::{Element, reference, tag};

/// A connection to a vCenter server or an ESXi host.
pub struct Vsphere {
    client: Client,
    feed: tokio::sync::Mutex<Option<Feed>>,
    /// A feed that failed while the server was unreachable. It is closed once another is open.
    abandoned: Mutex<Option<Feed>>,
    /// The IDs of the hosts that the feed has reported.
    hosts: Mutex<Vec<String>>,
    /// A copy of the feed's names of distributed port groups.
    port_groups: Mutex<BTreeMap<String, String>>,
}

impl Vsphere {
    /// Does not connect yet.
    pub fn new(endpoint: Endpoint, tls: ClientConfig) -> Result<Self> {
        let client = Client::new(endpoint, tls)?;
        Ok(Self {
            client,
            feed: tokio::sync::Mutex::default(),
            abandoned: Mutex::default(),
            hosts: Mutex::default(),
            port_groups: Mutex::default(),
        })
    }

    /// Waits for the feed's next update. A feed that fails is not used again, so the next call
    /// opens a new one and returns the complete inventory.
    async fn next_changes(&self) -> Result<Changes> {
        let mut current = self.feed.lock().await;
        let mut feed = match current.take() {
            Some(feed) => feed,
            None => Feed::open(&self.client).await?,
        };

        let abandoned = self.abandoned.lock().take();
        if let Some(abandoned) = abandoned {
            abandoned.close(&self.client).await;
        }

        let changes = feed.next(&self.client).await;
        match &changes {
            Ok(_) => {
                *self.hosts.lock() = feed.host_ids();
                self.port_groups.lock().clone_from(&feed.port_groups);
                *current = Some(feed);
            }
            // Waiting for more timeouts would delay the report that the server is unreachable.
            Err(error) if error.code == Code::Unavailable => {
                *self.abandoned.lock() = Some(feed);
            }
            Err(_) => feed.close(&self.client).await,
        }
        changes
    }
}

#[async_trait]
impl RemoteHypervisor for Vsphere {
    async fn changes(&self) -> Result<Changes> {
        self.client.allow_login().await;
        match self.next_changes().await {
            // The session has expired, and the feed with it.
            Err(error) if error.code == Code::PreconditionFailed => self.next_changes().await,
            result => result,
        }
    }

    async fn vm(&self, id: &str) -> Result<Option<VmInfo>> {
        match self.client.get(VM, id, VM_PATHS).await {
            Ok(properties) => {
                let mut record = VmRecord::default();
                record.apply(&properties);
                let port_groups = self.port_groups.lock();
                Ok(Some(record.info(&port_groups)))
            }
            Err(error) if error.code == Code::NotFound => Ok(None),
            Err(error) => Err(error),
        }
    }

    async fn create(&self, vm: &NewVm) -> Result<String> {
        create::create(&self.client, vm).await
    }

    async fn datastores(&self) -> Result<Option<Vec<String>>> {
        let hosts = self.hosts.lock().clone();
        create::datastore_names(&self.client, &hosts).await.map(Some)
    }

    async fn delete(&self, id: &str) -> Result<()> {
        match self.client.run_task("Destroy_Task", &reference("_this", VM, id)).await {
            Err(error) if error.code != Code::NotFound => Err(error),
            _ => Ok(()),
        }
    }

    async fn power(&self, id: &str, action: PowerAction) -> Result<()> {
        let this = reference("_this", VM, id);
        let method = match action {
            PowerAction::Shutdown => {
                return self.client.call("ShutdownGuest", &this).await.map(drop);
            }
            PowerAction::On => "PowerOnVM_Task",
            PowerAction::Off => "PowerOffVM_Task",
            PowerAction::Pause => "SuspendVM_Task",
            PowerAction::Reset => "ResetVM_Task",
        };
        self.client.run_task(method, &this).await.map(drop)
    }

    /// Sends only what differs, because a running VM may allow hot-add of only one of the two.
    async fn resize(&self, id: &str, cpus: u32, memory: Bytes) -> Result<()> {
        let paths = ["numCPU", "numCoresPerSocket", "memoryMB"];
        let paths = paths.map(|name| format!("config.hardware.{name}"));
        let paths = paths.each_ref().map(String::as_str);
        let vm = self.client.get(VM, id, &paths).await?;
        let [old_cpus, cores, old_memory] = paths.map(|path| vm.text(path));

        let size = create::size(
            (old_cpus != cpus.to_string()).then_some(cpus),
            (mebibytes(old_memory) != memory).then_some(memory),
            !cpus.is_multiple_of(cores.parse::<u32>().unwrap_or(1).max(1)),
        );
        let arguments = format!("{}<spec>{size}</spec>", reference("_this", VM, id));
        self.client.run_task("ReconfigVM_Task", &arguments).await.map(drop)
    }

    async fn usage(&self, vms: &[String]) -> Result<Vec<Usage>> {
        const STATS: &str = "summary.quickStats";
        const MHZ: &str = "summary.hardware.cpuMhz";

        let hosts = self.hosts.lock().clone();
        let hosts: Vec<&str> = hosts.iter().map(String::as_str).collect();
        let vms: Vec<&str> = vms.iter().map(String::as_str).collect();
        let hosts = self.client.retrieve(HOST, &hosts, &[STATS, MHZ]).await?;
        let vms = self.client.retrieve(VM, &vms, &[STATS, "runtime.host"]).await?;

        let speeds: BTreeMap<&str, &str> =
            hosts.iter().map(|host| (host.id.as_str(), host.text(MHZ))).collect();
        let of_hosts = hosts.iter().map(|host| (host, host.id.as_str(), "overallMemoryUsage"));
        let of_vms = vms.iter().map(|vm| (vm, vm.text("runtime.host"), "hostMemoryUsage"));
        let usage = of_hosts.chain(of_vms).map(|(object, host, memory)| {
            let statistics = object.values.get(STATS);
            let mhz = speeds.get(host).and_then(|speed| speed.parse().ok());
            let memory = statistics
                .and_then(|statistics| statistics.at(memory))
                .map(|value| mebibytes(&value.text));
            Usage { id: object.id.clone(), cpu: cpu_usage(statistics, mhz), memory }
        });
        Ok(usage.collect())
    }

    async fn close(&self) {
        self.client.logout().await;
    }

    fn cloning(&self) -> Option<&dyn RemoteCloning> {
        Some(self)
    }

    fn snapshots(&self) -> Option<&dyn RemoteSnapshots> {
        Some(self)
    }

    fn migration(&self) -> Option<&dyn RemoteMigration> {
        Some(self)
    }

    fn export(&self) -> Option<&dyn RemoteExport> {
        Some(self)
    }
}

/// Converts a usage in MHz into CPUs of a host with this clock speed.
fn cpu_usage(statistics: Option<&Element>, host_mhz: Option<u64>) -> Option<MilliCpu> {
    let used = statistics?.number_at("overallCpuUsage")?;
    used.saturating_mul(1000).checked_div(host_mhz?).map(MilliCpu)
}

#[async_trait]
impl RemoteCloning for Vsphere {
    async fn clone_vm(&self, source: &str, vm: &NewVm) -> Result<String> {
        create::clone(&self.client, source, vm).await
    }
}

#[async_trait]
impl RemoteMigration for Vsphere {
    /// The disks stay on their datastores.
    async fn migrate(&self, id: &str, host: &str) -> Result<()> {
        let vm = self.client.get(VM, id, &["runtime.host"]).await?;
        let from = Location::of_host(&self.client, vm.text("runtime.host")).await?;
        let to = Location::of_host(&self.client, host).await?;

        // Within its cluster, the VM keeps its resource pool and that pool's limits.
        let pool = (from.pool != to.pool).then(|| reference("pool", "ResourcePool", &to.pool));
        let arguments = format!(
            "{}<spec>{}{}</spec>{}",
            reference("_this", VM, id),
            pool.unwrap_or_default(),
            reference("host", HOST, host),
            tag("priority", "defaultPriority"),
        );
        self.client.run_task("RelocateVM_Task", &arguments).await.map(drop)
    }
}
