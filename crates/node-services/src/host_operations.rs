//! Carries out updates and the shutdown of the cluster, while this node is the leader.

use std::sync::Arc;
use std::time::Duration;

use novacron_api::Cluster;
use novacron_cluster::{Member, ReplicaClusterApi, clock, identity};
use novacron_control::cluster::host_operation;
use novacron_model::{Error, Result};
use novacron_raft::RaftStore;
use novacron_store::Store;

const INTERVAL: Duration = Duration::from_millis(500);

/// Never returns. A step of a deposed leader fails its preconditions.
pub async fn run(member: Arc<Member>, store: Arc<RaftStore>) {
    let mut last_error = None;
    loop {
        let is_leader = *store.leader().borrow() == Some(member.number);
        let has_work = is_leader && store.snapshot().get(host_operation::KEY).is_some();
        let stepped = if has_work { step(&member, &store).await } else { Ok(false) };

        let error = stepped.as_ref().err().cloned();
        if let Some(error) = &error
            && last_error.as_ref() != Some(error)
        {
            tracing::warn!(%error, "cannot continue the update or shutdown of the cluster");
        }
        last_error = error;

        if stepped != Ok(true) {
            tokio::time::sleep(INTERVAL).await;
        }
    }
}

/// Returns whether it has committed a step.
async fn step(member: &Arc<Member>, store: &RaftStore) -> Result<bool> {
    let view = ReplicaClusterApi { member: member.clone() }.view().await;
    let planned =
        host_operation::plan(&store.snapshot(), &view, clock::now(), &mut identity::fresh_uid)?;
    let Some(txn) = planned else { return Ok(false) };

    match store.commit(txn).await {
        Ok(_) => Ok(true),
        Err(novacron_store::CommitError::Precondition { .. }) => Ok(false),
        Err(error) => Err(Error::unavailable(error.to_string())),
    }
}
