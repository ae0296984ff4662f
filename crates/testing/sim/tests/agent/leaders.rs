//! Leader edge cases: members that do not know the leader, and clock steps.

use std::sync::Arc;
use std::time::Duration;

use novacron_control::cluster::member::demote;
use novacron_leader::control_loop;
use novacron_model::cluster::member::MemberRole;
use novacron_model::compute::vm::RestartPolicy;
use novacron_model::{Member, Vm};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::fixture::{Fixture, spec};
use crate::test_cluster::{SkewedClock, TestCluster, name};

#[tokio::test(start_paused = true)]
async fn a_member_follows_a_leader_that_has_joined_while_it_was_away() {
    let mut cluster = TestCluster::new(3).await;
    cluster.kill(3).await;
    cluster.wait_until("a leader", |cluster| cluster.store.leader().is_some()).await;
    assert!(cluster.add_member(MemberRole::Voter).await);
    cluster.start(4).await;
    for member_id in [3, 2, 1] {
        cluster.user.act::<Member>(name(member_id).as_str(), demote).await.unwrap();
    }
    cluster
        .wait_until("n4 to lead", |cluster| {
            cluster.store.leader().is_some_and(|it| it.number() == 4)
        })
        .await;
    cluster.start(3).await;
    cluster.wait_until("n3 to follow", |cluster| cluster.store.has_desired_members()).await;
}

#[tokio::test(start_paused = true)]
async fn a_plan_that_has_failed_is_tried_again_though_the_clock_is_set_back() {
    let mut fixture = Fixture::new().await;
    fixture.launch("first", RestartPolicy::default()).await;
    fixture.kill_agent().await;
    fixture.kill_planners();
    fixture.user.create::<Vm>("web", spec()).await.unwrap();
    fixture.store.set_full(true);
    let clock = Arc::new(SkewedClock::new(fixture.user.clock.clone(), 1.0));
    tokio::spawn(control_loop::run(fixture.store.clone(), clock.clone(), CancellationToken::new()));
    // Between two tries.
    sleep(Duration::from_millis(2500)).await;
    clock.set(-3_600_000);
    fixture.store.set_full(false);
    let is_placed =
        |fixture: &Fixture| fixture.vm("web").status.placement.is_some_and(|it| it.node.is_some());
    assert!(!is_placed(&fixture));
    fixture.wait_until("a node", is_placed).await;
}
