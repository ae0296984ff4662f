//! The simulated network's state: which members run, and the faults between them. [`SimTransport`] applies
//! the faults to requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use novacron_raft::RaftStore;
use tokio::time::Instant;

use crate::{Rng, SimTransport};

/// Decides whether a member accepts requests from the member with this number.
type AccessCheck = fn(&RaftStore, u64) -> bool;

/// The simulated network between members. Clones share it.
#[derive(Clone)]
pub struct SimNetwork(Arc<Mutex<NetworkState>>);

struct NetworkState {
    members: BTreeMap<u64, Weak<RaftStore>>,
    /// Each member's current incarnation; messages from earlier ones are dropped.
    lives: BTreeMap<u64, u64>,
    /// Requests from the first do not reach the second.
    cut: BTreeSet<(u64, u64)>,
    /// Requests from the first reach the second, but the responses are lost.
    mute: BTreeSet<(u64, u64)>,
    /// One in this many requests and responses is lost; zero disables loss.
    loss: u64,
    /// The maximum latency of requests and responses, in milliseconds.
    delay: u64,
    /// The time until which each member is paused.
    paused: BTreeMap<u64, Instant>,
    /// Members whose clocks have just jumped ahead.
    leapt: BTreeSet<u64>,
    /// A planted bug: every candidate is told that its vote was granted.
    perjury: bool,
    /// Lost messages cause timeouts instead of immediate errors.
    silent: bool,
    door: AccessCheck,
    chance: Rng,
}

impl SimNetwork {
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(NetworkState {
            members: BTreeMap::new(),
            lives: BTreeMap::new(),
            cut: BTreeSet::new(),
            mute: BTreeSet::new(),
            loss: 0,
            delay: 0,
            paused: BTreeMap::new(),
            leapt: BTreeSet::new(),
            perjury: false,
            silent: false,
            door: |_, _| true,
            chance: Rng::new(seed),
        })))
    }

    /// The transport of a member's current incarnation.
    pub fn line(&self, from: u64) -> SimTransport {
        SimTransport { from, life: self.life(from), board: self.clone() }
    }

    pub(crate) fn life(&self, number: u64) -> u64 {
        self.lock().lives.get(&number).copied().unwrap_or_default()
    }

    pub(crate) fn plug(&self, number: u64, store: &Arc<RaftStore>) {
        self.lock().members.insert(number, Arc::downgrade(store));
    }

    /// The member takes no more requests.
    pub(crate) fn close(&self, number: u64) {
        self.lock().members.remove(&number);
    }

    /// Marks the member's process as exited; all further messages of this incarnation are dropped.
    pub(crate) fn unplug(&self, number: u64) {
        let mut lines = self.lock();
        lines.members.remove(&number);
        lines.paused.remove(&number);
        *lines.lives.entry(number).or_default() += 1;
    }

    pub(crate) fn pause(&self, number: u64, until: Instant) {
        self.lock().paused.insert(number, until);
    }

    pub(crate) fn below(&self, bound: u64) -> u64 {
        self.lock().chance.below(bound)
    }

    /// All running members.
    pub fn members(&self) -> Vec<Arc<RaftStore>> {
        self.lock().members.values().filter_map(Weak::upgrade).collect()
    }

    /// The member with this number, if it is running.
    pub fn member(&self, number: u64) -> Option<Arc<RaftStore>> {
        self.lock().members.get(&number)?.upgrade()
    }

    /// A random running member.
    pub fn any(&self, chance: &mut Rng) -> Option<Arc<RaftStore>> {
        let lines = self.lock();
        let count = u64::try_from(lines.members.len()).ok().filter(|count| *count > 0)?;
        let chosen = usize::try_from(chance.below(count)).ok()?;
        lines.members.values().nth(chosen)?.upgrade()
    }

    fn lock(&self) -> MutexGuard<'_, NetworkState> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Partitions a member from all others, in both directions.
    pub fn isolate(&self, number: u64) {
        let mut lines = self.lock();
        let others: Vec<u64> = lines.lives.keys().copied().collect();
        for other in others {
            lines.cut.extend([(number, other), (other, number)]);
        }
    }

    /// Drops all requests in one direction.
    pub fn cut(&self, from: u64, to: u64) {
        self.lock().cut.insert((from, to));
    }

    /// Delivers requests from `from` to `to`, but drops their responses.
    pub fn mute(&self, from: u64, to: u64) {
        self.lock().mute.insert((from, to));
    }

    pub fn lose_one_in(&self, loss: u64) {
        self.lock().loss = loss;
    }

    pub fn delay(&self, upto_ms: u64) {
        self.lock().delay = upto_ms;
    }

    /// Makes the member's clock jump ahead, so that it considers a live leader dead.
    pub fn leap(&self, number: u64) {
        self.lock().leapt.insert(number);
    }

    /// From now on, a caller whose message is lost waits for its full timeout.
    pub fn lose_silently(&self) {
        self.lock().silent = true;
    }

    /// From now on, members respond only to callers that `door` accepts.
    pub fn guard(&self, door: AccessCheck) {
        self.lock().door = door;
    }

    pub fn grant_all_votes(&self) {
        self.lock().perjury = true;
    }

    pub fn heal(&self) {
        let mut lines = self.lock();
        lines.cut.clear();
        lines.mute.clear();
        (lines.loss, lines.delay) = (0, 0);
    }

    /// Waits while a member is paused: it sends nothing, and incoming messages wait.
    pub async fn awake(&self, number: u64) {
        let until =
            self.lock().paused.get(&number).copied().filter(|until| *until > Instant::now());
        if let Some(until) = until {
            tokio::time::sleep_until(until).await;
        }
    }

    /// Sleeps for a random one-way latency.
    pub async fn travel(&self) {
        let time = {
            let mut lines = self.lock();
            let delay = lines.delay;
            if delay == 0 { 0 } else { lines.chance.below(delay) }
        };
        if time > 0 {
            tokio::time::sleep(Duration::from_millis(time)).await;
        }
    }

    /// Whether two members are partitioned in at least one direction.
    pub fn is_cut(&self, one: u64, other: u64) -> bool {
        let lines = self.lock();
        lines.cut.contains(&(one, other)) || lines.cut.contains(&(other, one))
    }

    pub(crate) fn request_is_lost(&self, from: u64, to: u64) -> bool {
        let mut lines = self.lock();
        lines.cut.contains(&(from, to)) || lines.lost()
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.lock().silent
    }

    pub(crate) fn grants_all_votes(&self) -> bool {
        self.lock().perjury
    }

    pub(crate) fn door(&self) -> AccessCheck {
        self.lock().door
    }

    /// Whether member `from` sees that the process of member `who` has exited.
    pub(crate) fn has_ended(&self, from: u64, who: u64) -> bool {
        let is_cut = self.is_cut(from, who);
        let mut lines = self.lock();
        lines.leapt.remove(&from) || (!is_cut && !lines.members.contains_key(&who))
    }

    pub(crate) fn answer_is_lost(&self, from: u64, to: u64) -> bool {
        let mut lines = self.lock();
        lines.cut.contains(&(to, from)) || lines.mute.contains(&(from, to)) || lines.lost()
    }
}

impl NetworkState {
    fn lost(&mut self) -> bool {
        self.loss > 0 && self.chance.below(self.loss) == 0
    }
}
