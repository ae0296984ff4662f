//! Protects the guests of all nodes while a voter restarts that the quorum cannot do without.

use std::time::Duration;

use novacron_control::cluster::ha_suspension;
use novacron_control::commit_error;
use novacron_model::cluster::lease::RENEWAL;
use novacron_model::{Error, Name, Result};
use novacron_raft::RaftStore;
use novacron_store::{Store, version};
use tokio::time::{sleep, timeout};

use crate::clock;

/// How long the shutdown may be delayed.
const TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// Suspends HA if this member's stop takes the quorum away, and waits until the nodes have extended
/// their leases. The leader's services must still be running.
pub async fn before_stop(store: &RaftStore, node: &Name) -> Result<()> {
    let state = store.snapshot();
    let is_relevant = version::active(state.state()) >= version::FROZEN_GUESTS
        && store.known_voters().contains(&store.number())
        && store.leader().borrow().is_some();
    if !is_relevant {
        return Ok(());
    }

    // This node's own guests are protected in any case.
    let mut nodes = ha_suspension::nodes_with_leased_guests(&state);
    nodes.remove(node.as_str());
    if nodes.is_empty() {
        return Ok(());
    }

    let timed_out = |_| Error::unavailable("not every node has extended its lease");
    timeout(TIMEOUT, suspend_if_needed(store, node)).await.map_err(timed_out)?
}

async fn suspend_if_needed(store: &RaftStore, node: &Name) -> Result<()> {
    let members = store.members().await;
    let voters = members.iter().filter(|member| member.voter);
    let others = voters.clone().filter(|voter| voter.reachable && voter.number != store.number());
    let others_have_quorum = others.count() * 2 > voters.count();
    if others_have_quorum {
        return Ok(());
    }

    tracing::info!("the quorum needs this node; suspending HA for its restart");
    let txn = ha_suspension::suspend_for_restart(node.as_str(), clock::now())?;
    store.commit(txn).await.map_err(|error| commit_error(&error))?;
    while !ha_suspension::status(&store.snapshot())?.unprotected_nodes.is_empty() {
        sleep(POLL_INTERVAL).await;
    }

    // A node extends its lease only once it has heard that its commit succeeded.
    sleep(RENEWAL).await;
    Ok(())
}

/// Ends the suspension of [`before_stop`], which otherwise runs out by itself.
pub async fn after_start(store: &RaftStore, node: &Name) -> Result<()> {
    let txn = ha_suspension::resume_after_restart(&store.snapshot(), node.as_str(), clock::now())?;
    if !txn.is_empty() {
        store.commit(txn).await.map_err(|error| commit_error(&error))?;
        tracing::info!(%node, "ended the suspension of HA for this node's restart");
    }
    Ok(())
}
