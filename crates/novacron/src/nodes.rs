//! Starts the node agents of this process, for the real host or for simulated ones.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::Result;
use novacron_agent::cluster::lease::{LeaseClient, LeaseConfig};
use novacron_agent::compute::cidata::CidataDisks;
use novacron_agent::storage::pool::HostPools;
use novacron_agent::{Agent, AgentConfig, AgentHandle, HostFacts, Timing};
use novacron_cluster::{AgentDeps, clock};
use novacron_driver::remote::RemoteConnector;
use novacron_host::hardware::Hardware;
use novacron_host::metrics::HostLoad;
use novacron_host::watchdog::ProcessWatchdog;
use novacron_model::{Keyring, Node, key};
use novacron_sim::Options as SimOptions;
use novacron_storage::QemuImg;
use novacron_storage::image::Limits;
use novacron_store::Store;

use crate::config::Config;
use crate::data_dir::DataDir;
use crate::watchdog;

const FIRST_REPORT_TIMEOUT: Duration = Duration::from_secs(5);
const REPORT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Starts the agent for this host.
pub async fn start_agent(
    config: &Config,
    data: &DataDir,
    deps: AgentDeps,
    remote_connector: Option<Arc<dyn RemoteConnector>>,
    sites: Option<Arc<dyn novacron_agent::SiteClient>>,
    store: &Arc<dyn Store>,
) -> Result<AgentHandle> {
    let mut host = host_facts(Hardware::probe());
    host.ports = Some(crate::network::host_port_policy(config, data.path()));
    host.data_network = config.cluster.data_network;
    if config.cluster.trust_data_network {
        host.trusted_network = host.data_network;
    }

    let drivers = if config.xen.enabled {
        crate::xen::open(data, &mut host).await?
    } else {
        crate::drivers::open(config, data, &mut host.remarks).await?
    };

    // These remarks are about QEMU's user networks.
    let mut remarks = Vec::new();
    let network = crate::network::driver(config, data, drivers.guest_user, &mut remarks);
    if drivers.qemu.is_enabled() {
        host.remarks.extend(remarks);
    }

    let AgentDeps { node, neighbours, lessor, secrets } = deps;
    let limits = Limits { virtual_size: config.images.max_virtual_size, ..Limits::default() };
    let pools = HostPools::new(data.path(), QemuImg::new("qemu-img"), limits)
        .with_catalogue(config.images.catalogue());

    let agent = AgentConfig {
        node,
        hypervisor: drivers.qemu,
        other_drivers: drivers.others,
        pools: Arc::new(pools),
        network: Arc::new(network),
        peers: neighbours,
        remote_connector,
        sites,
        cidata: Arc::new(CidataDisks::new(data.path())),
        secrets,
        clock: Arc::new(clock::HostClocks),
        host,
        host_commands: Some(Arc::new(config.host.commands(data.path()))),
        backup_cache_dir: Some(backup_cache_dir(config, data.path())),
        egress_file: Some(data.path().join("egress.json")),
        takeovers_file: Some(data.path().join("takeovers.json")),
        load: Arc::new(HostLoad),
        leasing: Some(lease_config(config, data, lessor)?),
        timing: timing(config),
        work_runtime: Some(work_runtime()?),
    };
    Ok(Agent::start(agent, store.clone()))
}

/// Waits until each agent's node has a report. A new node fits no VM before its first one.
pub async fn wait_for_reports(store: &dyn Store, agents: &[AgentHandle]) {
    // A node that cannot report still needs its API, which tells the operator why.
    let deadline = Instant::now() + FIRST_REPORT_TIMEOUT;

    for agent in agents {
        let report_key = key::section(&key::object::<Node>(None, agent.node()), "report");
        while store.snapshot().get(&report_key).is_none() {
            if Instant::now() >= deadline {
                tracing::warn!(node = agent.node(), "the node has not reported its capacity yet");
                return;
            }
            tokio::time::sleep(REPORT_POLL_INTERVAL).await;
        }
    }
}

/// Also frees the space of the caches that are no longer used.
fn backup_cache_dir(config: &Config, data: &Path) -> PathBuf {
    let root = config.backup.cache_dir.clone().unwrap_or_else(|| data.join("backup-cache"));
    novacron_backup::IndexCache::expire_unused(&root);
    root
}

/// Threads for the agent's work, so that a hung pool cannot stop Raft or the leases. They are never
/// joined, since one may hang.
fn work_runtime() -> Result<tokio::runtime::Handle> {
    let runtime = Box::leak(Box::new(crate::runtime(crate::THREAD_KEEP_ALIVE)?));
    Ok(runtime.handle().clone())
}

/// Sets up lease renewal and the fencing watchdog.
fn lease_config(
    config: &Config,
    data: &DataDir,
    lessor: Arc<dyn LeaseClient>,
) -> Result<LeaseConfig> {
    let dir = data.path().join("keeper");
    let reset = config.ha.reset;
    let watchdog_dir = dir.clone();
    let process =
        ProcessWatchdog::open(&dir, move |number| watchdog::start(&watchdog_dir, number, reset))?;
    Ok(LeaseConfig { lessor, watchdog: Arc::new(process) })
}

fn timing(config: &Config) -> Timing {
    Timing { sample: config.metrics.sample_interval(), ..Timing::default() }
}

fn host_facts(hardware: Hardware) -> HostFacts {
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
        huge_pages: novacron_host::features::huge_pages(),
        cells: hardware.cells,
        remarks,
        ports: None,
        data_network: None,
        trusted_network: None,
        simulated: false,
    }
}

/// Starts simulated in-memory nodes `n1` to `nN`, which run the same agent as real nodes.
pub async fn start_simulated(
    count: usize,
    config: &Config,
    keys: Keyring,
    remote_connector: Option<Arc<dyn RemoteConnector>>,
    store: &Arc<dyn Store>,
) -> Result<Vec<AgentHandle>> {
    let options = SimOptions {
        clock: Arc::new(clock::HostClocks),
        keys,
        remote_connector,
        timing: timing(config),
        cells: 2,
        ..SimOptions::default()
    };
    Ok(novacron_sim::start(count, store.clone(), options).await?.agents)
}
