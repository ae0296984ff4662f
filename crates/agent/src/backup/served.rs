//! Volumes that are backed by a backup: instant restores and attached backups.
//!
//! Such a volume is an empty qcow2 disk on top of an NBD server. Its actor restarts the server if
//! it exits. For an instant restore, the actor also has the backup copied into the disk, by the
//! guest's hypervisor or, while the VM is stopped, by a disk tool.

use std::convert::Infallible;
use std::time::Duration;

use novacron_backup::nbd::DiskServerConfig;
use novacron_driver::Handle;
use novacron_driver::backup::{BackupServer, DiskLayers, Fill};
use novacron_model::backup::restore::{RestoreMode, RestorePhase, RestoreProgress, VolumeRestore};
use novacron_model::compute::vm::VmState;
use novacron_model::monitoring::event::Level;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::storage::volume::DiskFormat;
use novacron_model::{Code, Error, Object, Result, Vm, Volume, key};
use novacron_store::{Key, ReadExt, Snapshot, object};
use tokio::time::{Instant, sleep};
use tracing::{info, warn};

use super::{
    commit, current, damage, disks, driver, engine_error, repository, restore_pin, restore_space,
    run_while, salvage,
};
use crate::node::{Node, project_of};
use crate::report;
use crate::storage::volume_lock::VolumeLockGuard;
use crate::storage::volume_record::{self, Content};

const FILL_POLL_INTERVAL: Duration = Duration::from_millis(500);
/// How long after a failure the guest or server that caused it may still exist.
const EXIT_DELAY: Duration = Duration::from_secs(1);
const DAMAGE_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// How long an attached backup's volume shows the error of a read. The controller must see it, but
/// a repair may have removed the damage.
const DAMAGE_SHOWN_FOR: Duration = Duration::from_mins(1);

/// The restore for which the volume needs a running server now.
pub(crate) fn pending(volume: &Object<Volume>) -> Option<&VolumeRestore> {
    let status = &volume.status;
    let has_no_reader = status.is_read_only() && status.attachment.is_none();
    if has_no_reader { None } else { status.served_restore() }
}

/// The backup that backs a volume, if any. Starts its server. `key` is that of any object in the
/// volume's project.
pub(crate) async fn backing(
    node: &Node,
    key: &Key,
    volume: &Object<Volume>,
) -> Result<Option<(DiskSource, DiskFormat)>> {
    let Some(source) = volume.status.served_restore() else { return Ok(None) };
    let key = &Key::from(key::object::<Volume>(Some(project_of(key)?), volume.name()));

    let server = Served { node, key, volume, source }.connect().await.map_err(|error| {
        let name = volume.name();
        let backup = volume.status.describe_source(source);
        let message = format!("volume \"{name}\" cannot read {backup}: {error}");
        Error::new(error.code, message)
    })?;
    Ok(Some((server.source, DiskFormat::Raw)))
}

/// Keeps an NBD server running that provides a backup as the volume's backing image. Ends when an
/// instant restore has copied all data into the volume, or the volume changes. After an error, the
/// caller must try again.
pub(crate) async fn run(
    node: &Node,
    key: &Key,
    volume: &Object<Volume>,
    source: &VolumeRestore,
) -> Result<()> {
    let served = Served { node, key, volume, source };

    // This occupies the volume's actor, so it ends for any change that the actor must apply.
    let is_wanted = |state: &Snapshot| {
        let Some(latest) = current::<Volume>(node, state, key, volume.meta.uid) else {
            return false;
        };
        latest.meta.generation == volume.meta.generation
            && latest.status.attachment == volume.status.attachment
            && pending(&latest).is_some_and(|restore| restore.request == source.request)
    };

    match run_while(node, is_wanted, Box::pin(served.serve())).await {
        // The server is a process of its own, and keeps serving the guest after an interruption.
        None => Ok(()),
        // The volume stays locked until `Done` is stored. A guest that started before that would
        // still use the server, which nothing restarts any more.
        Some(Ok(_locks)) => {
            volume_record::write(node, volume, Content::Complete).await?;

            // The report ends this node's access to the key, but the pin must last until then. The
            // volume is complete even if the repository is down now.
            let namespace = restore_pin::open_for_removal(node, key, source).await;
            served.report(RestorePhase::Done, None).await?;
            if let Some(namespace) = namespace {
                restore_pin::remove(&namespace, volume, source).await;
            }

            info!(backup = %source.backup, "the volume has all of the backup's data");
            driver(node)?.forget_server(volume.meta.uid).await
        }
        Some(Err(error)) => {
            // `Writing` means that the volume is incomplete and the restore is retried.
            served.report(RestorePhase::Writing, Some(error.clone())).await?;
            Err(error)
        }
    }
}

struct Served<'a> {
    node: &'a Node,
    key: &'a Key,
    volume: &'a Object<Volume>,
    source: &'a VolumeRestore,
}

impl Served<'_> {
    /// Connects to the NBD server of the volume's backup, and starts it unless it is running.
    ///
    /// With `skip_damaged`, a start first reads the backup's whole disk, and stores its damaged
    /// ranges in the volume's status.
    async fn connect(&self) -> Result<BackupServer> {
        let driver = driver(self.node)?;
        let uid = self.volume.meta.uid;
        let source = self.source;
        let vm = self.volume.status.attachment.as_ref().map(|attachment| attachment.vm_uid);

        if source.skip_damaged && !salvage::is_reported(self.node, self.key, source)? {
            // The damage has not been searched for yet, so a running server is from an earlier
            // attempt, and would fail at the damage instead of returning zeros. Removing its files
            // hides it from `find_server`, so that a new one is started.
            driver.forget_server(uid).await?;
        }
        if let Some(server) = driver.find_server(uid, vm).await? {
            return Ok(server);
        }

        let namespace = restore_pin::open_pinned(self.node, self.key, self.volume, source).await?;
        let lost = salvage::find_lost(self.node, self.key, self.volume, &namespace, source).await?;
        let project = repository::source_project(self.key, source)?;
        let (location, encryption_key) =
            repository::decrypt(self.node, self.key, &source.repository, project, &source.key)
                .await?;

        // The server may drop its root privileges, and can then read the local cache of the
        // repository's index but not write it. The cache is therefore updated here.
        namespace.update_cache().await.map_err(engine_error)?;
        let cache_dir = repository::cache_dir(self.node, &source.repository, &encryption_key)?;

        let config = DiskServerConfig {
            location,
            key: encryption_key.export(),
            backup: source.id.to_string(),
            disk: source.disk.to_string(),
            lost,
            cache_dir,
        };
        let config =
            serde_json::to_vec(&config).map_err(|error| Error::internal(error.to_string()))?;

        info!(volume = self.volume.name(), backup = %source.backup, "starting an NBD server");
        driver.start_server(uid, vm, &config).await
    }

    /// Keeps the server running. Returns only when an instant restore is complete, with the
    /// volume's lock.
    async fn serve(&self) -> Result<VolumeLockGuard> {
        loop {
            let BackupServer { source, exited } = self.connect().await?;
            let work = async {
                if self.source.boot_test {
                    return Err(restore_space::watch_boot_test(self.node, self.volume).await);
                }
                if self.source.mode == RestoreMode::Instant {
                    return match self.fill(source).await {
                        Err(error) => Err(self.root_cause(error).await),
                        complete => complete,
                    };
                }
                self.watch_for_damage().await.map(|never| match never {})
            };

            // The server's exit also fails the copy. It is checked first, so that both are
            // restarted.
            tokio::select! {
                biased;
                () = exited => warn!("a backup's NBD server has exited"),
                result = work => return result,
            }
            sleep(EXIT_DELAY).await;
        }
    }

    /// Copies the backup into the volume, across starts and stops of its guest. Returns the
    /// volume's lock once the copy is complete.
    async fn fill(&self, server: DiskSource) -> Result<VolumeLockGuard> {
        let node = self.node;
        let driver = driver(node)?;
        let own = disks::layers_of(node, &node.store.snapshot(), self.key, self.volume).await?;
        let layers = DiskLayers { backing: Some((server, DiskFormat::Raw)), ..own };
        info!(backup = %self.source.backup, "copying the backup into the volume in the background");

        loop {
            // A running guest's hypervisor does the copy. Without a guest, this gives `NotOpen`.
            let guest = self.guest().await?;
            let filled = self.fill_live(guest.as_ref(), &layers).await?;

            // The lock keeps a guest from starting. One that has started before it was taken has
            // the backup as its backing image again, so the copy is repeated in that process.
            let locks = node.volume_locks.lock(vec![self.volume.meta.uid]).await;
            if self.guest().await? != guest {
                continue;
            }

            match filled {
                Fill::Complete => return Ok(locks),
                Fill::NotOpen => {
                    // No guest has the disk open, so it is filled offline. The lock would block a
                    // start of the VM, so a start interrupts the copy (`None`), and the next
                    // iteration resumes it.
                    let is_unused = |state: &Snapshot| self.is_vm_at_rest(state);
                    let filled = run_while(node, is_unused, driver.fill_stopped(&layers)).await;
                    if filled.transpose()?.is_some() {
                        return Ok(locks);
                    }
                }
            }

            drop(locks);
            sleep(FILL_POLL_INTERVAL).await;
        }
    }

    /// Why the copy has failed. The hypervisor sees damage in the backup only as an I/O error.
    async fn root_cause(&self, error: Error) -> Error {
        if self.has_met_damage().await == Ok(true) { damage::error(self.source) } else { error }
    }

    /// Reports the damage that the guest of an attached backup reads. It can still read the rest.
    async fn watch_for_damage(&self) -> Result<Infallible> {
        let mut met_at = None;
        loop {
            if self.has_met_damage().await? {
                met_at = Some(Instant::now());
            }

            let is_recent = met_at.is_some_and(|time| time.elapsed() < DAMAGE_SHOWN_FOR);
            self.report(RestorePhase::Writing, is_recent.then(|| damage::error(self.source)))
                .await?;
            sleep(DAMAGE_POLL_INTERVAL).await;
        }
    }

    async fn has_met_damage(&self) -> Result<bool> {
        driver(self.node)?.take_damage_flag(self.volume.meta.uid).await
    }

    /// Has the guest's hypervisor do the copy. A failure because the guest has exited is no error.
    async fn fill_live(&self, guest: Option<&Handle>, disk: &DiskLayers) -> Result<Fill> {
        let Some(handle) = guest else { return Ok(Fill::NotOpen) };
        let result = driver(self.node)?.fill_live(handle, disk, self.source.bandwidth).await;

        if result.is_err() {
            sleep(EXIT_DELAY).await;
            if self.guest().await?.as_ref() != Some(handle) {
                return Ok(Fill::NotOpen);
            }
        }
        result
    }

    async fn guest(&self) -> Result<Option<Handle>> {
        match &self.volume.status.attachment {
            Some(attachment) => self.node.drivers.find(attachment.vm_uid).await,
            None => Ok(None),
        }
    }

    /// Whether no guest is waiting for the volume's lock.
    fn is_vm_at_rest(&self, state: &Snapshot) -> bool {
        let Some(attachment) = &self.volume.status.attachment else { return true };
        let vm = object::get::<Vm>(state, project_of(self.key).ok(), attachment.vm.as_str());
        let state = vm.skip_undecodable().map(|vm| vm.status.state);
        matches!(state, Some(VmState::Stopped | VmState::Failed))
    }

    /// Stores the restore's phase if it has changed, with an event for an error or the completion.
    async fn report(&self, phase: RestorePhase, error: Option<Error>) -> Result<()> {
        let node = self.node;
        let state = node.store.snapshot();
        let progress = RestoreProgress { request: self.source.request, phase, error };
        let old = object::section::<RestoreProgress>(&state, self.key.as_str(), "restored")?;
        if old.as_ref() == Some(&progress) {
            return Ok(());
        }

        let mut txn = report::section(&state, self.key, "restored", &progress)?;
        let name = self.volume.name();
        let backup = self.volume.status.describe_source(self.source);
        // A boot test that has run short of space reports that in its result.
        let is_unreadable =
            |error: &&Error| !(self.source.boot_test && error.code == Code::StorageFull);
        if let Some(error) = progress.error.as_ref().filter(is_unreadable) {
            let text = format!("volume \"{name}\" cannot read {backup}: {error}");
            let kind = "volume.backup_unreadable";
            report::add_event(&mut txn, node, self.volume, Level::Warning, kind, text)?;
        } else if phase == RestorePhase::Done {
            let text = format!("volume \"{name}\" no longer depends on {backup}");
            report::add_event(&mut txn, node, self.volume, Level::Info, "volume.restored", text)?;
        }
        commit(node, &state, self.key, txn).await
    }
}
