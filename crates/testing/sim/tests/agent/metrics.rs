//! Guest metrics: sampled while guests run, and never written to the cluster's store.

use std::time::Duration;

use novacron_model::compute::vm::{RestartPolicy, VmState};
use novacron_store::Store;
use tokio::time::sleep;

use crate::fixture::Fixture;

#[tokio::test(start_paused = true)]
async fn metrics_are_sampled_only_while_the_guest_runs() {
    let fixture = Fixture::new().await;
    let uid = fixture.launch("web", RestartPolicy::Never).await;
    let agent = fixture.agent.clone().unwrap();
    fixture
        .wait_until("a rate", |_| {
            agent.reading(uid).now.is_some_and(|now| now.cpu.is_some_and(|cpu| cpu.0 > 0))
        })
        .await;
    let revision = fixture.store.snapshot().revision();
    sleep(Duration::from_mins(20)).await;
    let reading = agent.reading(uid);
    let now_used = reading.now.unwrap();
    assert!(now_used.disk_read.is_some() && now_used.network_sent.is_some(), "{now_used:?}");
    assert!(now_used.cpu.unwrap().0 <= 1000, "one CPU has no more to give");
    let unstored = fixture.store.snapshot().revision() == revision;
    assert!(unstored, "metrics are not stored");
    fixture.stop("web", 60, true).await;
    fixture.wait_state("web", VmState::Stopped).await;
    assert_eq!(agent.reading(uid).now, None);
    assert!(agent.node_reading().now.is_some(), "the node is still sampled");
}

#[tokio::test(start_paused = true)]
async fn a_deleted_vm_leaves_nothing_behind() {
    let fixture = Fixture::new().await;
    let uid = fixture.launch("web", RestartPolicy::Never).await;
    let agent = fixture.agent.clone().unwrap();
    fixture.wait_until("a measurement", |_| agent.reading(uid).now.is_some()).await;
    fixture.user.delete::<novacron_model::Vm>("web", true).await.unwrap();
    fixture.wait_gone::<novacron_model::Vm>("web").await;
    assert_eq!(agent.reading(uid).now, None);
}
