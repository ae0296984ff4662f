//! Decides which volumes are encrypted, starts the rotation of a key, and says which node may have
//! one. [`novacron_model::storage::encryption`] shows what the node does.

use novacron_model::storage::encryption::ROTATION;
use novacron_model::storage::volume::{DiskFormat, VolumeSpec};
use novacron_model::task::Action;
use novacron_model::{Error, KindId, Object, Pool, Project, Result, Task, Vm, Volume, key};
use novacron_store::version::ENCRYPTED_VOLUMES;
use novacron_store::{ReadExt, Snapshot, object};
use uuid::Uuid;

use crate::admission::{Admitted, ProjectRef, Request};
use crate::cluster::member::version;
use crate::conflict::{self, Operation};
use crate::index;
use crate::task::{self, goal::Verdict};

pub(crate) fn require_version(state: &Snapshot, is_used: bool, field: &str) -> Result<()> {
    if is_used {
        version::require(state, ENCRYPTED_VOLUMES, "encryption")
            .map_err(|error| error.at(field))?;
    }
    Ok(())
}

/// Fills in whether a new volume is encrypted, from the defaults of its pool and project. Refuses
/// to encrypt a raw one, because encryption uses LUKS inside qcow2. `path` is the spec's field path
/// in the request.
pub(super) fn resolve(
    state: &Snapshot,
    project: &ProjectRef,
    spec: &mut VolumeSpec,
    path: &str,
) -> Result<()> {
    let field = format!("{path}.encrypted");

    // A cluster whose version is too old for encryption does not store the field. Dropping `false`
    // is safe there, because no pool or project can have made encryption its default.
    if spec.encrypted == Some(false) && version::require(state, ENCRYPTED_VOLUMES, "").is_err() {
        spec.encrypted = None;
    }

    let pool = object::get::<Pool>(state, None, spec.pool.as_str())?;
    let project = object::get::<Project>(state, None, project.name.as_str())?;
    let encrypts_by_default = pool.as_ref().is_some_and(|pool| pool.spec.encrypt_volumes)
        || project.is_some_and(|project| project.spec.encrypt_volumes);

    // A copy of a raw volume must be raw, so the default does not apply. Any other raw volume is
    // refused below, and not left unencrypted silently.
    let is_raw = spec.format == DiskFormat::Raw;
    let is_raw_copy = is_raw && spec.source.is_some();
    let is_implied = encrypts_by_default && spec.encrypted.is_none() && !is_raw_copy;
    if is_implied {
        spec.encrypted = Some(true);
    }

    require_version(state, spec.is_encrypted(), &field)?;
    if !spec.is_encrypted() || !is_raw {
        return Ok(());
    }

    let message = if pool.is_some_and(|pool| pool.spec.kind.required_format().is_some()) {
        format!("volumes in pool \"{}\" are raw, and cannot be encrypted", spec.pool)
    } else {
        "a raw volume, which includes a container's, cannot be encrypted".to_owned()
    };
    let hint = if is_implied {
        "encryption is the default of the pool or project; turn it off for this volume \
         (CLI: --encrypted=false)"
    } else {
        "use qcow2 in a directory, replicated or SAN pool"
    };
    Err(Error::invalid(field, message).hint(hint))
}

/// The name of one of the VM's encrypted volumes.
pub(crate) fn encrypted_volume(
    state: &Snapshot,
    project: Uuid,
    vm: &Object<Vm>,
) -> Result<Option<String>> {
    for name in vm.spec.disks.iter().filter_map(|disk| disk.volume.as_ref()) {
        let volume = object::get::<Volume>(state, Some(project), name.as_str())?;
        if volume.is_some_and(|volume| volume.spec.is_encrypted()) {
            return Ok(Some(name.to_string()));
        }
    }
    Ok(None)
}

/// Refuses to store `what`, which is never encrypted, for a VM with an encrypted volume.
pub(crate) fn refuse_plain_copy(
    state: &Snapshot,
    project: Uuid,
    vm: &Object<Vm>,
    what: &str,
) -> Result<()> {
    let Some(name) = encrypted_volume(state, project, vm)? else { return Ok(()) };
    Err(Error::conflict(format!("volume \"{name}\" is encrypted, but {what} would not be")))
}

/// Asks the volume's node to replace its key.
pub fn rotate_key(request: &mut Request<'_>, volume: &Object<Volume>) -> Result<Admitted> {
    let state = request.state;
    let name = volume.name();
    if !volume.spec.is_encrypted() {
        return Err(Error::conflict(format!("volume \"{name}\" is not encrypted")).hint(format!(
            "make an encrypted copy (CLI: `novacron volume clone {name} NEW --encrypted`)"
        )));
    }

    let mut txn = conflict::admit_volume(state, Operation::RotateKey, volume)?;
    super::volume::check_ready(volume)?;

    let volume_key = key::object::<Volume>(Some(request.project_ref()?.uid), name);
    let task = task::start(request, &mut txn, Action::RotateKey, volume, task::NO_ORDER)?;
    object::put_section(&mut txn, state, &volume_key, ROTATION, &task, Vec::new())?;
    Ok(Admitted::task(txn, task))
}

pub(crate) fn evaluate_task(task: &Object<Task>, volume: &Object<Volume>) -> Verdict {
    if volume.status.pending_key_rotation() != Some(task.meta.uid) {
        return Verdict::Done;
    }

    match volume.status.encryption.as_ref().and_then(|encryption| encryption.error.clone()) {
        Some(error) => Verdict::Failed(error.hint("the node keeps trying")),
        None => Verdict::Wait,
    }
}

/// The UID of the volume, if `node` stores it and so may generate its key.
pub fn stored_on(state: &Snapshot, volume_key: &str, node: &str) -> Option<Uuid> {
    read(state, volume_key).filter(|volume| is_on(volume, node)).map(|volume| volume.meta.uid)
}

/// The UID of the volume, if `node` needs its key now: the node stores it, is copying it, or has
/// its VM. `has_vm` gets the VM's key.
pub fn needed_by(
    state: &Snapshot,
    volume_key: &str,
    node: &str,
    has_vm: impl Fn(&str) -> bool,
) -> Option<Uuid> {
    let volume = read(state, volume_key)?;
    let copies = object::indexed::<Volume>(state, index::COPIES, &volume.meta.uid.to_string());
    let is_needed = is_on(&volume, node)
        || vm_key(state, volume_key).is_some_and(|vm| has_vm(&vm))
        || copies.iter().any(|copy| is_on(copy, node));
    is_needed.then_some(volume.meta.uid)
}

/// The key of the VM that an encrypted volume is attached to.
pub(crate) fn vm_key(state: &Snapshot, volume_key: &str) -> Option<String> {
    let volume = read(state, volume_key).filter(|volume| volume.spec.is_encrypted())?;
    let project = ProjectRef::of(state, &volume).ok()?.uid;
    Some(key::object::<Vm>(Some(project), volume.status.attachment?.vm.as_str()))
}

fn read(state: &Snapshot, volume_key: &str) -> Option<Object<Volume>> {
    if KindId::of_key(volume_key) != Some(KindId::Volume) {
        return None;
    }
    object::by_key(state, volume_key).skip_undecodable()
}

fn is_on(volume: &Object<Volume>, node: &str) -> bool {
    volume.status.location.as_ref().is_some_and(|location| location.node.as_str() == node)
}
