//! A worker's partial view of the store. With `NOVACRON_AGENTS=workers`, all agents in these tests
//! use one, which checks that workers can read and write what they need.

use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt};
use novacron_control::cluster::worker::WorkerPolicy;
use novacron_model::Name;
use novacron_store::view::{Committed, Patch, ViewVersion};
use novacron_store::{CommitError, RemoteStore, ReplicaClient, Revision, Store, Txn, ViewServer};
use tokio::time::sleep;

/// A connection to a replica that never fails.
struct LocalReplica {
    server: Arc<ViewServer>,
    node: Name,
}

impl ReplicaClient for LocalReplica {
    fn subscribe(&self, known: ViewVersion) -> BoxFuture<'_, BoxStream<'static, Patch>> {
        let patches = self.server.subscribe(self.node.as_str(), known, Vec::new());
        async move { patches.boxed() }.boxed()
    }

    fn commit(&self, since: Revision, txn: Txn) -> BoxFuture<'_, Committed> {
        async move {
            let committed = self.server.commit(self.node.as_str(), since, txn.clone()).await;
            // Agents retry refused commits, so the test would only time out.
            if let Err(CommitError::Refused(why)) = &committed.outcome {
                panic!("{why}: {txn:#?}");
            }
            committed
        }
        .boxed()
    }

    fn commit_timeout(&self) -> BoxFuture<'static, ()> {
        sleep(Duration::from_secs(20)).boxed()
    }
}

/// The view of a node without a replica.
pub fn of(store: &Arc<dyn Store>, node: &Name) -> Arc<dyn Store> {
    let server = ViewServer::new(store.clone(), Arc::new(WorkerPolicy::default()));
    let remote =
        RemoteStore::new(Arc::new(LocalReplica { server: server.clone(), node: node.clone() }));
    let following = remote.clone();
    tokio::spawn(async move { tokio::join!(server.run(), following.run()) });
    remote
}

/// The store itself, unless all agents are to be workers'.
pub fn seen_by(store: &Arc<dyn Store>, node: &Name) -> Arc<dyn Store> {
    let workers = std::env::var("NOVACRON_AGENTS").is_ok_and(|agents| agents == "workers");
    if workers { of(store, node) } else { store.clone() }
}
