//! Reconciles the managed VMs of a hypervisor, each in at most one task at a time.
//!
//! Only VMs with a stored link to their counterpart, or with a pending creation, get here. That is
//! why no other VM of the hypervisor is ever modified.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use novacron_control::compute::hypervisor::VMS_INDEX;
use novacron_control::compute::vm::remote::{ManagedVm, Observation, Operation, Step};
use novacron_model::{Code, Error, Result, Seconds, Snapshot, Time, Vm, key};
use novacron_store::{Change, Key, Precondition, Selection, Txn, object};
use tokio::task::JoinSet;
use uuid::Uuid;

use crate::feed::cleaned;
use crate::operation;
use crate::session::{Contact, Session};

/// VMs that are reconciled at the same time.
const TASKS_MAX: usize = 32;
/// Steps after which a VM lets others have their turn.
const STEPS_MAX: usize = 32;
const TIMER_INTERVAL: Duration = Duration::from_millis(500);
/// Delay after an attempt whose outcome is unknown.
const RETRY: Seconds = Seconds(3);
/// Delay after the hypervisor has refused a deletion.
const DELETE_RETRY: Seconds = Seconds(60);

/// Reconciles a VM when it or one of its snapshots changes, when the feed queues it, or when its
/// timer is due. Runs until the store is closed.
pub(crate) async fn run(session: &Arc<Session>) {
    let store = &session.service.store;
    let mut tasks = JoinSet::new();
    let mut busy = BTreeSet::new();
    let mut timers: BTreeMap<Key, Time> = BTreeMap::new();
    let mut tick = tokio::time::interval(TIMER_INTERVAL);
    tick.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);

    loop {
        let state = store.snapshot();
        let managed = Selection::Index {
            prefix: key::prefix::<Vm>(None),
            name: VMS_INDEX.to_owned(),
            value: session.name().to_owned(),
        };
        let mut vms = store.watch(managed, state.revision());
        let mut snapshots =
            store.watch(Selection::Prefix(key::prefix::<Snapshot>(None)), state.revision());
        session.enqueue(state.indexed(VMS_INDEX, session.name(), ""));
        drop(state);

        loop {
            start_tasks(session, &mut tasks, &mut busy);
            let changes = tokio::select! {
                changes = vms.next() => changes,
                changes = snapshots.next() => changes,
                () = session.queued.notified() => continue,
                _ = tick.tick(), if !timers.is_empty() => {
                    let now = session.now();
                    let due = timers.extract_if(.., |_, due| *due <= now);
                    session.enqueue(due.map(|(key, _)| key));
                    continue;
                }
                Some(ended) = tasks.join_next() => {
                    let (key, uid, due) = match ended {
                        Ok(ended) => ended,
                        // The supervisor restarts the service.
                        Err(error) => std::panic::resume_unwind(Box::new(error)),
                    };
                    busy.remove(&uid);
                    timers.extend(due.map(|due| (key, due)));
                    continue;
                }
            };

            match changes {
                None => return,
                Some(Ok(changes)) => session.enqueue(changes.iter().filter_map(vm_key)),
                // Changes may have been missed, so the outer loop queues all VMs again.
                Some(Err(_)) => break,
            }
        }
    }
}

/// The key of the changed VM, or of the changed snapshot's VM.
fn vm_key(change: &Change) -> Option<Key> {
    let Change::Updated { key, .. } = change else { return None };
    let (_, scoped_name) = key.as_str().split_once('/')?;
    let vm = scoped_name.split('.').next()?;
    Some(Key::from(key::prefix::<Vm>(None) + vm))
}

/// Starts a task for each queued VM. A VM stays queued while it is busy or all tasks are in use.
/// Busy VMs are tracked by UID, because a rename changes the key.
fn start_tasks(
    session: &Arc<Session>,
    tasks: &mut JoinSet<(Key, Uuid, Option<Time>)>,
    busy: &mut BTreeSet<Uuid>,
) {
    let state = session.service.store.snapshot();
    session.view().queue.retain(|key| {
        if busy.len() >= TASKS_MAX {
            return true;
        }

        let vm = object::get_spec::<Vm>(&state, key.as_str()).ok().flatten();
        let is_own = |vm: &novacron_model::Object<Vm>| {
            let hypervisor = novacron_control::compute::vm::remote::hypervisor_of(vm);
            hypervisor.is_some_and(|name| name.as_str() == session.name())
        };
        let Some(uid) = vm.filter(is_own).map(|vm| vm.meta.uid) else { return false };
        if !busy.insert(uid) {
            return true;
        }

        let session = session.clone();
        let key = key.clone();
        tasks.spawn(async move {
            let due = reconcile(&session, key.as_str(), uid).await.unwrap_or_else(|error| {
                tracing::warn!(%error, vm = %key, "cannot reconcile a remote VM; trying again");
                Some(session.now().plus(RETRY))
            });
            (key, uid, due)
        });
        false
    });
}

/// Takes steps until none is left. Returns when to continue even if nothing changes.
async fn reconcile(session: &Session, key: &str, uid: Uuid) -> Result<Option<Time>> {
    let mut created = None;
    let mut succeeded = None;
    for step in 0..STEPS_MAX {
        let state = session.service.store.snapshot();
        let vm = ManagedVm::load(&state, key, session.now())?
            .filter(|managed| managed.vm.meta.uid == uid);
        let Some(vm) = vm else { return Ok(None) };

        let Some(cached) = cached_observation(session, &vm) else { return Ok(None) };
        if step == 0 && matches!(vm.next_step(&cached)?, Step::Idle) {
            return Ok(None);
        }

        let observation = observe(session, &vm, cached, created.as_deref()).await?;
        let operation = match vm.next_step(&observation)? {
            Step::Idle => return Ok(None),
            Step::WaitUntil(time) => return Ok(Some(time)),
            Step::Commit(txn) => {
                session.try_commit(txn).await?;
                continue;
            }
            Step::Run(operation) => operation,
        };

        if !authorize(session, key, &vm).await? {
            continue;
        }
        // An operation that is due again right after it has succeeded would repeat for ever.
        let result = if succeeded.take().as_ref() == Some(&operation) {
            Err(Error::conflict("the hypervisor accepted the operation, but it had no effect"))
        } else {
            operation::perform(session, &state, &vm, &operation, &mut created).await
        };

        // These errors are not a refusal of the operation, so it is retried and not recorded.
        let is_unknown =
            |code| matches!(code, Code::Unavailable | Code::Timeout | Code::Unauthenticated);
        if let Some(error) = result.as_ref().err().filter(|error| is_unknown(error.code)) {
            return Err(error.clone());
        }

        record(session, key, &vm, &operation, &result).await?;
        let is_deletion =
            vm.vm.meta.deleting.is_some() || matches!(operation, Operation::DeleteSnapshot(_));
        match result {
            Ok(()) => succeeded = Some(operation),
            Err(error) if is_deletion => {
                tracing::warn!(%error, vm = key, "the hypervisor refuses a deletion");
                return Ok(Some(session.now().plus(DELETE_RETRY)));
            }
            Err(_) => {}
        }
    }

    Ok(Some(session.now()))
}

/// The change feed's last report; `None` until the first contact has succeeded or failed.
fn cached_observation(session: &Session, vm: &ManagedVm<'_>) -> Option<Observation> {
    let view = session.view();
    let found = match (view.contact, &vm.remote.vm) {
        (Contact::Pending, _) => return None,
        (Contact::Unreachable, _) => return Some(Observation::Unreachable),
        (Contact::Reachable, Some(known)) => view.inventory.vms.get(&known.id),
        (Contact::Reachable, None) => {
            view.inventory.vms.values().find(|info| info.name == vm.remote.name)
        }
    };
    Some(found.map_or(Observation::Absent, |info| Observation::Present(Box::new(info.clone()))))
}

/// Reads the VM from the hypervisor, because the feed may lag behind the latest operation.
async fn observe(
    session: &Session,
    vm: &ManagedVm<'_>,
    cached: Observation,
    created: Option<&str>,
) -> Result<Observation> {
    let known = vm.remote.vm.as_ref().map(|info| info.id.as_str()).or(created);
    let id = match (&cached, known) {
        (Observation::Unreachable, _) | (Observation::Absent, None) => return Ok(cached),
        (_, Some(id)) => id,
        (Observation::Present(info), None) => info.id.as_str(),
    };

    let info = session.connected_driver()?.vm(id).await?;
    Ok(info.map_or(Observation::Absent, |info| Observation::Present(Box::new(cleaned(info)))))
}

/// Confirms with the leader that this node is the gateway and that the VM's spec is current.
async fn authorize(session: &Session, key: &str, vm: &ManagedVm<'_>) -> Result<bool> {
    if !session.service.lease.renew().await {
        return Err(Error::unavailable("this node has no lease"));
    }

    let unchanged = Precondition::At(Key::new(key), vm.vm.meta.revision);
    session.try_commit(Txn::new().allow_when_store_full().require(unchanged)).await
}

async fn record(
    session: &Session,
    key: &str,
    decided: &ManagedVm<'_>,
    operation: &Operation,
    result: &Result<()>,
) -> Result<()> {
    let meta = &decided.vm.meta;
    session
        .commit(|state| match ManagedVm::load(state, key, session.now())? {
            Some(vm) if vm.vm.meta.uid == meta.uid => vm.finish(operation, meta.generation, result),
            _ => Ok(Txn::new()),
        })
        .await
}
