//! Simulated in-memory nodes and their agents.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::SystemTime;

use async_trait::async_trait;
use novacron_agent::{
    Agent, AgentConfig, AgentHandle, Cidata, CidataRequest, Clock, HostFacts, Timing,
};
use novacron_control::cluster::node::register;
use novacron_driver_sim::{SimHypervisor, SimWorld};
use novacron_model::cluster::node::{Cell, NodeSpec};
use novacron_model::{Bytes, DataKey, Error, Keyring, Name, Result, Time};
use novacron_store::Store;
use uuid::Uuid;

use crate::network::SimPeerNetwork;
use crate::pool::{SharedPools, SimPools};

/// The resources of each machine.
const CPUS: u32 = 16;
const MEMORY: Bytes = Bytes::gib(64);

/// The state that all nodes of a simulated cluster share.
#[derive(Clone)]
pub struct Options {
    pub clock: Arc<dyn Clock>,
    pub keys: Keyring,
    pub timing: Timing,
    pub shared: SharedPools,
    pub peers: SimPeerNetwork,
    /// Connects to real hypervisors, for imports.
    pub remote_connector: Option<Arc<dyn novacron_driver::remote::RemoteConnector>>,
    /// NUMA cells that each machine has.
    pub cells: u32,
}

impl Default for Options {
    fn default() -> Self {
        let (clock, timing) = (Arc::new(SystemClock), Timing::default());
        Self {
            clock,
            keys: DataKey::new([0; 32]).into(),
            timing,
            shared: SharedPools::default(),
            peers: SimPeerNetwork::default(),
            remote_connector: None,
            cells: 1,
        }
    }
}

/// The machine's wall clock.
pub struct SystemClock;

impl Clock for SystemClock {
    fn now(&self) -> Time {
        let since = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
        Time(i64::try_from(since.as_millis()).unwrap_or(i64::MAX))
    }
}

/// A machine: its guests and files outlive its agent.
#[derive(Clone)]
pub struct SimNode {
    pub name: Name,
    pub world: SimWorld,
    pub pools: SimPools,
    pub options: Options,
}

impl SimNode {
    pub fn new(name: Name, options: Options) -> Self {
        let world = SimWorld::new();
        let pools = SimPools::of(options.shared.clone(), world.clone());
        let node = Self { name, world, pools, options };
        node.options.peers.add(&node);
        node
    }

    /// Another machine with the same shared options.
    pub fn sibling(&self, name: Name) -> Self {
        Self::new(name, self.options.clone())
    }

    /// Starts an agent on this machine. At most one may run at a time.
    pub fn start_agent(&self, store: &Arc<dyn Store>) -> AgentHandle {
        self.connected(Agent::start(self.config(), store.clone()))
    }

    /// Makes an agent that was started with this machine's config reachable by other nodes.
    pub fn connected(&self, agent: AgentHandle) -> AgentHandle {
        self.options.peers.connect(&self.name, &agent);
        agent
    }

    /// The config for an agent on this machine; tests may replace its driver.
    pub fn config(&self) -> AgentConfig {
        AgentConfig {
            node: self.name.clone(),
            hypervisor: Arc::new(SimHypervisor::new(self.world.clone())),
            other_drivers: Vec::new(),
            pools: Arc::new(self.pools.clone()),
            cidata: Arc::new(NoCidata),
            network: Arc::new(novacron_agent::SimulatedNetworks),
            secrets: Arc::new(self.options.keys.clone()),
            clock: self.options.clock.clone(),
            host: HostFacts {
                hostname: self.name.to_string(),
                boot_id: self.world.boot_id(),
                cpus: CPUS,
                cpu_model: "simulated".to_owned(),
                memory: MEMORY,
                huge_pages: Bytes(0),
                cells: cells(self.options.cells),
                remarks: vec!["hosts and guests are simulated; nothing runs".to_owned()],
                ports: None,
                data_network: None,
                trusted_network: None,
                simulated: true,
            },
            host_commands: None,
            backup_cache_dir: None,
            egress_file: None,
            takeovers_file: None,
            work_runtime: None,
            load: Arc::new(self.world.clone()),
            peers: self.options.peers.of(&self.name),
            remote_connector: self.options.remote_connector.clone(),
            sites: None,
            leasing: None,
            timing: self.options.timing,
        }
    }
}

/// Splits the machine into equal, equidistant NUMA cells.
fn cells(count: u32) -> Vec<Cell> {
    let cpus_per_cell = CPUS / count.max(1);
    let cell = |cell: u32| Cell {
        cell,
        cpus: (cell * cpus_per_cell..(cell + 1) * cpus_per_cell).collect(),
        memory: Bytes(MEMORY.0 / u64::from(count.max(1))),
        distances: (0..count).map(|other| if other == cell { 10 } else { 21 }).collect(),
    };
    (0..count).map(cell).collect()
}

/// Simulated guests read no disks.
struct NoCidata;

#[async_trait]
impl Cidata for NoCidata {
    async fn build(&self, guest: &CidataRequest) -> Result<PathBuf> {
        Ok(PathBuf::from("/sim/cidata").join(guest.uid.to_string()))
    }

    async fn build_unattend(&self, _uid: Uuid, _file: Option<&str>) -> Result<Option<PathBuf>> {
        Ok(None)
    }

    async fn remove(&self, _uid: Uuid) -> Result<()> {
        Ok(())
    }
}

/// Nodes `n1` to `nN` with an agent each.
pub struct SimCluster {
    pub nodes: Vec<SimNode>,
    pub agents: Vec<AgentHandle>,
}

impl SimCluster {
    /// Stops all agents; simulated guests end with the process.
    pub async fn shutdown(&self) {
        for agent in &self.agents {
            agent.shutdown().await;
        }
    }
}

/// Registers `count` nodes and starts their agents.
pub async fn start(count: usize, store: Arc<dyn Store>, options: Options) -> Result<SimCluster> {
    let mut cluster = SimCluster { nodes: Vec::new(), agents: Vec::new() };
    for number in 1..=count {
        let node = SimNode::new(Name::new(format!("n{number}"))?, options.clone());
        let (state, now) = (store.snapshot(), options.clock.now());
        let txn = register(&state, now, Uuid::now_v7(), &node.name, NodeSpec::default())?;
        if !txn.is_empty() {
            let done = store.commit(txn).await;
            done.map_err(|error| Error::unavailable(format!("node not registered: {error}")))?;
        }
        cluster.agents.push(node.start_agent(&store));
        cluster.nodes.push(node);
    }
    Ok(cluster)
}
