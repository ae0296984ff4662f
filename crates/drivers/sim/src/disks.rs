//! Simulated disks. A disk holds the last number that a guest wrote and its snapshot tags, and can
//! be mirrored to a disk in another world.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

use futures::FutureExt;
use novacron_base::task::spawn;
use novacron_model::compute::vm::MigrationStats;
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::{Bytes, Error, Result};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::sleep;
use uuid::Uuid;

use super::SimWorld;
use super::world::Guest;
use novacron_driver::{Duplex, Handle, MigrationProgress, Mirror, Phase, TransferState};

const PIPE: usize = 4 << 10;
/// A disk is copied in this many parts, each of which takes `PART`.
const PARTS: u64 = 4;
const PART: Duration = Duration::from_millis(20);
/// The target's acknowledgement of a write.
const ACK: u8 = 1;

#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct SimDisk {
    pub written: u64,
    pub snapshots: BTreeSet<Uuid>,
}

/// The key of a disk in the simulated world. That of a file is its path.
pub(super) fn disk_key(source: &DiskSource) -> PathBuf {
    source.to_string().into()
}

pub(super) type Disks = BTreeMap<PathBuf, SimDisk>;

/// The migration id and the state of each disk mirror.
pub(super) type Mirrors = BTreeMap<PathBuf, (Uuid, MirrorState)>;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum MirrorState {
    Copying,
    /// The target has a full copy; holds the last number it received.
    Synced(u64),
    Lost,
}

const LOST: &str = "a disk could not be copied: the stream broke";

impl SimWorld {
    /// Makes a running guest write a number to each of its disks. Returns whether it did.
    pub fn write(&self, uid: Uuid, number: u64) -> bool {
        let mut state = self.lock();
        let Some(guest) = state.guest(uid).filter(|guest| guest.phase == Phase::Running) else {
            return false;
        };
        if guest.moves.values().any(|moving| moving.held) {
            return false;
        }

        let paths: Vec<PathBuf> = guest.drives.keys().cloned().collect();
        for path in paths {
            state.disks.entry(path).or_default().written = number;
        }
        drop(state);

        self.notify_mirrors();
        true
    }

    pub fn disk(&self, path: &Path) -> SimDisk {
        self.lock().disks.get(path).cloned().unwrap_or_default()
    }

    pub(super) fn change_disk<T>(&self, path: &Path, change: impl FnOnce(&mut SimDisk) -> T) -> T {
        change(self.lock().disks.entry(path.to_owned()).or_default())
    }

    /// Creates, replaces or removes the disk at `path`.
    pub fn put_disk(&self, path: &Path, disk: Option<SimDisk>) {
        let mut state = self.lock();
        match disk {
            Some(disk) => state.disks.insert(path.to_owned(), disk),
            None => state.disks.remove(path),
        };
    }

    fn notify_mirrors(&self) {
        self.written.send_modify(|changes| *changes += 1);
    }

    pub(super) fn mirror(&self, handle: &Handle, id: Uuid, path: &Path) -> Result<Mirror> {
        self.update_guest(handle, |guest| {
            if !matches!(guest.phase, Phase::Running | Phase::Paused) {
                return Err(guest.wrong_phase("cannot be migrated"));
            }
            if !guest.drives.contains_key(path) {
                return Err(Error::conflict(format!("there is no disk {}", path.display())));
            }

            guest.mirrors.insert(path.to_owned(), (id, MirrorState::Copying));
            let state = TransferState::Disks { in_sync: false };
            let remaining = Bytes(0);
            let statistics = MigrationStats::default();
            guest.transfer =
                Some(MigrationProgress { id, state, statistics, remaining, mirrors: 0 });
            Ok(())
        })?;

        let (local, remote) = tokio::io::duplex(PIPE);
        let world = self.clone();
        let handle = handle.clone();
        let path = path.to_owned();
        spawn(async move {
            if world.copy(&handle, id, &path, remote).await.is_err() {
                world.set_mirror_state(&handle, id, &path, MirrorState::Lost);
            }
        });

        Ok(Mirror { stream: Box::new(local), started: futures::future::ready(Ok(())).boxed() })
    }

    /// Sends the existing content and then each write, until the mirror is removed.
    async fn copy(
        &self,
        handle: &Handle,
        id: Uuid,
        path: &Path,
        mut to: DuplexStream,
    ) -> std::io::Result<()> {
        let mut written = self.written.subscribe();
        for left in (1..PARTS).rev() {
            sleep(PART).await;
            self.send_part(path, left, &mut to).await?;
        }

        loop {
            written.borrow_and_update();
            let sent = self.send_part(path, 0, &mut to).await?;
            let still_exists = self.set_mirror_state(handle, id, path, MirrorState::Synced(sent));
            if !still_exists || written.changed().await.is_err() {
                return Ok(());
            }
        }
    }

    async fn send_part(
        &self,
        path: &Path,
        left: u64,
        to: &mut DuplexStream,
    ) -> std::io::Result<u64> {
        let number = self.disk(path).written;
        to.write_u64(left).await?;
        to.write_u64(number).await?;

        match to.read_u8().await? {
            ACK => Ok(number),
            _ => Err(std::io::ErrorKind::InvalidData.into()),
        }
    }

    /// Records a mirror's state. Returns whether the mirror still exists.
    fn set_mirror_state(&self, handle: &Handle, id: Uuid, path: &Path, how: MirrorState) -> bool {
        let exists = self.update_guest(handle, |guest| {
            let mirror = guest.mirrors.get_mut(path).filter(|(current_id, _)| *current_id == id);
            Ok(mirror.map(|(_, mirror)| *mirror = how).is_some())
        });
        self.mirror_changes.send_modify(|changes| *changes += 1);
        exists.unwrap_or(false)
    }

    /// Waits until the disks of a paused guest are in sync, then removes the mirrors.
    pub(super) async fn end_mirrors(&self, handle: &Handle) -> Result<()> {
        let mut mirror_changes = self.mirror_changes.subscribe();
        loop {
            mirror_changes.borrow_and_update();
            let mirrors = self.update_guest(handle, |guest| Ok(guest.mirrors.clone()))?;
            if mirrors.values().any(|(_, mirror)| *mirror == MirrorState::Lost) {
                return Err(Error::unavailable(LOST));
            }

            let is_in_sync = |(path, (_, mirror)): (&PathBuf, &(Uuid, MirrorState))| {
                *mirror == MirrorState::Synced(self.disk(path).written)
            };
            if mirrors.iter().all(is_in_sync) {
                return self.drop_mirrors(handle);
            }

            self.notify_mirrors();
            // The sender lives as long as `self`.
            let _ = mirror_changes.changed().await;
        }
    }

    pub(super) fn drop_mirrors(&self, handle: &Handle) -> Result<()> {
        self.update_guest(handle, |guest| {
            guest.mirrors.clear();
            Ok(())
        })?;
        self.notify_mirrors();
        Ok(())
    }

    pub(super) fn export_disk(&self, handle: &Handle, path: &Path) -> Result<Box<dyn Duplex>> {
        self.update_guest(handle, |guest| match guest.phase {
            Phase::Incoming if guest.drives.contains_key(path) => Ok(()),
            _ => Err(guest.wrong_phase("cannot export this disk")),
        })?;

        let (local, mut remote) = tokio::io::duplex(PIPE);
        let world = self.clone();
        let handle = handle.clone();
        let path = path.to_owned();
        spawn(async move {
            while let (Ok(left), Ok(written)) = (remote.read_u64().await, remote.read_u64().await) {
                let is_live = world.find(handle.uid).is_some_and(|live| live == handle);
                if !is_live {
                    return;
                }

                if left == 0 {
                    world.change_disk(&path, |disk| disk.written = written);
                }
                if remote.write_all(&[ACK]).await.is_err() {
                    return;
                }
            }
        });

        Ok(Box::new(local))
    }
}

impl Guest {
    /// The progress of the guest's outgoing migration.
    pub fn transfer(&self) -> Option<MigrationProgress> {
        let mut transfer = self.transfer.clone()?;
        transfer.mirrors = self.mirrors.len();
        if let TransferState::Disks { in_sync } = &mut transfer.state {
            *in_sync =
                self.mirrors.values().all(|(_, mirror)| matches!(mirror, MirrorState::Synced(_)));
            if self.mirrors.values().any(|(_, mirror)| *mirror == MirrorState::Lost) {
                transfer.state = TransferState::Failed(LOST.to_owned());
            }
        }
        Some(transfer)
    }
}
