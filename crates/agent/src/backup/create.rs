//! Creates a backup. The manifest in the repository is the commit point.
//!
//! An attempt holds the volume locks, so snapshots, resizes and detachments wait for it. A start or
//! stop of the guest does not: it ends the attempt, and the next one captures a new instant.

mod attempt;

use novacron_backup::{Manifest, Namespace};
use novacron_model::backup::{BackupData, DEFINITION, VmDefinition};
use novacron_model::compute::vm::VmState;
use novacron_model::monitoring::event::Level;
use novacron_model::task::step;
use novacron_model::{Backup, Error, Object, Result, Vm, key};
use novacron_store::{Key, Snapshot, object};
use uuid::Uuid;

use self::attempt::{Attempt, Outcome};
use super::metadata::{self, Metadata};
use super::{POLL_INTERVAL, commit, current, driver, engine_error, repository, run_while};
use crate::compute::vm::machine;
use crate::node::{Node, project_of};
use crate::report;

const ATTEMPTS_MAX: usize = 5;

pub(super) async fn run(node: &Node, key: &Key, backup: &Object<Backup>) -> Result<()> {
    let uid = backup.meta.uid;
    node.progress.step(uid, step::OPEN_REPOSITORY);
    release_guest(node, backup).await?;
    let result = create(node, key, backup).await;
    // The VM may be migrated after the report, so its guest must be as before.
    release_guest(node, backup).await?;
    let state = node.store.snapshot();
    let is_current = current::<Backup>(node, &state, key, uid).is_some();
    let Some(result) = result.transpose().filter(|_| is_current) else {
        node.progress.clear(uid);
        return Ok(());
    };
    let mut txn = match &result {
        Ok((data, definition)) => {
            let mut txn = report::section(&state, key, "data", data)?;
            object::put_section(&mut txn, &state, key.as_str(), DEFINITION, definition, vec![])?;
            let text = format!("VM \"{}\" was backed up as \"{}\"", backup.spec.vm, backup.name());
            report::add_event(&mut txn, node, backup, Level::Info, "backup.completed", text)?;
            if let Some(reason) = &data.crash_reason {
                let text =
                    format!("backup \"{}\" is only crash-consistent: {reason}", backup.name());
                report::add_event(
                    &mut txn,
                    node,
                    backup,
                    Level::Warning,
                    "backup.crash_consistent",
                    text,
                )?;
            }
            txn
        }
        Err(error) => report::section(&state, key, "error", error)?,
    };
    report::add_log(&mut txn, node, &state, key, uid)?;
    commit(node, &state, key, txn).await?;
    node.progress.clear(uid);
    Ok(())
}

/// Removes what this backup has added to its guest, also under an earlier daemon.
pub(super) async fn release_guest(node: &Node, backup: &Object<Backup>) -> Result<()> {
    match (node.config.hypervisor.backups(), &backup.status.source) {
        (Some(driver), Some(source)) => driver.release(source.vm_uid).await,
        _ => Ok(()),
    }
}

/// `None` if the backup is no longer wanted here, or the agent is shutting down.
async fn create(
    node: &Node,
    key: &Key,
    backup: &Object<Backup>,
) -> Result<Option<(BackupData, VmDefinition)>> {
    let (uid, spec) = (backup.meta.uid, &backup.spec);
    let is_wanted = |state: &Snapshot| current::<Backup>(node, state, key, uid).is_some();
    let open = async {
        let (repository, secret) = repository::open(node, key, &spec.repository, &spec.key).await?;
        repository.create_namespace(&secret).await.map_err(engine_error)
    };
    let Some(namespace) = run_while(node, is_wanted, open).await.transpose()? else {
        return Ok(None);
    };
    let vm_key = Key::from(key::object::<Vm>(Some(project_of(key)?), spec.vm.as_str()));
    let mut rescan_reason = spec.rescan.then_some("a rescan was requested");
    for _ in 0..ATTEMPTS_MAX {
        if let Some(manifest) = find_manifest(&namespace, uid).await? {
            return describe(&namespace, &manifest).await.map(Some);
        }
        let locked = run_while(node, is_wanted, lock_disks(node, &vm_key, backup)).await;
        let Some((_locks, vm)) = locked.transpose()? else { return Ok(None) };
        let handle = node.config.hypervisor.find(vm.meta.uid).await?;
        let (driver, namespace, vm_key) = (driver(node)?, &namespace, &vm_key);
        let attempt = Attempt {
            node,
            driver,
            namespace,
            key,
            backup,
            vm_key,
            vm: &vm,
            handle,
            rescan_reason,
        };
        match Box::pin(attempt.run()).await? {
            Outcome::Stored(stored) => {
                return describe(namespace, &stored.manifest).await.map(Some);
            }
            _ if node.shutdown.is_cancelled() || !is_wanted(&node.store.snapshot()) => {
                return Ok(None);
            }
            Outcome::ParentUnusable => {
                rescan_reason = Some("the previous backup is damaged or was deleted");
            }
            Outcome::Interrupted => {
                node.progress
                    .write(uid, "the VM started, stopped or changed; starting over".into());
            }
        }
    }
    Err(Error::conflict(format!("VM \"{}\" started or stopped {ATTEMPTS_MAX} times", spec.vm))
        .hint("back it up again when it is stable"))
}

async fn find_manifest(namespace: &Namespace, id: Uuid) -> Result<Option<Manifest>> {
    match namespace.manifest(&id.to_string()).await {
        Err(novacron_backup::Error::NotFound(_)) => Ok(None),
        other => other.map(Some).map_err(engine_error),
    }
}

async fn describe(
    namespace: &Namespace,
    manifest: &Manifest,
) -> Result<(BackupData, VmDefinition)> {
    let locked_until = metadata::locked_until(namespace, &manifest.id).await?;
    let data = BackupData { locked_until, ..Metadata::of(manifest)?.data };
    Ok((data, metadata::definition(namespace, &manifest.id).await?))
}

/// Waits until the VM's actor needs none of its disks, locks them, and returns the VM.
async fn lock_disks(
    node: &Node,
    vm_key: &Key,
    backup: &Object<Backup>,
) -> Result<(crate::storage::volume_lock::VolumeLockGuard, Object<Vm>)> {
    let read = || {
        let state = node.store.snapshot();
        let is_source = |vm: &Object<Vm>| {
            vm.meta.deleting.is_none()
                && backup.status.source.as_ref().is_some_and(|source| source.vm_uid == vm.meta.uid)
        };
        let vm = object::by_key::<Vm>(&state, vm_key.as_str())?.filter(is_source);
        let vm =
            vm.ok_or_else(|| Error::conflict(format!("VM \"{}\" was deleted", backup.spec.vm)))?;
        let volumes = machine::volumes(&state, vm_key, &vm.spec.disks)?;
        // There is no list while a disk is moving to another pool, or has not been found.
        let uid = |volume: &Object<novacron_model::Volume>| {
            let status = &volume.status;
            (status.moving.is_none() && !status.is_being_searched()).then_some(volume.meta.uid)
        };
        Ok::<_, Error>((volumes.iter().map(uid).collect::<Option<Vec<_>>>(), vm))
    };
    loop {
        let (volumes, vm) = read()?;
        if let Some(volumes) = volumes.filter(|_| is_settled(&vm)) {
            let locks = node.volume_locks.lock(volumes.clone()).await;
            let (now, vm) = read()?;
            if now == Some(volumes) && is_settled(&vm) {
                return Ok((locks, vm));
            }
        }
        node.progress.step(backup.meta.uid, "waiting for the VM");
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

fn is_settled(vm: &Object<Vm>) -> bool {
    let Some(runtime) = &vm.status.runtime else { return false };
    let is_changing =
        matches!(vm.status.state, VmState::Creating | VmState::Starting | VmState::Stopping);
    !is_changing && runtime.done.restore >= vm.status.orders.restore
}
