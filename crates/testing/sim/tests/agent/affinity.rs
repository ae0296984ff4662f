//! Where guests' threads run: in the NUMA cells that they were given, and off the CPUs of others.

use novacron_agent::Agent;
use novacron_model::compute::vm::{NumaPolicy, RestartPolicy, VmSpec, VmState};
use novacron_model::{Node, Vm};
use uuid::Uuid;

use crate::fixture::{Stage, spec};
use crate::partial_view;

/// On a machine with two cells of eight CPUs each.
async fn stage() -> Stage {
    let mut stage = Stage::new().await;
    stage.kill_agent().await;
    stage.machine.options.cells = 2;
    start_agent(&mut stage);
    stage
        .wait_until("the cells", |stage| {
            let node = stage.hand.get::<Node>("n1").unwrap().unwrap();
            node.status.report.is_some_and(|report| report.cells.len() == 2)
        })
        .await;
    stage
}

fn start_agent(stage: &mut Stage) {
    let store = partial_view::seen_by(&stage.hand.store, &stage.machine.name);
    stage.agent = Some(Agent::start(stage.machine.config(), store));
}

/// Of the virtual CPUs, then of all else.
fn seats(stage: &Stage, uid: Uuid) -> String {
    let Some((_, Some(seats))) = stage.machine.world.seats(uid) else { return String::new() };
    let cpus: Vec<String> = seats.cpus.iter().map(ToString::to_string).collect();
    format!("{} / {}", cpus.join(" "), seats.rest)
}

#[tokio::test(start_paused = true)]
async fn guests_make_room_for_one_that_has_cpus_of_its_own() {
    let mut stage = stage().await;
    let web = stage.launch("web", RestartPolicy::Never).await;
    assert_eq!(seats(&stage, web), "0-7 / 0-7", "from its start");
    let (cells, _) = stage.machine.world.seats(web).unwrap();
    assert_eq!((cells.len(), &cells[0].from), (1, &vec![0]));

    let own = VmSpec { numa: NumaPolicy::Interleave, pinned: true, cpus: 2, ..spec() };
    stage.hand.create::<Vm>("own", own).await.unwrap();
    stage.wait_state("own", VmState::Running).await;
    let own = stage.vm("own").meta.uid;
    assert_eq!(seats(&stage, own), "1 8 / 0,2-7,9-15");
    stage.wait_until("room", |stage| seats(stage, web) == "0,2-7 / 0,2-7").await;

    // A daemon that comes back finds what has changed meanwhile.
    stage.kill_agent().await;
    stage.machine.world.crash(own);
    start_agent(&mut stage);
    stage.hand.delete::<Vm>("own", true).await.unwrap();
    stage.wait_gone::<Vm>("own").await;
    stage.wait_until("all of the cell", |stage| seats(stage, web) == "0-7 / 0-7").await;
}
