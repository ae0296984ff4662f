//! Drives `novacron_alerting`: the leader evaluates rules and notifies, and every replica reports
//! the loss of quorum, because then there may be no leader.

use std::time::Duration;

use novacron_alerting::{Alerting, QuorumReporter};
use novacron_raft::RaftStore;
use novacron_trace::recorder;

use crate::leadership::while_leading;

const QUORUM_TIMEOUT: Duration = Duration::from_secs(10);

/// Runs on every replica until it is dropped or the store is closed.
pub async fn run_alerting(store: &RaftStore, alerting: &Alerting) {
    let lead = || async {
        // A new leader may not have applied the last notifications of the old one yet.
        store.catch_up().await;
        alerting.run().await;
    };

    tokio::select! {
        () = Box::pin(while_leading(store, lead)) => {}
        () = Box::pin(watch_quorum(store, alerting)) => {}
    }
}

async fn watch_quorum(store: &RaftStore, alerting: &Alerting) {
    let mut reporter = QuorumReporter::default();
    loop {
        tokio::time::sleep(alerting.interval).await;
        // A leader that is cut off still regards itself as the leader, but cannot confirm a read.
        let has_quorum = tokio::time::timeout(QUORUM_TIMEOUT, store.catch_up()).await;
        reporter.report(alerting, recorder::node(), has_quorum.unwrap_or(false)).await;
    }
}
