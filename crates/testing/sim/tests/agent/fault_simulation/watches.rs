//! Watches of the clients' writes: one per host, across daemon restarts, and two that move between
//! members.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use novacron_raft::RaftStore;
use novacron_raft_sim::{Rng, SimNetwork};
use novacron_store::{Change, Compacted, Revision, Selection, Snapshot, Store};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::clients::{MARK, ORDER, id, order};
use super::oracle::{Oracle, Property};
use crate::test_cluster::TestCluster;

const TIMEOUT: Duration = Duration::from_mins(1);

/// The write ids that each watch has received.
pub struct Watches(Vec<watch::Receiver<Vec<u64>>>);

pub fn spawn(cluster: &TestCluster, oracle: &Arc<Oracle>, rng: &mut Rng) -> Watches {
    let (order, marks) = (Selection::Stream(ORDER.to_owned()), Selection::Prefix(MARK.to_owned()));
    let per_host = (1..=cluster.hosts).map(|member_id| (order.clone(), Some(member_id)));
    let all =
        per_host.chain([(order.clone(), None), (marks, None)]).map(|(selection, pinned_member)| {
            let (received, output) = watch::channel(Vec::new());
            let rng = Rng::new(rng.below(u64::MAX));
            let following = Watcher { selection, pinned_member, rng, from: 0, received }
                .run(cluster.network.clone());
            let oracle = oracle.clone();
            tokio::spawn(async move { oracle.record(Property::Watches, following.await) });
            output
        });
    Watches(all.collect())
}

impl Watches {
    /// Checks that each watch receives every write and nothing else.
    pub async fn check(self, cluster: &TestCluster) -> Result<(), String> {
        for mut received in self.0 {
            let all = received.wait_for(|received| *received == order(&cluster.store.snapshot()));
            if !matches!(timeout(TIMEOUT, all).await, Ok(Ok(_))) {
                let (received, all) =
                    (received.borrow().len(), order(&cluster.store.snapshot()).len());
                return Err(format!("a watch received {received} of {all} writes"));
            }
        }
        Ok(())
    }
}

struct Watcher {
    selection: Selection,
    pinned_member: Option<u64>,
    rng: Rng,
    /// The last revision received.
    from: Revision,
    received: watch::Sender<Vec<u64>>,
}

impl Watcher {
    async fn run(mut self, network: SimNetwork) -> Result<(), String> {
        loop {
            let member = match self.pinned_member {
                Some(member) => network.member(member),
                None => network.any(&mut self.rng),
            };
            if let Some(store) = member {
                self.listen(&store).await?;
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// Watches one member for a random time, or until it stops.
    async fn listen(&mut self, store: &RaftStore) -> Result<(), String> {
        let mut watch = store.watch(self.selection.clone(), self.from);
        let mut deadline = pin!(sleep(Duration::from_millis(1 + self.rng.below(1500))));
        loop {
            let changes = tokio::select! {
                changes = watch.next() => changes,
                () = &mut deadline => return Ok(()),
            };
            match changes {
                None => return Ok(()),
                Some(Ok(changes)) => {
                    changes.iter().try_for_each(|change| self.on_change(change))?;
                }
                Some(Err(Compacted { .. })) => return self.resync(&store.snapshot()),
            }
        }
    }

    fn on_change(&mut self, change: &Change) -> Result<(), String> {
        let value = match change {
            Change::Entry { entry, .. } => &entry.value,
            Change::Updated { records, .. } => &records[0].value,
            Change::Removed { key, .. } => return Err(format!("nobody has deleted {key}")),
        };
        self.advance(change.revision())?;
        self.received.send_modify(|received| received.push(id(value)));
        Ok(())
    }

    /// Catches up from the stream itself after a compaction.
    fn resync(&mut self, state: &Snapshot) -> Result<(), String> {
        self.advance(state.revision())?;
        let missed = state.stream(ORDER, self.received.borrow().len() as u64 + 1);
        self.received.send_modify(|received| received.extend(missed.map(|entry| id(&entry.value))));
        Ok(())
    }

    fn advance(&mut self, to: Revision) -> Result<(), String> {
        let from = std::mem::replace(&mut self.from, to);
        if from < to { Ok(()) } else { Err(format!("a watch went from {from} to {to}")) }
    }
}
