//! The store of an agent that has no copy of the whole, as a worker's. With `NOVACRON_AGENTS=workers` all agents
//! of these tests have such a one, which shows whether they see all that they need and write only what they may.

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

/// A way to the whole that is never lost.
struct Line {
    shares: Arc<ViewServer>,
    node: Name,
}

impl ReplicaClient for Line {
    fn follow(&self, known: ViewVersion) -> BoxFuture<'_, BoxStream<'static, Patch>> {
        let patches = self.shares.follow(self.node.as_str(), known, Vec::new());
        async move { patches.boxed() }.boxed()
    }

    fn commit(&self, since: Revision, txn: Txn) -> BoxFuture<'_, Committed> {
        async move {
            let committed = self.shares.commit(self.node.as_str(), since, txn.clone()).await;
            // Agents try again what was refused, and stories would wait in vain.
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

/// What a node without a copy sees of a store.
pub fn of(store: &Arc<dyn Store>, node: &Name) -> Arc<dyn Store> {
    let shares = ViewServer::new(store.clone(), Arc::new(WorkerPolicy::default()));
    let remote = RemoteStore::new(Arc::new(Line { shares: shares.clone(), node: node.clone() }));
    let following = remote.clone();
    tokio::spawn(async move { tokio::join!(shares.run(), following.run()) });
    remote
}

/// The store itself, unless all agents are to be workers'.
pub fn seen_by(store: &Arc<dyn Store>, node: &Name) -> Arc<dyn Store> {
    let workers = std::env::var("NOVACRON_AGENTS").is_ok_and(|agents| agents == "workers");
    if workers { of(store, node) } else { store.clone() }
}
