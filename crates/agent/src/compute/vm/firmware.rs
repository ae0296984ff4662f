//! Keeps an encrypted copy of a VM's UEFI variables and TPM state in the store, so that they follow
//! the VM to another node, and adds them to snapshots and exports.
//!
//! The guest uses the driver's files. These are the newest state as long as the copy was saved in
//! the current epoch. A copy from an earlier epoch replaces them before a guest starts here.

use std::time::Duration;

use base64::Engine;
use base64::engine::general_purpose::STANDARD as BASE64;
use futures::TryStreamExt;
use novacron_model::compute::vm::Firmware::UefiSecure;
use novacron_model::compute::vm::firmware_state::{CERTIFICATES, SECTION, SavedFirmware, prefix};
use novacron_model::{Error, Image, Object, Result, Snapshot as VmSnapshot, Vm, key};
use novacron_store::version::WINDOWS_GUESTS;
use novacron_store::{Key, Snapshot, Txn, object};
use sha2::{Digest, Sha256};
use tokio::time::Instant;

use super::view::Guest;
use crate::node::{Node, project_of};
use crate::report;

/// How often the files of a live guest are compared with the copy.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// Limits the writes that a guest can cause in the store, in bytes per second.
const SAVE_RATE: u64 = 10 << 10;

/// One VM's firmware state on this node.
#[derive(Clone, Copy)]
pub(super) struct Firmware<'a> {
    pub node: &'a Node,
    pub state: &'a Snapshot,
    pub key: &'a Key,
    pub vm: &'a Object<Vm>,
}

impl Firmware<'_> {
    /// Synchronizes the local files that hold a VM's UEFI variables and TPM state with their copy
    /// in the store. The VM must be placed here.
    ///
    /// Without a guest, this must succeed before the VM starts or is reported as stopped. With one,
    /// the files are saved once `due` has passed, `due` is set to the time of the next save, and a
    /// failed save is only logged.
    pub async fn sync(self, guest: Option<&Guest>, due: &mut Instant) -> Result<()> {
        let vm = self.vm;
        if !vm.spec.has_firmware_state() || vm.meta.deleting.is_some() {
            return Ok(());
        }

        let saved = self.saved(self.key.as_str())?;
        // An epoch identifies one placement of the VM on a node. The stored copy is inherited if it
        // was saved under another placement, for example before a failover.
        let is_inherited = saved.as_ref().is_some_and(|saved| !self.owns_epoch(saved.epoch));
        let Some(guest) = guest else {
            // A copy from an earlier placement overrides files that the VM has left here before.
            if is_inherited || self.read_files().await?.is_none() {
                self.install(saved.as_ref()).await?;
            }
            // Saving gives the copy the current epoch, so that it is not installed again.
            return self.save().await.map(drop);
        };

        let migration = vm.status.migration.as_ref();
        let is_migrating_away =
            migration.is_some_and(|migration| migration.from == self.node.config.node);
        // A live guest's files are the newest state. An inherited copy is replaced at once, or it
        // would overwrite them when the guest stops.
        let is_due = is_inherited || Instant::now() >= *due;
        // A guest that is migrating away, or is left from another placement, may already have a
        // successor with newer state.
        if is_due && !is_migrating_away && self.owns_epoch(guest.handle.epoch) {
            let written = self.save().await.unwrap_or_else(|error| {
                tracing::warn!(vm = %self.key, %error, "cannot save the firmware state");
                0
            });
            // A larger save delays the next, which limits a guest's writes to the store.
            *due = Instant::now() + CHECK_INTERVAL + Duration::from_secs(written / SAVE_RATE);
        }
        Ok(())
    }

    /// Gives an incoming guest the saved state. QEMU writes the UEFI variables that it receives
    /// only when the guest resumes.
    pub async fn prepare_incoming(self) -> Result<()> {
        self.install(self.saved(self.key.as_str())?.as_ref()).await
    }

    /// Gives a VM the UEFI variables and TPM state of its image, if the image is an exported VM
    /// that has them. State that the VM already has is never overwritten.
    pub async fn seed_from_image(self) -> Result<()> {
        let Self { node, state, key, vm } = self;
        let Some(driver) = node.config.hypervisor.firmware_state() else { return Ok(()) };
        let Some(name) = &vm.spec.image else { return Ok(()) };
        if !vm.spec.has_firmware_state() {
            return Ok(());
        }

        let image = object::get::<Image>(state, Some(project_of(key)?), name.as_str())?;
        let is_whole_vm = |image: &Object<Image>| {
            image.status.content.as_ref().is_some_and(|content| content.machine.is_some())
        };
        let Some(image) = image.filter(is_whole_vm) else { return Ok(()) };

        // `sync` has already installed any copy from the store, so checking the files is enough.
        if self.read_files().await?.is_some() {
            return Ok(());
        }

        let pool = node.pool(state, image.spec.pool.as_str()).await?;
        let Some(file) = pool.require_images()?.image(image.meta.uid).await?.firmware else {
            return Ok(());
        };
        let content = pool.require_images()?.read(&file).await?.bytes;
        let archive: Vec<u8> = content.map_ok(|chunk| chunk.to_vec()).try_concat().await?;
        driver.write(vm.meta.uid, &archive).await
    }

    /// The transaction that adds the current state to a snapshot.
    pub async fn for_snapshot(self, snapshot: &Key) -> Result<Txn> {
        let files = if self.vm.spec.has_firmware_state() { self.read_files().await? } else { None };
        let Some(archive) = files else { return Ok(Txn::new()) };
        match self.seal(&archive).await? {
            Some(saved) => report::section(self.state, snapshot, SECTION, &saved),
            None => Ok(Txn::new()),
        }
    }

    /// Returns to the state of a snapshot, if it has one.
    pub async fn restore(self, snapshot: &str) -> Result<()> {
        self.install(self.of_snapshot(snapshot)?.as_ref()).await
    }

    fn of_snapshot(self, name: &str) -> Result<Option<SavedFirmware>> {
        self.saved(&key::object::<VmSnapshot>(Some(project_of(self.key)?), name))
    }

    fn saved(self, object_key: &str) -> Result<Option<SavedFirmware>> {
        self.state.read(&key::section(object_key, SECTION))
    }

    fn owns_epoch(self, epoch: u64) -> bool {
        self.vm.status.placement.as_ref().is_some_and(|placement| placement.owns_epoch(epoch))
    }

    async fn read_files(self) -> Result<Option<Vec<u8>>> {
        match self.node.config.hypervisor.firmware_state() {
            Some(driver) => driver.read(self.vm.meta.uid).await,
            None => Ok(None),
        }
    }

    async fn install(self, saved: Option<&SavedFirmware>) -> Result<()> {
        let Some(driver) = self.node.config.hypervisor.firmware_state() else { return Ok(()) };
        let Some(saved) = saved else { return Ok(()) };
        driver.write(self.vm.meta.uid, &self.open(saved).await?).await
    }

    /// Stores an encrypted copy of the local firmware files, unless the store has the same content
    /// from this placement. Returns the bytes written, which are 0 if nothing was stored.
    async fn save(self) -> Result<u64> {
        let Some(archive) = self.read_files().await? else { return Ok(0) };
        let saved = self.saved(self.key.as_str())?;
        let is_saved = saved
            .is_some_and(|saved| self.owns_epoch(saved.epoch) && saved.digest == digest(&archive));

        // From the cluster version `WINDOWS_GUESTS` on, the VM's status lists its Secure Boot
        // certificates. Unchanged files are saved again if that list is still missing.
        let lists_certificates =
            self.vm.spec.firmware == UefiSecure && self.node.has_version(WINDOWS_GUESTS);
        let lacks_list = lists_certificates && self.vm.status.secure_boot_certificates.is_none();
        if is_saved && !lacks_list {
            return Ok(0);
        }

        // `seal` encrypts the files. It returns `None` while the cluster's version is too old to
        // store firmware state.
        let Some(saved) = self.seal(&archive).await? else { return Ok(0) };
        let mut txn = report::section(self.state, self.key, SECTION, &saved)?;
        if lists_certificates && let Some(driver) = self.node.config.hypervisor.firmware_state() {
            let certificates = driver.certificates(&archive);
            txn.merge(report::section(self.state, self.key, CERTIFICATES, &certificates)?);
        }

        // A node that has lost the VM must not overwrite its successor's state.
        let placement = key::section(self.key.as_str(), "placement");
        txn.preconditions.push(report::unchanged(self.state, &placement));
        self.node.commit(txn).await.map_err(|error| Error::unavailable(error.to_string()))?;
        Ok(archive.len() as u64)
    }

    async fn seal(self, archive: &[u8]) -> Result<Option<SavedFirmware>> {
        let plain = prefix(self.vm.meta.uid) + &BASE64.encode(archive);
        let sealed = self.node.config.secrets.seal(self.state, self.key, plain).await?;
        let epoch = self.vm.status.placement.as_ref().map_or(0, |placement| placement.epoch);
        Ok(sealed.map(|sealed| SavedFirmware { epoch, digest: digest(archive), archive: sealed }))
    }

    async fn open(self, saved: &SavedFirmware) -> Result<Vec<u8>> {
        let plain = self.node.config.secrets.open(self.key, &saved.archive).await?;
        let text = plain.strip_prefix(&prefix(self.vm.meta.uid));
        text.and_then(|text| BASE64.decode(text).ok()).ok_or_else(|| {
            Error::internal(format!("the firmware state of VM \"{}\" is damaged", self.vm.name()))
        })
    }
}

/// The state of a stopped VM, or of one of its snapshots.
pub(crate) async fn for_export(
    node: &Node,
    state: &Snapshot,
    key: &Key,
    vm: &Object<Vm>,
    snapshot: Option<&Object<VmSnapshot>>,
) -> Result<Option<Vec<u8>>> {
    if !vm.spec.has_firmware_state() {
        return Ok(None);
    }

    let firmware = Firmware { node, state, key, vm };
    let saved = match snapshot {
        Some(snapshot) => firmware.of_snapshot(snapshot.name())?,
        None => firmware.saved(key.as_str())?.filter(|saved| !firmware.owns_epoch(saved.epoch)),
    };
    match saved {
        Some(saved) => firmware.open(&saved).await.map(Some),
        None if snapshot.is_some() => Ok(None),
        None => firmware.read_files().await,
    }
}

/// Gives a stopped VM the state that another site has sent.
pub(crate) async fn replace(node: &Node, key: &Key, vm: &Object<Vm>, archive: &[u8]) -> Result<()> {
    let missing = || Error::unsupported("this node's driver has no UEFI variables or TPM");
    node.config
        .hypervisor
        .firmware_state()
        .ok_or_else(missing)?
        .write(vm.meta.uid, archive)
        .await?;
    Firmware { node, state: &node.store.snapshot(), key, vm }.save().await.map(drop)
}

fn digest(archive: &[u8]) -> String {
    BASE64.encode(Sha256::digest(archive))
}
