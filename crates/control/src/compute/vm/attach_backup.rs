//! Adds a read-only view of a backup's disk to a VM, so that its guest can copy files from it.

use novacron_model::backup::BackupDisk;
use novacron_model::compute::driver::Capability;
use novacron_model::compute::vm::{Disk, DiskBus};
use novacron_model::task::Action;
use novacron_model::{Name, Object, Result, Vm, Volume, key};
use novacron_store::{Snapshot, Txn};
use uuid::Uuid;

use super::{ha, hardware, put_spec};
use crate::admission::Request;
use crate::backup::restore::RestoreSource;
use crate::conflict::{self, Operation};
use crate::storage::volume;
use crate::task::{self, Watched};

/// Leaves space in a volume's name of 63 characters for the disk's name.
const STEM_MAX: usize = 50;

/// Creates a volume that is a read-only view of `backup_disk`, and attaches it as the VM's last
/// disk. `source.mode` must be `ReadOnly`. `name` overrides the volume's default name. Returns the
/// UID of the task.
pub(crate) fn attach_backup(
    request: &mut Request<'_>,
    txn: &mut Txn,
    vm: &Object<Vm>,
    (source, backup_disk): (&RestoreSource<'_>, &BackupDisk),
    name: Option<&Name>,
) -> Result<Uuid> {
    vm.spec.driver.require(Capability::Backups)?;
    txn.merge(conflict::admit_vm(request.state, Operation::AddDisk, vm)?);
    let state = request.state;
    let project = request.project_ref()?;

    let (disk_name, default_volume_name) = free_names(state, project.uid, vm);
    let volume_name = match name {
        Some(name) => name.clone(),
        None => Name::new(default_volume_name)?,
    };
    let created = [source.new_volume(request, txn, backup_disk, volume_name.to_string())?];

    let mut new = vm.clone();
    new.spec.disks.push(Disk {
        name: Name::new(disk_name)?,
        volume: Some(volume_name.clone()),
        size: None,
        pool: None,
        image: None,
        owned: true,
        // The VM's default bus may be SATA, which does not support read-only disks.
        bus: Some(DiskBus::Virtio),
        encrypted: None,
    });
    hardware::check(&new.spec)?;
    ha::check(state, &project, &new.spec, &created)?;
    let new = put_spec(txn, state, vm, new, None)?;

    // The volume is stored without a node. The volume planner assigns it to the VM's node later.
    let [(view, rows)] = created;
    request.put_new(txn, &view, rows)?;
    let volume_key = key::object::<Volume>(Some(project.uid), volume_name.as_str());
    volume::attach(txn, state, &volume_key, vm)?;

    let backup = source.backup.name();
    let vm_name = vm.name();
    let text =
        format!("backup \"{backup}\" was attached to VM \"{vm_name}\" as volume \"{volume_name}\"");
    request.record_event(txn, "backup.attached", &vm.reference(), text)?;

    // The task's target is the volume, but it also waits for the VM's node to apply this generation
    // of the spec.
    let vm_key = key::object::<Vm>(Some(project.uid), vm_name);
    let watched = Watched { order: new.meta.generation, other_object_key: Some(vm_key) };
    let task = task::start_watching(request, txn, Action::Attach, &view, watched)?;
    // A view is recorded as a restore in read-only mode, which links the volume to the backup's
    // disk and keeps the backup from being deleted.
    source.start_restore(request, txn, task, &[(backup_disk.name.clone(), volume_name)])?;
    Ok(task)
}

/// The first of `backup`, `backup-2` and so on that no disk has, and the volume name for it.
fn free_names(state: &Snapshot, project: Uuid, vm: &Object<Vm>) -> (String, String) {
    let stem: String = vm.name().chars().take(STEM_MAX).collect();
    let mut disk = "backup".to_owned();
    let mut number = 1;
    loop {
        let volume = format!("{stem}-{disk}");
        if vm.spec.disks.iter().all(|other| other.name.as_str() != disk)
            && state.get(&key::object::<Volume>(Some(project), &volume)).is_none()
        {
            return (disk, volume);
        }

        number += 1;
        disk = format!("backup-{number}");
    }
}
