//! Starts the leader's services when this member is elected and stops them when it loses
//! leadership.

use std::sync::Arc;

use novacron_base::task::spawn;
use novacron_model::{Error, Result};
use novacron_raft::RaftStore;
use tokio::task::{JoinError, JoinHandle};
use tokio_util::sync::CancellationToken;
use tracing::info;

use crate::leases::{Leases, watch_nodes};
use crate::membership::reconcile_membership;
use crate::{CommitLogger, control_loop, meters};

/// Runs the leader's services whenever this node is the leader. If one of them exits on its own or
/// panics, the whole server shuts down: a leader that responds, but plans nothing or notices no
/// lost node, would look healthy.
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
        spawn(CommitLogger::new(store.clone()).run(term.clone()));
        let planning =
            spawn_service(&term, control_loop::run(store.clone(), leases.clock(), term.clone()));
        let membership = spawn_service(
            &term,
            reconcile_membership(store.clone(), leases.clocks(), term.clone()),
        );
        let health = spawn_service(&term, watch_nodes(leases.clone(), store.clone(), term.clone()));
        let metering =
            spawn_service(&term, meters::run(store.clone(), leases.clock(), term.clone()));

        let must_shut_down = tokio::select! {
            // A service has exited, or the server is already shutting down.
            () = term.cancelled() => true,
            _ = leader.wait_for(|leader| *leader != Some(own)) => false,
        };

        // The services must end before the next term starts them again: the health monitor clears
        // the lease table as it ends.
        term.cancel();
        info!("this node has stopped leading");
        let (planning, membership, health, metering) =
            tokio::join!(planning, membership, health, metering);

        if must_shut_down {
            end.cancel();
        }
        membership.map_err(failed("the membership reconciler failed"))?;
        health.map_err(failed("the node health monitor failed"))?;
        metering.map_err(failed("metering has failed"))?;
        planning.map_err(failed("the control loop failed"))?;

        if must_shut_down {
            return Ok(());
        }
    }
}

/// Spawns a service, and cancels `term` when the service returns or panics.
fn spawn_service(
    term: &CancellationToken,
    service: impl Future<Output = ()> + Send + 'static,
) -> JoinHandle<()> {
    let term = term.clone();
    spawn(async move {
        let _guard = term.drop_guard();
        service.await;
    })
}

fn failed(what: &str) -> impl FnOnce(JoinError) -> Error {
    move |error| Error::internal(format!("{what}: {error}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn a_service_that_panics_ends_the_term() {
        let term = CancellationToken::new();
        let service = spawn_service(&term, async { panic!("the service has a bug") });
        assert!(service.await.unwrap_err().is_panic());
        assert!(term.is_cancelled());
    }
}
