//! Starts the leader's services when this member is elected and stops them when it loses
//! leadership.

use std::sync::Arc;

use novacron_model::{Error, Result};
use novacron_raft::RaftStore;
use tokio::task::JoinError;
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::leases::{Leases, watch_nodes};
use crate::membership::reconcile_membership;
use crate::{CommitLogger, control_loop, meters};

/// Runs the leader's services whenever this node is the leader. If the control loop exits on its
/// own, the whole server shuts down: a server that responds but plans nothing would look healthy.
///
/// `end` is the server's shutdown token. Returns when it is cancelled or the store is closed.
pub async fn lead(
    leases: Arc<Leases>,
    store: Arc<RaftStore>,
    end: CancellationToken,
) -> Result<()> {
    let mut leader = store.leader();
    let own = store.number();

    loop {
        let elected = leader.wait_for(|leader| *leader == Some(own));
        if end.run_until_cancelled(elected).await.is_none_or(|elected| elected.is_err()) {
            return Ok(());
        }
        info!("this node is now the leader");

        // The logger is created first, so that it sees the first commit of every service.
        let term = end.child_token();
        tokio::spawn(CommitLogger::new(store.clone()).run(term.clone()));
        let mut planning =
            tokio::spawn(control_loop::run(store.clone(), leases.clock(), term.clone()));
        let membership =
            tokio::spawn(reconcile_membership(store.clone(), leases.clocks(), term.clone()));
        let health = tokio::spawn(watch_nodes(leases.clone(), store.clone(), term.clone()));
        let metering = tokio::spawn(meters::run(store.clone(), leases.clock(), term.clone()));

        let planning_exit = tokio::select! {
            result = &mut planning => Some(result),
            _ = leader.wait_for(|leader| *leader != Some(own)) => None,
            () = end.cancelled() => None,
        };

        // The services must end before the next term starts them again: the health monitor clears
        // the lease table as it ends.
        term.cancel();
        info!("this node has stopped leading");
        membership.await.map_err(failed("the membership reconciler failed"))?;
        health.await.map_err(failed("the node health monitor failed"))?;
        metering.await.map_err(failed("metering has failed"))?;

        // The control loop is awaited only if it was still running. Its exit during a shutdown is
        // expected.
        match planning_exit {
            None => planning.await.map_err(failed("the control loop failed"))?,
            Some(_) if end.is_cancelled() => {}
            Some(result) => {
                end.cancel();
                return result.map_err(failed("the control loop exited"));
            }
        }
    }
}

fn failed(what: &str) -> impl FnOnce(JoinError) -> Error {
    move |error| Error::internal(format!("{what}: {error}"))
}
