//! Simulated days of five members, each from a seed: power cuts, lines that are cut, slow, one-way or
//! lossy, disks that fail or are slow, members that stand still, clocks that run too fast, too slow or leap,
//! votes that move, all at once, while clients write, read and watch. Time is simulated, so a minute takes a
//! moment. When it is over everything heals, and what clients heard must be explained by what all members
//! then hold: each watch has told all of it, once and in order, also those that went on at another member.

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use novacron_raft::{Options, RaftStore, Wanted};
use novacron_raft_sim::{Chance, Cluster, Faults, Switchboard, quick};
use novacron_store::txn::Append;
use novacron_store::{
    Change, CommitError, Compacted, CounterAdd, Put, Revision, Selection, Snapshot, Store, Txn,
};
use serde_json::value::RawValue;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::history::History;

const MEMBERS: u64 = 5;
const CLIENTS: u64 = 4;
const STEPS: u64 = 12;
const ORDER: &str = "order";
/// Each client has a record under it, which its last write has changed.
const MARK: &str = "mark/";
/// More than a client writes on a day.
const A_LOT: u64 = 1_000_000;
/// A counter that may never leave 0 to 3.
const SEATS: &str = "seats";

/// A fault that the oracle must see.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Planted {
    Nothing,
    /// Disks say that they have synced, and have not.
    IgnoredSyncs,
    /// Members answer reads without asking whether they know the newest.
    StaleReads,
    /// Everybody has everybody's vote.
    DoubleVotes,
}

/// What all who take part share.
#[derive(Clone)]
struct Scene {
    board: Switchboard,
    history: Arc<Mutex<History>>,
    /// Who should vote.
    voters: Arc<Mutex<BTreeSet<u64>>>,
    /// How many writes there are in the end; not known before.
    length: Arc<AtomicUsize>,
    planted: Planted,
    end: CancellationToken,
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Lives through the day of a seed. `Err` says what cannot be explained.
fn live(seed: u64, planted: Planted) -> Result<(), String> {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    let runtime = runtime.enable_all().start_paused(true).build().expect("starts");
    runtime.block_on(day(seed, planted))
}

async fn day(seed: u64, planted: Planted) -> Result<(), String> {
    let options = Options { snapshot_entries: 60, ..quick() };
    let mut cluster = Cluster::simulated(MEMBERS, seed, options).await;
    cluster.skew = 30;
    let scene = Scene {
        board: cluster.board.clone(),
        history: Arc::default(),
        voters: Arc::new(Mutex::new((1..=MEMBERS).collect())),
        length: Arc::new(AtomicUsize::new(usize::MAX)),
        planted,
        end: CancellationToken::new(),
    };
    let clients =
        (1..=CLIENTS).map(|client| tokio::spawn(write_and_read(scene.clone(), client, seed)));
    let clients: Vec<_> = clients.collect();
    let watches = Watcher::all(seed).into_iter();
    let watches: Vec<_> = watches.map(|it| tokio::spawn(it.follow(scene.clone()))).collect();
    let tending = tokio::spawn(tend(scene.clone()));
    if planted == Planted::DoubleVotes {
        scene.board.grant_all_votes();
    }
    let mut chance = Chance::new(seed);
    for _ in 0..STEPS {
        strike(&mut cluster, &scene, &mut chance);
        sleep(Duration::from_millis(50 + chance.below(2500))).await;
        if chance.below(3) == 0 {
            heal(&mut cluster, &scene).await?;
        }
    }
    *lock(&scene.voters) = (1..=MEMBERS).collect();
    heal(&mut cluster, &scene).await?;
    // A last word from everybody once all is well.
    cluster.leader().await;
    sleep(Duration::from_secs(5)).await;
    scene.end.cancel();
    for client in clients {
        client.await.expect("no panic");
    }
    tending.await.expect("no panic");
    cluster.level().await;
    let order = agreed(&cluster)?;
    lock(&scene.history).check(&order)?;
    let done = lock(&scene.history).done_writes();
    if done < 50 {
        return Err(format!("only {done} writes came through on the whole day"));
    }
    scene.length.store(order.len(), Ordering::Relaxed);
    for watch in watches {
        let told = timeout(Duration::from_mins(1), watch).await;
        if told.map_err(|_| "a watch was not told all")?.expect("no panic")? != order {
            return Err("a watch was told something else".to_owned());
        }
    }
    cluster.shutdown().await;
    Ok(())
}

/// One thing goes wrong.
fn strike(cluster: &mut Cluster, scene: &Scene, chance: &mut Chance) {
    let victim = 1 + chance.below(MEMBERS);
    let other = 1 + chance.below(MEMBERS);
    let board = &scene.board;
    match chance.below(13) {
        0..=2 => cluster.crash(victim),
        3 => board.isolate(victim),
        4 => {
            board.isolate(victim);
            board.isolate(other);
        }
        5 => board.cut(victim, other),
        6 => board.mute(victim, other),
        7 => board.lose_one_in(2 + chance.below(6)),
        8 => board.delay(50 + chance.below(600)),
        9 => cluster.pause(victim, Duration::from_millis(chance.below(5000))),
        10 => board.leap(victim),
        11 => {
            let slow = chance.below(800);
            cluster.set_faults(victim, Faults { slow, ..faults(scene) });
        }
        _ => {
            let fail_sync_after = Some(chance.below(5));
            cluster.set_faults(victim, Faults { fail_sync_after, ..faults(scene) });
        }
    }
    if chance.below(3) == 0 {
        let out = BTreeSet::from([victim, 1 + victim % MEMBERS]);
        let few = (1..=MEMBERS).filter(|member| !out.contains(member)).collect();
        let all = (1..=MEMBERS).collect();
        *lock(&scene.voters) = if chance.below(2) == 0 { few } else { all };
    }
}

fn faults(scene: &Scene) -> Faults {
    let ignore_syncs = scene.planted == Planted::IgnoredSyncs;
    Faults { ignore_syncs, ..Faults::default() }
}

/// Ends what went wrong: also stores that have seen their disk fail, which a restart alone mends.
async fn heal(cluster: &mut Cluster, scene: &Scene) -> Result<(), String> {
    scene.board.heal();
    for member in 1..=MEMBERS {
        let failed = |store: &Arc<RaftStore>| store.health().failed.is_some();
        if cluster.members.get(&member).is_some_and(failed) {
            cluster.crash(member);
        }
        cluster.set_faults(member, faults(scene));
        if !cluster.members.contains_key(&member) {
            cluster.try_start(member).await.map_err(|error| error.to_string())?;
        }
    }
    Ok(())
}

/// A client that asks whoever is there.
async fn write_and_read(scene: Scene, client: u64, seed: u64) {
    let mut chance = Chance::new(seed * 100 + client);
    let mut count = 0;
    while !scene.end.is_cancelled() {
        sleep(Duration::from_millis(chance.below(120))).await;
        let Some(store) = scene.board.any(&mut chance) else { continue };
        if chance.below(3) == 0 {
            read(&scene, &store).await;
        } else {
            count += 1;
            write(&scene, &store, client * A_LOT + count, &mut chance).await;
        }
    }
}

async fn write(scene: &Scene, store: &RaftStore, id: u64, chance: &mut Chance) {
    let value = RawValue::from_string(id.to_string()).expect("is JSON");
    let append = Append { stream: ORDER.to_owned(), value, keep: u64::MAX };
    let delta = if chance.below(2) == 0 { 1 } else { -1 };
    let seat = CounterAdd { name: SEATS.to_owned(), delta, min: Some(0), max: Some(3) };
    let counters = if chance.below(2) == 0 { vec![seat] } else { Vec::new() };
    let value = RawValue::from_string(id.to_string()).expect("is JSON");
    let mark = Put { key: format!("{MARK}{}", id / A_LOT).into(), value, index: Vec::new() };
    lock(&scene.history).asks(id);
    let txn = Txn { puts: vec![mark], appends: vec![append], counters, ..Txn::new() };
    match store.commit(txn).await {
        Ok(_) => lock(&scene.history).done(id),
        Err(CommitError::Unknown(_)) => {}
        Err(_) => lock(&scene.history).refused(id),
    }
}

async fn read(scene: &Scene, store: &RaftStore) {
    let asked = lock(&scene.history).moment();
    if scene.planted == Planted::StaleReads || store.catch_up().await {
        let length = usize::try_from(store.snapshot().stream_next(ORDER) - 1).expect("fits");
        lock(&scene.history).read(asked, length);
    }
}

/// Somebody who watches: always the same member, through all its lives, or now this one and now that.
struct Watcher {
    what: Selection,
    seat: Option<u64>,
    chance: Chance,
    /// What was told last.
    from: Revision,
    told: Vec<u64>,
}

impl Watcher {
    fn new(what: Selection, seat: Option<u64>, seed: u64) -> Self {
        Self { what, seat, chance: Chance::new(seed), from: 0, told: Vec::new() }
    }

    /// All of them: at each member, and two that go round.
    fn all(seed: u64) -> Vec<Self> {
        let order = || Selection::Stream(ORDER.to_owned());
        let marks = Selection::Prefix(MARK.to_owned());
        let seated = (1..=MEMBERS).map(|member| Self::new(order(), Some(member), seed + member));
        seated.chain([Self::new(order(), None, seed), Self::new(marks, None, seed + 9)]).collect()
    }

    /// Until all that there is in the end was told.
    async fn follow(mut self, scene: Scene) -> Result<Vec<u64>, String> {
        while self.told.len() < scene.length.load(Ordering::Relaxed) {
            let member = match self.seat {
                Some(member) => scene.board.member(member),
                None => scene.board.any(&mut self.chance),
            };
            match member {
                Some(store) => self.listen(&store).await?,
                None => sleep(Duration::from_millis(20)).await,
            }
        }
        Ok(self.told)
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
        self.told.push(id(value));
        Ok(())
    }

    /// Too far behind: what was missed stands in the stream itself.
    fn look(&mut self, at: &Snapshot) -> Result<(), String> {
        self.go_on(at.revision())?;
        self.told
            .extend(at.stream(ORDER, self.told.len() as u64 + 1).map(|entry| id(&entry.value)));
        Ok(())
    }

    fn go_on(&mut self, to: Revision) -> Result<(), String> {
        let from = std::mem::replace(&mut self.from, to);
        if from < to { Ok(()) } else { Err(format!("a watch went from {from} to {to}")) }
    }
}

fn id(value: &RawValue) -> u64 {
    value.get().parse().expect("an id")
}

/// Moves the votes to where they should be, as the leader does.
async fn tend(scene: Scene) {
    let members = (1..=MEMBERS).map(|number| (number, format!("m{number}"))).collect();
    let mut wanted = Wanted { members, voters: BTreeSet::new() };
    while !scene.end.is_cancelled() {
        wanted.voters.clone_from(&lock(&scene.voters));
        for member in 1..=MEMBERS {
            if let Some(store) = scene.board.member(member) {
                // Refused to all but the leader, and to that while it lacks a majority.
                let _ = timeout(Duration::from_secs(2), store.step_towards(&wanted)).await;
            }
        }
        sleep(Duration::from_millis(200)).await;
    }
}

/// The order that all members agree on.
fn agreed(cluster: &Cluster) -> Result<Vec<u64>, String> {
    let mut all = cluster.members.values().map(|store| {
        let at = store.snapshot();
        let seats = at.counter(SEATS);
        let order: Vec<u64> = at.stream(ORDER, 0).map(|entry| id(&entry.value)).collect();
        (seats, order)
    });
    let (seats, order) = all.next().expect("all run");
    if !(0..=3).contains(&seats) {
        return Err(format!("{seats} seats are taken of 3"));
    }
    if all.any(|other| other != (seats, order.clone())) {
        return Err("members hold different things".to_owned());
    }
    Ok(order)
}

/// More with `NOVACRON_SEEDS=1000`, a single day again with `NOVACRON_SEED=17`.
fn seeds() -> std::ops::Range<u64> {
    let given = |name| std::env::var(name).ok().and_then(|text| text.parse().ok());
    match given("NOVACRON_SEED") {
        Some(seed) => seed..seed + 1,
        None => 0..given("NOVACRON_SEEDS").unwrap_or(50),
    }
}

#[test]
fn whatever_happens_the_store_is_one_and_keeps_its_word() {
    for seed in seeds() {
        // Shown where the day ends in a panic.
        println!("seed {seed}");
        assert_eq!(live(seed, Planted::Nothing), Ok(()), "seed {seed}");
    }
}

#[test]
fn a_store_that_breaks_its_word_is_caught() {
    for planted in [Planted::IgnoredSyncs, Planted::StaleReads, Planted::DoubleVotes] {
        // A member that finds two truths ends in a panic, and the day not at all.
        let day = |seed| std::panic::catch_unwind(|| live(seed, planted));
        let caught = (0..30).find(|seed| !matches!(day(*seed), Ok(Ok(()))));
        assert!(caught.is_some(), "nobody noticed {planted:?}");
    }
}
