//! Lists and watches the objects assigned to this node, and wakes their actors.
//!
//! Every wake-up is only a hint, because actors read the state themselves. A spurious one costs one
//! reconcile pass, and a periodic relist makes up for a lost one.

use std::sync::Arc;
use std::time::Duration;

use novacron_model::compute::vm::VmState;
use novacron_model::kind::AgentWork;
use novacron_model::storage::snapshot::SnapshotState;
use novacron_model::{
    Image, Kind, KindId, Member, Node as NodeKind, Object, Result, Snapshot as VmSnapshot, Vm,
    Volume, key,
};
use novacron_store::{Change, Key, ReadExt, Record, Selection, Snapshot, Watch, object, version};
use tokio::time::sleep;

use crate::actors::ActorSlot;
use crate::cluster::{eviction, rejoin};
use crate::compute::{import, stale_guests, vm};
use crate::log_span::spawn_for_object;
use crate::node::{Node, project_of};
use crate::storage::{image, volume};

/// Delay before a retry.
const RETRY_DELAY: Duration = Duration::from_secs(1);

/// The watches for everything that may give this node work.
struct Watches {
    assigned: Watch,
    snapshots: Watch,
    /// Includes other nodes' images, because this node may have a copy.
    images: Watch,
    members: Watch,
    own_node: Watch,
    cluster_version: Watch,
}

impl Watches {
    fn since(node: &Node, state: &Snapshot) -> Self {
        let watch = |selection| node.store.watch(selection, state.revision());
        Self {
            assigned: watch(select_assigned(node)),
            snapshots: watch(select_all::<VmSnapshot>()),
            images: watch(select_all::<Image>()),
            members: watch(select_all::<Member>()),
            own_node: watch(Selection::Prefix(key::object::<NodeKind>(None, node.name()))),
            cluster_version: watch(Selection::Prefix(version::ACTIVE.to_owned())),
        }
    }
}

/// Alternates between listing and watching the node's objects until the agent shuts down.
pub(crate) async fn run(node: Arc<Node>) {
    stale_guests::kill_stale_guests(&node).await;

    loop {
        let state = node.store.snapshot();
        let mut watches = Watches::since(&node, &state);

        if let Err(error) = rejoin::rejoin_cluster(&node, &state).await {
            tracing::warn!(%error, "cannot report that this node is back");
            sleep(RETRY_DELAY).await;
            continue;
        }

        relist_assignments(&node, &state);
        // A snapshot keeps every record that is replaced or deleted later.
        drop(state);

        if watch_assignments(&node, &mut watches).await.is_none() {
            return;
        }
    }
}

/// Selects the objects assigned to this node.
pub(crate) fn select_assigned(node: &Node) -> Selection {
    Selection::Index {
        prefix: String::new(),
        name: key::NODE_INDEX.to_owned(),
        value: node.name().to_owned(),
    }
}

fn select_all<K: Kind>() -> Selection {
    Selection::Prefix(key::prefix::<K>(None))
}

/// Wakes the actor (the reconciling task) of each object that changes. Returns `Some` when the
/// caller must list all objects again, and `None` when the agent shuts down or a watch ends with
/// its store.
async fn watch_assignments(node: &Arc<Node>, watches: &mut Watches) -> Option<()> {
    let relist = sleep(node.config.timing.relist);
    tokio::pin!(relist);

    loop {
        let changes = tokio::select! {
            () = node.shutdown.cancelled() => return None,
            () = &mut relist => return Some(()),
            changes = watches.assigned.next() => changes?,
            changes = watches.snapshots.next() => changes?,
            changes = watches.images.next() => changes?,
            // After a recovery from quorum loss, no VM starts until the absent members have
            // rejoined, been fenced or been removed. A member's change may thus unblock any VM.
            changed = watches.members.next() => return changed.map(drop),
            // A new cluster version can store more about idle objects.
            changed = watches.cluster_version.next() => return changed.map(drop),
            changed = watches.own_node.next() => {
                // The cluster may have fenced this node and continued without it. The caller
                // rejoins before it relists. A watch that has fallen behind may have missed the
                // fence.
                if changed?.is_err() || rejoin::is_fenced(node, &node.store.snapshot()) {
                    return Some(());
                }
                continue;
            }
        };

        // A watch that has fallen behind has missed changes, which only a relist finds.
        let Ok(changes) = changes else { return Some(()) };
        for change in changes {
            match change {
                Change::Updated { key: object_key, records, .. } => {
                    let records: Vec<&Record> = records.iter().collect();
                    wake_if_needed(node, &object_key, &records);
                }
                Change::Removed { key: object_key, .. } => {
                    node.actors.wake(&object_key);
                }
                // An entry in a log, such as the event stream, changes no object.
                Change::Entry { .. } => {}
            }
        }
    }
}

/// Wakes the actor of every object that may need work.
fn relist_assignments(node: &Arc<Node>, state: &Snapshot) {
    for object_key in state.indexed(key::NODE_INDEX, node.name(), "") {
        wake_if_needed(node, &object_key, &state.object_records(object_key.as_str()));
    }

    for snapshot in object::list::<VmSnapshot>(state, None) {
        if matches!(snapshot.status.state, SnapshotState::Creating | SnapshotState::Deleting)
            && let Some(vm) = state.object_records(&vm_key_of_snapshot(state, &snapshot)).first()
        {
            wake(node, &Key::new(vm.key.object_key()));
        }
    }

    let images = key::prefix::<Image>(None);
    for record in state.scan(&images, &images).filter(|record| record.key.section().is_none()) {
        wake_if_needed(node, &record.key, &state.object_records(record.key.as_str()));
    }

    // Also wake actors whose objects have left the selection meanwhile.
    for object_key in node.actors.active_keys() {
        node.actors.wake(&object_key);
    }
}

fn work_for(object_key: &Key) -> AgentWork {
    KindId::of_key(object_key.as_str()).map_or(AgentWork::None, |kind| kind.descriptor().agent)
}

/// Wakes the actor, the task that reconciles an object. A VM, volume or image gets no new actor if
/// it is idle, which means that this node has no work for it until it changes.
///
/// `wake` starts an actor if there is none; `node.actors.wake` reaches only a running one.
fn wake_if_needed(node: &Arc<Node>, object_key: &Key, records: &[&Record]) {
    let result = match work_for(object_key) {
        AgentWork::VmActor => object::assemble::<Vm>(records).map(|vm| {
            if vm.as_ref().is_some_and(|vm| vm.status.replication.is_some()) {
                crate::site::wake(node, object_key);
            }

            if let Some(vm) = &vm {
                eviction::start_if_needed(node, object_key, vm);
            }

            // A standby's snapshot waits until its disks are held, which changes only the VM.
            let is_held =
                |vm: &Object<Vm>| vm.status.is_standby() && !vm.status.has_changing_disks();
            if vm.is_some_and(|vm| !vm::is_idle(&vm) || is_held(&vm)) {
                wake(node, object_key);
            } else {
                // A VM's actor may be sleeping with no time limit, waiting for its guest. It
                // must wake up to see that it can exit.
                node.actors.wake(object_key);
            }
        }),
        AgentWork::VolumeActor => object::assemble::<Volume>(records).map(|volume| {
            if let Some(volume) = volume {
                wake_for_volume(node, object_key, &volume);
            }
        }),
        AgentWork::ImageActor => object::assemble::<Image>(records).map(|image| {
            if image.is_some_and(|image| !image::is_idle(node.name(), &image)) {
                wake(node, object_key);
            }
        }),
        AgentWork::VmSnapshot => wake_for_snapshot(node, object_key),
        AgentWork::BackupActor | AgentWork::ImportActor => {
            wake(node, object_key);
            Ok(())
        }
        AgentWork::None => Ok(()),
    };

    if let Err(error) = result {
        tracing::warn!(%object_key, %error, "cannot read object; skipping it");
    }
}

/// Wakes a volume's own actor and the actor of the VM that waits for it.
fn wake_for_volume(node: &Arc<Node>, object_key: &Key, volume: &Object<Volume>) {
    let state = node.store.snapshot();
    if !volume::is_idle(&state, volume) {
        wake(node, object_key);
    }

    let Ok(project) = project_of(object_key) else { return };

    // A stopped VM has no actor to ask for the image, but its backups and exports need it too.
    if let Ok(Some(base)) = image::replicate::missing_overlay_base(node, &state, object_key, volume)
    {
        wake(node, &base.image);
    }

    // The source volume's VM may be waiting for the copy to finish.
    let source = volume.spec.source.as_ref().and_then(|source| {
        object::get::<Volume>(&state, Some(project), source.volume.as_str()).skip_undecodable()
    });

    let attachments = [
        volume.status.attachment.as_ref(),
        source.as_ref().and_then(|source| source.status.attachment.as_ref()),
    ];
    for attachment in attachments.into_iter().flatten() {
        let vm_key = Key::from(key::object::<Vm>(Some(project), attachment.vm.as_str()));
        wake_vm_if_needed(node, &vm_key);
    }
}

fn wake_vm_if_needed(node: &Arc<Node>, object_key: &Key) {
    let state = node.store.snapshot();
    let Some(vm) = object::by_key::<Vm>(&state, object_key.as_str()).skip_undecodable() else {
        return;
    };

    // An idle VM waits for its disks too, if it has failed without one or has snapshot work.
    if !vm::is_idle(&vm)
        || vm.status.state == VmState::Failed
        || vm::observe::snapshots(&state, object_key, &vm).is_ok_and(|work| !work.is_empty())
    {
        wake(node, object_key);
    }
}

/// Wakes the actor of a snapshot's VM, which does the snapshot work.
fn wake_for_snapshot(node: &Arc<Node>, object_key: &Key) -> Result<()> {
    let state = node.store.snapshot();
    let Some(snapshot) = object::by_key::<VmSnapshot>(&state, object_key.as_str())? else {
        return Ok(());
    };
    if snapshot.status.state != SnapshotState::Ready {
        wake(node, &Key::from(vm_key_of_snapshot(&state, &snapshot)));
    }
    Ok(())
}

fn vm_key_of_snapshot(state: &Snapshot, snapshot: &Object<VmSnapshot>) -> String {
    let project = snapshot.meta.project.as_ref();
    let project = project.and_then(|name| {
        object::get::<novacron_model::Project>(state, None, name.as_str()).skip_undecodable()
    });
    key::object::<Vm>(project.map(|project| project.meta.uid), snapshot.spec.vm.as_str())
}

/// Wakes the object's actor, the task that reconciles it, or starts one unless the agent is
/// shutting down. An actor holds its object's only slot in the registry, so two never run at once.
pub(crate) fn wake(node: &Arc<Node>, object_key: &Key) {
    if node.actors.wake(object_key) || node.shutdown.is_cancelled() {
        return;
    }

    let Some(slot) = node.actors.acquire_slot(object_key) else {
        // Another thread has just started the actor.
        node.actors.wake(object_key);
        return;
    };

    match work_for(object_key) {
        AgentWork::VmActor => {
            spawn_for_object(node, object_key, vm::actor::run(node.clone(), slot));
        }
        AgentWork::VolumeActor => {
            spawn_for_object(node, object_key, volume::run(node.clone(), slot));
        }
        AgentWork::ImageActor => spawn_for_object(node, object_key, image::run(node.clone(), slot)),
        AgentWork::BackupActor => {
            spawn_for_object(node, object_key, crate::backup::run(node.clone(), slot));
        }
        AgentWork::ImportActor => {
            spawn_for_object(node, object_key, import::run(node.clone(), slot));
        }
        // These have no actor of their own: a snapshot's work is done by its VM's actor.
        AgentWork::VmSnapshot | AgentWork::None => drop::<ActorSlot>(slot),
    }
}

/// Forwards the driver's events to the actors of the affected guests.
pub(crate) async fn forward_guest_events(node: Arc<Node>) {
    use futures::StreamExt;
    let mut events = node.drivers.events();
    loop {
        let event = tokio::select! {
            () = node.shutdown.cancelled() => return,
            event = events.next() => event,
        };
        let Some(event) = event else { return };

        tracing::debug!(uid = %event.uid, event = event.name, "guest event");
        node.actors.wake_guest(event.uid);
    }
}
