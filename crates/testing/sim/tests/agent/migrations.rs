//! Guests go from machine to machine while daemons die, users change their minds, and guests crash.
//! An oracle sees every guest of every machine all the time.

use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::{StreamExt, stream};
use novacron_agent::storage::pool::{Opening, PoolVolumeRequest};
use novacron_agent::{AgentHandle, Clock, Pools, Timing};
use novacron_control::cluster::maintenance;
use novacron_control::cluster::node::register;
use novacron_control::compute::vm;
use novacron_control::task;
use novacron_model::cluster::node::NodeSpec;
use novacron_model::compute::vm::{MigrationMode, MigrationStep, Run, VmSpec, VmState};
use novacron_model::request::{DrainRequest, MigrateRequest, StopRequest};
use novacron_model::storage::snapshot::SnapshotSpec;
use novacron_model::task::TaskState;
use novacron_model::{DataKey, Name, Node, Object, Pool, Snapshot, Task, Vm, Volume};
use novacron_sim::{Options, SimNode, SimUser, run_planners};
use novacron_store::{Store, object};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::fixture::{FullStore, VirtualClock, spec};
use crate::partial_view;

const TIMEOUT: Duration = Duration::from_mins(30);
/// What a guest has in memory alone.
const MARK: &str = "/run/mark";

/// Machines of one cluster, with a VM on the first of them.
struct Worlds {
    hand: SimUser,
    machines: Vec<SimNode>,
    agents: Vec<Option<AgentHandle>>,
    planners: JoinHandle<()>,
    violations: Vec<String>,
    /// What the guest has written to its disk last: it does so all the time.
    written: u64,
}

impl Drop for Worlds {
    fn drop(&mut self) {
        self.planners.abort();
        self.agents.drain(..).for_each(crate::fixture::dismiss);
    }
}

impl Worlds {
    async fn new() -> Self {
        Self::with(0).await
    }

    /// The VM has so many disks, on its node alone.
    async fn with(disks: usize) -> Self {
        let clock: Arc<dyn Clock> = Arc::new(VirtualClock { born: Instant::now() });
        let timing = Timing { observe: Duration::from_secs(1), ..Timing::default() };
        let keys = DataKey::new([7; 32]).into();
        let options = Options { clock: clock.clone(), keys, timing, ..Options::default() };
        let store: Arc<dyn Store> = Arc::new(FullStore::default());
        let planners = tokio::spawn(run_planners(store.clone(), clock.clone()));
        let hand = SimUser { store: store.clone(), clock: clock.clone() };
        let (machines, agents, violations) = (Vec::new(), Vec::new(), Vec::new());
        let mut worlds = Self { hand, machines, agents, planners, violations, written: 0 };
        for name in ["n1", "n2"] {
            let machine = SimNode::new(Name::new(name).unwrap(), options.clone());
            let uid = Uuid::now_v7();
            let txn =
                register(&store.snapshot(), clock.now(), uid, &machine.name, NodeSpec::default());
            store.commit(txn.unwrap()).await.unwrap();
            worlds
                .agents
                .push(Some(machine.start_agent(&partial_view::seen_by(&store, &machine.name))));
            worlds.machines.push(machine);
        }
        worlds.until("the project", |worlds| worlds.hand.get::<Vm>("x").is_ok()).await;
        worlds.launch(disks).await;
        worlds
    }

    async fn launch(&mut self, disks: usize) {
        let mut spec = VmSpec { nics: Some(Vec::new()), ..spec() };
        spec.disks.truncate(disks);
        self.hand.create::<Vm>("web", spec).await.unwrap();
        self.until("the guest", |worlds| worlds.vm().status.state == VmState::Running).await;
        if self.node() != "n1" {
            self.migrate("n1").await;
            self.until("n1", |worlds| worlds.rests() && worlds.node() == "n1").await;
        }
        let mark = stream::iter([Ok(Bytes::from_static(b"alive"))]).boxed();
        let agent = self.agents[0].clone().unwrap();
        agent.push(&self.vm(), MARK, None, mark).await.unwrap();
    }

    /// Whether the guest is the one that was launched, and not another one from the same disk.
    async fn remembers(&self) -> bool {
        let at = self.machines.iter().position(|machine| machine.name.as_str() == self.node());
        let agent = self.agents[at.unwrap()].clone().unwrap();
        let Ok(mut read) = agent.pull(&self.vm(), MARK).await else { return false };
        read.next().await.is_some_and(|piece| piece.is_ok_and(|piece| piece == "alive"))
    }

    /// Machines with a process of the VM.
    fn places(&self) -> Vec<&str> {
        let places = self.machines.iter().filter(|machine| !machine.world.guests().is_empty());
        places.map(|machine| machine.name.as_str()).collect()
    }

    fn vm(&self) -> Object<Vm> {
        self.hand.get::<Vm>("web").unwrap().unwrap()
    }

    fn node(&self) -> String {
        self.vm().status.placement.unwrap().node.unwrap().to_string()
    }

    async fn migrate(&self, to: &str) -> Uuid {
        self.migrate_by(to, MigrationMode::Auto).await
    }

    async fn migrate_by(&self, to: &str, mode: MigrationMode) -> Uuid {
        let body = MigrateRequest {
            to: Name::new(to).ok(),
            mode: Some(mode),
            ..MigrateRequest::default()
        };
        let verb = |request: &mut novacron_control::Request<'_>, vm: &Object<Vm>| {
            vm::migrate(request, vm, &body)
        };
        self.hand.act::<Vm>("web", verb).await.unwrap().unwrap()
    }

    async fn kill(&mut self, machine: usize) {
        if let Some(agent) = self.agents[machine].take() {
            agent.kill().await;
        }
    }

    fn start(&mut self, machine: usize) {
        let store = partial_view::seen_by(&self.hand.store, &self.machines[machine].name);
        let agent = self.machines[machine].start_agent(&store);
        self.agents[machine] = Some(agent);
    }

    /// Some die, and are there again in a moment.
    async fn die(&mut self, dies: Dies) {
        let machines: &[usize] = match dies {
            Dies::Source => &[0],
            Dies::Target => &[1],
            Dies::Both => &[0, 1],
            Dies::Planners => &[],
        };
        for machine in machines {
            self.kill(*machine).await;
        }
        self.pass(30).await;
        for machine in machines {
            self.start(*machine);
        }
        self.restart_planners();
    }

    /// The task of a node has ended well, and the guest is in one place. A migration that has failed is
    /// tried again after a minute.
    async fn reach(&mut self, task: Uuid, node: &str, what: &str) {
        let begun = Instant::now();
        while self.task(task) == TaskState::Running || !self.rests() {
            assert!(begun.elapsed() < TIMEOUT, "{what}: {:#?}", self.vm());
            sleep(Duration::from_millis(50)).await;
            self.look();
        }
        assert_eq!((self.task(task), &*self.node()), (TaskState::Succeeded, node), "{what}");
        self.until(what, |worlds| worlds.places() == [worlds.node()]).await;
        assert_eq!(self.violations, Vec::<String>::new(), "{what}");
    }

    fn restart_planners(&mut self) {
        self.planners.abort();
        let (store, clock) = (self.hand.store.clone(), self.hand.clock.clone());
        self.planners = tokio::spawn(run_planners(store, clock));
    }

    /// A guest runs where the store has it, under that epoch, and nowhere else.
    fn look(&mut self) {
        let at = self.hand.store.snapshot();
        let vms = object::list::<Vm>(&at, None);
        for machine in &self.machines {
            for (uid, epoch) in machine.world.running() {
                let vm = vms.iter().find(|vm| vm.meta.uid == uid);
                let placement = vm.and_then(|vm| vm.status.placement.clone()).unwrap_or_default();
                let name = &machine.name;
                if (placement.node.as_ref(), placement.epoch) != (Some(name), epoch) {
                    let said = format!("epoch {epoch} runs on {name}, but {placement:?} is true");
                    self.violations.push(said);
                }
                let disks = machine.world.open_files(uid);
                if disks.iter().any(|disk| !machine.pools.volumes().contains(&volume(disk))) {
                    self.violations.push(format!("a disk has gone from {name} under its guest"));
                }
                if machine.world.write(uid, self.written + 1) {
                    self.written += 1;
                }
            }
        }
    }

    /// The VM's disks are where it is, with all that was written, and nowhere else.
    fn check_disks(&self, what: &str) {
        let volumes = object::list::<Volume>(&self.hand.store.snapshot(), None);
        let node = self.node();
        for (machine, volume) in
            self.machines.iter().flat_map(|it| volumes.iter().map(move |volume| (it, volume)))
        {
            let (uid, here) = (volume.meta.uid, machine.name.as_str() == node);
            assert_eq!(machine.pools.volumes().contains(&uid), here, "{what}: on {}", machine.name);
            let path = format!("/sim/pools/default/volumes/{uid}.qcow2");
            let holds = machine.world.disk(Path::new(&path)).written;
            assert_eq!(holds, if here { self.written } else { 0 }, "{what}: {}", machine.name);
        }
    }

    async fn pass(&mut self, millis: u64) {
        for _ in 0..millis {
            sleep(Duration::from_millis(1)).await;
            self.look();
        }
    }

    async fn until(&mut self, what: &str, holds: impl Fn(&Self) -> bool) {
        let begun = Instant::now();
        while !holds(self) {
            assert!(begun.elapsed() < TIMEOUT, "waited in vain for {what}: {:#?}", self.vm());
            self.pass(5).await;
        }
    }

    fn task(&self, task: Uuid) -> TaskState {
        self.hand.get::<Task>(&task.to_string()).unwrap().unwrap().status.state
    }

    /// The task says that its guest was started anew.
    fn is_torn(&self, task: Uuid) -> bool {
        let outcome = self.hand.get::<Task>(&task.to_string()).unwrap().unwrap().status.outcome;
        outcome
            .and_then(|it| it.error)
            .is_some_and(|error| error.message.contains("restarts from its disks"))
    }

    /// Nothing is under way, and nobody has anything to clean up.
    fn rests(&self) -> bool {
        let vm = self.vm();
        let settled = vm.status.runtime.as_ref().is_some_and(|runtime| {
            Some(runtime.epoch) == vm.status.placement.as_ref().map(|placement| placement.epoch)
        });
        vm.status.migration.is_none() && vm.status.left.is_empty() && settled
    }

    /// In the end the guest is in one place, as its user wants it.
    async fn settle(&mut self, task: Uuid, what: &str) {
        self.until(what, |worlds| worlds.task(task) != TaskState::Running && worlds.rests()).await;
        self.until(what, |worlds| {
            let wanted = if worlds.vm().spec.run == Run::Paused {
                VmState::Paused
            } else {
                VmState::Running
            };
            worlds.vm().status.state == wanted
        })
        .await;
        // A guest that has crashed counts as running until its node has looked.
        self.until(what, |worlds| worlds.places() == [worlds.node()]).await;
        assert_eq!(self.violations, Vec::<String>::new(), "{what}");
        let arrived = self.task(task) == TaskState::Succeeded;
        assert!(arrived == (self.node() == "n2") || self.is_torn(task), "{what}");
        self.check_disks(what);
    }
}

/// Files are named by their volumes' uids.
fn volume(file: &Path) -> Uuid {
    file.file_stem().unwrap().to_str().unwrap().parse().unwrap()
}

#[derive(Debug, Clone, Copy)]
enum Dies {
    Source,
    Target,
    Both,
    Planners,
}

/// More moments with `NOVACRON_SEEDS=1000`.
fn moments() -> impl Iterator<Item = u64> {
    let fine = std::env::var_os("NOVACRON_SEEDS").is_some();
    (0..600).step_by(if fine { 1 } else { 17 })
}

#[tokio::test(start_paused = true)]
async fn a_guest_goes_on_in_one_place_whichever_daemon_dies_when() {
    let mut ends = [0, 0];
    for dies in [Dies::Source, Dies::Target, Dies::Both, Dies::Planners] {
        for millis in moments() {
            // With a disk every other time.
            let mut worlds = Worlds::with(usize::from(millis % 2 == 0)).await;
            let task = worlds.migrate("n2").await;
            worlds.pass(millis).await;
            worlds.die(dies).await;
            let what = format!("{dies:?} after {millis} ms");
            worlds.settle(task, &what).await;
            assert!(worlds.remembers().await, "{what}: the guest was started anew");
            ends[usize::from(worlds.node() == "n2")] += 1;
        }
    }
    assert!(ends[0] > 10 && ends[1] > 10, "some are undone, some arrive: {ends:?}");
}

#[tokio::test(start_paused = true)]
async fn a_post_copy_goes_on_or_says_what_it_has_cost_whichever_daemon_dies_when() {
    let (mut recovered, mut torn) = (0, 0);
    for dies in [Dies::Source, Dies::Target, Dies::Both, Dies::Planners] {
        for millis in moments() {
            let mut worlds = Worlds::with(usize::from(millis % 2 == 0)).await;
            let task = worlds.migrate_by("n2", MigrationMode::PostCopy).await;
            worlds.pass(millis).await;
            let fetches = worlds.vm().status.is_handed_over();
            worlds.die(dies).await;
            let what = format!("{dies:?} after {millis} ms");
            worlds.settle(task, &what).await;
            let (is_torn, vm) = (worlds.is_torn(task), worlds.vm());
            // Each start is in an epoch of its own, or follows an exit.
            assert!(vm.status.runtime.unwrap().exit.is_none(), "{what}");
            assert!(is_torn || worlds.remembers().await, "{what}");
            recovered += usize::from(fetches && !is_torn);
            torn += usize::from(is_torn);
        }
    }
    assert!(recovered > 40 && torn * 5 < recovered, "{recovered} went on, {torn} did not");
}

#[tokio::test(start_paused = true)]
async fn a_guest_that_loses_either_half_of_a_post_copy_starts_anew() {
    for (machine, says_so) in [(0, true), (1, true), (0, false)] {
        let mut worlds = Worlds::with(1).await;
        let task = worlds.migrate_by("n2", MigrationMode::PostCopy).await;
        worlds.until("the switch", |worlds| worlds.node() == "n2").await;
        if says_so {
            worlds.machines[machine].world.crash(worlds.vm().meta.uid);
        } else {
            worlds.kill(machine).await;
            sleep(Duration::from_secs(29)).await;
            assert_eq!(worlds.task(task), TaskState::Running, "it may come back");
            worlds.until("the end of all patience", |worlds| worlds.is_torn(task)).await;
            worlds.start(machine);
        }
        worlds.settle(task, &format!("without n{}", machine + 1)).await;
        assert!(worlds.is_torn(task) && worlds.node() == "n2");
    }
}

#[tokio::test(start_paused = true)]
async fn snapshots_are_where_their_guest_is_whichever_daemon_dies_when() {
    let mut ends = [0, 0];
    for dies in [Dies::Source, Dies::Target, Dies::Both] {
        for millis in moments().step_by(2).map(|millis| millis * 2) {
            let mut worlds = Worlds::with(1).await;
            let spec = SnapshotSpec { vm: Name::new("web").unwrap(), parent: None };
            worlds.hand.create::<Snapshot>("web.before", spec).await.unwrap();
            let task = worlds.migrate("n2").await;
            worlds.pass(millis).await;
            worlds.die(dies).await;
            let what = format!("{dies:?} after {millis} ms");
            worlds.settle(task, &what).await;
            let at = usize::from(worlds.node() == "n2");
            let world = &worlds.machines[at].world;
            let disk = world.disk(&world.open_files(worlds.vm().meta.uid)[0]);
            assert!(disk.snapshots.len() == 1 && worlds.remembers().await, "{what}");
            ends[at] += 1;
        }
    }
    assert!(ends[0] > 5 && ends[1] > 5, "some are undone, some arrive: {ends:?}");
}

/// What is wanted of a node is stored, and whoever looks next goes on.
#[tokio::test(start_paused = true)]
async fn a_node_is_emptied_and_gets_its_vm_back_whichever_daemon_dies_when() {
    for dies in [Dies::Source, Dies::Target, Dies::Both, Dies::Planners] {
        for millis in moments().step_by(7) {
            let mut worlds = Worlds::with(1).await;
            let what = format!("{dies:?} after {millis} ms");
            let drain = |request: &mut novacron_control::Request<'_>, node: &Object<Node>| {
                maintenance::drain(request, node, &DrainRequest::default())
            };
            let task = worlds.hand.act::<Node>("n1", drain).await.unwrap().unwrap();
            worlds.pass(millis).await;
            worlds.die(dies).await;
            worlds.reach(task, "n2", &what).await;
            let task = worlds.hand.act::<Node>("n1", maintenance::restore).await.unwrap().unwrap();
            worlds.pass(millis).await;
            worlds.die(dies).await;
            worlds.reach(task, "n1", &what).await;
            assert!(worlds.remembers().await, "{what}: the guest was started anew");
        }
    }
}

#[tokio::test(start_paused = true)]
async fn a_migration_can_be_called_back_until_the_guest_is_the_targets() {
    let mut ends = [0, 0];
    for millis in moments() {
        let mut worlds = Worlds::with(usize::from(millis % 3 == 0)).await;
        let paused = millis % 2 == 1;
        if paused {
            worlds.hand.act::<Vm>("web", vm::pause).await.unwrap();
            worlds.until("a pause", |worlds| worlds.vm().status.state == VmState::Paused).await;
        }
        let migration = worlds.migrate("n2").await;
        worlds.pass(millis).await;
        let asked = worlds.hand.act::<Task>(&migration.to_string(), task::cancel).await;
        let what = format!("cancelled after {millis} ms: {asked:?}");
        worlds.settle(migration, &what).await;
        ends[usize::from(worlds.node() == "n2")] += 1;
        if worlds.node() == "n1" {
            // It can go all the same, and once more.
            let again = worlds.migrate("n2").await;
            worlds.settle(again, &what).await;
            let told = worlds.hand.get::<Task>(&again.to_string()).unwrap().unwrap();
            assert_eq!(worlds.node(), "n2", "{what}: {:?}", told.status.outcome);
        }
        if !paused {
            assert!(worlds.remembers().await, "{what}");
        }
    }
    assert!(ends[0] > 5 && ends[1] > 0, "{ends:?}");
}

#[tokio::test(start_paused = true)]
async fn a_guest_that_crashes_on_its_way_is_started_where_it_belongs() {
    for machine in [0, 1] {
        for millis in moments() {
            let mut worlds = Worlds::with(usize::from(millis % 2 == 1)).await;
            let task = worlds.migrate("n2").await;
            worlds.pass(millis).await;
            worlds.machines[machine].world.crash(worlds.vm().meta.uid);
            worlds.settle(task, &format!("a crash on n{} after {millis} ms", machine + 1)).await;
        }
    }
}

#[tokio::test(start_paused = true)]
async fn the_disk_of_a_stopped_vm_lies_in_one_place_whatever_happens_when() {
    let mut ends = [0, 0];
    for dies in [Dies::Source, Dies::Target, Dies::Both, Dies::Planners] {
        for millis in moments().step_by(2) {
            let mut worlds = Worlds::with(1).await;
            let stop = StopRequest { timeout: None, force: true };
            worlds.hand.act::<Vm>("web", |request, vm| vm::stop(request, vm, &stop)).await.unwrap();
            worlds.until("its end", |worlds| worlds.vm().status.state == VmState::Stopped).await;
            let task = worlds.migrate("n2").await;
            worlds.pass(millis).await;
            let cancels = millis % 4 == 0;
            if cancels {
                // It may be too late for that.
                let _ = worlds.hand.act::<Task>(&task.to_string(), task::cancel).await;
            }
            worlds.die(dies).await;
            let what = format!("{dies:?} after {millis} ms, cancelled: {cancels}");
            worlds
                .until(&what, |worlds| {
                    let status = worlds.vm().status;
                    let over = status.migration.is_none() && status.left.is_empty();
                    over && worlds.task(task) != TaskState::Running
                })
                .await;
            worlds.check_disks(&what);
            worlds.hand.act::<Vm>("web", vm::start).await.unwrap();
            worlds.settle(task, &what).await;
            ends[usize::from(worlds.node() == "n2")] += 1;
        }
    }
    assert!(ends[0] > 5 && ends[1] > 5, "some are undone, some arrive: {ends:?}");
}

/// As where both nodes have the same directory, and nobody has said so.
#[tokio::test(start_paused = true)]
async fn a_file_that_no_migration_has_brought_is_left_where_it_is() {
    let mut worlds = Worlds::with(1).await;
    let volume = object::list::<Volume>(&worlds.hand.store.snapshot(), None).remove(0);
    let (uid, size, format) = (volume.meta.uid, volume.spec.size, volume.spec.format);
    let pool = worlds.hand.get::<Pool>("default").unwrap().unwrap();
    let opening = Opening { name: "default", uid: pool.meta.uid, spec: &pool.spec, node: "n2" };
    let there = worlds.machines[1].pools.open(&opening).await.unwrap();
    there.ensure_volume(&PoolVolumeRequest { uid, size, format, image: None }).await.unwrap();
    let task = worlds.migrate("n2").await;
    worlds
        .until("its end", |worlds| worlds.task(task) != TaskState::Running && worlds.rests())
        .await;
    assert_eq!((worlds.task(task), &*worlds.node()), (TaskState::Failed, "n1"));
    assert_eq!(worlds.machines[1].pools.volumes(), [uid]);
    assert!(worlds.remembers().await && worlds.violations.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_guest_whose_migration_would_miss_its_goal_stays() {
    let mut worlds = Worlds::new().await;
    let to = Name::new("n2").ok();
    let body = MigrateRequest { to, max_downtime_ms: Some(5), ..MigrateRequest::default() };
    let asked = worlds.hand.act::<Vm>("web", |request, vm| vm::migrate(request, vm, &body)).await;
    let task = asked.unwrap().unwrap();
    worlds.settle(task, "too much is asked").await;
    let told = worlds.hand.get::<Task>(&task.to_string()).unwrap().unwrap();
    let error = told.status.outcome.unwrap().error.unwrap();
    assert!(error.message.contains("downtime would be 30 ms, not 5"), "{error}");
    assert_eq!(error.hint.as_deref(), Some("try `--max-downtime 50ms`"));
    assert!(worlds.remembers().await);

    let task = worlds.migrate("n2").await;
    worlds.settle(task, "what can be").await;
    let told = worlds.hand.get::<Task>(&task.to_string()).unwrap().unwrap();
    let migrated = told.status.migration.unwrap();
    assert!(migrated.forecast.is_some() && migrated.measured.is_some(), "{migrated:?}");
}

#[tokio::test(start_paused = true)]
async fn a_guest_that_starts_after_a_weaker_node_has_come_can_go_there() {
    let mut worlds = Worlds::new().await;
    worlds.kill(1).await;
    worlds.machines[1].world.lack("avx");
    worlds.start(1);
    let has = |worlds: &Worlds| {
        let node = worlds.hand.get::<novacron_model::Node>("n2").unwrap().unwrap();
        let report = node.status.report.unwrap();
        report.hypervisors[0].cpu.clone().unwrap().to_string()
    };
    worlds.until("its report", |worlds| has(worlds) == "x86-64-v2 aes rdrand").await;
    let body = MigrateRequest { to: Name::new("n2").ok(), ..MigrateRequest::default() };
    let refused = worlds.hand.act::<Vm>("web", |request, vm| vm::migrate(request, vm, &body)).await;
    let said = refused.unwrap_err().message;
    assert_eq!(said, "VM \"web\" cannot migrate to node \"n2\": its CPUs lack avx");
    worlds.machines[0].world.crash(worlds.vm().meta.uid);
    let has = |worlds: &Worlds| worlds.vm().status.runtime?.hardware?.cpu;
    worlds
        .until("its next start", |worlds| {
            let running = worlds.vm().status.state == VmState::Running;
            running && has(worlds).is_some_and(|cpu| !cpu.all().contains("avx"))
        })
        .await;
    let task = worlds.migrate("n2").await;
    worlds.settle(task, "the weaker node").await;
}

#[tokio::test(start_paused = true)]
async fn the_oracle_sees_a_target_that_runs_too_early() {
    let mut worlds = Worlds::new().await;
    worlds.machines[1].world.let_arrivals_run();
    worlds.migrate("n2").await;
    worlds.until("its arrival", |worlds| worlds.node() == "n2").await;
    assert!(!worlds.violations.is_empty());
}

#[tokio::test(start_paused = true)]
async fn a_waiting_process_takes_a_guest_from_its_source_alone() {
    use novacron_agent::PeerClient;
    use tokio::io::{AsyncReadExt, AsyncWriteExt};
    let mut worlds = Worlds::new().await;
    let task = worlds.migrate("n2").await;
    worlds
        .until("the copy", |worlds| {
            let migration = worlds.vm().status.migration;
            migration.is_some_and(|migration| migration.step == MigrationStep::Copy)
        })
        .await;
    let lines = &worlds.machines[0].options.neighbours;
    let stranger: Arc<dyn PeerClient> = lines.of(&Name::new("n3").unwrap());
    let mut line = stranger.call(&worlds.machines[1].name).await.unwrap();
    let at = worlds.hand.store.snapshot();
    let family =
        at.indexed("node", "n1", "").into_iter().find(|key| key.as_str().starts_with("vm/"));
    let order =
        serde_json::json!({"carry": {"vm": family, "task": task, "cargo": "guest"}}).to_string();
    line.write_u32(u32::try_from(order.len()).unwrap()).await.unwrap();
    line.write_all(order.as_bytes()).await.unwrap();
    let mut answer = vec![0; usize::try_from(line.read_u32().await.unwrap()).unwrap()];
    line.read_exact(&mut answer).await.unwrap();
    assert!(String::from_utf8(answer).unwrap().contains("expects no such guest"));
    worlds.settle(task, "the rightful one").await;
}
