//! One node's connection to one hypervisor, and the state that its loops share.

use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use novacron_control::commit_error;
use novacron_control::compute::hypervisor::inventory::Inventory;
use novacron_control::compute::hypervisor::{GATEWAY, section_key};
use novacron_driver::remote::RemoteHypervisor;
use novacron_model::{Error, Hypervisor, Object, Result, Time};
use novacron_store::{CommitError, Key, Precondition, Snapshot, Txn};
use parking_lot::{Mutex, MutexGuard};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};
use tokio_util::sync::CancellationToken;

use crate::{RemoteHypervisors, feed, metrics, vms};

const COMMIT_ATTEMPTS: usize = 20;
/// Gives this node's replica time to apply the change that a commit conflicted with.
const CONFLICT_DELAY: Duration = Duration::from_millis(20);
const LOGOUT_TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Contact {
    /// The first attempt has not ended.
    #[default]
    Pending,
    Reachable,
    Unreachable,
}

#[derive(Default)]
pub(crate) struct View {
    pub contact: Contact,
    pub inventory: Inventory,
    /// The keys of the VMs to reconcile.
    pub queue: BTreeSet<Key>,
}

pub(crate) struct Session {
    pub service: RemoteHypervisors,
    pub hypervisor: Object<Hypervisor>,
    /// Set once the feed has created it.
    pub driver: OnceLock<Arc<dyn RemoteHypervisor>>,
    /// Notified when the queue has grown.
    pub queued: Notify,
    view: Mutex<View>,
    /// Holds while this session's node is the gateway.
    is_gateway: Precondition,
}

impl Session {
    pub fn new(
        service: RemoteHypervisors,
        state: &Snapshot,
        hypervisor: Object<Hypervisor>,
    ) -> Arc<Self> {
        let section = section_key(hypervisor.name(), GATEWAY);
        let revision = state.get(&section).map_or(0, |record| record.revision);
        Arc::new(Self {
            service,
            hypervisor,
            driver: OnceLock::new(),
            queued: Notify::new(),
            view: Mutex::default(),
            is_gateway: Precondition::At(Key::from(section), revision),
        })
    }

    pub async fn run(self: Arc<Self>, end: CancellationToken) {
        tracing::info!(hypervisor = self.name(), "this node is the gateway");
        tokio::select! {
            () = end.cancelled() => {}
            () = feed::run(&self) => {}
            () = vms::run(&self) => {}
            () = metrics::run(&self) => {}
        }

        self.service.metrics.clear(self.name());
        if let Some(driver) = self.driver.get() {
            // The hypervisor expires the session if this fails.
            let _ = timeout(LOGOUT_TIMEOUT, driver.close()).await;
        }
    }

    pub fn name(&self) -> &str {
        self.hypervisor.name()
    }

    pub fn now(&self) -> Time {
        (self.service.now)()
    }

    pub fn view(&self) -> MutexGuard<'_, View> {
        self.view.lock()
    }

    pub fn enqueue(&self, keys: impl IntoIterator<Item = Key>) {
        self.view().queue.extend(keys);
        self.queued.notify_one();
    }

    pub fn connected_driver(&self) -> Result<&dyn RemoteHypervisor> {
        let driver = self.driver.get().map(Arc::as_ref);
        driver.ok_or_else(|| Error::unavailable("the hypervisor is not connected"))
    }

    /// Commits if this node is still the gateway. Returns false if a precondition failed.
    pub async fn try_commit(&self, txn: Txn) -> Result<bool> {
        match self.service.store.commit(txn.require(self.is_gateway.clone())).await {
            Ok(_) => Ok(true),
            Err(CommitError::Precondition { .. }) => {
                sleep(CONFLICT_DELAY).await;
                Ok(false)
            }
            Err(error) => Err(commit_error(&error)),
        }
    }

    /// Commits the transaction from `plan`, and plans again after a conflict.
    pub async fn commit(&self, plan: impl Fn(&Snapshot) -> Result<Txn> + Send) -> Result<()> {
        for _ in 0..COMMIT_ATTEMPTS {
            let txn = plan(&self.service.store.snapshot())?;
            if txn.is_empty() || self.try_commit(txn).await? {
                return Ok(());
            }
        }
        Err(Error::unavailable("the gateway's report keeps conflicting with other changes"))
    }
}
