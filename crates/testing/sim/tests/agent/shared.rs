//! Pools that several nodes have open.

use novacron_control::cluster::node::register;
use novacron_model::cluster::node::NodeSpec;
use novacron_model::storage::pool::{PoolKind, PoolSpec};
use novacron_model::{Name, Pool};
use novacron_sim::SimNode;
use novacron_store::Store;
use uuid::Uuid;

use crate::fixture::Fixture;
use crate::partial_view;

/// Adds a second machine to the fixture.
pub async fn second(fixture: &Fixture) -> SimNode {
    let node = fixture.machine.sibling(Name::new("n2").unwrap());
    let (state, now) = (fixture.store.snapshot(), fixture.user.clock.now());
    let txn = register(&state, now, Uuid::now_v7(), &node.name, NodeSpec::default()).unwrap();
    fixture.store.commit(txn).await.unwrap();
    // It lives on without its handle.
    node.start_agent(&partial_view::seen_by(&fixture.user.store, &node.name));
    node
}

/// The pool error that a node reports; empty if there is none.
fn pool_error(fixture: &Fixture, node: &str) -> Option<String> {
    let pool = fixture.user.get::<Pool>("nfs").unwrap()?;
    pool.status.on(node).map(|usage| usage.error.clone().unwrap_or_default())
}

#[tokio::test(start_paused = true)]
async fn the_first_node_that_finds_the_directory_marks_it_and_others_join_when_they_can() {
    let fixture = Fixture::new().await;
    fixture.machine.pools.unmount(true);
    let node = second(&fixture).await;
    let spec = PoolSpec {
        kind: PoolKind::Dir,
        path: Some("/srv/nfs".to_owned()),
        shared: true,
        ..PoolSpec::default()
    };
    fixture.user.create::<Pool>("nfs", spec).await.unwrap();
    fixture
        .wait_until("n2's report", |fixture| {
            pool_error(fixture, "n2").is_some_and(|error| error.is_empty())
        })
        .await;
    fixture
        .wait_until("n1 to miss it", |fixture| {
            pool_error(fixture, "n1").is_some_and(|error| !error.is_empty())
        })
        .await;
    let founder = fixture.user.get::<Pool>("nfs").unwrap().unwrap().status.founder.unwrap();
    assert_eq!((founder.node.as_str(), founder.done), ("n2", true));

    // The pool is rechecked periodically, even after it was usable.
    fixture.machine.pools.unmount(false);
    fixture
        .wait_until("n1 to find it", |fixture| {
            pool_error(fixture, "n1").is_some_and(|error| error.is_empty())
        })
        .await;
    node.pools.unmount(true);
    fixture
        .wait_until("n2 to miss it", |fixture| {
            pool_error(fixture, "n2").is_some_and(|error| !error.is_empty())
        })
        .await;
}
