//! Starts the leader's services when this member is elected and stops them when it loses
//! leadership.

use std::sync::Arc;

use novacron_model::{Error, Result};
use novacron_raft::RaftStore;
use novacron_store::Store;
use tokio::task::JoinError;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::leases::{Leases, watch_nodes};
use crate::membership::reconcile_membership;
use crate::{control_loop, meters};

/// Runs the leader's services whenever this node is the leader. If the control loop exits on its
/// own, the whole server shuts down: a server that responds but plans nothing would look healthy.
pub async fn lead(
    leases: Arc<Leases>,
    store: Arc<RaftStore>,
    end: CancellationToken,
) -> Result<()> {
    let (mut leader, own) = (store.leader(), store.number());
    loop {
        let leads = leader.wait_for(|leader| *leader == Some(own));
        if end.run_until_cancelled(leads).await.is_none_or(|leads| leads.is_err()) {
            return Ok(());
        }
        info!("this node is now the leader");
        let term = end.child_token();
        let shared: Arc<dyn Store> = store.clone();
        let planning = control_loop::run(shared, leases.clocks.clone(), term.clone());
        let mut planning = tokio::spawn(planning);
        let membership =
            tokio::spawn(reconcile_membership(store.clone(), leases.clocks.clone(), term.clone()));
        let health = watch_nodes(leases.clone(), store.clone(), term.clone());
        let health = tokio::spawn(health);
        let metering =
            tokio::spawn(meters::run(store.clone(), leases.clocks.clone(), term.clone()));
        let ended = tokio::select! {
            ended = &mut planning => Some(ended),
            _ = leader.wait_for(|leader| *leader != Some(own)) => None,
            () = end.cancelled() => None,
        };
        term.cancel();
        membership.await.map_err(failed("the membership reconciler failed"))?;
        health.await.map_err(failed("the node health monitor failed"))?;
        metering.await.map_err(failed("metering has failed"))?;
        match ended {
            None => planning.await.map_err(failed("the control loop failed"))?,
            Some(_) if end.is_cancelled() => {}
            Some(ended) => {
                end.cancel();
                return ended.map_err(failed("the control loop exited"));
            }
        }
    }
}

fn failed(what: &str) -> impl FnOnce(JoinError) -> Error {
    move |why| Error::internal(format!("{what}: {why}"))
}
