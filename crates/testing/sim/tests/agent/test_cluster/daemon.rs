//! One incarnation of a machine's daemon: starts what `novacron server` starts, in the same order,
//! except the API.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use novacron_agent::cluster::lease::LeaseConfig;
use novacron_agent::{Agent, AgentConfig, AgentHandle};
use novacron_leader::{Leases, lead};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::connections::{PausableStore, SimLeaseClient, SimPeerClient};
use super::{TestCluster, injected_bugs, name};
use crate::recording_driver::{Gate, RecordingDriver};

/// Pause before a leader is looked for again.
const LEADER_RETRY_DELAY: Duration = Duration::from_millis(200);
/// A daemon that takes longer to shut down is killed.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

pub struct Daemon {
    pub gate: Gate,
    agent: Arc<OnceLock<AgentHandle>>,
    end: CancellationToken,
    task: JoinHandle<()>,
}

impl Daemon {
    /// Starts the daemon; its store must be open.
    pub fn start(cluster: &TestCluster, member_id: u64) -> Self {
        let (store, transport) =
            (cluster.network.member(member_id).unwrap(), cluster.network.transport(member_id));
        let (gate, end) = (Gate::default(), CancellationToken::new());
        let leases = Leases::new(name(member_id), injected_bugs::clocks(cluster, member_id));
        cluster.lease_services.lock().unwrap().insert(member_id, leases.clone());
        let config = (member_id <= cluster.hosts).then(|| config(cluster, member_id, &gate));
        let to_store = Arc::new(PausableStore { store: store.clone(), gate: gate.clone() });
        let agent = Arc::<OnceLock<AgentHandle>>::default();
        let (node, started, ends) =
            (cluster.machines[&member_id].node.clone(), agent.clone(), end.clone());
        let task = tokio::spawn(async move {
            let serve = async {
                while !store.catch_up().await {
                    sleep(LEADER_RETRY_DELAY).await;
                }
                if let Some(config) = config {
                    started.get_or_init(|| node.connected(Agent::start(config, to_store)));
                }
                lead(leases, store.clone(), ends.clone()).await.unwrap();
            };
            tokio::select! {
                biased;
                () = ends.cancelled() => {}
                _ = store.failed() => {}
                () = serve => {}
            }
            ends.cancel();
            transport.exit();
            if let Some(agent) = started.get() {
                agent.kill().await;
            }
        });
        Self { gate, agent, end, task }
    }

    pub async fn shut_down(&self) {
        if let Some(agent) = self.agent.get() {
            // Without a leader it may wait for ever.
            let _ = timeout(SHUTDOWN_TIMEOUT, agent.shutdown()).await;
        }
    }

    pub async fn kill(self) {
        self.end.cancel();
        self.task.await.unwrap();
    }
}

fn config(cluster: &TestCluster, member_id: u64, gate: &Gate) -> AgentConfig {
    let node = &cluster.machines[&member_id].node;
    let mut recorder = RecordingDriver::new(node.world.clone(), node.pools.clone());
    recorder.gate = gate.clone();
    let lessor = injected_bugs::lessor(cluster, SimLeaseClient::of(cluster, member_id));
    AgentConfig {
        hypervisor: Arc::new(recorder),
        network: Arc::new(cluster.machines[&member_id].front_link.clone()),
        peers: Arc::new(SimPeerClient::of(cluster, member_id)),
        leasing: Some(LeaseConfig {
            lessor,
            watchdog: injected_bugs::watchdog(cluster, member_id),
        }),
        ..node.config()
    }
}
