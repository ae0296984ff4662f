//! A whole cluster in one process. Stores, leaders, leases and agents are the daemon's own; disks, lines, clocks and
//! hosts are simulated, and go wrong on demand. Time is paused and jumps.
//!
//! ```text
//!  machine: disk, clock, guests, keeper ── outlives ──▶ daemon: store, the leader's work, agent
//!  daemons ◀── ways: Raft, leases, guests' memory ──▶ daemons
//!  from outside: `overview` of all stores, `lookout` over all guests
//! ```

mod clock;
mod connections;
mod daemon;
mod guest_monitor;
mod injected_bugs;
mod overview;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use novacron_control::cluster::member::was_given;
use novacron_control::cluster::node::register;
use novacron_model::cluster::member::{MemberRole, MemberSpec, MemberStatus};
use novacron_model::cluster::node::NodeSpec;
use novacron_model::storage::pool::{PoolKind, PoolSpec};
use novacron_model::{Bytes, Member, Name, Object, Pool, Vm};
use novacron_raft_sim::{Cluster, Faults, Rng, SimNetwork, quick};
use novacron_sim::{Options, SimNode, SimUser, SimWatchdog};
use novacron_store::{Store, Txn, object};
use serde_json::json;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::fixture::VirtualClock;
use connections::Lessors;
use daemon::Daemon;

pub use clock::OwnClock;
pub use guest_monitor::Lookout;
pub use injected_bugs::Planted;
pub use overview::Overview;

/// The pool that all nodes reach.
pub const SHARED: &str = "nfs";
const TIMEOUT: Duration = Duration::from_mins(3);
/// A line that is well takes less than this.
const LATENCY_MS: u64 = 3;
/// Leaves 4 GiB for guests, so that nodes are full at times.
const RESERVED: Bytes = Bytes::gib(60);

pub struct Lab {
    pub store: Arc<Overview>,
    pub hand: SimUser,
    pub board: SimNetwork,
    /// By the numbers of their members.
    pub machines: BTreeMap<u64, Machine>,
    /// So many run guests; those that come later are witnesses.
    pub hosts: u64,
    pub lookout: Lookout,
    pub planted: Option<Planted>,
    cluster: Cluster,
    lessors: Lessors,
    options: Options,
    chance: Rng,
}

pub struct Machine {
    pub node: SimNode,
    pub clock: Arc<OwnClock>,
    keeper: SimWatchdog,
    daemon: Option<Daemon>,
}

impl Machine {
    /// Neither a daemon nor a guest runs.
    pub fn is_off(&self) -> bool {
        self.daemon.is_none() && self.node.world.guests().is_empty()
    }
}

/// Of the node whose member has this number.
pub fn name(number: u64) -> Name {
    Name::new(format!("n{number}")).unwrap()
}

pub fn number(node: &Name) -> u64 {
    node.as_str()[1..].parse().unwrap()
}

impl Lab {
    pub async fn new(hosts: u64) -> Self {
        Self::seeded(hosts, 0, None).await
    }

    pub async fn seeded(hosts: u64, seed: u64, planted: Option<Planted>) -> Self {
        // The daemon's timers, with which leases must get along.
        let novacron_raft::Options { heartbeat, election, .. } = novacron_raft::Options::default();
        let raft = novacron_raft::Options { heartbeat, election, snapshot_entries: 100, ..quick() };
        let mut cluster = Cluster::simulated(1, seed, raft).await;
        cluster.skew = 30;
        let (board, clock) =
            (cluster.board.clone(), Arc::new(VirtualClock { born: Instant::now() }));
        board.guard(novacron_leader::accepts_raft_from);
        let store = Arc::new(Overview::of(board.clone()));
        let mut lab = Self {
            hand: SimUser { store: store.clone(), clock },
            lookout: Lookout::new(store.clone()),
            store,
            board,
            machines: BTreeMap::new(),
            hosts,
            planted,
            cluster,
            lessors: Lessors::default(),
            options: Options::default(),
            chance: Rng::new(!seed),
        };
        lab.form().await;
        injected_bugs::plant(&lab);
        lab
    }

    /// The first member lets the others in, and all find the shared pool.
    async fn form(&mut self) {
        let now = self.hand.clock.now();
        let first = novacron_control::bootstrap(&self.store.snapshot(), now, &mut Uuid::now_v7);
        self.store.commit(first.unwrap()).await.unwrap();
        for own in 1..=self.hosts {
            assert!(self.enlist(MemberRole::Auto).await);
            let spec = NodeSpec { memory_reserved: RESERVED, ..NodeSpec::default() };
            let node = register(&self.store.snapshot(), now, Uuid::now_v7(), &name(own), spec);
            self.store.commit(node.unwrap()).await.unwrap();
        }
        let spec =
            PoolSpec { kind: PoolKind::Dir, path: Some("/srv/nfs".to_owned()), shared: true };
        self.hand.create::<Pool>(SHARED, spec).await.unwrap();
        self.heal().await;
        self.wait_until("the cluster", |lab| {
            let pool = lab.hand.get::<Pool>(SHARED).unwrap().unwrap().status;
            let reaches = |own| pool.on(name(own).as_str()).is_some_and(|it| it.error.is_none());
            (1..=lab.hosts).all(reaches) && lab.store.has_members_wanted()
        })
        .await;
    }

    /// Lists one more member, whose machine comes with the next [`Lab::start`]; whether that is known to be done.
    pub async fn enlist(&self, role: MemberRole) -> bool {
        let (at, now) = (self.store.snapshot(), self.hand.clock.now());
        let number = (1..u64::MAX).find(|number| !was_given(&at, *number)).unwrap();
        let meta = json!({
            "name": name(number), "uid": Uuid::now_v7(), "owner": "lab", "revision": 0, "generation": 1,
            "created": now,
        });
        let meta = serde_json::from_value(meta).unwrap();
        let spec = MemberSpec { number, address: format!("m{number}"), role, replica: true };
        let member = Object::<Member> { meta, spec, status: MemberStatus::default() };
        let mut txn = Txn::new();
        object::create(&mut txn, None, &member, Vec::new()).unwrap();
        self.store.commit(txn).await.is_ok()
    }

    /// Lines and disks are well again, and the daemons of all members run. Clocks stay as they were set.
    pub async fn heal(&mut self) {
        self.heal_lines();
        for own in self.store.members() {
            self.start(own).await;
            self.set_disk(own, Faults::default());
        }
    }

    pub fn heal_lines(&self) {
        self.board.heal();
        self.board.delay(LATENCY_MS);
    }

    /// Starts the machine's daemon, unless it runs.
    pub async fn start(&mut self, own: u64) {
        if !self.machines.contains_key(&own) {
            self.add(own);
        } else if self.board.member(own).is_some() {
            return;
        }
        self.kill(own).await;
        match self.cluster.try_start(own).await {
            Ok(()) => {}
            Err(_) if self.planted == Some(Planted::SkippedSyncs) => return,
            Err(error) => panic!("the store of member {own} does not open: {error}"),
        }
        self.set_disk(own, Faults::default());
        self.machine(own).daemon = Some(Daemon::start(self, own));
    }

    fn add(&mut self, own: u64) {
        if own > 1 {
            self.cluster.add_disk(own);
        }
        // Leases allow for clocks that are wrong by a hundredth.
        let rate = self.chance.pick(&[0.99, 1.0, 1.01]);
        let clock = Arc::new(OwnClock::new(self.hand.clock.clone(), rate));
        let node =
            SimNode::new(name(own), Options { clock: clock.clone(), ..self.options.clone() });
        self.lookout.add(own, &node.world);
        let keeper = SimWatchdog::new(node.world.clone(), rate);
        self.machines.insert(own, Machine { node, clock, keeper, daemon: None });
    }

    fn machine(&mut self, own: u64) -> &mut Machine {
        self.machines.get_mut(&own).unwrap()
    }

    /// Ends the machine's daemon as planned.
    pub async fn stop(&mut self, own: u64) {
        if let Some(daemon) = &self.machines[&own].daemon {
            daemon.take_leave().await;
        }
        self.kill(own).await;
    }

    /// Ends the machine's daemon where it stands; what it has not synced may be lost. Guests go on.
    pub async fn kill(&mut self, own: u64) {
        // What it alone knows is not to be lost from sight.
        self.store.snapshot();
        self.cluster.crash(own);
        if let Some(daemon) = self.machine(own).daemon.take() {
            daemon.kill().await;
        }
    }

    /// The machine loses its power, and is booted when its daemon is started next.
    pub async fn cut_power(&mut self, own: u64) {
        self.kill(own).await;
        let machine = self.machine(own);
        machine.node.world.reboot();
        machine.keeper = SimWatchdog::new(machine.node.world.clone(), machine.clock.rate);
    }

    /// The daemon stands still for so long; its keeper and its guests do not.
    pub fn pause(&self, own: u64, time: Duration) {
        if let Some(daemon) = &self.machines[&own].daemon {
            self.cluster.pause(own, time);
            daemon.gate.close_for(time);
        }
    }

    /// What the disk of a daemon that runs does wrong from now on.
    pub fn set_disk(&self, own: u64, faults: Faults) {
        let ignore_syncs = self.planted == Some(Planted::SkippedSyncs);
        self.cluster.set_faults(own, Faults { ignore_syncs, forget: ignore_syncs, ..faults });
    }

    /// The machines on which a VM runs.
    pub fn runs_on(&self, uid: Uuid) -> Vec<u64> {
        let running = |own: &u64| self.machines[own].node.world.running();
        (1..=self.hosts).filter(|own| running(own).iter().any(|(guest, _)| *guest == uid)).collect()
    }

    pub async fn wait_until(&self, what: &str, holds: impl Fn(&Self) -> bool) {
        let begun = Instant::now();
        while !holds(self) {
            if begun.elapsed() > TIMEOUT {
                for vm in object::list::<Vm>(&self.store.snapshot(), None) {
                    eprintln!("{vm:#?} runs on {:?}", self.runs_on(vm.meta.uid));
                }
                panic!("waited in vain for {what}");
            }
            sleep(Duration::from_millis(50)).await;
        }
    }
}

/// Plays a story in a runtime of its own, with which all that its lab has started ends.
pub fn play<T>(story: impl Future<Output = T>) -> T {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().start_paused(true).build().unwrap().block_on(story)
}
