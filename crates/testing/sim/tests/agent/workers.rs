//! An agent that sees its share alone does all that others do.

use novacron_agent::{Agent, AgentConfig};
use novacron_model::compute::vm::{RestartPolicy, VmState};
use novacron_model::task::TaskState;
use novacron_model::{Vm, Volume};

use crate::fixture::Stage;
use crate::partial_view;

#[tokio::test(start_paused = true)]
async fn a_vm_lives_on_a_worker_from_its_launch_to_its_end() {
    let mut stage = Stage::new().await;
    stage.kill_agent().await;
    let config = AgentConfig { hypervisor: stage.witness.clone(), ..stage.machine.config() };
    let store = partial_view::of(&stage.hand.store, &stage.machine.name);
    stage.agent = Some(Agent::start(config, store.clone()));
    stage.launch("web", RestartPolicy::default()).await;
    stage.machine.world.crash(stage.vm("web").meta.uid);
    stage.wait_until("another start", |stage| stage.runtime("web").restarts > 0).await;
    stage.wait_state("web", VmState::Running).await;
    let stopped = stage.stop("web", 5, true).await;
    assert_eq!(stage.outcome(stopped).await, TaskState::Succeeded);
    assert!(!stage.log(stopped).is_empty(), "its agent may write into tasks about its own");
    // Of another node's business it sees nothing.
    let keys: Vec<_> = store.snapshot().scan("", "").map(|it| it.key.to_string()).collect();
    assert!(
        keys.iter().all(|key| !key.starts_with("token/") && !key.starts_with("members/")),
        "{keys:?}"
    );
    stage.hand.delete::<Vm>("web", false).await.unwrap();
    stage.wait_gone::<Vm>("web").await;
    stage.wait_gone::<Volume>("web-root").await;
}
