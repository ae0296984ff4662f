//! Images come to the node that needs them, once.

use std::time::Duration;

use novacron_model::compute::vm::{Run, VmSpec, VmState};
use novacron_model::storage::image::{ImageSource, ImageSpec};
use novacron_model::task::TaskState;
use novacron_model::{Bytes, Image, Name, Object, Vm, Volume};
use novacron_sim::SimNode;
use tokio::time::sleep;
use uuid::Uuid;

use crate::fixture::Stage;
use crate::shared::second;

/// A bundle that n1 has imported, and a second node with more memory left.
async fn imported() -> (Stage, SimNode, Uuid) {
    let stage = Stage::new().await;
    let uid = import(&stage).await;
    launch(&stage, "first", 9).await;
    stage.wait_state("first", VmState::Running).await;
    let node = second(&stage).await;
    (stage, node, uid)
}

async fn import(stage: &Stage) -> Uuid {
    let source = ImageSource::Url("https://images.example/micro.tar".to_owned());
    let pool = Name::new("default").unwrap();
    let spec = ImageSpec { source, sha256: None, pool, os: String::new() };
    let task = stage.hand.create::<Image>("micro", spec).await.unwrap().unwrap();
    assert_eq!(stage.outcome(task).await, TaskState::Succeeded);
    image(stage).meta.uid
}

fn image(stage: &Stage) -> Object<Image> {
    stage.hand.get::<Image>("micro").unwrap().unwrap()
}

async fn launch(stage: &Stage, name: &str, gib: u64) -> Uuid {
    let image = Some(Name::new("micro").unwrap().into());
    let spec = VmSpec { image, run: Run::Running, memory: Bytes::gib(gib), ..VmSpec::default() };
    stage.hand.create::<Vm>(name, spec).await.unwrap().unwrap()
}

fn on(stage: &Stage, name: &str) -> String {
    let placement = stage.vm(name).status.placement.unwrap_or_default();
    placement.node.map(|node| node.to_string()).unwrap_or_default()
}

#[tokio::test(start_paused = true)]
async fn a_vm_is_not_tied_to_the_node_of_its_image() {
    let (stage, node, uid) = imported().await;
    let tasks = [launch(&stage, "web", 1).await, launch(&stage, "db", 1).await];
    let says = "image \"micro\" is being copied to node \"n2\"";
    stage
        .wait_until("a reason", |stage| stage.vm("web").status.reason.as_deref() == Some(says))
        .await;
    for task in tasks {
        assert_eq!(stage.outcome(task).await, TaskState::Succeeded);
    }
    assert_eq!(on(&stage, "web"), "n2");
    assert_eq!(node.pools.adopted(uid), 1, "once for all that need it");
    assert!(image(&stage).status.is_on("n1") && image(&stage).status.is_on("n2"));

    for name in ["first", "web", "db"] {
        stage.hand.delete::<Vm>(name, true).await.unwrap();
        stage.wait_gone::<Vm>(name).await;
    }
    stage.hand.delete::<Image>("micro", false).await.unwrap();
    stage.wait_gone::<Image>("micro").await;
    assert!(node.pools.images().is_empty() && stage.machine.pools.images().is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_source_that_is_away_is_said_and_asked_again() {
    let (stage, node, uid) = imported().await;
    let neighbours = stage.machine.options.neighbours.clone();
    neighbours.lose(&stage.machine.name);
    let task = launch(&stage, "web", 1).await;
    let says = "cannot copy image \"micro\" to node \"n2\": fetching from node \"n1\" failed: \
                it does not answer";
    stage
        .wait_until("a reason", |stage| stage.vm("web").status.reason.as_deref() == Some(says))
        .await;
    node.pools.set_full(true);
    neighbours.find(&stage.machine.name);
    stage
        .wait_until("a full disk", |stage| {
            stage.vm("web").status.reason.is_some_and(|why| why.ends_with("disk is full"))
        })
        .await;
    node.pools.set_full(false);
    assert_eq!(stage.outcome(task).await, TaskState::Succeeded);
    assert_eq!(node.pools.adopted(uid), 1);
}

#[tokio::test(start_paused = true)]
async fn a_deletion_in_the_middle_leaves_nothing() {
    for after in (0..2400).step_by(150) {
        let (stage, node, _) = imported().await;
        launch(&stage, "web", 1).await;
        sleep(Duration::from_millis(after)).await;
        for name in ["first", "web"] {
            stage.hand.delete::<Vm>(name, true).await.unwrap();
            stage.wait_gone::<Vm>(name).await;
        }
        stage.hand.delete::<Image>("micro", false).await.unwrap();
        stage.wait_gone::<Image>("micro").await;
        assert!(node.pools.images().is_empty(), "deleted after {after} ms");
    }
}

/// An image that n2 has imported, and n1, the stage's own, needs.
async fn far() -> Stage {
    let stage = Stage::new().await;
    second(&stage).await;
    // So that n1 is not the emptiest.
    let spec = serde_json::from_value(serde_json::json!({"size": 1 << 30})).unwrap();
    let task = stage.hand.create::<Volume>("data", spec).await.unwrap();
    assert_eq!(stage.outcome(task.unwrap()).await, TaskState::Succeeded);
    import(&stage).await;
    assert_eq!(image(&stage).status.location.unwrap().node.as_str(), "n2");
    // It goes to the image, and leaves n1 more memory.
    launch(&stage, "first", 9).await;
    stage.wait_state("first", VmState::Running).await;
    stage
}

#[tokio::test(start_paused = true)]
async fn wherever_the_daemon_dies_the_image_comes() {
    for dies_after in (0..2400).step_by(150) {
        let mut stage = far().await;
        let task = launch(&stage, "web", 1).await;
        sleep(Duration::from_millis(dies_after)).await;
        stage.kill_agent().await;
        stage.start_agent();
        assert_eq!(stage.outcome(task).await, TaskState::Succeeded, "killed after {dies_after} ms");
        assert_eq!(on(&stage, "web"), "n1");
        assert!(image(&stage).status.is_on("n1"));
    }
}
