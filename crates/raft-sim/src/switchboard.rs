//! Which members run, and what is wrong between them. What that does to a request is [`Line`]'s.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

use novacron_raft::RaftStore;
use tokio::time::Instant;

use crate::{Chance, Line};

/// Whether a member listens to the one with this number.
type Door = fn(&RaftStore, u64) -> bool;

/// Who is connected with whom. Clones share it.
#[derive(Clone)]
pub struct Switchboard(Arc<Mutex<Lines>>);

struct Lines {
    members: BTreeMap<u64, Weak<RaftStore>>,
    /// Which start of a member is heard; what an earlier one still says is not.
    lives: BTreeMap<u64, u64>,
    /// Requests from the first do not reach the second.
    cut: BTreeSet<(u64, u64)>,
    /// Requests of the first reach the second, whose answers get lost.
    mute: BTreeSet<(u64, u64)>,
    /// One in so many requests, and as many answers, gets lost; zero: none.
    loss: u64,
    /// Requests, and answers, take up to so many milliseconds.
    delay: u64,
    /// Until when members stand still.
    paused: BTreeMap<u64, Instant>,
    /// Members whose clocks have just leapt ahead.
    leapt: BTreeSet<u64>,
    /// Planted: whoever stands for election is told that he has the vote.
    perjury: bool,
    /// Nobody is told that something was lost.
    silent: bool,
    door: Door,
    chance: Chance,
}

impl Switchboard {
    pub fn new(seed: u64) -> Self {
        Self(Arc::new(Mutex::new(Lines {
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
            chance: Chance::new(seed),
        })))
    }

    /// A member's way out, for as long as its present life lasts.
    pub fn line(&self, from: u64) -> Line {
        Line { from, life: self.life(from), board: self.clone() }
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

    /// The member's process has ended: nothing of this life is heard any more.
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

    /// All members that run.
    pub fn members(&self) -> Vec<Arc<RaftStore>> {
        self.lock().members.values().filter_map(Weak::upgrade).collect()
    }

    /// A member that runs.
    pub fn member(&self, number: u64) -> Option<Arc<RaftStore>> {
        self.lock().members.get(&number)?.upgrade()
    }

    /// Any of the members that run.
    pub fn any(&self, chance: &mut Chance) -> Option<Arc<RaftStore>> {
        let lines = self.lock();
        let count = u64::try_from(lines.members.len()).ok().filter(|count| *count > 0)?;
        let chosen = usize::try_from(chance.below(count)).ok()?;
        lines.members.values().nth(chosen)?.upgrade()
    }

    fn lock(&self) -> MutexGuard<'_, Lines> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets no request pass between a member and all others, in either direction.
    pub fn isolate(&self, number: u64) {
        let mut lines = self.lock();
        let others: Vec<u64> = lines.lives.keys().copied().collect();
        for other in others {
            lines.cut.extend([(number, other), (other, number)]);
        }
    }

    /// Lets no request pass in one direction.
    pub fn cut(&self, from: u64, to: u64) {
        self.lock().cut.insert((from, to));
    }

    /// Lets requests of the first pass to the second, but no answer to them.
    pub fn mute(&self, from: u64, to: u64) {
        self.lock().mute.insert((from, to));
    }

    pub fn lose_one_in(&self, loss: u64) {
        self.lock().loss = loss;
    }

    pub fn delay(&self, upto_ms: u64) {
        self.lock().delay = upto_ms;
    }

    /// The member's clock leaps ahead: it takes the leader for gone, which was heard a moment ago.
    pub fn leap(&self, number: u64) {
        self.lock().leapt.insert(number);
    }

    /// From now on whoever has lost something waits for it as long as he is willing to.
    pub fn lose_silently(&self) {
        self.lock().silent = true;
    }

    /// From now on members answer only those whom this lets in.
    pub fn guard(&self, door: Door) {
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

    /// Nothing leaves a member that stands still, and what comes there waits.
    pub async fn awake(&self, number: u64) {
        let until =
            self.lock().paused.get(&number).copied().filter(|until| *until > Instant::now());
        if let Some(until) = until {
            tokio::time::sleep_until(until).await;
        }
    }

    /// Takes the time of one way.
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

    /// Whether nothing passes between two members, in one direction at least.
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

    pub(crate) fn door(&self) -> Door {
        self.lock().door
    }

    /// Whether one member sees that the other's process is not there.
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

impl Lines {
    fn lost(&mut self) -> bool {
        self.loss > 0 && self.chance.below(self.loss) == 0
    }
}
