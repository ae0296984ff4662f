//! The actor of one copy: it observes, reports, and takes one step at a time.

use std::sync::Arc;
use std::time::Duration;

use futures::FutureExt;
use novacron_model::cluster::member::data_endpoint;
use novacron_model::monitoring::event::Level;
use novacron_model::storage::replication::{
    PLACEMENT, REPORTS, ReplicaDisk, ReplicaPlacement, ReplicaReport, ReplicaSet, SET,
};
use novacron_model::{Bytes, Member, Name, Object, Pool as PoolKind, Result, Vm, Volume, key};
use novacron_storage::replica::{Action, Activity, DiskState, Endpoint, LocalCopy, Peer, Resource};
use novacron_store::{CommitError, Key, Snapshot, Txn, object, version};
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio::time::{Instant, sleep_until};
use tokio_util::task::AbortOnDropHandle;

use super::decide::{Step, View, due_steps};
use super::throttle::Throttle;
use crate::actors::ActorSlot;
use crate::assignments;
use crate::network::data_path;
use crate::node::{Node, project_of};
use crate::report;
use crate::storage::pool::{Pool, ReplicaStore};

/// For what sends no event: the growth of the image, and changes of the pool or a member.
const POLL_INTERVAL: Duration = Duration::from_secs(10);
const RESYNC_POLL_INTERVAL: Duration = Duration::from_secs(2);
const RETRY_DELAY: Duration = Duration::from_millis(100);
/// How long a node that is to become the primary waits for a peer that is still in the set.
const PEER_TIMEOUT: Duration = Duration::from_secs(20);
const PERCENT_STEP: u64 = 5;

#[derive(Default)]
struct Actor {
    throttle: Throttle,
    changes: Option<watch::Receiver<()>>,
    alone_since: Option<Instant>,
    /// The most that was out of sync during the running resync.
    resync_total: Bytes,
    /// Held from the start of a verification until its result is stored.
    verification: Option<Verification>,
    image_end: Bytes,
    /// It runs apart, because a read waits for as long as I/O is held.
    measurement: Option<AbortOnDropHandle<Result<Bytes>>>,
    /// The last action that failed and is still due, and why.
    failure: Option<(Action, String)>,
}

struct Verification {
    /// The node's turn; absent if an earlier daemon has started the verification.
    _turn: Option<OwnedSemaphorePermit>,
}

/// One copy at one revision.
#[derive(Clone, Copy)]
struct Context<'a> {
    node: &'a Arc<Node>,
    state: &'a Snapshot,
    key: &'a Key,
    volume: &'a Object<Volume>,
}

enum Next {
    Again,
    Wait(Instant),
    Leave,
}

pub(super) async fn run(node: Arc<Node>, mut slot: ActorSlot) {
    let mut actor = Actor::default();
    while !node.shutdown.is_cancelled() {
        slot.clear_wakeup();
        let key = slot.object_key();
        let next = actor.reconcile(&node, key).await.unwrap_or_else(|error| {
            tracing::warn!(%key, %error, "cannot reconcile the volume's copy; retrying");
            Next::Wait(Instant::now() + RESYNC_POLL_INTERVAL)
        });
        match next {
            Next::Leave if slot.try_release() => return,
            Next::Leave | Next::Again => tokio::task::yield_now().await,
            Next::Wait(until) => tokio::select! {
                () = node.shutdown.cancelled() => {}
                () = sleep_until(until) => {}
                () = slot.wait_for_wakeup() => {}
                Some(()) = changed(actor.changes.as_mut()) => {}
            },
        }
    }
}

async fn changed(changes: Option<&mut watch::Receiver<()>>) -> Option<()> {
    changes?.changed().await.ok()
}

impl Actor {
    async fn reconcile(&mut self, node: &Arc<Node>, key: &Key) -> Result<Next> {
        let (state, here) = (&node.store.snapshot(), &node.config.node);
        let Some(volume) = &object::by_key::<Volume>(state, key.as_str())? else {
            return Ok(Next::Leave);
        };
        let sections =
            volume.status.replica_placement.as_ref().zip(volume.status.replica_set.as_ref());
        let is_here = |placement: &ReplicaPlacement| {
            placement.nodes.contains(here) || placement.removing.contains(here)
        };
        let Some((placement, set)) = sections.filter(|(placement, _)| is_here(placement)) else {
            return Ok(Next::Leave);
        };
        let pool = node.pool(state, placement.pool.as_str()).await?;
        let (store, uid) = (pool.require_replicas()?, volume.meta.uid);
        self.changes = Some(store.watch(uid));
        let copy = &store.observe(uid).await?;
        let is_location = volume.status.location.iter().any(|location| location.node == *here);

        // A copy that is being removed is not measured: the open device would fail each demotion.
        self.track(copy, is_location && placement.nodes.contains(here), &pool, uid);

        let peer_report =
            placement.peer_of(here).and_then(|peer| volume.status.replica_report(peer));
        let peer = peer_report.and_then(|report| peer_of(state, here, report));
        let pool_spec = object::expect::<PoolKind>(state, None, placement.pool.as_str())?.spec;
        let view = View {
            node: here,
            is_location,
            has_guest: has_guest(state, key, volume)?,
            placement,
            set,
            settings: pool_spec.replication.unwrap_or_default(),
            copy,
            was_created: volume.status.replica_report(here).is_some_and(|own| own.was_created),
            boot_id: &node.config.host.boot_id,
            own_report: volume.status.replica_report(here),
            peer: peer.as_ref(),
            peer_report,
            virtual_size: volume.spec.size,
            image_end: self.image_end,
            has_waited_for_peer: self
                .alone_since
                .is_some_and(|since| since.elapsed() >= PEER_TIMEOUT),
            is_verifying: self.verification.is_some(),
            now: node.now(),
        };
        match self.advance(Context { node, state, key, volume }, &view, store).await? {
            Ok(next) => Ok(next),
            Err(error) => {
                report::warn(key, &error);
                Ok(Next::Wait(Instant::now() + RETRY_DELAY))
            }
        }
    }

    /// Updates what the actor remembers across observations.
    fn track(
        &mut self,
        copy: &LocalCopy,
        is_location: bool,
        pool: &Arc<dyn Pool>,
        uid: uuid::Uuid,
    ) {
        let resource = copy.resource.as_ref();
        let activity =
            resource.and_then(Resource::connection).map(|connection| connection.activity);
        let is_alone = is_location && resource.is_some() && activity.is_none();
        self.alone_since = is_alone.then(|| self.alone_since.unwrap_or_else(Instant::now));
        let out_of_sync = resource.map(|resource| resource.out_of_sync).unwrap_or_default();
        let is_resyncing = activity == Some(Activity::Resync);
        self.resync_total =
            if is_resyncing { self.resync_total.max(out_of_sync) } else { Bytes(0) };
        let is_primary = is_location && resource.is_some_and(|resource| resource.is_primary);
        match activity.filter(|_| is_primary) {
            Some(Activity::Verify) if self.verification.is_none() => {
                self.verification = Some(Verification { _turn: None });
            }
            Some(Activity::Idle | Activity::Verify) => {}
            Some(Activity::Resync) | None => self.verification = None,
        }
        if let Some(result) = self.measurement.as_mut().and_then(FutureExt::now_or_never) {
            self.image_end = result.ok().and_then(Result::ok).unwrap_or(self.image_end);
            self.measurement = None;
        }
        if is_primary
            && self.measurement.is_none()
            && resource.is_some_and(|own| !own.is_suspended && own.disk != DiskState::Diskless)
        {
            let pool = pool.clone();
            let measure = async move { pool.require_replicas()?.image_end(uid).await };
            self.measurement = Some(AbortOnDropHandle::new(tokio::spawn(measure)));
        }
    }

    fn resync_percent(&self, copy: &LocalCopy) -> Option<u8> {
        let left = copy.resource.as_ref()?.out_of_sync.0.saturating_mul(100);
        let done = 100_u64.saturating_sub(left.checked_div(self.resync_total.0)?);
        u8::try_from(done - done % PERCENT_STEP).ok()
    }

    /// Takes the first step that is not throttled, or else brings the report up to date.
    async fn advance(
        &mut self,
        context: Context<'_>,
        view: &View<'_>,
        store: &dyn ReplicaStore,
    ) -> Result<Result<Next, CommitError>> {
        let mut steps = due_steps(view);
        self.failure.take_if(|(action, _)| !steps.contains(&Step::Do(action.clone())));
        if steps.is_empty() && view.set.current.len() == 2 {
            self.throttle.reset();
        }
        let busy = context.node.replicas.verification.available_permits() == 0;
        steps.retain(|step| !(busy && *step == Step::Do(Action::Verify)));
        let error = self.failure.as_ref().map(|(_, message)| message.clone());
        let mut own = super::report::build(view, self.resync_percent(view.copy), error);
        own.secondary_boot_id.take_if(|_| !context.node.has_version(version::SECONDARY_BOOT));
        let due = |step: &Step| match step {
            Step::Do(action) => self.throttle.due(action),
            Step::Commit(_) | Step::FencePeer(_) => None,
        };
        context.wake_vm_if_incoming(view);
        let Some(step) = steps.iter().find(|step| due(step).is_none()) else {
            let is_settled = view.set.current.len() == 2 && self.alone_since.is_none();
            let poll =
                Instant::now() + if is_settled { POLL_INTERVAL } else { RESYNC_POLL_INTERVAL };
            let until = steps.iter().filter_map(due).fold(poll, Instant::min);
            if context.volume.status.replica_report(view.node) == Some(&own) {
                return Ok(Ok(Next::Wait(until)));
            }
            let stored = context.node.commit(context.report(&own)?).await;
            return Ok(stored.map(|()| Next::Wait(until)));
        };
        if let Some(txn) = context.txn_before(step, view, &own)?
            && let Err(error) = context.node.commit(txn).await
        {
            return Ok(Err(error));
        }
        match step {
            Step::Commit(set) if set.verification != view.set.verification => {
                self.verification = None;
            }
            Step::Commit(_) => {}
            Step::FencePeer(_) => self.perform(context, store, &Action::SetPeerFenced(true)).await,
            Step::Do(action) => self.perform(context, store, action).await,
        }
        Ok(Ok(Next::Again))
    }

    async fn perform(&mut self, context: Context<'_>, store: &dyn ReplicaStore, action: &Action) {
        let Context { node, key, volume, .. } = context;
        tracing::debug!(volume = %key, ?action, "changing the volume's copy");
        let protected = match action {
            Action::Connect { .. } => data_path::protect_replication(node).await,
            _ => Ok(()),
        };
        let result = match protected {
            Ok(()) => store.apply(volume.meta.uid, action).await,
            refused => refused,
        };
        self.throttle.note(action);
        match result {
            Ok(()) if *action == Action::Verify => {
                let turn = node.replicas.verification.clone().try_acquire_owned();
                self.verification = Some(Verification { _turn: turn.ok() });
            }
            Ok(()) => {}
            // The guest or a tool has not closed the device yet.
            Err(error) if *action == Action::Demote => tracing::debug!(%error, "not demoted yet"),
            Err(error) => {
                tracing::warn!(volume = %key, %error, "cannot change the volume's copy");
                self.failure = Some((action.clone(), error.with_hint()));
            }
        }
    }
}

fn has_guest(state: &Snapshot, key: &Key, volume: &Object<Volume>) -> Result<bool> {
    let Some(attachment) = &volume.status.attachment else { return Ok(false) };
    let vm = object::get::<Vm>(state, Some(project_of(key)?), attachment.vm.as_str())?;
    Ok(vm.and_then(|vm| vm.status.runtime).is_some_and(|runtime| runtime.handle.is_some()))
}

fn peer_of(state: &Snapshot, here: &Name, report: &ReplicaReport) -> Option<Peer> {
    let member = |node: &Name| object::get::<Member>(state, None, node.as_str()).ok().flatten();
    let address = |from: &Name, to: &Name| match (member(from), member(to)) {
        (Some(from), Some(to)) => data_endpoint(&from, &to),
        (_, to) => to.map(|to| to.spec.address).unwrap_or_default(),
    };
    Some(Peer {
        node: report.node.clone(),
        endpoint: Endpoint { port: report.port?, public_key: report.public_key.clone()? },
        local_address: address(&report.node, here),
        address: address(here, &report.node),
    })
}

impl Context<'_> {
    fn section(self, name: &str) -> String {
        key::section(self.key.as_str(), name)
    }

    fn report(self, own: &ReplicaReport) -> Result<Txn> {
        let name = format!("{REPORTS}/{}", own.node);
        let txn = report::section(self.state, self.key, &name, own)?.freeing();
        let unchanged = [self.section(&name), self.section(PLACEMENT)];
        Ok(unchanged.iter().map(|key| report::unchanged(self.state, key)).fold(txn, Txn::require))
    }

    /// What must be committed before a step. It fails unless the step was decided on the newest
    /// state, which a node that was cut off may not have. Each failover rewrites the location.
    fn txn_before(self, step: &Step, view: &View<'_>, own: &ReplicaReport) -> Result<Option<Txn>> {
        let mut own = own.clone();
        // A rebooted peer connects to a stale primary only while it is sure that this has no disk.
        if matches!(step, Step::Do(Action::Attach { .. })) && own.is_primary && view.is_stale() {
            own.disk = ReplicaDisk::Detached;
        }
        let mut txn = self.report(&own)?;
        for section in [SET, "location"] {
            txn.preconditions.push(report::unchanged(self.state, &self.section(section)));
        }
        match step {
            Step::Commit(set) | Step::FencePeer(set) => {
                object::put_section(&mut txn, self.state, self.key.as_str(), SET, set, Vec::new())?;
                self.add_events(&mut txn, view.set, set)?;
            }
            Step::Do(Action::Connect { peer, .. }) => {
                let report = self.section(&format!("{REPORTS}/{}", peer.node));
                txn.preconditions.push(report::unchanged(self.state, &report));
            }
            // The commit that allowed it has been made.
            Step::Do(Action::Resume) if view.copy.is_peer_fenced => return Ok(None),
            // It is repeated until the device is closed, and loses nothing.
            Step::Do(Action::Demote) => return Ok(None),
            Step::Do(_) => {}
        }
        Ok(Some(txn))
    }

    fn add_events(self, txn: &mut Txn, old: &ReplicaSet, new: &ReplicaSet) -> Result<()> {
        let name = self.volume.name();
        let mut add =
            |level, kind, text| report::add_event(txn, self.node, self.volume, level, kind, text);
        for node in old.current.iter().filter(|node| !new.contains(node)) {
            let text =
                format!("the copy of volume \"{name}\" on node \"{node}\" is no longer current");
            add(Level::Warning, "volume.degraded", text)?;
        }
        if old.current.len() < 2 && new.current.len() == 2 {
            add(
                Level::Info,
                "volume.synced",
                format!("both copies of volume \"{name}\" are current"),
            )?;
        }
        let result = new.verification.filter(|result| Some(*result) != old.verification);
        if let Some(size) = result.map(|result| result.mismatched_bytes).filter(|size| size.0 > 0) {
            let text = format!(
                "the copies of volume \"{name}\" differed in {size}; the secondary gets those \
                 blocks from the primary"
            );
            add(Level::Warning, "volume.mismatched", text)?;
        }
        Ok(())
    }

    /// The VM of a migration's target waits for this copy, and does not watch the volume.
    fn wake_vm_if_incoming(self, view: &View<'_>) {
        let attachment = self.volume.status.attachment.as_ref().filter(|_| !view.is_location);
        if let Some((attachment, project)) = attachment.zip(project_of(self.key).ok()) {
            let vm_key = key::object::<Vm>(Some(project), attachment.vm.as_str());
            if self.state.get(&key::section(&vm_key, "migration")).is_some() {
                assignments::wake(self.node, &Key::from(vm_key));
            }
        }
    }
}
