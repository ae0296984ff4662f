//! The properties that a cluster guarantees, and their violations in one run.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Once};
use std::time::Duration;

use novacron_agent::Clock;
use novacron_control::compute::capacity;
use novacron_model::monitoring::chain::Hash;
use novacron_model::monitoring::event;
use novacron_model::{Event, Node};
use novacron_raft_sim::SimNetwork;
use novacron_store::{Revision, Snapshot, Store, object};
use tokio::time::{Instant, sleep};

use super::clients::{self, ORDER};
use super::history::History;
use super::outages::Outages;
use crate::test_cluster::{ClusterStore, GuestMonitor, TestCluster};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Property {
    /// One order of writes explains every response.
    Linearizable,
    /// No write is lost that was acknowledged.
    Durable,
    /// Each watch delivers every change once and in order.
    Watches,
    /// Streams have no gap and no repeat, and are the same on all members at all times.
    Streams,
    /// No VM runs twice.
    RunsOnce,
    /// Fencing kills a guest only when its VM has been given to another node.
    NoNeedlessKills,
    /// No guest runs on, or may start on, a copy that lacks an acknowledged write.
    Replicated,
    /// No counter is beyond its limit, or differs from what it counts.
    Counters,
    /// The cluster converges once the faults stop.
    Converges,
    /// A problem and an alert name each VM that should run and does not.
    NeverSilent,
    /// No task panics, as Raft's does instead of overwriting a committed entry.
    NoPanics,
}

/// The number of writes and of events, by kind.
pub type EventCounts = BTreeMap<String, usize>;

/// Stream entries, by stream and sequence number.
type Entries = BTreeMap<(&'static str, u64), (Revision, Hash)>;

pub struct Oracle {
    network: SimNetwork,
    store: Arc<ClusterStore>,
    guest_monitor: GuestMonitor,
    clock: Arc<dyn Clock>,
    begun: Instant,
    history: Mutex<History>,
    /// Each entry as first observed.
    entries: Mutex<Entries>,
    /// The faults and events in order, for the failure report.
    log: Mutex<Vec<String>>,
    /// The first violation of each property.
    broken: Mutex<BTreeMap<Property, String>>,
}

thread_local! {
    /// A run's tasks share one thread, and their runtime swallows their panics.
    static PANIC: RefCell<Option<String>> = const { RefCell::new(None) };
}

fn note_panics() {
    static HOOK: Once = Once::new();
    HOOK.call_once(|| {
        let usual = std::panic::take_hook();
        std::panic::set_hook(Box::new(move |panic| {
            PANIC.set(Some(panic.to_string()));
            usual(panic);
        }));
    });
    PANIC.set(None);
}

impl Oracle {
    pub fn of(cluster: &TestCluster) -> Arc<Self> {
        note_panics();
        Arc::new(Self {
            network: cluster.network.clone(),
            store: cluster.store.clone(),
            guest_monitor: cluster.guest_monitor.clone(),
            clock: cluster.user.clock.clone(),
            begun: Instant::now(),
            history: Mutex::default(),
            entries: Mutex::default(),
            log: Mutex::default(),
            broken: Mutex::default(),
        })
    }

    pub fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap()
    }

    pub fn note(&self, what: &str) {
        self.log.lock().unwrap().push(format!("{:>9.3?} {what}", self.begun.elapsed()));
    }

    pub fn record(&self, property: Property, kept: Result<(), String>) {
        if let Err(why) = kept
            && !self.is_broken(property)
        {
            self.note(&format!("{property:?} is broken"));
            self.broken.lock().unwrap().insert(property, why);
        }
    }

    /// Checks the invariants continuously, until the given property is violated.
    pub async fn watch(&self, until: Option<Property>) {
        let mut next_event = 0;
        let mut outages = Outages::default();
        while !until.is_some_and(|property| self.is_broken(property)) {
            sleep(POLL_INTERVAL).await;
            let state = self.store.snapshot();
            for event in events(&state, next_event) {
                self.note(&format!("  {}", event.text));
            }
            next_event = state.stream_next(event::STREAM);
            self.check_invariants(1);

            let named = outages.check(&state, &self.guest_monitor, self.clock.now());
            self.record(Property::NeverSilent, named);
        }
    }

    /// Compares the last `depth` entries of each stream; an entry's hash covers all earlier ones.
    fn check_invariants(&self, depth: usize) {
        for store in self.network.members() {
            for stream in [ORDER, event::STREAM] {
                self.record(Property::Streams, self.check_stream(&store.snapshot(), stream, depth));
            }
        }
        self.record(
            Property::RunsOnce,
            self.guest_monitor.violations().pop_first().map_or(Ok(()), Err),
        );
        let needless_kill = self.guest_monitor.needless_kills().pop();
        self.record(Property::NoNeedlessKills, needless_kill.map_or(Ok(()), Err));
        self.record(Property::Counters, check_capacity(&self.store.snapshot()));
        self.record(Property::NoPanics, PANIC.take().map_or(Ok(()), Err));
    }

    fn check_stream(
        &self,
        state: &Snapshot,
        name: &'static str,
        depth: usize,
    ) -> Result<(), String> {
        let (mut seen, mut entries) = (self.entries.lock().unwrap(), state.stream(name, 0));
        for due in (1..state.stream_next(name)).rev().take(depth) {
            let entry = entries.next_back().filter(|entry| entry.sequence == due);
            let entry =
                entry.ok_or_else(|| format!("entry {due} of {name} is not in its place"))?;
            let this = (entry.revision, entry.hash);
            if *seen.entry((name, due)).or_insert(this) != this {
                return Err(format!("there are two entries {due} of {name}"));
            }
        }
        Ok(())
    }

    /// Checks the clients' history against the members' final state.
    pub fn conclude(&self) {
        self.check_invariants(usize::MAX);
        let members = self.network.members();
        for store in &members {
            let (member_id, term, revision) =
                (store.number(), store.term(), store.snapshot().revision());
            let (leader, voters, failed) =
                (*store.leader().borrow(), store.known_voters(), store.health().failed);
            self.note(&format!(
                "n{member_id} is at {revision}, in term {term} of {leader:?} among {voters:?}; \
                 failed: {failed:?}"
            ));
        }
        let newest = members.iter().map(|store| store.snapshot()).max_by_key(Snapshot::revision);
        let Some(state) = newest else { return };
        let order = clients::order(&state);
        self.record(Property::Durable, self.history().check_kept(&order));
        self.record(Property::Linearizable, self.history().check(&order));
        self.record(Property::Counters, clients::check_counter(&state).and(check_counts(&state)));
    }

    pub fn is_broken(&self, property: Property) -> bool {
        self.broken.lock().unwrap().contains_key(&property)
    }

    pub fn is_ok(&self) -> bool {
        self.broken.lock().unwrap().is_empty()
    }

    pub fn report(&self) -> String {
        let mut lines = self.log.lock().unwrap().clone();
        let broken = self.broken.lock().unwrap();
        lines.extend(broken.iter().map(|(property, why)| format!("{property:?}: {why}")));
        lines.join("\n")
    }

    /// Adds this run's writes and events to the counts.
    pub fn count(&self, counts: &mut EventCounts) {
        *counts.entry("writes".to_owned()).or_default() += self.history().done_writes();
        for event in events(&self.store.snapshot(), 0) {
            *counts.entry(event.kind).or_default() += 1;
        }
    }
}

fn events(state: &Snapshot, from: u64) -> impl Iterator<Item = Event> {
    state.stream(event::STREAM, from).map(|entry| serde_json::from_str(entry.value.get()).unwrap())
}

/// Checks that no node is allocated beyond its capacity.
fn check_capacity(state: &Snapshot) -> Result<(), String> {
    for node in object::list::<Node>(state, None) {
        let (held, available) = (
            capacity::allocated(state, node.name()),
            capacity::allocatable_on(&node).unwrap_or_default(),
        );
        if held.cpu > available.cpu || held.memory > available.memory {
            return Err(format!("{} has allocated {held:?} of {available:?}", node.name()));
        }
    }
    Ok(())
}

/// Checks that the nodes' counters match their VMs.
fn check_counts(state: &Snapshot) -> Result<(), String> {
    let nodes = object::list::<Node>(state, None);
    let wrong: Vec<_> =
        nodes.iter().flat_map(|node| capacity::recount(state, node.name())).collect();
    if wrong.is_empty() { Ok(()) } else { Err(format!("miscounted: {wrong:?}")) }
}
