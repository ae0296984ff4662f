//! The configuration and dependencies that an agent starts with.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use novacron_driver::Hypervisor;
use novacron_driver::remote::RemoteConnector;
use novacron_host::commands::HostCommands;
use novacron_host::metrics::Load;
use novacron_model::cluster::keyring;
use novacron_model::cluster::node::Cell;
use novacron_model::compute::vm::CloudInit;
use novacron_model::network::Cidr;
use novacron_model::network::host_ports::HostPortPolicy;
use novacron_model::site::report::StreamTarget;
use novacron_model::{Bytes, Error, Keyring, Member, Name, Result, Secret, Time};
use novacron_network::driver::NetworkDriver;
use novacron_store::{Key, Snapshot, object, version};
use tokio::net::TcpStream;
use uuid::Uuid;

use crate::cluster::lease::LeaseConfig;
use crate::compute::access::Duplex;
use crate::storage::pool::{ByteStream, Pools};

#[derive(Clone)]
pub struct AgentConfig {
    /// Name of the node.
    pub node: Name,
    /// The driver of QEMU VMs; a `MissingDriver` on a node without QEMU.
    pub hypervisor: Arc<dyn Hypervisor>,
    pub other_drivers: Vec<Arc<dyn Hypervisor>>,
    pub pools: Arc<dyn Pools>,
    pub network: Arc<dyn NetworkDriver>,
    pub peers: Arc<dyn PeerClient>,
    /// For imports; absent on a worker.
    pub remote_connector: Option<Arc<dyn RemoteConnector>>,
    /// Absent on a worker, which reaches other sites through a replica.
    pub sites: Option<Arc<dyn SiteClient>>,
    pub cidata: Arc<dyn Cidata>,
    pub secrets: Arc<dyn Secrets>,
    pub clock: Arc<dyn Clock>,
    pub host: HostFacts,
    /// Absent for a simulated host.
    pub host_commands: Option<Arc<HostCommands>>,
    /// The directory for the indexes of backup repositories; absent for a simulated host.
    pub backup_cache_dir: Option<PathBuf>,
    /// The file with the last known inputs of the egress rules; absent for a simulated host.
    pub egress_file: Option<PathBuf>,
    /// The file with the VMs that another site has taken over; absent for a simulated host.
    pub takeovers_file: Option<PathBuf>,
    /// Source of the host's resource usage.
    pub load: Arc<dyn Load>,
    /// Lease handling; set for a node that may belong to a cluster.
    pub leasing: Option<LeaseConfig>,
    pub timing: Timing,
    /// Runs all work except the lease, because a call to a pool or a driver can block its thread.
    /// Without one, the caller's runtime does.
    pub work_runtime: Option<tokio::runtime::Handle>,
}

/// Facts about the host, reported unchanged.
#[derive(Debug, Clone, Default)]
pub struct HostFacts {
    pub hostname: String,
    /// Changes with every boot of the host.
    pub boot_id: String,
    pub cpus: u32,
    pub cpu_model: String,
    pub memory: Bytes,
    /// The size of the huge page pool.
    pub huge_pages: Bytes,
    /// NUMA cells.
    pub cells: Vec<Cell>,
    pub remarks: Vec<String>,
    /// The settings for port forwards and listeners; none for a simulated node.
    pub ports: Option<HostPortPolicy>,
    /// The subnet in which the node receives bulk data.
    pub data_network: Option<Cidr>,
    /// The subnet in which guest memory may migrate without encryption.
    pub trusted_network: Option<Cidr>,
    /// Guests are simulated, so host ports are not checked.
    pub simulated: bool,
}

/// Connections to the agents of other nodes.
#[async_trait]
pub trait PeerClient: Send + Sync + 'static {
    /// Fetches the files of an image from a pool of `node`, which serves them with
    /// [`crate::AgentHandle::send_image`].
    async fn image(&self, node: &Name, pool: &str, image: Uuid) -> Result<ByteStream>;

    /// Opens a connection to another node. Its agent [handles](crate::AgentHandle::accept_peer) it
    /// and knows the caller's identity.
    async fn call(&self, node: &Name) -> Result<Box<dyn Duplex>>;

    /// Like `call`, but over the data network if both nodes have one.
    async fn call_for_data(&self, node: &Name) -> Result<Box<dyn Duplex>> {
        self.call(node).await
    }

    /// Like `call_for_data`, and faster. The connection may never detect an unresponsive peer.
    async fn pipe(&self, node: &Name) -> Result<Box<dyn Duplex>> {
        self.call(node).await
    }

    /// Like `pipe`, without encryption. `None` unless the node is reached in the `trusted` subnet,
    /// and trusts it too.
    async fn cleartext_pipe(&self, _node: &Name, _trusted: Cidr) -> Result<Option<TcpStream>> {
        Ok(None)
    }
}

/// Connections to the clusters that this one is paired with.
#[async_trait]
pub trait SiteClient: Send + Sync + 'static {
    /// Opens a connection to a standby, whose agent [accepts](crate::AgentHandle::accept_site) it.
    async fn connect(&self, site_uid: Uuid, target: StreamTarget) -> Result<Box<dyn Duplex>>;
}

/// Encrypts and decrypts secrets that are sealed in the store.
#[async_trait]
pub trait Secrets: Send + Sync + 'static {
    /// The plain text of a secret that the object `vm` needs.
    async fn open(&self, vm: &Key, secret: &Secret) -> Result<String>;

    /// Encrypts a secret of the object `vm`; `None` while the cluster version is too old.
    async fn seal(&self, state: &Snapshot, vm: &Key, plain: String) -> Result<Option<Secret>>;
}

#[async_trait]
impl Secrets for Keyring {
    async fn open(&self, _vm: &Key, secret: &Secret) -> Result<String> {
        Self::open(self, secret)
    }

    async fn seal(&self, state: &Snapshot, _vm: &Key, plain: String) -> Result<Option<Secret>> {
        if version::active(state.state()) < version::FIRMWARE_STATE
            && !object::list::<Member>(state, None).is_empty()
        {
            return Ok(None);
        }

        let current = state.read::<serde_json::Value>(keyring::CURRENT)?.unwrap_or_default();
        let missing = || Error::unavailable("this node does not have the current data key");
        let data_key = self.find(current["id"].as_str()).ok_or_else(missing)?;
        data_key.seal_deterministic(plain).map(Some)
    }
}

/// The wall clock.
pub trait Clock: Send + Sync + 'static {
    fn now(&self) -> Time;
}

/// A clock with a fixed time.
#[cfg(test)]
pub(crate) struct FixedClock;

#[cfg(test)]
impl Clock for FixedClock {
    fn now(&self) -> Time {
        Time::default()
    }
}

/// Builds the disks that configure a guest at its first boot.
#[async_trait]
pub trait Cidata: Send + Sync + 'static {
    /// Builds the `cidata` disk. The request has its secrets in plain text.
    async fn build(&self, guest: &CidataRequest) -> Result<PathBuf>;
    /// Builds the CD with an answer file for Windows. Without a file, it removes an earlier CD.
    async fn build_unattend(&self, uid: uuid::Uuid, file: Option<&str>) -> Result<Option<PathBuf>>;
    async fn remove(&self, uid: uuid::Uuid) -> Result<()>;
}

/// The cloud-init input for a guest.
#[derive(Clone)]
pub struct CidataRequest {
    pub uid: uuid::Uuid,
    /// By this, cloud-init tells a first boot from a later one.
    pub instance_id: uuid::Uuid,
    pub name: String,
    pub cloud_init: CloudInit,
    /// The decrypted password.
    pub password: Option<String>,
    /// Whether cloud-init configures the network at every boot, and not only at the first.
    pub reapplies_network: bool,
}

/// Polling intervals for things that send no events.
#[derive(Debug, Clone, Copy)]
pub struct Timing {
    /// For observing a running guest, in addition to its events.
    pub observe: Duration,
    /// For querying the guest agent of a running guest.
    pub guest_agent: Duration,
    /// For pool and volume usage.
    pub usage: Duration,
    /// For guest and node metrics.
    pub sample: Duration,
    /// For a full resync, in case a wake-up was lost.
    pub relist: Duration,
}

impl Default for Timing {
    fn default() -> Self {
        Self {
            observe: Duration::from_secs(5),
            guest_agent: Duration::from_secs(30),
            usage: Duration::from_secs(30),
            sample: Duration::from_secs(5),
            relist: Duration::from_mins(5),
        }
    }
}
