//! A whole cluster in one process. Stores, leaders, leases and agents are production code; disks,
//! links, clocks, hosts and time are simulated, with injectable faults.
//!
//! ```text
//!  machine: disk, clock, guests, watchdog ── outlives ──▶ daemon: store, leader services, agent
//!  daemons ◀── connections: Raft, leases, guests' memory ──▶ daemons
//!  observers: `overview` of all stores, `guest_monitor` of all guests
//! ```

mod clock;
mod connections;
mod daemon;
mod front_link;
mod guest_monitor;
mod impairments;
mod injected_bugs;
mod overview;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use novacron_control::cluster::member::was_assigned;
use novacron_control::cluster::node::register;
use novacron_control::cluster::settings;
use novacron_model::cluster::member::{MemberRole, MemberSpec, MemberStatus};
use novacron_model::cluster::node::NodeSpec;
use novacron_model::cluster::settings::ClusterSettingsPatch;
use novacron_model::storage::pool::{PoolKind, PoolSpec};
use novacron_model::{Bytes, Member, Name, Object, Pool, Result, Seconds, Vm};
use novacron_raft_sim::{Cluster, Faults, Rng, SimNetwork, fast_options};
use novacron_sim::{Options, SimDrbd, SimNode, SimUser, SimWatchdog};
use novacron_store::{Key, Put, Store, Txn, object, version};
use serde_json::json;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::fixture::{VirtualClock, timing_without_relist};
use connections::LeaseServices;
use daemon::Daemon;
use front_link::FrontLink;

pub use clock::SkewedClock;
pub use guest_monitor::GuestMonitor;
pub use impairments::{PartialFault, alerts, problems};
pub use injected_bugs::InjectedBug;
pub use overview::ClusterStore;

/// The pool that all nodes reach.
pub const SHARED: &str = "nfs";
pub const REPLICATED: &str = "mirror";
const TIMEOUT: Duration = Duration::from_mins(3);
/// The maximum latency of a healthy link.
const LATENCY_MS: u64 = 3;
/// Leaves 4 GiB for guests, so that nodes are full at times.
const RESERVED: Bytes = Bytes::gib(60);

pub struct TestCluster {
    pub store: Arc<ClusterStore>,
    pub user: SimUser,
    pub network: SimNetwork,
    /// By the numbers of their members.
    pub machines: BTreeMap<u64, Machine>,
    /// The number of members that run guests; later ones are witnesses.
    pub hosts: u64,
    pub guest_monitor: GuestMonitor,
    pub injected_bug: Option<InjectedBug>,
    raft: Cluster,
    replication_cuts: Arc<Mutex<BTreeSet<Name>>>,
    lease_services: LeaseServices,
    options: Options,
    rng: Rng,
}

pub struct Machine {
    pub node: SimNode,
    pub clock: Arc<SkewedClock>,
    pub watchdog: SimWatchdog,
    front_link: FrontLink,
    daemon: Option<Daemon>,
}

impl Machine {
    /// Neither a daemon nor a guest runs.
    pub fn is_off(&self) -> bool {
        self.daemon.is_none() && self.node.world.guests().is_empty()
    }
}

/// The node name of the member with this number.
pub fn name(number: u64) -> Name {
    Name::new(format!("n{number}")).unwrap()
}

pub fn number(node: &Name) -> u64 {
    node.as_str()[1..].parse().unwrap()
}

impl TestCluster {
    pub async fn new(hosts: u64) -> Self {
        Self::seeded(hosts, 0, None).await
    }

    pub async fn seeded(hosts: u64, seed: u64, injected_bug: Option<InjectedBug>) -> Self {
        // Use the production Raft timers, which leases depend on.
        let novacron_raft::Options { heartbeat, election, .. } = novacron_raft::Options::default();
        let raft =
            novacron_raft::Options { heartbeat, election, snapshot_entries: 100, ..fast_options() };
        let mut raft = Cluster::simulated(1, seed, raft).await;
        raft.skew = 30;
        let (network, clock) =
            (raft.network.clone(), Arc::new(VirtualClock { started_at: Instant::now() }));
        network.set_access_check(novacron_leader::accepts_raft_from);
        let store = Arc::new(ClusterStore::of(network.clone()));
        let mut cluster = Self {
            user: SimUser { store: store.clone(), clock },
            guest_monitor: GuestMonitor::new(store.clone()),
            store,
            network,
            machines: BTreeMap::new(),
            hosts,
            injected_bug,
            raft,
            replication_cuts: Arc::default(),
            lease_services: LeaseServices::default(),
            options: Options { timing: timing_without_relist(), ..Options::default() },
            rng: Rng::new(!seed),
        };
        cluster.form().await;
        injected_bugs::inject(&cluster);
        cluster
    }

    pub fn drbd(&self) -> SimDrbd {
        self.options.shared.drbd.clone()
    }

    /// Creates the pool [`REPLICATED`], whose links are cut with the cluster's, and waits for it.
    pub async fn add_replicated_pool(&self) {
        self.activate_version().await;
        let (network, is_apart) = (self.network.clone(), self.replication_cuts.clone());
        self.drbd().cut_links(move |first, second| {
            let isolated = is_apart.lock().unwrap();
            network.is_cut(number(first), number(second))
                || isolated.contains(first)
                || isolated.contains(second)
        });
        let spec = json!({
            "kind": "drbd", "lvm": {"volume_group": "vg0", "thin_pool": "thin"},
            "replication": {"rebuild_delay": 60, "verify_interval": 60},
        });
        self.user.create::<Pool>(REPLICATED, serde_json::from_value(spec).unwrap()).await.unwrap();
        self.wait_until("the replicated pool", |cluster| {
            let pool = cluster.user.get::<Pool>(REPLICATED).unwrap().unwrap();
            pool.status.nodes.len() as u64 == cluster.hosts
        })
        .await;
    }

    /// Activates the newest cluster version.
    pub async fn activate_version(&self) {
        let mut activation = Txn::new();
        activation.puts.push(Put::json(Key::new(version::ACTIVE), &version::KNOWN).unwrap());
        self.store.commit(activation).await.unwrap();
        self.wait_until("the activation", |cluster| {
            version::active(cluster.user.store.snapshot().state()) == version::KNOWN
        })
        .await;

        // The cost of a test grows with its simulated time.
        self.set_ha_timeout(Seconds(5)).await.unwrap();
    }

    pub async fn set_ha_timeout(&self, timeout: Seconds) -> Result<()> {
        let patch =
            ClusterSettingsPatch { ha_timeout_seconds: Some(timeout), ..Default::default() };
        self.user.admit(|request| Ok(settings::update(request, patch.clone())?.0)).await.map(drop)
    }

    /// Cuts only the replication links of a node, until the network is healed.
    pub fn cut_replication(&self, member_id: u64) {
        self.replication_cuts.lock().unwrap().insert(name(member_id));
    }

    /// Forms the cluster and waits until every node has the shared pool.
    async fn form(&mut self) {
        let now = self.user.clock.now();
        let first = novacron_control::bootstrap(&self.store.snapshot(), now, &mut Uuid::now_v7);
        self.store.commit(first.unwrap()).await.unwrap();
        for member_id in 1..=self.hosts {
            assert!(self.add_member(MemberRole::Auto).await);
            let spec = NodeSpec { memory_reserved: RESERVED, ..NodeSpec::default() };
            let node =
                register(&self.store.snapshot(), now, Uuid::now_v7(), &name(member_id), spec);
            self.store.commit(node.unwrap()).await.unwrap();
        }
        let spec = PoolSpec {
            kind: PoolKind::Dir,
            path: Some("/srv/nfs".to_owned()),
            shared: true,
            ..PoolSpec::default()
        };
        self.user.create::<Pool>(SHARED, spec).await.unwrap();
        self.heal().await;
        self.wait_until("the cluster", |cluster| {
            let pool = cluster.user.get::<Pool>(SHARED).unwrap().unwrap().status;
            let reaches =
                |member_id| pool.on(name(member_id).as_str()).is_some_and(|it| it.error.is_none());
            (1..=cluster.hosts).all(reaches) && cluster.store.has_desired_members()
        })
        .await;
    }

    /// Adds a member, whose machine is created by [`TestCluster::start`]. Returns whether the
    /// commit is known to have succeeded.
    pub async fn add_member(&self, role: MemberRole) -> bool {
        let (state, now) = (self.store.snapshot(), self.user.clock.now());
        let number = (1..u64::MAX).find(|number| !was_assigned(&state, *number)).unwrap();
        let meta = json!({
            "name": name(number), "uid": Uuid::now_v7(), "owner": "test", "revision": 0,
            "generation": 1, "created": now,
        });
        let meta = serde_json::from_value(meta).unwrap();
        let spec = MemberSpec { number, address: format!("m{number}"), role, replica: true };
        let member = Object::<Member> { meta, spec, status: MemberStatus::default() };
        let mut txn = Txn::new();
        object::create(&mut txn, None, &member, Vec::new()).unwrap();
        self.store.commit(txn).await.is_ok()
    }

    /// Repairs links, disks and hosts, and starts every member's daemon. Clocks are unchanged.
    pub async fn heal(&mut self) {
        self.heal_network();
        self.repair_hosts();
        for member_id in self.store.members() {
            self.start(member_id).await;
            self.set_disk(member_id, Faults::default());
            self.drbd().break_disk(&name(member_id), false);
        }
    }

    pub fn heal_network(&self) {
        self.network.heal();
        self.replication_cuts.lock().unwrap().clear();
        self.network.delay(LATENCY_MS);
    }

    /// Starts the machine's daemon, unless it runs.
    pub async fn start(&mut self, member_id: u64) {
        if !self.machines.contains_key(&member_id) {
            self.add(member_id);
        } else if self.network.member(member_id).is_some() {
            return;
        }
        self.kill(member_id).await;
        match self.raft.try_start(member_id).await {
            Ok(()) => {}
            Err(_) if self.injected_bug == Some(InjectedBug::SkippedSyncs) => return,
            Err(error) => panic!("the store of member {member_id} does not open: {error}"),
        }
        self.set_disk(member_id, Faults::default());
        self.machine(member_id).daemon = Some(Daemon::start(self, member_id));
    }

    fn add(&mut self, member_id: u64) {
        if member_id > 1 {
            self.raft.add_disk(member_id);
        }
        // Leases allow for clocks that are wrong by a hundredth.
        let rate = self.rng.pick(&[0.99, 1.0, 1.01]);
        let clock = Arc::new(SkewedClock::new(self.user.clock.clone(), rate));
        let node =
            SimNode::new(name(member_id), Options { clock: clock.clone(), ..self.options.clone() });
        self.guest_monitor.add(member_id, &node.world);
        let watchdog = SimWatchdog::new(node.world.clone(), rate);
        let front_link = FrontLink::plugged_in();
        let machine = Machine { node, clock, watchdog, front_link, daemon: None };
        self.machines.insert(member_id, machine);
    }

    fn machine(&mut self, member_id: u64) -> &mut Machine {
        self.machines.get_mut(&member_id).unwrap()
    }

    /// Shuts the machine's daemon down gracefully.
    pub async fn stop(&mut self, member_id: u64) {
        if let Some(daemon) = &self.machines[&member_id].daemon {
            daemon.shut_down().await;
        }
        self.kill(member_id).await;
    }

    /// Kills the machine's daemon; unsynced data may be lost. Guests keep running.
    pub async fn kill(&mut self, member_id: u64) {
        // Record any state that only this member has.
        self.store.snapshot();
        self.raft.crash(member_id);
        if let Some(daemon) = self.machine(member_id).daemon.take() {
            daemon.kill().await;
        }
    }

    /// The machine loses its power, and is booted when its daemon is started next.
    pub async fn cut_power(&mut self, member_id: u64) {
        self.kill(member_id).await;
        let machine = self.machine(member_id);
        machine.node.world.reboot();
        machine.watchdog = SimWatchdog::new(machine.node.world.clone(), machine.clock.rate);
    }

    /// Pauses the daemon for this long; its watchdog and guests keep running.
    pub fn pause(&self, member_id: u64, time: Duration) {
        if let Some(daemon) = &self.machines[&member_id].daemon {
            self.raft.pause(member_id, time);
            daemon.gate.close_for(time);
        }
    }

    /// Sets the disk faults of a running daemon.
    pub fn set_disk(&self, member_id: u64, faults: Faults) {
        let ignore_syncs = self.injected_bug == Some(InjectedBug::SkippedSyncs);
        self.raft.set_faults(member_id, Faults { ignore_syncs, forget: ignore_syncs, ..faults });
    }

    /// The machines on which a VM runs.
    pub fn runs_on(&self, uid: Uuid) -> Vec<u64> {
        let running = |member_id: &u64| self.machines[member_id].node.world.running();
        (1..=self.hosts)
            .filter(|member_id| running(member_id).iter().any(|(guest, _)| *guest == uid))
            .collect()
    }

    pub async fn wait_until(&self, what: &str, holds: impl Fn(&Self) -> bool) {
        let begun = Instant::now();
        while !holds(self) {
            if begun.elapsed() > TIMEOUT {
                for vm in object::list::<Vm>(&self.store.snapshot(), None) {
                    eprintln!("{vm:#?} runs on {:?}", self.runs_on(vm.meta.uid));
                }
                panic!("timed out waiting for {what}");
            }
            sleep(Duration::from_millis(50)).await;
        }
    }
}

/// Runs a test in its own runtime, so that all its tasks end with it.
pub fn run_simulated<T>(test: impl Future<Output = T>) -> T {
    let mut runtime = tokio::runtime::Builder::new_current_thread();
    runtime.enable_time().start_paused(true).build().unwrap().block_on(test)
}
