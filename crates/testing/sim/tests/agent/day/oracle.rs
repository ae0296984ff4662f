//! What a cluster promises, and which of it was broken on a day.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, Once};
use std::time::Duration;

use novacron_control::compute::capacity;
use novacron_model::monitoring::chain::Hash;
use novacron_model::monitoring::event;
use novacron_model::{Event, Node};
use novacron_raft_sim::SimNetwork;
use novacron_store::{Revision, Snapshot, Store, object};
use tokio::time::{Instant, sleep};

use super::clients::{self, ORDER};
use super::history::History;
use crate::lab::{Lab, Lookout, Overview};

const POLL_INTERVAL: Duration = Duration::from_millis(250);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Promise {
    /// One order of writes explains all that clients have heard.
    Linearizable,
    /// No write is lost that was acknowledged.
    Durable,
    /// Each watch tells all, once and in order.
    Watches,
    /// Streams have no gap and no repeat, and are the same on all members at all times.
    Streams,
    /// No VM runs twice.
    RunsOnce,
    /// No counter is beyond its limit, or differs from what it counts.
    Counters,
    /// All is well again when faults stop.
    Heals,
    /// No task ends in a panic, as Raft's does when it is to overwrite what is committed.
    Calm,
}

/// How often things have happened.
pub type Tally = BTreeMap<String, usize>;

/// By their streams and numbers.
type Entries = BTreeMap<(&'static str, u64), (Revision, Hash)>;

pub struct Oracle {
    board: SimNetwork,
    store: Arc<Overview>,
    lookout: Lookout,
    begun: Instant,
    history: Mutex<History>,
    /// As they were seen first.
    entries: Mutex<Entries>,
    /// What has happened, for whoever has to find out why.
    diary: Mutex<Vec<String>>,
    /// The first evidence of each.
    broken: Mutex<BTreeMap<Promise, String>>,
}

thread_local! {
    /// A day's tasks run on one thread, and their runtime swallows their panics.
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
    pub fn of(lab: &Lab) -> Arc<Self> {
        note_panics();
        Arc::new(Self {
            board: lab.board.clone(),
            store: lab.store.clone(),
            lookout: lab.lookout.clone(),
            begun: Instant::now(),
            history: Mutex::default(),
            entries: Mutex::default(),
            diary: Mutex::default(),
            broken: Mutex::default(),
        })
    }

    pub fn history(&self) -> MutexGuard<'_, History> {
        self.history.lock().unwrap()
    }

    pub fn note(&self, what: &str) {
        self.diary.lock().unwrap().push(format!("{:>9.3?} {what}", self.begun.elapsed()));
    }

    pub fn hold(&self, promise: Promise, kept: Result<(), String>) {
        if let Err(why) = kept
            && !self.is_broken(promise)
        {
            self.note(&format!("{promise:?} is broken"));
            self.broken.lock().unwrap().insert(promise, why);
        }
    }

    /// Looks all the time, until this promise is broken.
    pub async fn watch(&self, until: Option<Promise>) {
        let mut told = 0;
        while !until.is_some_and(|promise| self.is_broken(promise)) {
            sleep(POLL_INTERVAL).await;
            let at = self.store.snapshot();
            for event in events(&at, told) {
                self.note(&format!("  {}", event.text));
            }
            told = at.stream_next(event::STREAM);
            self.look(1);
        }
    }

    /// `depth`: how many of the last entries of streams are compared; each one's hash covers all before it.
    fn look(&self, depth: usize) {
        for store in self.board.members() {
            for stream in [ORDER, event::STREAM] {
                self.hold(Promise::Streams, self.check_stream(&store.snapshot(), stream, depth));
            }
        }
        self.hold(Promise::RunsOnce, self.lookout.doubled().pop_first().map_or(Ok(()), Err));
        self.hold(Promise::Counters, check_room(&self.store.snapshot()));
        self.hold(Promise::Calm, PANIC.take().map_or(Ok(()), Err));
    }

    fn check_stream(&self, at: &Snapshot, name: &'static str, depth: usize) -> Result<(), String> {
        let (mut seen, mut entries) = (self.entries.lock().unwrap(), at.stream(name, 0));
        for due in (1..at.stream_next(name)).rev().take(depth) {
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

    /// Holds what clients have heard against what the members have in the end.
    pub fn conclude(&self) {
        self.look(usize::MAX);
        let members = self.board.members();
        for store in &members {
            let (own, term, at) = (store.number(), store.term(), store.snapshot().revision());
            let (leader, voters, failed) =
                (*store.leader().borrow(), store.known_voters(), store.health().failed);
            self.note(&format!("n{own} is at {at}, in term {term} of {leader:?} among {voters:?}; failed: {failed:?}"));
        }
        let newest = members.iter().map(|store| store.snapshot()).max_by_key(Snapshot::revision);
        let Some(at) = newest else { return };
        let order = clients::order(&at);
        self.hold(Promise::Durable, self.history().check_kept(&order));
        self.hold(Promise::Linearizable, self.history().check(&order));
        self.hold(Promise::Counters, clients::check_seats(&at).and(check_counts(&at)));
    }

    pub fn is_broken(&self, promise: Promise) -> bool {
        self.broken.lock().unwrap().contains_key(&promise)
    }

    pub fn is_content(&self) -> bool {
        self.broken.lock().unwrap().is_empty()
    }

    pub fn report(&self) -> String {
        let mut lines = self.diary.lock().unwrap().clone();
        let broken = self.broken.lock().unwrap();
        lines.extend(broken.iter().map(|(promise, why)| format!("{promise:?}: {why}")));
        lines.join("\n")
    }

    /// Adds what was done on this day.
    pub fn count(&self, tally: &mut Tally) {
        *tally.entry("writes".to_owned()).or_default() += self.history().done_writes();
        for event in events(&self.store.snapshot(), 0) {
            *tally.entry(event.kind).or_default() += 1;
        }
    }
}

fn events(at: &Snapshot, from: u64) -> impl Iterator<Item = Event> {
    at.stream(event::STREAM, from).map(|entry| serde_json::from_str(entry.value.get()).unwrap())
}

/// No node has promised more than it has.
fn check_room(at: &Snapshot) -> Result<(), String> {
    for node in object::list::<Node>(at, None) {
        let (held, room) =
            (capacity::allocated(at, node.name()), capacity::of(&node).unwrap_or_default());
        if held.cpu > room.cpu || held.memory > room.memory {
            return Err(format!("{} has promised {held:?} of {room:?}", node.name()));
        }
    }
    Ok(())
}

/// The nodes' counters say what their VMs hold.
fn check_counts(at: &Snapshot) -> Result<(), String> {
    let nodes = object::list::<Node>(at, None);
    let wrong: Vec<_> = nodes.iter().flat_map(|node| capacity::recount(at, node.name())).collect();
    if wrong.is_empty() { Ok(()) } else { Err(format!("miscounted: {wrong:?}")) }
}
