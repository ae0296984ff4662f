//! An agent works with only a worker's partial view.

use novacron_agent::{Agent, AgentConfig};
use novacron_model::compute::vm::{RestartPolicy, VmState};
use novacron_model::task::TaskState;
use novacron_model::{Vm, Volume};

use crate::fixture::Fixture;
use crate::partial_view;

#[tokio::test(start_paused = true)]
async fn vm_lifecycle_works_on_a_worker() {
    let mut fixture = Fixture::new().await;
    fixture.kill_agent().await;
    let config = AgentConfig { hypervisor: fixture.recorder.clone(), ..fixture.machine.config() };
    let store = partial_view::of(&fixture.user.store, &fixture.machine.name);
    fixture.agent = Some(Agent::start(config, store.clone()));
    fixture.launch("web", RestartPolicy::default()).await;
    fixture.machine.world.crash(fixture.vm("web").meta.uid);
    fixture.wait_until("another start", |fixture| fixture.runtime("web").restarts > 0).await;
    fixture.wait_state("web", VmState::Running).await;
    let stopped = fixture.stop("web", 5, true).await;
    assert_eq!(fixture.outcome(stopped).await, TaskState::Succeeded);
    assert!(!fixture.log(stopped).is_empty(), "its agent may write into tasks about its own");
    // It sees no unrelated objects.
    let keys: Vec<_> = store.snapshot().scan("", "").map(|it| it.key.to_string()).collect();
    assert!(
        keys.iter().all(|key| !key.starts_with("token/") && !key.starts_with("members/")),
        "{keys:?}"
    );
    fixture.user.delete::<Vm>("web", false).await.unwrap();
    fixture.wait_gone::<Vm>("web").await;
    fixture.wait_gone::<Volume>("web-root").await;
}
