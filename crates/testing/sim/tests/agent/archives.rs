//! A node deletes the pool's copy of an archived volume only while the cluster confirms it.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use novacron_agent::Agent;
use novacron_model::compute::vm::{RestartPolicy, VmState};
use novacron_model::storage::archive::{ARCHIVE, PROGRESS};
use novacron_model::{Project, Volume, key};
use novacron_store::{CommitError, Revision, Selection, Snapshot, Store, Txn, Watch, object};
use serde_json::json;
use tokio::time::sleep;
use uuid::Uuid;

use crate::fixture::Fixture;

/// The store of a node that cannot reach the leader.
struct Partitioned(Arc<dyn Store>);

impl Store for Partitioned {
    fn snapshot(&self) -> Snapshot {
        self.0.snapshot()
    }

    fn watch(&self, selection: Selection, from: Revision) -> Watch {
        self.0.watch(selection, from)
    }

    fn commit(&self, _: Txn) -> BoxFuture<'_, Result<Revision, CommitError>> {
        sleep(Duration::from_secs(1)).map(|()| Err(CommitError::NoLeader)).boxed()
    }
}

/// Writes the state after the commit point of an archive.
async fn mark_archived(fixture: &Fixture, volume: &str) {
    let (state, id, mut txn) = (fixture.store.snapshot(), Uuid::now_v7(), Txn::new());
    let project = object::expect::<Project>(&state, None, "default").unwrap().meta.uid;
    let archive = json!({"id": id, "repository": "vault", "key": "default", "phase": "archived",
        "vm_uid": fixture.vm("web").meta.uid, "generation": 1});
    let volume_key = key::object::<Volume>(Some(project), volume);
    for (section, value) in [(ARCHIVE, archive), (PROGRESS, json!({"id": id, "step": "stored"}))] {
        object::put_section(&mut txn, &state, &volume_key, section, &value, Vec::new()).unwrap();
    }
    fixture.store.commit(txn).await.unwrap();
}

/// In a shared pool, another node could have recalled the volume into the same file.
#[tokio::test(start_paused = true)]
async fn a_partitioned_node_keeps_the_file_of_an_archived_volume() {
    let mut fixture = Fixture::new().await;
    fixture.launch("web", RestartPolicy::OnFailure).await;
    fixture.stop("web", 0, true).await;
    fixture.wait_state("web", VmState::Stopped).await;
    fixture.kill_agent().await;
    mark_archived(&fixture, "web-root").await;

    let store = Arc::new(Partitioned(fixture.user.store.clone()));
    let partitioned = Agent::start(fixture.machine.config(), store);
    sleep(Duration::from_mins(2)).await;
    partitioned.kill().await;
    assert_eq!(fixture.machine.pools.volumes().len(), 1);

    fixture.start_agent();
    let volume = |it: &Fixture| it.user.get::<Volume>("web-root").unwrap().unwrap().status;
    fixture.wait_until("the release", |it| volume(it).is_only_in_archive()).await;
    assert_eq!((fixture.machine.pools.volumes().len(), volume(&fixture).data), (0, None));
}
