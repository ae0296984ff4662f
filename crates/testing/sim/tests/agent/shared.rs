//! Pools that several nodes have open.

use novacron_control::cluster::node::register;
use novacron_model::cluster::node::NodeSpec;
use novacron_model::storage::pool::{PoolKind, PoolSpec};
use novacron_model::{Name, Pool};
use novacron_sim::SimNode;
use novacron_store::Store;
use uuid::Uuid;

use crate::fixture::Stage;
use crate::partial_view;

/// A second machine beside the stage's own.
pub async fn second(stage: &Stage) -> SimNode {
    let node = stage.machine.beside(Name::new("n2").unwrap());
    let (at, now) = (stage.store.snapshot(), stage.hand.clock.now());
    let txn = register(&at, now, Uuid::now_v7(), &node.name, NodeSpec::default()).unwrap();
    stage.store.commit(txn).await.unwrap();
    // It lives on without its handle.
    node.start_agent(&partial_view::seen_by(&stage.hand.store, &node.name));
    node
}

/// What is wrong with the pool there, in its node's words: empty, if nothing is.
fn says(stage: &Stage, node: &str) -> Option<String> {
    let pool = stage.hand.get::<Pool>("nfs").unwrap()?;
    pool.status.on(node).map(|usage| usage.error.clone().unwrap_or_default())
}

#[tokio::test(start_paused = true)]
async fn the_first_node_that_finds_the_directory_marks_it_and_others_join_when_they_can() {
    let stage = Stage::new().await;
    stage.machine.pools.unmount(true);
    let node = second(&stage).await;
    let spec = PoolSpec { kind: PoolKind::Dir, path: Some("/srv/nfs".to_owned()), shared: true };
    stage.hand.create::<Pool>("nfs", spec).await.unwrap();
    stage
        .wait_until("both to say something", |stage| {
            says(stage, "n2").is_some_and(|error| error.is_empty())
        })
        .await;
    stage
        .wait_until("n1 to miss it", |stage| {
            says(stage, "n1").is_some_and(|error| !error.is_empty())
        })
        .await;
    let founder = stage.hand.get::<Pool>("nfs").unwrap().unwrap().status.founder.unwrap();
    assert_eq!((founder.node.as_str(), founder.done), ("n2", true));

    // It is looked at again by itself, also after it was there.
    stage.machine.pools.unmount(false);
    stage
        .wait_until("n1 to find it", |stage| {
            says(stage, "n1").is_some_and(|error| error.is_empty())
        })
        .await;
    node.pools.unmount(true);
    stage
        .wait_until("n2 to miss it", |stage| {
            says(stage, "n2").is_some_and(|error| !error.is_empty())
        })
        .await;
}
