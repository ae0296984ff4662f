//! The single-node fixture: a store that can fill up, planners, one machine and its agent. Time is
//! simulated.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::FutureExt;
use futures::future::BoxFuture;
use novacron_agent::{Agent, AgentConfig, AgentHandle, Clock, Timing};
use novacron_control::cluster::node::register;
use novacron_control::compute::vm;
use novacron_model::cluster::node::NodeSpec;
use novacron_model::compute::vm::{Disk, RestartPolicy, Run, Runtime, VmSpec, VmState};
use novacron_model::request::StopRequest;
use novacron_model::task::TaskState;
use novacron_model::{Bytes, DataKey, Kind, Name, Object, Seconds, Task, Time, Vm};
use novacron_sim::{Options, SimNode, SimUser, run_planners};
use novacron_store::{CommitError, MemStore, Revision, Selection, Snapshot, Store, Txn, Watch};
use tokio::task::JoinHandle;
use tokio::time::{Instant, sleep};
use uuid::Uuid;

use crate::partial_view;
use crate::recording_driver::RecordingDriver;

/// In simulated time, so a timeout is reached quickly.
const TIMEOUT: Duration = Duration::from_mins(15);

pub struct Fixture {
    pub store: Arc<FullStore>,
    pub user: SimUser,
    pub machine: SimNode,
    pub recorder: Arc<RecordingDriver>,
    pub agent: Option<AgentHandle>,
    planners: JoinHandle<()>,
}

impl Drop for Fixture {
    fn drop(&mut self) {
        self.planners.abort();
        kill_in_background(self.agent.take());
    }
}

/// Kills an agent, which would otherwise keep running through later rounds of its test.
pub fn kill_in_background(agent: Option<AgentHandle>) {
    if let Some(agent) = agent {
        tokio::spawn(async move { agent.kill().await });
    }
}

/// No progress may depend on the periodic relist, which would hide a missed wake-up.
pub fn timing_without_relist() -> Timing {
    Timing { relist: Duration::from_hours(24 * 365), ..Timing::default() }
}

impl Fixture {
    pub async fn new() -> Self {
        Self::with(|_| ()).await
    }

    pub async fn with(prepare: impl FnOnce(&mut RecordingDriver)) -> Self {
        let clock: Arc<dyn Clock> = Arc::new(VirtualClock { started_at: Instant::now() });
        let timing = Timing { observe: Duration::from_secs(5), ..timing_without_relist() };
        let keys = DataKey::new([7; 32]).into();
        let options = Options { clock: clock.clone(), keys, timing, ..Options::default() };
        let machine = SimNode::new(Name::new("n1").unwrap(), options);
        let store = Arc::new(FullStore::default());
        let everyone: Arc<dyn Store> = store.clone();
        let planners = tokio::spawn(run_planners(everyone.clone(), clock.clone()));
        let state = store.snapshot();
        let uid = Uuid::now_v7();
        let txn = register(&state, clock.now(), uid, &machine.name, NodeSpec::default()).unwrap();
        store.commit(txn).await.unwrap();
        let mut recorder = RecordingDriver::new(machine.world.clone(), machine.pools.clone());
        prepare(&mut recorder);
        let user = SimUser { store: everyone, clock };
        let recorder = Arc::new(recorder);
        let mut fixture = Self { store, user, machine, recorder, agent: None, planners };
        fixture.start_agent();
        fixture.wait_until("the project", |fixture| fixture.user.get::<Vm>("x").is_ok()).await;
        fixture
    }

    pub fn start_agent(&mut self) {
        assert!(self.agent.is_none(), "one agent at a time");
        let config = AgentConfig { hypervisor: self.recorder.clone(), ..self.machine.config() };
        let store = partial_view::seen_by(&self.user.store, &self.machine.name);
        self.agent = Some(Agent::start(config, store));
    }

    /// Kills the agent, as a crash would.
    pub async fn kill_agent(&mut self) {
        if let Some(agent) = self.agent.take() {
            agent.kill().await;
        }
    }

    pub fn kill_planners(&self) {
        self.planners.abort();
    }

    pub fn restart_planners(&mut self) {
        self.kill_planners();
        let everyone: Arc<dyn Store> = self.store.clone();
        self.planners = tokio::spawn(run_planners(everyone, self.user.clock.clone()));
    }

    pub async fn launch(&self, name: &str, policy: RestartPolicy) -> Uuid {
        let spec = VmSpec { restart: policy, ..spec() };
        let task = self.user.create::<Vm>(name, spec).await.unwrap().unwrap();
        self.wait_state(name, VmState::Running).await;
        assert_eq!(self.outcome(task).await, TaskState::Succeeded);
        self.vm(name).meta.uid
    }

    pub fn vm(&self, name: &str) -> Object<Vm> {
        self.user.get::<Vm>(name).unwrap().unwrap()
    }

    pub fn runtime(&self, name: &str) -> Runtime {
        self.vm(name).status.runtime.unwrap_or_default()
    }

    pub fn pid(&self, name: &str) -> u32 {
        self.runtime(name).pid.unwrap()
    }

    pub async fn start(&self, name: &str) -> Uuid {
        self.user.act::<Vm>(name, vm::start).await.unwrap().unwrap()
    }

    pub async fn stop(&self, name: &str, timeout: u64, force: bool) -> Uuid {
        let body = StopRequest { timeout: Some(Seconds(timeout)), force };
        let stop = |request: &mut novacron_control::Request<'_>, vm: &Object<Vm>| {
            vm::stop(request, vm, &body)
        };
        self.user.act::<Vm>(name, stop).await.unwrap().unwrap()
    }

    /// How a task ended.
    pub async fn outcome(&self, task: Uuid) -> TaskState {
        let name = task.to_string();
        let find = || self.user.get::<Task>(&name).unwrap().map(|task| task.status.state);
        self.wait_until("the task's end", |_| {
            find().is_some_and(|state| state != TaskState::Running)
        })
        .await;
        find().unwrap()
    }

    /// What the agent has left in a task's log.
    pub fn log(&self, task: Uuid) -> Vec<String> {
        let task = self.user.get::<Task>(&task.to_string()).unwrap().unwrap();
        task.status.log.into_iter().map(|line| line.text).collect()
    }

    pub async fn wait_state(&self, name: &str, state: VmState) {
        self.wait_until(&format!("{name} to be {state:?}"), |fixture| {
            let vm = fixture.vm(name);
            let followed = vm
                .status
                .runtime
                .as_ref()
                .is_some_and(|runtime| runtime.observed_generation >= vm.meta.generation);
            vm.status.state == state && followed
        })
        .await;
    }

    pub async fn wait_gone<K: Kind>(&self, name: &str) {
        let what = format!("{} {name} to be gone", K::KIND);
        self.wait_until(&what, |fixture| fixture.user.get::<K>(name).unwrap().is_none()).await;
    }

    pub async fn wait_until(&self, what: &str, holds: impl Fn(&Self) -> bool) {
        let begun = Instant::now();
        while !holds(self) {
            if begun.elapsed() > TIMEOUT {
                self.print();
                panic!("timed out waiting for {what}");
            }
            sleep(Duration::from_millis(20)).await;
        }
    }

    fn print(&self) {
        let state = self.store.snapshot();
        for record in state.scan("", "") {
            eprintln!("{} @{} {}", record.key, record.revision, record.value.get());
        }
    }
}

/// A VM with one disk.
pub fn spec() -> VmSpec {
    let disk = Disk {
        name: Name::new("root").unwrap(),
        volume: None,
        size: Some(Bytes::gib(1)),
        pool: None,
        image: None,
        owned: true,
        bus: None,
        encrypted: None,
    };
    VmSpec {
        run: Run::Running,
        cpus: 1,
        memory: Bytes::mib(512),
        disks: vec![disk],
        ..VmSpec::default()
    }
}

/// Follows the runtime's paused time.
pub struct VirtualClock {
    pub started_at: Instant,
}

impl Clock for VirtualClock {
    fn now(&self) -> Time {
        let millis = i64::try_from(self.started_at.elapsed().as_millis()).unwrap();
        Time(1_800_000_000_000 + millis)
    }
}

/// A store whose disk can be full.
#[derive(Default)]
pub struct FullStore {
    inner: MemStore,
    full: AtomicBool,
}

impl FullStore {
    pub fn set_full(&self, full: bool) {
        self.full.store(full, Ordering::SeqCst);
    }
}

impl Store for FullStore {
    fn snapshot(&self) -> Snapshot {
        self.inner.snapshot()
    }

    fn watch(&self, what: Selection, from: Revision) -> Watch {
        self.inner.watch(what, from)
    }

    fn commit(&self, txn: Txn) -> BoxFuture<'_, Result<Revision, CommitError>> {
        async move {
            // A commit takes a moment, in which a daemon can die.
            sleep(Duration::from_millis(1)).await;
            if self.full.load(Ordering::SeqCst) && !txn.only_frees() {
                return Err(CommitError::StorageFull);
            }
            let done = self.inner.commit(txn).await;
            sleep(Duration::from_millis(1)).await;
            done
        }
        .boxed()
    }
}
