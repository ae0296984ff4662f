//! Exports a whole VM as one bundle: its configuration, its kernel and all its disks.

use std::sync::Arc;

use novacron_driver::Boot;
use novacron_model::compute::driver::Capability;
use novacron_model::compute::vm::{CopyKind, Disk, Nic, VmSpec};
use novacron_model::storage::image::{ImageDisk, ImageMachine, ImageSettings, VmCopy};
use novacron_model::storage::snapshot::POINT_SETTINGS;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::{
    Error, Image, Kind, Name, Object, Result, Snapshot as VmSnapshot, Vm, Volume,
};
use novacron_storage::image::pack::{self, Kernel, Packing, Part};
use novacron_store::version::EXPORTED_SETTINGS;
use novacron_store::{Key, Snapshot, object};
use uuid::Uuid;

use super::{
    acquire_permit, check_ready, hold_permit, ready_snapshot, shutting_down, stage, vm_is_running,
};
use crate::compute::vm::{firmware, machine};
use crate::node::{Node, object_key_of, project_of};
use crate::storage::pool::{Content, PoolImageSource};

/// Whether a bundle has what distinguishes its VM from others with the same disks.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Identity {
    Keep,
    Remove,
}

/// Exports a stopped VM, or a snapshot of a VM.
pub(crate) async fn export(
    node: &Arc<Node>,
    vm: &Object<Vm>,
    snapshot: Option<&str>,
) -> Result<Content> {
    export_bundle(node, vm, snapshot, Identity::Keep).await
}

/// The bundle for a template's image. Many VMs start from it, so it has no UEFI variables, TPM
/// state, cloud-init data or NICs.
pub(crate) async fn as_image_source(
    node: &Arc<Node>,
    image: &Object<Image>,
    copy: &VmCopy,
) -> Result<PoolImageSource> {
    let state = node.store.snapshot();
    let project = project_of(&object_key_of(&state, image)?)?;
    let vm = object::expect::<Vm>(&state, Some(project), copy.vm.as_str())?;
    let snapshot = copy.snapshot.as_ref().map(Name::as_str);
    let Content { size, bytes } = export_bundle(node, &vm, snapshot, Identity::Remove).await?;
    Ok(PoolImageSource::Upload { length: Some(size.0), content: bytes })
}

/// Packs a stopped VM, or a snapshot of a VM, into a bundle: one archive with its configuration and
/// disks. `identity` says whether that keeps the VM's NICs, cloud-init data and firmware state.
///
/// It first waits for an export slot and for the locks of the VM's volumes. The disks are staged in
/// temporary files, so the locks are released on return. The slot is held until the content has
/// been read or dropped.
async fn export_bundle(
    node: &Arc<Node>,
    vm: &Object<Vm>,
    snapshot: Option<&str>,
    identity: Identity,
) -> Result<Content> {
    vm.spec.driver.require(Capability::Export)?;
    let state = node.store.snapshot();
    let key = object_key_of(&state, vm)?;
    let volumes = machine::volumes(&state, &key, &vm.spec.disks)?;
    let uids = uids_of(&volumes);

    let staged = async {
        // Wait for the slot first, because the volume locks keep the guest from starting.
        let permit = acquire_permit(node).await?;
        // Replication goes on while a standby's snapshot is read.
        let mut locks = node.volume_locks.lock_beside_replication(uids.clone()).await;
        if snapshot.is_none() || !vm.status.is_standby() {
            locks.exclude_replication().await;
        }

        // The VM may have been started, changed or deleted during the wait.
        let state = node.store.snapshot();
        let vm = reread(&state, &key, vm)?;
        if uids_of(&machine::volumes(&state, &key, &vm.spec.disks)?) != uids {
            let message = format!("the disks of VM \"{}\" have just changed", vm.name());
            return Err(Error::conflict(message).hint("export it again"));
        }

        let snapshot = snapshot.map(|name| find_snapshot(&state, &key, &vm, name)).transpose()?;
        let mut vm = Object { spec: exported_spec(&state, &vm, snapshot.as_ref())?, ..vm };
        if vm.status.is_standby() {
            // It has its source's addresses, and keeps them. An import at this site needs others.
            for nic in vm.spec.nics.iter_mut().flatten() {
                nic.mac = None;
                nic.ip = None;
            }
        }

        let exporter = ExportContext { node, state: &state, key: &key, vm: &vm, identity };
        exporter.build_bundle(snapshot).await.map(|content| hold_permit(permit, content))
    };

    tokio::select! {
        staged = staged => staged,
        () = node.shutdown.cancelled() => Err(shutting_down()),
    }
}

/// The context of an export: one VM at one revision, locked against starts.
struct ExportContext<'a> {
    node: &'a Node,
    state: &'a Snapshot,
    key: &'a Key,
    vm: &'a Object<Vm>,
    identity: Identity,
}

impl ExportContext<'_> {
    /// Stages each disk, and packs them with the VM's configuration, kernel and firmware state.
    async fn build_bundle(&self, snapshot: Option<Object<VmSnapshot>>) -> Result<Content> {
        let volumes = machine::volumes(self.state, self.key, &self.vm.spec.disks)?;

        // A running guest changes its disks, but not their snapshots.
        if snapshot.is_none() && self.node.drivers.find(self.vm.meta.uid).await?.is_some() {
            return Err(vm_is_running(self.vm.name()));
        }

        // Each disk's snapshot is tagged with the UID of the VM's snapshot.
        let tag = snapshot.as_ref().map(|snapshot| snapshot.meta.uid);
        let mut included = Vec::new();
        let mut disks = Vec::new();
        // `volumes` has one entry for each disk of the spec, in the same order.
        for (disk, volume) in self.vm.spec.disks.iter().zip(&volumes) {
            // A disk that was attached after the snapshot is not part of it.
            if snapshot.as_ref().is_none_or(|snapshot| covers(snapshot, volume.name())) {
                check_ready(volume)?;
                let file =
                    stage(self.node, self.state, self.key, volume, tag, DiskFormat::Qcow2).await?;
                included.push((disk, volume));
                disks.push(part(file));
            }
        }

        let image = self.image()?;
        let kernel = match &image {
            Some(image) => self.kernel(image).await?,
            None => None,
        };
        let os = image.map_or_default(|image| image.spec.os);

        let mut machine = machine_of(self.vm, &included)?;
        // An older node of this cluster could not import them.
        machine.settings.take_if(|_| !self.node.has_version(EXPORTED_SETTINGS));

        let firmware = if self.identity == Identity::Keep {
            firmware::for_export(self.node, self.state, self.key, self.vm, snapshot.as_ref())
                .await?
        } else {
            // The bundle becomes an image from which many VMs start, so it gets nothing that
            // identifies this one.
            machine.cloud_init = None;
            machine.settings = None;
            machine.nics = vec![Nic::default()];
            None
        };

        let Part { size, bytes } = pack::pack(Packing { os, machine, kernel, firmware, disks })?;
        Ok(Content { size, bytes })
    }

    /// The image that the VM was created from, if it still exists.
    fn image(&self) -> Result<Option<Object<Image>>> {
        let Some(name) = &self.vm.spec.image else { return Ok(None) };
        object::get::<Image>(self.state, Some(project_of(self.key)?), name.as_str())
    }

    /// The kernel that the VM boots directly instead of firmware, if any.
    async fn kernel(&self, image: &Object<Image>) -> Result<Option<Kernel>> {
        let pool = self.node.pool(self.state, image.spec.pool.as_str()).await?;
        let Boot::Kernel { kernel, initrd, cmdline } =
            pool.require_images()?.image(image.meta.uid).await?.boot
        else {
            return Ok(None);
        };

        let initrd = match initrd {
            Some(initrd) => Some(part(pool.require_images()?.read(&initrd).await?)),
            None => None,
        };
        let kernel = part(pool.require_images()?.read(&kernel).await?);
        Ok(Some(Kernel { kernel, initrd, cmdline }))
    }
}

/// Finds a snapshot of the VM, named with or without the `VM.` prefix.
fn find_snapshot(
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
    name: &str,
) -> Result<Object<VmSnapshot>> {
    let vm = vm.name();
    let full = if name.contains('.') { name.to_owned() } else { format!("{vm}.{name}") };
    let snapshot = ready_snapshot(state, key, &full)?;
    if snapshot.spec.vm.as_str() != vm {
        let message = format!("snapshot \"{full}\" does not belong to VM \"{vm}\"");
        return Err(Error::invalid("snapshot", message));
    }
    Ok(snapshot)
}

/// The VM's spec, or for a recovery point the one that it had then.
fn exported_spec(
    state: &Snapshot,
    vm: &Object<Vm>,
    snapshot: Option<&Object<VmSnapshot>>,
) -> Result<VmSpec> {
    if let Some(snapshot) = snapshot {
        let snapshot_key = object_key_of(state, snapshot)?;
        let mut spec = snapshot.status.data.clone().unwrap_or_default().spec_at_point(&vm.spec)?;
        if let Some(saved) = object::section(state, snapshot_key.as_str(), POINT_SETTINGS)? {
            spec.take_settings_of_point(saved);
        }
        return Ok(spec);
    }

    if vm.status.has_changing_disks() {
        super::check_not_standby(vm)?;
    }
    vm.spec_of_newest_point()
}

fn reread(state: &Snapshot, key: &Key, requested: &Object<Vm>) -> Result<Object<Vm>> {
    let vm = object::by_key::<Vm>(state, key.as_str())?;
    let vm = vm.filter(|vm| vm.meta.uid == requested.meta.uid && vm.meta.deleting.is_none());
    vm.ok_or_else(|| Error::not_found(Vm::KIND, requested.name()))
}

fn covers(snapshot: &Object<VmSnapshot>, volume: &str) -> bool {
    let data = snapshot.status.data.as_ref();
    data.is_some_and(|data| data.volumes.iter().any(|name| name.as_str() == volume))
}

fn uids_of(volumes: &[Object<Volume>]) -> Vec<Uuid> {
    volumes.iter().map(|volume| volume.meta.uid).collect()
}

fn part(content: Content) -> Part {
    Part { size: content.size, bytes: content.bytes }
}

/// The VM's configuration for a bundle that contains `disks`.
fn machine_of(vm: &Object<Vm>, disks: &[(&Disk, &Object<Volume>)]) -> Result<ImageMachine> {
    let spec = vm.spec.copy_for(CopyKind::Export).spec;
    let image_disk = |(disk, volume): &(&Disk, &Object<Volume>)| ImageDisk {
        name: disk.name.clone(),
        size: volume.spec.size,
        bus: disk.bus,
    };

    // The boot order must not name a disk that the bundle lacks.
    let is_omitted_disk = |name: &&String| {
        let is_disk = vm.spec.disks.iter().any(|disk| disk.name.as_str() == *name);
        is_disk && !disks.iter().any(|(disk, _)| disk.name.as_str() == *name)
    };

    Ok(ImageMachine {
        name: Name::new(vm.name())?,
        labels: vm.meta.labels.clone(),
        cpus: spec.cpus,
        memory: spec.memory,
        preset: spec.preset,
        firmware: spec.firmware,
        tpm: spec.tpm,
        restart: spec.restart,
        settings: Some(ImageSettings::of(&spec)),
        disks: disks.iter().map(image_disk).collect(),
        nics: spec.nics.unwrap_or_default(),
        cdroms: spec.cdroms,
        boot: spec.boot.iter().filter(|name| !is_omitted_disk(name)).cloned().collect(),
        cloud_init: spec.cloud_init,
        notes: spec.notes,
    })
}
