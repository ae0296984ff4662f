//! What a leader must cope with: members that do not know it, and a clock that is set.

use std::sync::Arc;
use std::time::Duration;

use novacron_control::cluster::member::demote;
use novacron_leader::control_loop;
use novacron_model::cluster::member::MemberRole;
use novacron_model::compute::vm::RestartPolicy;
use novacron_model::{Member, Vm};
use tokio::time::sleep;
use tokio_util::sync::CancellationToken;

use crate::fixture::{Stage, spec};
use crate::lab::{Lab, OwnClock, name};

#[tokio::test(start_paused = true)]
async fn a_member_follows_a_leader_that_has_joined_while_it_was_away() {
    let mut lab = Lab::new(3).await;
    lab.kill(3).await;
    lab.wait_until("a leader", |lab| lab.store.leader().is_some()).await;
    assert!(lab.enlist(MemberRole::Voter).await);
    lab.start(4).await;
    for own in [3, 2, 1] {
        lab.hand.act::<Member>(name(own).as_str(), demote).await.unwrap();
    }
    lab.wait_until("n4 to lead", |lab| lab.store.leader().is_some_and(|it| it.number() == 4)).await;
    lab.start(3).await;
    lab.wait_until("n3 to follow", |lab| lab.store.has_members_wanted()).await;
}

#[tokio::test(start_paused = true)]
async fn a_plan_that_has_failed_is_tried_again_though_the_clock_is_set_back() {
    let mut stage = Stage::new().await;
    stage.launch("first", RestartPolicy::default()).await;
    stage.kill_agent().await;
    stage.kill_planners();
    stage.hand.create::<Vm>("web", spec()).await.unwrap();
    stage.store.set_full(true);
    let clock = Arc::new(OwnClock::new(stage.hand.clock.clone(), 1.0));
    tokio::spawn(control_loop::run(stage.store.clone(), clock.clone(), CancellationToken::new()));
    // Between two tries.
    sleep(Duration::from_millis(2500)).await;
    clock.set(-3_600_000);
    stage.store.set_full(false);
    let is_placed =
        |stage: &Stage| stage.vm("web").status.placement.is_some_and(|it| it.node.is_some());
    assert!(!is_placed(&stage));
    stage.wait_until("a node", is_placed).await;
}
