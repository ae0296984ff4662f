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
use novacron_store::{Change, Key, Record, Selection, Snapshot, Watch, object};
use tokio::time::sleep;

use crate::actors::ActorSlot;
use crate::cluster::rejoin;
use crate::compute::{stale_guests, vm};
use crate::node::{Node, project_of};
use crate::storage::{image, volume};

/// Delay before a retry.
const PAUSE: Duration = Duration::from_secs(1);

pub(crate) async fn run(node: Arc<Node>) {
    stale_guests::kill_stale_guests(&node).await;
    loop {
        let at = node.store.snapshot();
        let mut placed = node.store.watch(placed_here(&node), at.revision());
        let mut snapshots = node.store.watch(all::<VmSnapshot>(), at.revision());
        // Includes other nodes' images, because this node may have a copy.
        let mut images = node.store.watch(all::<Image>(), at.revision());
        let mut members = node.store.watch(all::<Member>(), at.revision());
        let own = Selection::Prefix(key::object::<NodeKind>(None, node.name()));
        let mut own = node.store.watch(own, at.revision());
        if let Err(error) = rejoin::rejoin_cluster(&node, &at).await {
            tracing::warn!(%error, "cannot report that this node is back");
            sleep(PAUSE).await;
            continue;
        }
        list(&node, &at);
        let watches = [&mut placed, &mut snapshots, &mut images, &mut members, &mut own];
        if follow(&node, watches).await.is_none() {
            return;
        }
    }
}

/// Selects the objects assigned to this node.
pub(crate) fn placed_here(node: &Node) -> Selection {
    let (name, value) = (key::NODE_INDEX.to_owned(), node.name().to_owned());
    Selection::Index { prefix: String::new(), name, value }
}

fn all<K: Kind>() -> Selection {
    Selection::Prefix(key::prefix::<K>(None))
}

/// Turns changes into wake-ups until a relist is due. Returns `None` when the agent or the store
/// shuts down.
async fn follow(node: &Arc<Node>, watches: [&mut Watch; 5]) -> Option<()> {
    let [placed, snapshots, images, members, own] = watches;
    let relist = sleep(node.config.timing.relist);
    tokio::pin!(relist);
    loop {
        let changes = tokio::select! {
            () = node.shutdown.cancelled() => return None,
            () = &mut relist => return Some(()),
            changes = placed.next() => changes?,
            changes = snapshots.next() => changes?,
            changes = images.next() => changes?,
            // VMs may be waiting for a member to rejoin or be removed.
            changed = members.next() => return changed.map(drop),
            changed = own.next() => {
                // The cluster may have fenced this node and continued without it.
                if changed?.is_err() || rejoin::is_fenced(node, &node.store.snapshot()) {
                    return Some(());
                }
                continue;
            }
        };
        let Ok(changes) = changes else { return Some(()) };
        for change in changes {
            match change {
                Change::Updated { key: family, records, .. } => {
                    let records: Vec<&Record> = records.iter().collect();
                    hint(node, &family, &records);
                }
                Change::Removed { key: family, .. } => {
                    node.actors.wake(&family);
                }
                Change::Entry { .. } => {}
            }
        }
    }
}

fn list(node: &Arc<Node>, at: &Snapshot) {
    for family in at.indexed(key::NODE_INDEX, node.name(), "") {
        hint(node, &family, &at.object_records(family.as_str()));
    }
    for snapshot in object::list::<VmSnapshot>(at, None) {
        if matches!(snapshot.status.state, SnapshotState::Creating | SnapshotState::Deleting)
            && let Some(vm) = at.object_records(&family_of_snapshot(at, &snapshot)).first()
        {
            wake(node, &Key::new(vm.key.object_key()));
        }
    }
    let images = key::prefix::<Image>(None);
    for record in at.scan(&images, &images).filter(|record| record.key.section().is_none()) {
        hint(node, &record.key, &at.object_records(record.key.as_str()));
    }
    // Also wake actors whose objects have left the selection meanwhile.
    for family in node.actors.active_keys() {
        node.actors.wake(&family);
    }
}

fn work_for(family: &Key) -> AgentWork {
    KindId::of_key(family.as_str()).map_or(AgentWork::None, |kind| kind.descriptor().agent)
}

fn hint(node: &Arc<Node>, family: &Key, records: &[&Record]) {
    let hinted = match work_for(family) {
        AgentWork::VmActor => object::assemble::<Vm>(records).map(|vm| {
            if vm.is_some_and(|vm| !vm::is_idle(&vm)) {
                wake(node, family);
            } else {
                node.actors.wake(family);
            }
        }),
        AgentWork::VolumeActor => object::assemble::<Volume>(records).map(|volume| {
            if let Some(volume) = volume {
                hint_volume(node, family, &volume);
            }
        }),
        AgentWork::ImageActor => object::assemble::<Image>(records).map(|image| {
            if image.is_some_and(|image| !image::is_idle(node.name(), &image)) {
                wake(node, family);
            }
        }),
        AgentWork::VmSnapshot => hint_snapshot(node, family),
        AgentWork::None => Ok(()),
    };
    if let Err(error) = hinted {
        tracing::warn!(%family, %error, "cannot read object; skipping it");
    }
}

/// Wakes a volume's own actor and the actor of the VM that waits for it.
fn hint_volume(node: &Arc<Node>, family: &Key, volume: &Object<Volume>) {
    if !volume::is_idle(volume) {
        wake(node, family);
    }
    let Ok(project) = project_of(family) else { return };
    let at = node.store.snapshot();
    // The source volume's VM may be waiting for the copy to finish.
    let source = volume.spec.source.as_ref().and_then(|source| {
        object::get::<Volume>(&at, Some(project), source.volume.as_str()).ok().flatten()
    });
    let attachments = [
        volume.status.attachment.as_ref(),
        source.as_ref().and_then(|source| source.status.attachment.as_ref()),
    ];
    for attachment in attachments.into_iter().flatten() {
        hint_vm(node, &Key::from(key::object::<Vm>(Some(project), attachment.vm.as_str())));
    }
}

fn hint_vm(node: &Arc<Node>, family: &Key) {
    let at = node.store.snapshot();
    let Ok(Some(vm)) = object::by_key::<Vm>(&at, family.as_str()) else { return };
    // A VM that failed because a disk was missing stays idle until the disk is ready.
    if vm.status.state == VmState::Failed || !vm::is_idle(&vm) {
        wake(node, family);
    }
}

/// Wakes the actor of a snapshot's VM, which does the snapshot work.
fn hint_snapshot(node: &Arc<Node>, family: &Key) -> Result<()> {
    let at = node.store.snapshot();
    let Some(snapshot) = object::by_key::<VmSnapshot>(&at, family.as_str())? else {
        return Ok(());
    };
    if snapshot.status.state != SnapshotState::Ready {
        wake(node, &Key::from(family_of_snapshot(&at, &snapshot)));
    }
    Ok(())
}

fn family_of_snapshot(at: &Snapshot, snapshot: &Object<VmSnapshot>) -> String {
    let project = snapshot.meta.project.as_ref();
    let project = project.and_then(|name| {
        object::get::<novacron_model::Project>(at, None, name.as_str()).ok().flatten()
    });
    key::object::<Vm>(project.map(|project| project.meta.uid), snapshot.spec.vm.as_str())
}

/// Wakes the object's actor, or starts one.
pub(crate) fn wake(node: &Arc<Node>, family: &Key) {
    if node.actors.wake(family) || node.shutdown.is_cancelled() {
        return;
    }
    let Some(seat) = node.actors.acquire_slot(family) else {
        node.actors.wake(family);
        return;
    };
    match work_for(family) {
        AgentWork::VmActor => act(node, vm::actor::run(node.clone(), seat)),
        AgentWork::VolumeActor => act(node, volume::run(node.clone(), seat)),
        AgentWork::ImageActor => act(node, image::run(node.clone(), seat)),
        AgentWork::VmSnapshot | AgentWork::None => drop::<ActorSlot>(seat),
    }
}

fn act(node: &Node, actor: impl Future<Output = ()> + Send + 'static) {
    node.spawn(actor);
}

/// Forwards the driver's events to the actors of the affected guests.
pub(crate) async fn forward_guest_events(node: Arc<Node>) {
    use futures::StreamExt;
    let mut events = node.config.hypervisor.events();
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
