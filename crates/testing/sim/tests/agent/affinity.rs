//! CPU affinity: guests stay in their NUMA cells and off CPUs pinned to other VMs.

use novacron_agent::Agent;
use novacron_model::compute::vm::{NumaPolicy, RestartPolicy, VmSpec, VmState};
use novacron_model::{Node, Vm};
use uuid::Uuid;

use crate::fixture::{Fixture, spec};
use crate::partial_view;

/// On a machine with two cells of eight CPUs each.
async fn fixture() -> Fixture {
    let mut fixture = Fixture::new().await;
    fixture.kill_agent().await;
    fixture.machine.options.cells = 2;
    start_agent(&mut fixture);
    fixture
        .wait_until("the cells", |fixture| {
            let node = fixture.user.get::<Node>("n1").unwrap().unwrap();
            node.status.report.is_some_and(|report| report.cells.len() == 2)
        })
        .await;
    fixture
}

fn start_agent(fixture: &mut Fixture) {
    let store = partial_view::seen_by(&fixture.user.store, &fixture.machine.name);
    fixture.agent = Some(Agent::start(fixture.machine.config(), store));
}

/// The affinity of the vCPUs, then of the emulator threads.
fn affinity(fixture: &Fixture, uid: Uuid) -> String {
    let Some((_, Some(affinity))) = fixture.machine.world.affinity(uid) else {
        return String::new();
    };
    let cpus: Vec<String> = affinity.vcpus.iter().map(ToString::to_string).collect();
    format!("{} / {}", cpus.join(" "), affinity.emulator)
}

#[tokio::test(start_paused = true)]
async fn guests_move_off_newly_pinned_cpus() {
    let mut fixture = fixture().await;
    let web = fixture.launch("web", RestartPolicy::Never).await;
    assert_eq!(affinity(&fixture, web), "0-7 / 0-7", "from its start");
    let (cells, _) = fixture.machine.world.affinity(web).unwrap();
    assert_eq!((cells.len(), &cells[0].from), (1, &vec![0]));

    let own = VmSpec { numa: NumaPolicy::Interleave, pinned: true, cpus: 2, ..spec() };
    fixture.user.create::<Vm>("own", own).await.unwrap();
    fixture.wait_state("own", VmState::Running).await;
    let own = fixture.vm("own").meta.uid;
    assert_eq!(affinity(&fixture, own), "1 8 / 0,2-7,9-15");
    fixture.wait_until("room", |fixture| affinity(fixture, web) == "0,2-7 / 0,2-7").await;

    // A restarted daemon applies the changes that it missed.
    fixture.kill_agent().await;
    fixture.machine.world.crash(own);
    start_agent(&mut fixture);
    fixture.user.delete::<Vm>("own", true).await.unwrap();
    fixture.wait_gone::<Vm>("own").await;
    fixture.wait_until("all of the cell", |fixture| affinity(fixture, web) == "0-7 / 0-7").await;
}
