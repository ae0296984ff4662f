//! A cluster of members in one process, on real or simulated disks, with a network that drops,
//! delays, partitions and heals. Members do not use wall-clock time, so the clock faults are
//! running fast or slow, pausing with the member, and jumping ahead.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use novacron_raft::{DesiredMembership, OpenError, Options, RaftStore, Survivor};
use novacron_store::{Revision, Store, Txn};
use tempfile::TempDir;
use tokio::time::Instant;

use crate::{Faults, SimDisk, SimNetwork};

/// The storage behind a member's store.
enum Storage {
    Directory(TempDir),
    Memory(SimDisk),
}

/// Members that can be stopped and started again, each with a disk of its own.
pub struct Cluster {
    pub network: SimNetwork,
    storage: BTreeMap<u64, Storage>,
    pub members: BTreeMap<u64, Arc<RaftStore>>,
    /// The maximum clock rate error, in percent, of members started from now on.
    pub skew: u64,
    options: Options,
}

/// Timeouts that are short enough for tests and long enough for a loaded machine.
pub fn fast_options() -> Options {
    Options {
        heartbeat: Duration::from_millis(60),
        election: Duration::from_millis(400),
        election_spread: Duration::from_millis(400),
        segment_bytes: 64 << 10,
        reserve_bytes: 64 << 10,
        headroom_bytes: 0,
        low_water_bytes: 64 << 10,
        ..Options::default()
    }
}

impl Cluster {
    /// A cluster of `count` voters, bootstrapped by member 1.
    pub async fn of(count: u64, options: Options) -> Self {
        let directory = |_| Storage::Directory(tempfile::tempdir().expect("makes"));
        Self::on(count, 7, directory, options).await
    }

    /// Like `of`, on in-memory disks.
    pub async fn simulated(count: u64, seed: u64, options: Options) -> Self {
        let memory = |number| Storage::Memory(SimDisk::simulated(seed * 10 + number));
        Self::on(count, seed, memory, options).await
    }

    async fn on(
        count: u64,
        seed: u64,
        make_storage: impl Fn(u64) -> Storage,
        options: Options,
    ) -> Self {
        let mut cluster = Self {
            network: SimNetwork::new(seed),
            storage: (1..=count).map(|number| (number, make_storage(number))).collect(),
            members: BTreeMap::new(),
            skew: 0,
            options,
        };
        for number in 1..=count {
            cluster.start(number).await;
        }
        cluster.set_members(&(1..=count).collect::<Vec<_>>()).await;
        cluster
    }

    /// Gives a member that has not started yet an empty in-memory disk.
    pub fn add_disk(&mut self, number: u64) {
        let disk = SimDisk::simulated(self.network.below(u64::MAX));
        self.storage.insert(number, Storage::Memory(disk));
    }

    /// Starts a member, for the first time or again.
    pub async fn start(&mut self, number: u64) {
        self.try_start(number).await.expect("opens");
    }

    /// Like `start`, but returns the error, for disks that may have lost synced data.
    pub async fn try_start(&mut self, number: u64) -> Result<(), OpenError> {
        // Openraft's random timeouts are not seeded, so each simulated member gets a fixed one.
        let election = self.options.election + Duration::from_millis(number * 70);
        let options = Options { node: number, bootstrap: number == 1, ..self.options.clone() };
        self.network.disconnect(number);
        let transport = Arc::new(self.network.transport(number));
        let directory = || Storage::Directory(tempfile::tempdir().expect("makes"));
        let store = match self.storage.entry(number).or_insert_with(directory) {
            Storage::Directory(dir) => RaftStore::open_member(dir.path(), options, transport).await,
            Storage::Memory(disk) => {
                let rate = 100 - self.skew + self.network.below(2 * self.skew + 1);
                let run = |time: Duration| time * u32::try_from(rate).expect("fits") / 100;
                let options = Options {
                    heartbeat: run(options.heartbeat),
                    election: run(election),
                    election_spread: Duration::from_millis(1),
                    ..options
                };
                RaftStore::open_on(Arc::new(disk.clone()), options, transport).await
            }
        };
        let store = store?;
        self.network.register(number, &store);
        self.members.insert(number, store);
        Ok(())
    }

    /// Stops a member; it takes no more requests while it shuts down.
    pub async fn stop(&mut self, number: u64) {
        self.network.close(number);
        let store = self.members.remove(&number).expect("runs");
        store.shutdown().await;
    }

    /// Cuts the power of a member with a simulated disk.
    pub fn crash(&mut self, number: u64) {
        self.network.disconnect(number);
        if let Some(Storage::Memory(disk)) = self.storage.get_mut(&number) {
            *disk = disk.power_cycle();
        }
        if let Some(store) = self.members.remove(&number) {
            // The old instance shuts down with its disk powered off and its network disconnected.
            tokio::spawn(async move { store.shutdown().await });
        }
    }

    /// Freezes a member with a simulated disk for this long, like a paused machine.
    pub fn pause(&self, number: u64, time: Duration) {
        let until = Instant::now() + time;
        self.network.pause(number, until);
        if let Some(Storage::Memory(disk)) = self.storage.get(&number) {
            disk.stall(until);
        }
    }

    /// Sets the faults of a member's simulated disk, until its power is cut.
    pub fn set_faults(&self, number: u64, faults: Faults) {
        if let Some(Storage::Memory(disk)) = self.storage.get(&number) {
            disk.set_faults(faults);
        }
    }

    /// The simulated disk of a member.
    pub fn disk(&self, number: u64) -> &SimDisk {
        let Storage::Memory(disk) = &self.storage[&number] else { panic!("it has a real disk") };
        disk
    }

    /// Recovers a stopped member as the only voter, from its own store.
    pub fn recover(&mut self, number: u64) -> BTreeSet<u64> {
        let Storage::Directory(old) = &self.storage[&number] else { panic!("it has no folder") };
        let survivor = Survivor::read(old.path()).expect("reads");
        let voters = survivor.voters().clone();
        let dir = tempfile::tempdir().expect("makes");
        let options = Options { node: number, ..self.options.clone() };
        survivor.create_store(dir.path(), &options, &Txn::new()).expect("creates the store");
        self.storage.insert(number, Storage::Directory(dir));
        voters
    }

    /// Changes the membership to these members, all of them voters.
    pub async fn set_members(&self, numbers: &[u64]) {
        let wanted = DesiredMembership {
            members: numbers.iter().map(|number| (*number, format!("m{number}"))).collect(),
            voters: numbers.iter().copied().collect(),
        };
        let has_members = |store: &Arc<RaftStore>| {
            let known = store.known_members();
            known.len() == numbers.len() && known.iter().all(|peer| numbers.contains(&peer.number))
        };
        self.until("the desired membership", || async {
            for store in self.members.values() {
                // Only the leader applies changes, and it may lose leadership during one.
                let _ = store.step_towards(&wanted).await;
            }
            let members = self.any().members().await;
            let voters = members.iter().filter(|member| member.voter).count();
            voters == numbers.len() && self.members.values().all(has_members)
        })
        .await;
    }

    pub fn any(&self) -> &Arc<RaftStore> {
        self.members.values().next().expect("a member runs")
    }

    /// The leader, according to a majority of the running members.
    pub async fn leader(&self) -> u64 {
        let mut leader = 0;
        self.until("a leader", || {
            let claims = self.members.values().filter_map(|store| *store.leader().borrow());
            let mut counted = BTreeMap::<u64, usize>::new();
            for number in claims {
                *counted.entry(number).or_default() += 1;
            }
            let most = counted.into_iter().max_by_key(|(_, count)| *count);
            let known = most.filter(|(number, count)| {
                *count * 2 > self.members.len() && self.members.contains_key(number)
            });
            leader = known.map_or(0, |(number, _)| number);
            async move { known.is_some() }
        })
        .await;
        leader
    }

    /// A running member that is not the leader.
    pub async fn follower(&self) -> u64 {
        let leader = self.leader().await;
        *self.members.keys().find(|number| **number != leader).expect("more than one runs")
    }

    /// Waits until all running members have applied the same revision.
    pub async fn wait_converged(&self) -> Revision {
        let mut level = 0;
        self.until("all members at the same revision", || {
            let revisions: BTreeSet<Revision> =
                self.members.values().map(|store| store.snapshot().revision()).collect();
            level = revisions.last().copied().unwrap_or_default();
            async move { revisions.len() == 1 }
        })
        .await;
        level
    }

    /// Waits for a condition, for as long as a loaded machine may need.
    pub async fn until<F: Future<Output = bool>>(
        &self,
        what: &str,
        mut condition: impl FnMut() -> F,
    ) {
        let waited = tokio::time::timeout(Duration::from_mins(1), async {
            while !condition().await {
                tokio::time::sleep(Duration::from_millis(10)).await;
            }
        });
        assert!(waited.await.is_ok(), "not in a minute: {what}");
    }

    pub async fn shutdown(mut self) {
        for (_, store) in std::mem::take(&mut self.members) {
            store.shutdown().await;
        }
    }
}
