//! Watches of what clients write: one at each host, through all lives of its daemon, and two that go from member to
//! member.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use novacron_raft::RaftStore;
use novacron_raft_sim::{Rng, SimNetwork};
use novacron_store::{Change, Compacted, Revision, Selection, Snapshot, Store};
use tokio::sync::watch;
use tokio::time::{sleep, timeout};

use super::clients::{MARK, ORDER, id, order};
use super::oracle::{Oracle, Promise};
use crate::lab::Lab;

const TIMEOUT: Duration = Duration::from_mins(1);

/// What each has been told.
pub struct Watches(Vec<watch::Receiver<Vec<u64>>>);

pub fn begin(lab: &Lab, oracle: &Arc<Oracle>, chance: &mut Rng) -> Watches {
    let (order, marks) = (Selection::Stream(ORDER.to_owned()), Selection::Prefix(MARK.to_owned()));
    let seated = (1..=lab.hosts).map(|own| (order.clone(), Some(own)));
    let all = seated.chain([(order.clone(), None), (marks, None)]).map(|(what, seat)| {
        let (told, hears) = watch::channel(Vec::new());
        let chance = Rng::new(chance.below(u64::MAX));
        let following = Watcher { what, seat, chance, from: 0, told }.follow(lab.board.clone());
        let oracle = oracle.clone();
        tokio::spawn(async move { oracle.hold(Promise::Watches, following.await) });
        hears
    });
    Watches(all.collect())
}

impl Watches {
    /// Each is told all that there is, and nothing else.
    pub async fn check(self, lab: &Lab) -> Result<(), String> {
        for mut told in self.0 {
            let all = told.wait_for(|told| *told == order(&lab.store.snapshot()));
            if !matches!(timeout(TIMEOUT, all).await, Ok(Ok(_))) {
                let (told, all) = (told.borrow().len(), order(&lab.store.snapshot()).len());
                return Err(format!(
                    "a watch was told {told} writes, and not the {all} that there are"
                ));
            }
        }
        Ok(())
    }
}

struct Watcher {
    what: Selection,
    seat: Option<u64>,
    chance: Rng,
    /// What was told last.
    from: Revision,
    told: watch::Sender<Vec<u64>>,
}

impl Watcher {
    async fn follow(mut self, board: SimNetwork) -> Result<(), String> {
        loop {
            let member = match self.seat {
                Some(member) => board.member(member),
                None => board.any(&mut self.chance),
            };
            if let Some(store) = member {
                self.listen(&store).await?;
            }
            sleep(Duration::from_millis(50)).await;
        }
    }

    /// For a while, or until the member goes.
    async fn listen(&mut self, store: &RaftStore) -> Result<(), String> {
        let mut watch = store.watch(self.what.clone(), self.from);
        let mut patience = pin!(sleep(Duration::from_millis(1 + self.chance.below(1500))));
        loop {
            let changes = tokio::select! {
                changes = watch.next() => changes,
                () = &mut patience => return Ok(()),
            };
            match changes {
                None => return Ok(()),
                Some(Ok(changes)) => changes.iter().try_for_each(|change| self.hear(change))?,
                Some(Err(Compacted { .. })) => return self.look(&store.snapshot()),
            }
        }
    }

    fn hear(&mut self, change: &Change) -> Result<(), String> {
        let value = match change {
            Change::Entry { entry, .. } => &entry.value,
            Change::Family { records, .. } => &records[0].value,
            Change::Gone { family, .. } => return Err(format!("nobody has deleted {family}")),
        };
        self.go_on(change.revision())?;
        self.told.send_modify(|told| told.push(id(value)));
        Ok(())
    }

    /// Too far behind: what was missed stands in the stream itself.
    fn look(&mut self, at: &Snapshot) -> Result<(), String> {
        self.go_on(at.revision())?;
        let missed = at.stream(ORDER, self.told.borrow().len() as u64 + 1);
        self.told.send_modify(|told| told.extend(missed.map(|entry| id(&entry.value))));
        Ok(())
    }

    fn go_on(&mut self, to: Revision) -> Result<(), String> {
        let from = std::mem::replace(&mut self.from, to);
        if from < to { Ok(()) } else { Err(format!("a watch went from {from} to {to}")) }
    }
}
