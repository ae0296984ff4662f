//! State shared by all actors of one agent.

use std::collections::HashMap;
use std::future::Future;
use std::sync::Arc;

use futures::future::BoxFuture;
use novacron_driver::Hypervisor;
use novacron_model::storage::pool::{RbdPool, SanSettings};
use novacron_model::{
    Error, Kind, Object, Pool as PoolKind, Project, ProjectName, Result, Time, Vm, key,
};
use novacron_store::{CommitError, Key, Snapshot, Store, Txn, object};
use tokio::runtime::Handle;
use tokio::sync::{Mutex, Notify, OnceCell, Semaphore};
use tokio_util::sync::CancellationToken;
use tokio_util::task::{AbortOnDropHandle, TaskTracker};
use tracing::{Instrument, Span};
use uuid::Uuid;

use crate::actors::Actors;
use crate::cluster::baseline::BaselineCache;
use crate::cluster::conditions::Conditions;
use crate::cluster::frozen_guests::FrozenGuests;
use crate::cluster::lease::LeaseStates;
use crate::cluster::lease_pause::LeasePauses;
use crate::compute::drivers::Drivers;
use crate::compute::migration_transport::Transfers;
use crate::compute::vm_log::VmLogs;
use crate::config::AgentConfig;
use crate::monitoring::metrics::MetricsCollector;
use crate::network::data_path::DataPath;
use crate::progress::ProgressTracker;
use crate::progress::remote::RemoteProgress;
use crate::site::takeovers::Takeovers;
use crate::storage::pool::{Pool, opening};
use crate::storage::replica::Replicas;
use crate::storage::upload::Uploads;
use crate::storage::volume_lock::VolumeLocks;

/// Maximum concurrent exports, counted from staging to the last byte read. Each needs the disk
/// space of a full copy.
pub(crate) const EXPORTS: usize = 2;

/// Maximum concurrent guest starts: after a host boot there may be hundreds to start.
const STARTS: usize = 8;

/// The tracing span around all work of an agent; its `name` field is the node's name.
pub const NODE_SPAN: &str = "node";

/// Each pool is opened separately, so that a hung mount blocks only the users of that pool.
type OpenedOnce = Arc<OnceCell<Arc<dyn Pool>>>;

/// The settings whose change makes a node open a pool again.
type AccessSettings = (Option<RbdPool>, Option<SanSettings>);

#[derive(Default)]
struct CachedPool {
    /// The settings that it was opened with.
    settings: AccessSettings,
    opened: OpenedOnce,
}

pub(crate) struct Node {
    pub config: AgentConfig,
    pub drivers: Drivers,
    pub store: Arc<dyn Store>,
    pub progress: ProgressTracker,
    pub remote_progress: RemoteProgress,
    pub vm_logs: VmLogs,
    pub actors: Arc<Actors>,
    pub uploads: Uploads,
    pub proxies: crate::network::balancer::proxies::Proxies,
    pub data_path: DataPath,
    pub metrics: MetricsCollector,
    pub volume_locks: VolumeLocks,
    pub replicas: Replicas,
    pub site_replication: crate::site::Registry,
    pub takeovers: Takeovers,
    pub baseline: BaselineCache,
    pub conditions: Conditions,
    /// Notified when a guest could not be started, so that the drivers are probed.
    pub start_failed: Notify,
    pub leases: LeaseStates,
    pub frozen_guests: FrozenGuests,
    pub lease_pauses: LeasePauses,
    pub transfers: Arc<Transfers>,
    pub starts: Semaphore,
    pub file_readers: crate::backup::files::ReaderLimit,
    pub exports: Arc<Semaphore>,
    pub rejected_logins: crate::compute::import::RejectedLogins,
    pub import_reads: crate::compute::import::ReadLimits,
    /// By uid.
    pools: Mutex<HashMap<Uuid, CachedPool>>,
    tasks: TaskTracker,
    /// Cancelled on graceful shutdown: actors finish their current step, then exit.
    pub shutdown: CancellationToken,
    /// Cancelled when the agent must stop immediately.
    killed: CancellationToken,
    span: Span,
}

impl Node {
    /// Creates the state of an agent that has no tasks yet.
    pub fn new(config: AgentConfig, store: Arc<dyn Store>) -> Arc<Self> {
        let progress = ProgressTracker::new(config.clock.clone());
        let vm_logs = VmLogs::new(config.clock.clone());
        let leases = LeaseStates::new(config.leasing.clone());

        // The span has error level, so that every log line that passes the filter names its node.
        let span = tracing::error_span!(parent: None, NODE_SPAN, name = config.node.as_str());

        Arc::new(Self {
            drivers: Drivers::new(&config),
            takeovers: Takeovers::load(config.takeovers_file.clone()),
            config,
            store,
            progress,
            vm_logs,
            actors: Arc::default(),
            uploads: Uploads::default(),
            proxies: crate::network::balancer::proxies::Proxies::default(),
            data_path: DataPath::default(),
            metrics: MetricsCollector::default(),
            volume_locks: VolumeLocks::default(),
            replicas: Replicas::default(),
            site_replication: crate::site::Registry::default(),
            baseline: BaselineCache::default(),
            conditions: Conditions::default(),
            start_failed: Notify::new(),
            leases,
            frozen_guests: FrozenGuests::default(),
            lease_pauses: LeasePauses::default(),
            remote_progress: RemoteProgress::default(),
            transfers: Arc::default(),
            starts: Semaphore::new(STARTS),
            file_readers: crate::backup::files::ReaderLimit::default(),
            exports: Arc::new(Semaphore::new(EXPORTS)),
            rejected_logins: crate::compute::import::RejectedLogins::default(),
            import_reads: crate::compute::import::ReadLimits::default(),
            pools: Mutex::default(),
            tasks: TaskTracker::new(),
            shutdown: CancellationToken::new(),
            killed: CancellationToken::new(),
            span,
        })
    }

    pub fn now(&self) -> Time {
        self.config.clock.now()
    }

    pub fn name(&self) -> &str {
        self.config.node.as_str()
    }

    /// The driver of a VM's guest.
    pub fn driver(&self, vm: &Object<Vm>) -> &Arc<dyn Hypervisor> {
        self.drivers.get(vm.spec.driver)
    }

    pub fn span(&self) -> &Span {
        &self.span
    }

    pub async fn commit(&self, txn: Txn) -> Result<(), CommitError> {
        self.store.commit(txn).await.map(drop)
    }

    /// Spawns a background task that is cancelled when the agent is killed.
    pub fn spawn(&self, work: impl Future<Output = ()> + Send + 'static) {
        let _entered = self.config.work_runtime.as_ref().map(Handle::enter);
        self.spawn_on_this_runtime(work);
    }

    /// Runs a caller's request with the agent's other work. It is cancelled with its caller.
    pub fn run<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> impl Future<Output = Result<T>> + Send {
        // Some requests are large, and would be copied into each caller's future.
        let work: BoxFuture<'static, Result<T>> = Box::pin(work);
        async move {
            let Some(runtime) = &self.config.work_runtime else { return work.await };
            let task = AbortOnDropHandle::new(runtime.spawn(work.in_current_span()));
            task.await.map_err(|error| Error::internal(error.to_string()))?
        }
    }

    /// Like [`Self::spawn`], for the work that guests depend on. It must never block.
    pub fn spawn_on_this_runtime(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.spawn_boxed(Box::pin(work));
    }

    /// Not generic, so that the task's code is compiled once.
    fn spawn_boxed(&self, work: BoxFuture<'static, ()>) {
        let killed = self.killed.clone();
        let work = async move {
            killed.run_until_cancelled(work).await;
        };
        self.tasks.spawn(work.instrument(self.span.clone()));
    }

    /// Signals all tasks to shut down and waits for them.
    pub async fn shut_down(&self) {
        self.shutdown.cancel();
        self.tasks.close();
        self.tasks.wait().await;
    }

    /// Cancels all tasks immediately.
    pub async fn kill(&self) {
        self.killed.cancel();
        self.shut_down().await;
    }

    /// Whether the agent was killed, in which case no shutdown work runs.
    pub fn is_killed(&self) -> bool {
        self.killed.is_cancelled()
    }

    /// The pool of this name, opened on first use.
    pub async fn pool(&self, state: &Snapshot, name: &str) -> Result<Arc<dyn Pool>> {
        let wanted = pool_spec(state, name)?;
        let slot = {
            let mut pools = self.pools.lock().await;
            let entry = pools.entry(wanted.meta.uid).or_default();
            let settings = (wanted.spec.rbd.clone(), wanted.spec.san.clone());
            if entry.settings != settings {
                *entry = CachedPool { settings, opened: OpenedOnce::default() };
            }
            entry.opened.clone()
        };

        let open = || async { opening::open(self, &object::expect(state, None, name)?).await };
        slot.get_or_try_init(|| Box::pin(open())).await.cloned()
    }

    /// Like [`Self::pool`], but never waits for the pool's storage.
    pub async fn pool_if_open(&self, state: &Snapshot, name: &str) -> Option<Arc<dyn Pool>> {
        let uid = pool_spec(state, name).ok()?.meta.uid;
        self.pools.lock().await.get(&uid)?.opened.get().cloned()
    }

    /// Whether the cluster version allows the records that `version` has added.
    pub fn has_version(&self, version: u32) -> bool {
        novacron_store::version::active(self.store.snapshot().state()) >= version
    }

    /// Closes pools that were deleted.
    pub async fn close_pools(&self, existing: &[Object<PoolKind>]) {
        let exists = |uid: &Uuid| existing.iter().any(|pool| pool.meta.uid == *uid);
        let deleted: Vec<(Uuid, CachedPool)> = {
            let mut pools = self.pools.lock().await;
            pools.extract_if(|uid, _| !exists(uid)).collect()
        };

        for (uid, cached) in &deleted {
            let Some(pool) = cached.opened.get() else { continue };
            tracing::info!(pool = %uid, "releasing a deleted pool");
            if let Err(error) = pool.release_pool().await {
                tracing::warn!(pool = %uid, %error, "cannot release a deleted pool");
            }
        }
    }
}

/// A pool without its status, which has a section for each node.
fn pool_spec(state: &Snapshot, name: &str) -> Result<Object<PoolKind>> {
    let pool = object::get_spec(state, &key::object::<PoolKind>(None, name))?;
    pool.ok_or_else(|| Error::not_found(PoolKind::KIND, name))
}

/// The store key of an object given in its API form.
pub(crate) fn object_key_of<K: Kind>(state: &Snapshot, object: &Object<K>) -> Result<Key> {
    let project = object.meta.project.as_ref().map_or_default(ProjectName::as_str);
    let project = object::expect::<Project>(state, None, project)?;
    Ok(Key::from(key::object::<K>(Some(project.meta.uid), object.name())))
}

/// The project uid in an object key.
pub(crate) fn project_of(key: &Key) -> Result<uuid::Uuid> {
    let project = key.as_str().split('/').nth(1).unwrap_or_default();
    uuid::Uuid::parse_str(project)
        .map_err(|_| Error::internal(format!("key {key} names no project")))
}
