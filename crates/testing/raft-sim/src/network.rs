//! The simulated network's state: which members run, and the faults between them. [`SimTransport`]
//! applies the faults to requests.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Weak};
use std::time::Duration;

use novacron_raft::RaftStore;
use parking_lot::{Mutex, MutexGuard};
use tokio::time::Instant;

use crate::{Rng, SimTransport};

/// The payload of a standard Ethernet frame.
const FRAME_BYTES: usize = 1500;

/// Decides whether a member accepts requests from the member with this number.
type AccessCheck = fn(&RaftStore, u64) -> bool;

/// The simulated network between members. Clones share it.
#[derive(Clone)]
pub struct SimNetwork(Arc<Mutex<NetworkState>>);

struct NetworkState {
    members: BTreeMap<u64, Weak<RaftStore>>,
    /// Each member's current incarnation; messages from earlier ones are dropped.
    incarnations: BTreeMap<u64, u64>,
    /// Requests from the first do not reach the second.
    cut: BTreeSet<(u64, u64)>,
    /// Requests from the first reach the second, but the responses are lost.
    mute: BTreeSet<(u64, u64)>,
    /// Members that no request reaches, although their own requests are answered.
    firewalled: BTreeSet<u64>,
    /// Members whose links lose every request that is larger than one frame.
    small_frames: BTreeSet<u64>,
    /// One in this many requests and responses is lost; zero disables loss.
    loss: u64,
    /// The maximum latency of requests and responses, in milliseconds.
    delay: u64,
    /// The time until which each member is paused.
    paused: BTreeMap<u64, Instant>,
    /// Members whose clocks have just jumped ahead.
    clock_jumped: BTreeSet<u64>,
    /// An injected bug: every candidate is told that its vote was granted.
    grant_all_votes: bool,
    /// Lost messages cause timeouts instead of immediate errors.
    silent: bool,
    access_check: AccessCheck,
    rng: Rng,
}

impl SimNetwork {
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(NetworkState {
            members: BTreeMap::new(),
            incarnations: BTreeMap::new(),
            cut: BTreeSet::new(),
            mute: BTreeSet::new(),
            firewalled: BTreeSet::new(),
            small_frames: BTreeSet::new(),
            loss: 0,
            delay: 0,
            paused: BTreeMap::new(),
            clock_jumped: BTreeSet::new(),
            grant_all_votes: false,
            silent: false,
            access_check: |_, _| true,
            rng: Rng::new(seed),
        })))
    }

    /// The transport of a member's current incarnation.
    pub fn transport(&self, from: u64) -> SimTransport {
        SimTransport { from, incarnation: self.incarnation(from), network: self.clone() }
    }

    pub(crate) fn incarnation(&self, number: u64) -> u64 {
        self.lock().incarnations.get(&number).copied().unwrap_or_default()
    }

    pub(crate) fn register(&self, number: u64, store: &Arc<RaftStore>) {
        self.lock().members.insert(number, Arc::downgrade(store));
    }

    /// The member takes no more requests.
    pub(crate) fn close(&self, number: u64) {
        self.lock().members.remove(&number);
    }

    /// Marks the member's process as exited; all further messages of this incarnation are dropped.
    pub(crate) fn disconnect(&self, number: u64) {
        let mut state = self.lock();
        state.members.remove(&number);
        state.paused.remove(&number);
        *state.incarnations.entry(number).or_default() += 1;
    }

    pub(crate) fn pause(&self, number: u64, until: Instant) {
        self.lock().paused.insert(number, until);
    }

    pub(crate) fn below(&self, bound: u64) -> u64 {
        self.lock().rng.below(bound)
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
    pub fn any(&self, rng: &mut Rng) -> Option<Arc<RaftStore>> {
        let state = self.lock();
        let count = u64::try_from(state.members.len()).ok().filter(|count| *count > 0)?;
        let chosen = usize::try_from(rng.below(count)).ok()?;
        state.members.values().nth(chosen)?.upgrade()
    }

    fn lock(&self) -> MutexGuard<'_, NetworkState> {
        self.0.lock()
    }

    /// Partitions a member from all others, in both directions.
    pub fn isolate(&self, number: u64) {
        let mut state = self.lock();
        let others: Vec<u64> = state.incarnations.keys().copied().collect();
        for other in others {
            state.cut.extend([(number, other), (other, number)]);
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

    /// Drops all requests to a member, as its stateful firewall would.
    pub fn block_inbound(&self, number: u64) {
        self.lock().firewalled.insert(number);
    }

    /// Drops the large messages from and to a member, as a switch port without jumbo frames would.
    pub fn drop_large_messages(&self, number: u64) {
        self.lock().small_frames.insert(number);
    }

    pub fn lose_one_in(&self, loss: u64) {
        self.lock().loss = loss;
    }

    pub fn delay(&self, upto_ms: u64) {
        self.lock().delay = upto_ms;
    }

    /// Makes the member's clock jump ahead, so that it considers a live leader dead.
    pub fn jump_clock(&self, number: u64) {
        self.lock().clock_jumped.insert(number);
    }

    /// From now on, a caller whose message is lost waits for its full timeout.
    pub fn lose_silently(&self) {
        self.lock().silent = true;
    }

    /// From now on, members respond only to callers that `access_check` accepts.
    pub fn set_access_check(&self, access_check: AccessCheck) {
        self.lock().access_check = access_check;
    }

    pub fn grant_all_votes(&self) {
        self.lock().grant_all_votes = true;
    }

    pub fn heal(&self) {
        let mut state = self.lock();
        state.cut.clear();
        state.mute.clear();
        state.firewalled.clear();
        state.small_frames.clear();
        (state.loss, state.delay) = (0, 0);
    }

    /// Waits while a member is paused: it sends nothing, and incoming messages wait.
    pub async fn wait_unpaused(&self, number: u64) {
        let until =
            self.lock().paused.get(&number).copied().filter(|until| *until > Instant::now());
        if let Some(until) = until {
            tokio::time::sleep_until(until).await;
        }
    }

    /// Sleeps for a random one-way latency.
    pub async fn simulate_latency(&self) {
        let time = {
            let mut state = self.lock();
            let delay = state.delay;
            if delay == 0 { 0 } else { state.rng.below(delay) }
        };
        if time > 0 {
            tokio::time::sleep(Duration::from_millis(time)).await;
        }
    }

    /// Whether two members are partitioned in at least one direction.
    pub fn is_cut(&self, one: u64, other: u64) -> bool {
        let state = self.lock();
        state.cut.contains(&(one, other)) || state.cut.contains(&(other, one))
    }

    pub(crate) fn request_is_lost(&self, from: u64, to: u64) -> bool {
        let mut state = self.lock();
        state.cut.contains(&(from, to)) || state.firewalled.contains(&to) || state.lost()
    }

    pub(crate) fn is_too_large(&self, from: u64, to: u64, bytes: usize) -> bool {
        let small_frames = &self.lock().small_frames;
        bytes > FRAME_BYTES && (small_frames.contains(&from) || small_frames.contains(&to))
    }

    pub(crate) fn is_silent(&self) -> bool {
        self.lock().silent
    }

    pub(crate) fn grants_all_votes(&self) -> bool {
        self.lock().grant_all_votes
    }

    pub(crate) fn access_check(&self) -> AccessCheck {
        self.lock().access_check
    }

    /// Whether member `from` sees that the process of member `peer` has exited.
    pub(crate) fn has_exited(&self, from: u64, peer: u64) -> bool {
        let is_cut = self.is_cut(from, peer);
        let mut state = self.lock();
        state.clock_jumped.remove(&from) || (!is_cut && !state.members.contains_key(&peer))
    }

    pub(crate) fn response_is_lost(&self, from: u64, to: u64) -> bool {
        let mut state = self.lock();
        state.cut.contains(&(to, from)) || state.mute.contains(&(from, to)) || state.lost()
    }
}

impl NetworkState {
    fn lost(&mut self) -> bool {
        self.loss > 0 && self.rng.below(self.loss) == 0
    }
}
