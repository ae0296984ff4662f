//! Attaches volumes to a VM and detaches them, including hot-plug.
//!
//! ```text
//!  attach:  the spec and the volume refer to each other ─▶ the guest has the disk
//!  detach:  removed from the spec ─▶ the guest has released it ─▶ the volume is free
//! ```
//!
//! A volume that a guest may still have open is *leaving*. No other VM can attach it until its node
//! reports that the guest has released it or is not running.

use novacron_model::compute::vm::{Disk, Runtime};
use novacron_model::request::{AttachRequest, DetachRequest};
use novacron_model::storage::volume::Attachment;
use novacron_model::task::Action;
use novacron_model::{Code, Error, Level, Name, Object, Result, Snapshot, Time, Vm, Volume, key};
use novacron_store::{Key, Snapshot as At, Txn, object};

use super::{
    PLACEMENT, check_not_deleting_or_migrating, disks, ha, hardware, is_live, is_stopped, node,
    put_spec,
};
use crate::admission::{Admitted, ProjectRef, Request, require_unchanged_record};
use crate::events::{self, CONTROL, EventDraft, display_ref};
use crate::index::{self, row};
use crate::storage::storage_placement::LOCATION;
use crate::storage::volume::{self, ATTACHMENT};
use crate::storage::volume_copy;
use crate::task::{self, Watched};

/// Status section that the VM's node writes.
const RUNTIME: &str = "runtime";

/// Attaches a volume to a VM as its last disk.
pub fn attach(
    request: &mut Request<'_>,
    vm: &Object<Vm>,
    body: &AttachRequest,
) -> Result<Admitted> {
    check_not_deleting_or_migrating(vm)?;
    let home = request.home()?;
    if let Some(kept) = kept_by_guest(request.at, &home, vm, &body.volume)? {
        return cancel_detach(request, vm, body, kept);
    }
    let mut txn = Txn::new();
    let found = disks::take(request.at, &mut txn, &home, &body.volume, "volume")?;
    check_together(vm, &found)?;
    // The guest would write to the volume while a copy is reading it.
    volume_copy::none_from(request.at, &mut txn, &found)?;
    let mut new = vm.clone();
    new.spec.disks.push(Disk {
        name: body.disk.clone().unwrap_or_else(|| body.volume.clone()),
        volume: Some(body.volume.clone()),
        size: None,
        pool: None,
        image: None,
        owned: false,
        bus: body.bus,
    });
    hardware::check(&new.spec).map_err(|error| error.at("disk"))?;
    ha::check(request.at, &home, &new.spec, &[]).map_err(|error| error.at("volume"))?;
    let new = put_spec(&mut txn, request.at, vm, new, None)?;
    let family = key::object::<Volume>(Some(home.uid), found.name());
    volume::attach(&mut txn, request.at, &family, vm)?;
    // Neither may be placed concurrently, or they could end up on different nodes.
    let own = key::object::<Vm>(Some(home.uid), vm.name());
    for place in [key::section(&family, LOCATION), key::section(&own, PLACEMENT)] {
        require_unchanged_record(&mut txn, request.at, &place);
    }
    let text =
        format!("volume \"{}\" was attached to {}", body.volume, display_ref(&vm.reference()));
    request.note(&mut txn, "volume.attached", &vm.reference(), text)?;
    watch(request, txn, Action::Attach, &found, &new)
}

/// Finds a volume that is being detached from this VM but stays in the guest until its next start.
fn kept_by_guest(
    at: &At,
    home: &ProjectRef,
    vm: &Object<Vm>,
    name: &Name,
) -> Result<Option<(Object<Volume>, Disk)>> {
    let family = key::object::<Volume>(Some(home.uid), name.as_str());
    let found = attached(at, &family, vm)?;
    let leaving = |volume: &Object<Volume>| {
        volume.status.attachment.as_ref().is_some_and(|attachment| attachment.leaving)
    };
    let Some(found) = found.filter(leaving) else { return Ok(None) };
    let Some(runtime) = vm.status.runtime.as_ref().filter(|_| is_live(vm)) else { return Ok(None) };
    let disks = runtime.hardware.as_ref().map_or(&[][..], |hardware| &hardware.disks);
    let Some(disk) = disks.iter().find(|disk| disk.volume.as_ref() == Some(name)) else {
        return Ok(None);
    };
    // A guest may complete a pending unplug at any time, unless unplugging is unsupported.
    let stays = runtime.refused.iter().any(|refused| {
        refused.device == disk.name.as_str()
            && refused.error.code == Code::Unsupported
            && refused.generation == vm.meta.generation
    });
    Ok(stays.then(|| (found, disk.clone())))
}

/// Reverts a pending detach: restores the disk's position and its place in the boot order.
fn cancel_detach(
    request: &mut Request<'_>,
    vm: &Object<Vm>,
    body: &AttachRequest,
    (volume, mut disk): (Object<Volume>, Disk),
) -> Result<Admitted> {
    if body.disk.as_ref().is_some_and(|name| *name != disk.name) {
        let message = format!("the guest still has the volume as disk \"{}\"", disk.name);
        return Err(Error::conflict(message).at("disk").hint("leave the name out, or stop the VM"));
    }
    let sits = |disk: &Disk| disk.bus.unwrap_or(vm.spec.preset.disk_bus());
    if body.bus.is_some_and(|bus| bus != sits(&disk)) {
        let message = format!("the guest still has disk \"{}\" on another bus", disk.name);
        return Err(Error::conflict(message).at("bus").hint("leave the bus out, or stop the VM"));
    }
    // A volume that was ever detached is no longer deleted with the VM.
    disk.owned = false;
    let home = request.home()?;
    let has = hardware::still_held(vm).unwrap_or_else(|| vm.spec.hardware());
    let place = |name: &str| has.disks.iter().position(|had| had.name.as_str() == name);
    let own = place(disk.name.as_str());
    let before = |other: &Disk| place(other.name.as_str()).is_some_and(|place| Some(place) < own);
    let mut new = vm.clone();
    let at = new.spec.disks.iter().rposition(before).map_or(0, |last| last + 1);
    let name = disk.name.to_string();
    new.spec.disks.insert(at, disk);
    if let Some(at) = has.boot.iter().position(|each| *each == name) {
        new.spec.boot.insert(at.min(new.spec.boot.len()), name);
    }
    hardware::check(&new.spec).map_err(|error| error.at("volume"))?;
    let mut txn = Txn::new();
    let new = put_spec(&mut txn, request.at, vm, new, None)?;
    let family = key::object::<Volume>(Some(home.uid), volume.name());
    require_unchanged_record(&mut txn, request.at, &key::section(&family, ATTACHMENT));
    let own = key::object::<Vm>(Some(home.uid), vm.name());
    require_unchanged_record(&mut txn, request.at, &key::section(&own, RUNTIME));
    let attachment = volume.status.attachment.clone();
    let stays = attachment.map(|attachment| Attachment { leaving: false, ..attachment });
    object::put_section(&mut txn, request.at, &family, ATTACHMENT, &stays, Vec::new())?;
    let text = format!("volume \"{}\" stays with {}", volume.name(), display_ref(&vm.reference()));
    request.note(&mut txn, "volume.attached", &vm.reference(), text)?;
    watch(request, txn, Action::Attach, &volume, &new)
}

/// Detaches a volume from a VM. The volume is kept, even if it was created with the VM.
pub fn detach(
    request: &mut Request<'_>,
    vm: &Object<Vm>,
    body: &DetachRequest,
) -> Result<Admitted> {
    check_not_deleting_or_migrating(vm)?;
    let home = request.home()?;
    let family = key::object::<Volume>(Some(home.uid), body.volume.as_str());
    let Some(found) = attached(request.at, &family, vm)? else {
        let (vm, volume) = (vm.name(), &body.volume);
        let message = format!("volume \"{volume}\" is not attached to VM \"{vm}\"");
        return Err(Error::conflict(message).at("volume"));
    };
    check_not_covered(request.at, vm, &found)?;
    let mut new = vm.clone();
    new.spec.disks.retain(|disk| disk.volume.as_ref() != Some(&body.volume));
    if new.spec.disks.len() == vm.spec.disks.len() {
        // Already detaching: a new generation makes the agent ask the guest again.
        let mut txn = Txn::new();
        let new = put_spec(&mut txn, request.at, vm, new, None)?;
        return watch(request, txn, Action::Detach, &found, &new);
    }
    let gone = |name: &String| new.spec.disks.iter().all(|disk| disk.name.as_str() != name);
    let had = |name: &String| vm.spec.disks.iter().any(|disk| disk.name.as_str() == name);
    new.spec.boot.retain(|name| !(had(name) && gone(name)));
    let mut txn = Txn::new();
    let new = put_spec(&mut txn, request.at, vm, new, None)?;
    let section = key::section(&family, ATTACHMENT);
    require_unchanged_record(&mut txn, request.at, &section);
    let about = vm.reference();
    if is_stopped(vm) {
        txn.deletes.push(Key::from(section));
        let text = format!("volume \"{}\" was detached from {}", body.volume, display_ref(&about));
        request.note(&mut txn, "volume.detached", &about, text)?;
    } else {
        let attachment = found.status.attachment.clone();
        let leaving = attachment.map(|attachment| Attachment { leaving: true, ..attachment });
        let rows = vec![row(index::LEAVING, &vm.meta.uid)];
        object::put_section(&mut txn, request.at, &family, ATTACHMENT, &leaving, rows)?;
        let text =
            format!("volume \"{}\" is being detached from {}", body.volume, display_ref(&about));
        request.note(&mut txn, "volume.leaving", &about, text)?;
    }
    watch(request, txn, Action::Detach, &found, &new)
}

/// Creates a task for the volume that also watches the VM. Its `order` is the VM's generation.
fn watch(
    request: &mut Request<'_>,
    mut txn: Txn,
    action: Action,
    volume: &Object<Volume>,
    vm: &Object<Vm>,
) -> Result<Admitted> {
    let family = key::object::<Vm>(Some(request.home()?.uid), vm.name());
    let also = Watched { order: vm.meta.generation, also: Some(family) };
    let task = task::begin_watching(request, &mut txn, action, volume, also)?;
    Ok(Admitted::task(txn, task))
}

/// The volume with the key `family`, if it is attached to this VM.
fn attached(at: &At, family: &str, vm: &Object<Vm>) -> Result<Option<Object<Volume>>> {
    let found = object::by_key::<Volume>(at, family)?;
    Ok(found.filter(|volume| {
        let attachment = volume.status.attachment.as_ref();
        attachment.is_some_and(|attachment| attachment.vm_uid == vm.meta.uid)
    }))
}

/// Frees the detaching volumes that no guest can still have open. Frees them all at once, because
/// freeing a volume does not requeue the VM.
pub(super) fn release_detached(at: &At, vm: &Object<Vm>, now: Time) -> Result<Option<Txn>> {
    let home = ProjectRef::of(at, vm)?;
    let mut free = leaving(at, vm);
    free.retain(|volume| !may_be_open(vm, volume));
    if free.is_empty() {
        return Ok(None);
    }
    let mut txn = Txn { frees: true, ..Txn::new() };
    // A guest that starts concurrently could open one again.
    let family = key::object::<Vm>(Some(home.uid), vm.name());
    require_unchanged_record(&mut txn, at, &family);
    require_unchanged_record(&mut txn, at, &key::section(&family, RUNTIME));
    for volume in free {
        let section =
            key::section(&key::object::<Volume>(Some(home.uid), volume.name()), ATTACHMENT);
        require_unchanged_record(&mut txn, at, &section);
        txn.deletes.push(Key::from(section));
        let object = Some(vm.reference());
        let text = format!("volume \"{}\" was detached from VM \"{}\"", volume.name(), vm.name());
        let (level, kind) = (Level::Info, "volume.detached");
        events::note(&mut txn, now, EventDraft { actor: CONTROL, level, kind, object, text })?;
    }
    Ok(Some(txn))
}

/// The volumes that are being detached from this VM.
pub(super) fn leaving(at: &At, vm: &Object<Vm>) -> Vec<Object<Volume>> {
    object::indexed::<Volume>(at, index::LEAVING, &vm.meta.uid.to_string())
}

/// Whether the guest may have the volume open, according to its node's last report.
fn may_be_open(vm: &Object<Vm>, volume: &Object<Volume>) -> bool {
    let Some(runtime) = vm.status.runtime.as_ref().filter(|_| is_live(vm)) else { return false };
    let same =
        |disk: &Disk| disk.volume.as_ref().is_some_and(|name| name.as_str() == volume.name());
    let Runtime { hardware, plugging, .. } = runtime;
    hardware.as_ref().is_none_or(|hardware| hardware.disks.iter().any(same))
        || plugging.as_ref().is_some_and(same)
}

/// Rejects detaching a volume that is part of a snapshot, because a restore needs all its disks.
fn check_not_covered(at: &At, vm: &Object<Vm>, volume: &Object<Volume>) -> Result<()> {
    let snapshots = object::indexed::<Snapshot>(at, index::VM, &vm.meta.uid.to_string());
    let covers = |snapshot: &&Object<Snapshot>| match &snapshot.status.data {
        Some(data) => data.volumes.iter().any(|name| name.as_str() == volume.name()),
        None => true,
    };
    let Some(snapshot) = snapshots.iter().find(covers) else { return Ok(()) };
    let message = format!(
        "volume \"{}\" is part of snapshot \"{}\" of VM \"{}\"",
        volume.name(),
        snapshot.name(),
        vm.name()
    );
    Err(Error::conflict(message).at("volume").hint("delete the snapshot first"))
}

/// Requires that the VM and the volume are not on different nodes.
fn check_together(vm: &Object<Vm>, volume: &Object<Volume>) -> Result<()> {
    let (Some(vm_node), Some(location)) = (node(vm), &volume.status.location) else {
        return Ok(());
    };
    if *vm_node == location.node {
        return Ok(());
    }
    let message = format!(
        "volume \"{}\" is on node \"{}\", but VM \"{}\" is on node \"{vm_node}\"",
        volume.name(),
        location.node,
        vm.name()
    );
    Err(Error::conflict(message).at("volume"))
}
