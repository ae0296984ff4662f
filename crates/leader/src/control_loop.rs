//! The control loop: watches for changes, runs the planners and commits their plans.
//!
//! ```text
//!  changes, timers ─▶ queue ─▶ sweep ─▶ round: one snapshot, many plans ─▶ concurrent commits
//!                       ▲                                                        │
//!                       └──────── objects of committed or rejected plans ────────┘
//! ```
//!
//! A round is large so that its commits share one fdatasync, and bounded so that new changes are
//! picked up. The loop has no durable state: after a crash, the first sweep reconciles every
//! object.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use novacron_agent::Clock;
use novacron_control::{self as control, Planners};
use novacron_model::Time;
use novacron_store::{Change, CommitError, Key, Revision, Selection, Snapshot, Store, trace};
use novacron_trace::Span;
use tokio_util::sync::CancellationToken;
use tracing::warn;

/// Maximum number of objects reconciled against one snapshot.
const ROUND_OBJECTS_MAX: usize = 1024;
/// Delay before a plan that could not be committed is retried.
const RETRY_DELAY_MS: i64 = 1000;

/// Runs until `end` is cancelled. Reconciles every object first, then those that change.
pub async fn run(store: Arc<dyn Store>, clock: Arc<dyn Clock>, end: CancellationToken) {
    let mut control_loop = ControlLoop {
        store,
        last_timer_check: clock.now(),
        audit_at: clock.now(),
        clock,
        planners: Planners::default(),
        queue: BTreeSet::new(),
        sweep: VecDeque::new(),
        timers: BTreeMap::new(),
    };
    end.run_until_cancelled(control_loop.drive()).await;
}

struct ControlLoop {
    store: Arc<dyn Store>,
    clock: Arc<dyn Clock>,
    planners: Planners,
    /// Keys of the objects to reconcile, without duplicates.
    queue: BTreeSet<Key>,
    /// The rest of the previous queue. It is drained before anything in `queue`.
    sweep: VecDeque<Key>,
    /// Objects to reconcile again at a given time.
    timers: BTreeMap<Time, BTreeSet<Key>>,
    /// When the timers were last checked.
    last_timer_check: Time,
    /// When the next audit is due.
    audit_at: Time,
}

impl ControlLoop {
    /// Reconciles every object, and then those that change or are due, until the store is closed.
    async fn drive(&mut self) {
        loop {
            let state = self.store.snapshot();
            let mut watch = self.store.watch(Selection::Prefix(String::new()), state.revision());
            self.queue.extend(control::object_keys(&state));
            // Holding the snapshot would keep every record in memory that is replaced or deleted
            // later.
            drop(state);

            // Start with an audit, which compares the stored totals of node allocations and quota
            // usage with the objects that they count.
            self.audit_at = self.clock.now();
            loop {
                self.audit_if_due().await;
                self.reconcile().await;
                self.fire_timers();

                tokio::select! {
                    biased;
                    changes = watch.next() => match changes {
                        None => return,
                        // The watch fell behind the retained history: reconcile everything again.
                        Some(Err(_)) => break,
                        Some(Ok(changes)) => self.on_changes(&changes),
                    },
                    // While any object is still queued, `next_timer` returns the current time, so
                    // this does not sleep.
                    () = sleep_until(&*self.clock, self.next_timer().min(self.audit_at)) => {}
                }
            }
        }
    }

    /// Checks the counters against the objects if the audit is due, and schedules the next one.
    async fn audit_if_due(&mut self) {
        let now = self.clock.now();
        if now < self.audit_at {
            return;
        }

        let plan = control::audit(&self.store.snapshot(), now);
        if let Some(txn) = plan.txn
            && let Err(error) = self.store.commit(txn).await
        {
            warn!(%error, "cannot store the results of the counter audit");
        }
        self.audit_at = plan.wake.unwrap_or(Time(i64::MAX));
    }

    fn on_changes(&mut self, changes: &[Change]) {
        let state = self.store.snapshot();
        let keys = changes.iter().filter_map(|change| match change {
            Change::Updated { key, .. } | Change::Removed { key, .. } => Some(key),
            Change::Entry { .. } => None,
        });
        for key in keys.collect::<BTreeSet<_>>() {
            self.enqueue(&state, key);
        }
    }

    fn enqueue(&mut self, state: &Snapshot, key: &Key) {
        self.queue.extend(control::related(state, key));
        self.queue.insert(key.clone());
    }

    /// Reconciles a limited number of queued objects against one snapshot. The planner (controller)
    /// of each object returns a plan: an optional transaction to commit, and an optional time at
    /// which to reconcile it again. Objects whose plans cannot be committed are queued again.
    async fn reconcile(&mut self) {
        // `sweep` is the rest of the previous queue. It is finished first, so that objects that
        // keep changing cannot starve the others.
        if self.sweep.is_empty() {
            self.sweep.extend(std::mem::take(&mut self.queue));
        }

        let round: Vec<Key> = self.sweep.drain(..ROUND_OBJECTS_MAX.min(self.sweep.len())).collect();

        let state = self.store.snapshot();
        let spans: Vec<Span> = round.iter().map(|key| planner_span(&state, key)).collect();
        let started = std::time::Instant::now();
        let plans = self.planners.round(&state, &round, self.clock.now());
        metrics::histogram!("novacron_scheduler_round_seconds").record(started.elapsed());

        // There is one plan and one span for each key, in the order of `round`.
        let mut commits = Vec::new();
        for ((key, plan), span) in round.iter().zip(plans).zip(spans) {
            if let Some(wake) = plan.wake {
                self.timers.entry(wake).or_default().insert(key.clone());
            }
            let Some(mut txn) = plan.txn else { continue };

            // The tasks that a planner starts, such as the migrations of a drain, join its trace.
            if let Some(context) = span.context()
                && let Err(error) = trace::attach(&mut txn, &state, &context.to_string())
            {
                warn!(%key, %error, "cannot store a trace context");
            }

            let store = &self.store;
            commits.push(async move { (key, span.scope(async { store.commit(txn).await }).await) });
        }

        // The commits run concurrently to share one fdatasync. Each has its own preconditions, so
        // the store refuses a stale plan. `requeue` then queues the whole round again, because the
        // other plans may have depended on that one.
        let outcomes = join_all(commits).await;
        self.requeue(&round, outcomes);
    }

    /// Requeues the objects that may need another step. If a plan was not committed, requeues the
    /// whole round, because the other plans assumed that it would be.
    fn requeue(&mut self, round: &[Key], outcomes: Vec<(&Key, Result<Revision, CommitError>)>) {
        let mut refused = false;
        let mut failed = false;
        for (key, outcome) in outcomes {
            match outcome {
                // A plan is one step and may not have changed its own object, so requeue it.
                Ok(_) => drop(self.queue.insert(key.clone())),
                Err(CommitError::Precondition { .. } | CommitError::Limit { .. }) => refused = true,
                Err(error) => {
                    warn!(%key, %error, "cannot commit a plan");
                    failed = true;
                }
            }
        }

        // A refused plan was out of date, so a new snapshot helps at once. A failure needs time.
        if refused {
            self.queue.extend(round.iter().cloned());
        } else if failed {
            let later = Time(self.clock.now().0 + RETRY_DELAY_MS);
            self.timers.entry(later).or_default().extend(round.iter().cloned());
        }
    }

    /// When to wake up next; now if any object is still queued.
    fn next_timer(&self) -> Time {
        if !(self.queue.is_empty() && self.sweep.is_empty()) {
            return self.clock.now();
        }
        self.timers.first_key_value().map_or(Time(i64::MAX), |(time, _)| *time)
    }

    fn fire_timers(&mut self) {
        let now = self.clock.now();
        let was_set_back = now < self.last_timer_check;
        self.last_timer_check = now;

        // If the clock was set back, the audit and all timers would be late by that amount.
        if was_set_back {
            self.audit_at = now;
            self.queue.extend(std::mem::take(&mut self.timers).into_values().flatten());
        }

        while let Some(entry) = self.timers.first_entry().filter(|entry| *entry.key() <= now) {
            self.queue.extend(entry.remove());
        }
    }
}

/// The span for planning an object. It is recorded if a traced task waits for the object and the
/// plan is committed.
fn planner_span(state: &Snapshot, key: &Key) -> Span {
    let kind = key.as_str().split('/').next().unwrap_or_default();
    let parent = trace::traceparent(state, key.as_str());
    let placement = || state.get(&novacron_model::key::section(key.as_str(), "placement"));
    let is_new_vm = parent.is_some() && kind == "vm" && placement().is_none();

    let planner = if is_new_vm { "scheduler: place" } else { "control: reconcile" };
    Span::resume(format_args!("{planner} {kind}"), parent.as_deref()).optional()
}

/// Sleeps for at most 10 s at a time, so that a clock change takes effect soon.
async fn sleep_until(clock: &dyn Clock, time: Time) {
    let millis = time.since(clock.now()).min(10_000);
    tokio::time::sleep(Duration::from_millis(millis)).await;
}
