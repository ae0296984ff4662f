//! Drives the planners: hears of changes, asks for plans, commits them.
//!
//! ```text
//!  changes, timers ─▶ queue ─▶ sweep ─▶ round: one snapshot, many plans ─▶ many commits at once
//!                       ▲                                                        │
//!                       └──────── whatever was committed or refused ─────────────┘
//! ```
//!
//! A round is large, because its commits share the store's fdatasync, and ends, so that what has
//! changed meanwhile is heard of. Holds nothing that matters: after a crash the first sweep looks at
//! everything again.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use novacron_agent::Clock;
use novacron_control::{self as control, Planners};
use novacron_model::Time;
use novacron_store::{Change, CommitError, Key, Revision, Selection, Snapshot, Store};
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// How many families are looked at in one state.
const ROUND: usize = 1024;
/// Pause before a plan that could not be committed is tried again.
const PAUSE_MS: i64 = 1000;

/// Runs until `end`. Plans for everything first, then for what changes.
pub async fn run(store: Arc<dyn Store>, clock: Arc<dyn Clock>, end: CancellationToken) {
    let mut driver = Driver {
        store,
        rung: clock.now(),
        clock,
        planners: Planners::default(),
        queue: BTreeSet::new(),
        sweep: VecDeque::new(),
        timers: BTreeMap::new(),
    };
    end.run_until_cancelled(driver.drive()).await;
}

struct Driver {
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    planners: Planners,
    /// Families to look at, each once.
    queue: BTreeSet<Key>,
    /// What is left of the former queue: all of it comes before anything of the next.
    sweep: VecDeque<Key>,
    /// Families to look at again at a time.
    timers: BTreeMap<Time, BTreeSet<Key>>,
    /// When they were looked at last.
    rung: Time,
}

impl Driver {
    async fn drive(&mut self) {
        loop {
            let at = self.store.snapshot();
            let mut watch = self.store.watch(Selection::Prefix(String::new()), at.revision());
            self.queue.extend(control::families(&at));
            let mut audit = self.clock.now();
            loop {
                audit = self.audit(audit).await;
                self.look().await;
                self.ring();
                tokio::select! {
                    biased;
                    changes = watch.next() => match changes {
                        None => return,
                        // Too much has happened: look at everything again.
                        Some(Err(_)) => break,
                        Some(Ok(changes)) => self.hear(&changes),
                    },
                    () = sleep_until(&*self.clock, self.next_timer().min(audit)) => {}
                }
            }
        }
    }

    /// Compares counters with objects when it is time; returns when to do so again.
    async fn audit(&mut self, due: Time) -> Time {
        let now = self.clock.now();
        if now < due {
            return due;
        }
        let plan = control::audit(&self.store.snapshot(), now);
        if let Some(txn) = plan.txn
            && let Err(error) = self.store.commit(txn).await
        {
            warn!(%error, "the audit's findings were not stored");
        }
        plan.wake.unwrap_or(Time(i64::MAX))
    }

    fn hear(&mut self, changes: &[Change]) {
        let at = self.store.snapshot();
        for change in changes {
            if let Change::Family { family, .. } | Change::Gone { family, .. } = change {
                self.enqueue(&at, family);
            }
        }
    }

    fn enqueue(&mut self, at: &Snapshot, family: &Key) {
        self.queue.extend(control::related(at, family));
        self.queue.insert(family.clone());
    }

    /// One round.
    async fn look(&mut self) {
        if self.sweep.is_empty() {
            self.sweep.extend(std::mem::take(&mut self.queue));
        }
        let round: Vec<Key> = self.sweep.drain(..ROUND.min(self.sweep.len())).collect();
        let plans = self.planners.round(&self.store.snapshot(), &round, self.clock.now());
        let mut commits = Vec::new();
        for (family, plan) in round.iter().zip(plans) {
            if let Some(wake) = plan.wake {
                self.timers.entry(wake).or_default().insert(family.clone());
            }
            let store = &self.store;
            commits.extend(plan.txn.map(|txn| async move { (family, store.commit(txn).await) }));
        }
        let outcomes = join_all(commits).await;
        self.settle(&round, outcomes);
    }

    /// Sees to it that those are looked at again who may want more. Where a plan has come to nothing,
    /// that is the whole round: the others reckoned with it.
    fn settle(&mut self, round: &[Key], outcomes: Vec<(&Key, Result<Revision, CommitError>)>) {
        let (mut refused, mut failed) = (false, false);
        for (family, outcome) in outcomes {
            match outcome {
                // A plan is one step, and need not have changed its own family: there may be more.
                Ok(_) => drop(self.queue.insert(family.clone())),
                Err(CommitError::Precondition { .. } | CommitError::Limit { .. }) => refused = true,
                Err(error) => {
                    warn!(%family, %error, "a plan was not committed");
                    failed = true;
                }
            }
        }
        if refused {
            self.queue.extend(round.iter().cloned());
        } else if failed {
            let later = Time(self.clock.now().0 + PAUSE_MS);
            self.timers.entry(later).or_default().extend(round.iter().cloned());
        }
    }

    /// When to look at something again; now, if something is left in the queue.
    fn next_timer(&self) -> Time {
        if !(self.queue.is_empty() && self.sweep.is_empty()) {
            return self.clock.now();
        }
        self.timers.first_key_value().map_or(Time(i64::MAX), |(time, _)| *time)
    }

    fn ring(&mut self) {
        let now = self.clock.now();
        // After a clock was set back, what was to wait for a second would wait for as long as that.
        if now < std::mem::replace(&mut self.rung, now) {
            self.queue.extend(std::mem::take(&mut self.timers).into_values().flatten());
        }
        while let Some(entry) = self.timers.first_entry().filter(|entry| *entry.key() <= now) {
            self.queue.extend(entry.remove());
        }
    }
}

/// Sleeps in short stretches, so that a clock that was set takes effect soon.
async fn sleep_until(clock: &dyn Clock, time: Time) {
    let millis = time.since(clock.now()).min(10_000);
    tokio::time::sleep(Duration::from_millis(millis)).await;
}
