//! Starts the node agents of this process, for the real host or for simulated ones.

use std::sync::Arc;

use anyhow::{Context, Result};
use novacron_agent::cluster::lease::{LeaseClient, LeaseConfig};
use novacron_agent::storage::pool::HostPools;
use novacron_agent::{Agent, AgentConfig, AgentHandle, HostFacts, PeerClient, Secrets, Timing};
use novacron_driver_qemu::{QemuConfig, QemuHypervisor};
use novacron_host::hardware::Hardware;
use novacron_host::metrics::HostLoad;
use novacron_host::watchdog::ProcessWatchdog;
use novacron_model::cluster::node::NodeSpec;
use novacron_model::{Keyring, Name};
use novacron_sim::Options as SimOptions;
use novacron_storage::QemuImg;
use novacron_storage::image::Limits;
use novacron_store::{CommitError, Store};

use crate::cidata::CidataDisks;
use crate::config::Config;
use crate::data_dir::DataDir;
use crate::{clock, identity, watchdog};

/// The cluster services that an agent depends on. Replicas and workers implement them differently.
pub struct AgentDeps {
    pub node: Name,
    pub neighbours: Arc<dyn PeerClient>,
    pub lessor: Arc<dyn LeaseClient>,
    pub secrets: Arc<dyn Secrets>,
}

/// Starts the agent for this host, with QEMU.
pub async fn real(
    config: &Config,
    data: &DataDir,
    surroundings: AgentDeps,
    store: &Arc<dyn Store>,
) -> Result<AgentHandle> {
    let qemu = QemuConfig {
        binary: config.qemu.binary.clone(),
        cpu_without: config.qemu.cpu_without.clone(),
        own_users: config.qemu.own_users,
        ..QemuConfig::new(data.path())
    };
    let hypervisor =
        QemuHypervisor::new(qemu).await.context("`novacron doctor` says what to install")?;
    let mut host = facts(Hardware::probe());
    host.remarks.extend(hypervisor.remarks());
    let AgentDeps { node, neighbours, lessor, secrets } = surroundings;
    let limits = Limits { virtual_size: config.images.max_virtual_size, ..Limits::default() };
    let pools = HostPools::new(data.path(), QemuImg::new("qemu-img"), limits)
        .with_catalogue(config.images.catalogue());
    let agent = AgentConfig {
        node,
        hypervisor: Arc::new(hypervisor),
        pools: Arc::new(pools),
        neighbours,
        cidata: Arc::new(CidataDisks::new(data.path())),
        secrets,
        clock: Arc::new(clock::HostClocks),
        host,
        load: Arc::new(HostLoad),
        leasing: Some(leasing(config, data, lessor)?),
        timing: timing(config),
    };
    Ok(Agent::start(agent, store.clone()))
}

/// Sets up lease renewal and the fencing watchdog.
fn leasing(config: &Config, data: &DataDir, lessor: Arc<dyn LeaseClient>) -> Result<LeaseConfig> {
    let (dir, reset) = (data.path().join("keeper"), config.ha.reset);
    let place = dir.clone();
    let keeper = ProcessWatchdog::open(&dir, move |number| watchdog::start(&place, number, reset))?;
    Ok(LeaseConfig { lessor, keeper: Arc::new(keeper) })
}

fn timing(config: &Config) -> Timing {
    Timing { sample: config.metrics.every(), ..Timing::default() }
}

/// Creates the node's `Node` object if it does not exist.
pub async fn register(store: &dyn Store, node: &Name) -> Result<()> {
    loop {
        let (at, uid) = (store.snapshot(), identity::fresh_uid());
        let txn = novacron_control::cluster::node::register(
            &at,
            clock::now(),
            uid,
            node,
            NodeSpec::default(),
        )?;
        if txn.is_empty() {
            return Ok(());
        }
        match store.commit(txn).await {
            Ok(_) => return Ok(()),
            Err(CommitError::Precondition { .. }) => {}
            Err(error) => return Err(error).context("the node cannot be registered"),
        }
    }
}

fn facts(hardware: Hardware) -> HostFacts {
    let mut remarks = Vec::new();
    if !rustix::process::geteuid().is_root() {
        remarks.push("runs without root: guests share this user's privileges".to_owned());
    }
    HostFacts {
        hostname: hardware.hostname,
        boot_id: hardware.boot_id,
        cpus: hardware.cpus,
        cpu_model: hardware.cpu_model,
        memory: hardware.memory,
        cells: hardware.cells,
        remarks,
        simulated: false,
    }
}

/// Starts simulated in-memory nodes `n1` to `nN`, which run the same agent as real nodes.
pub async fn simulated(
    count: usize,
    config: &Config,
    keys: Keyring,
    store: &Arc<dyn Store>,
) -> Result<Vec<AgentHandle>> {
    let options = SimOptions {
        clock: Arc::new(clock::HostClocks),
        keys,
        timing: timing(config),
        cells: 2,
        ..SimOptions::default()
    };
    Ok(novacron_sim::start(count, store.clone(), options).await?.agents)
}
