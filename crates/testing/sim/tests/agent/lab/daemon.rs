//! One life of a machine's daemon: starts what `novacron server` starts, in the same order, but for the API.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use novacron_agent::cluster::lease::LeaseConfig;
use novacron_agent::{Agent, AgentConfig, AgentHandle};
use novacron_leader::{Leases, lead};
use tokio::task::JoinHandle;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use super::connections::{ToLeader, ToNeighbours, ToStore};
use super::{Lab, injected_bugs, name};
use crate::recording_driver::{Gate, Witness};

/// Pause before a leader is looked for again.
const LEADER_PAUSE: Duration = Duration::from_millis(200);
/// After so long a daemon that was asked to end is killed.
const LEAVE_TIMEOUT: Duration = Duration::from_secs(5);

pub struct Daemon {
    pub gate: Gate,
    agent: Arc<OnceLock<AgentHandle>>,
    end: CancellationToken,
    task: JoinHandle<()>,
}

impl Daemon {
    /// On a store that is open.
    pub fn start(lab: &Lab, own: u64) -> Self {
        let (store, line) = (lab.board.member(own).unwrap(), lab.board.line(own));
        let (gate, end) = (Gate::default(), CancellationToken::new());
        let leases = Leases::new(name(own), injected_bugs::clocks(lab, own));
        lab.lessors.lock().unwrap().insert(own, leases.clone());
        let config = (own <= lab.hosts).then(|| config(lab, own, &gate));
        let to_store = Arc::new(ToStore { store: store.clone(), gate: gate.clone() });
        let agent = Arc::<OnceLock<AgentHandle>>::default();
        let (node, started, ends) = (lab.machines[&own].node.clone(), agent.clone(), end.clone());
        let task = tokio::spawn(async move {
            let serve = async {
                while !store.catch_up().await {
                    sleep(LEADER_PAUSE).await;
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
            line.hang_up();
            if let Some(agent) = started.get() {
                agent.kill().await;
            }
        });
        Self { gate, agent, end, task }
    }

    pub async fn take_leave(&self) {
        if let Some(agent) = self.agent.get() {
            // Without a leader it may wait for ever.
            let _ = timeout(LEAVE_TIMEOUT, agent.shutdown()).await;
        }
    }

    pub async fn kill(self) {
        self.end.cancel();
        self.task.await.unwrap();
    }
}

fn config(lab: &Lab, own: u64, gate: &Gate) -> AgentConfig {
    let node = &lab.machines[&own].node;
    let mut witness = Witness::new(node.world.clone(), node.pools.clone());
    witness.gate = gate.clone();
    let lessor = injected_bugs::lessor(lab, ToLeader::of(lab, own));
    AgentConfig {
        hypervisor: Arc::new(witness),
        neighbours: Arc::new(ToNeighbours::of(lab, own)),
        leasing: Some(LeaseConfig { lessor, keeper: injected_bugs::keeper(lab, own) }),
        ..node.config()
    }
}
