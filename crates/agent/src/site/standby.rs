//! Writes another site's changes to a standby's disks, and makes those disks ready for a guest.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use bytes::Bytes as Chunk;
use futures::future::{join_all, pending};
use novacron_driver::backup::{Capture, CaptureDisk, CapturePurpose};
use novacron_driver::offline::OpenDisk;
use novacron_model::site::replicated_vm::ReplicationPoint;
use novacron_model::{Bytes, Code, Error, Result};
use novacron_replication::{Receiver, Replica, ReplicaDisk};
use tokio::sync::mpsc;
use tokio::time::Instant;
use uuid::Uuid;

use super::assignment::AssignedDisk;
use super::{Work, bitmaps};
use crate::backup::driver;
use crate::compute::vm::{claim, firmware};
use crate::storage::pool::Pool;

/// The space that a volume on a SAN gets when it is full.
const GROWTH: Bytes = Bytes::gib(1);

impl Work<'_> {
    /// Opens the standby, and receives cycles until one fails or something else needs the volumes.
    pub(super) async fn receive_changes(
        &self,
        incoming: &mut mpsc::Receiver<Receiver>,
        connection: &mut Option<Receiver>,
    ) -> Result<()> {
        let result = self.open_and_receive(incoming, connection).await;
        if let Err(error) = &result {
            // A source that connects meanwhile learns the cause too.
            for receiver in connection.take().into_iter().chain(incoming.try_recv().ok()) {
                let message = format!("at the standby: {}", error.message);
                self.node.spawn(receiver.fail(Error::new(error.code, message)));
            }
        }
        result
    }

    async fn open_and_receive(
        &self,
        incoming: &mut mpsc::Receiver<Receiver>,
        connection: &mut Option<Receiver>,
    ) -> Result<()> {
        // A copy or a snapshot is made once this generation is reported. The disks then stay closed.
        let is_held = self.assignment.section.held;
        let opens_disks = !is_held || !self.channel.progress.lock().is_started;
        let volumes =
            if opens_disks { self.assignment.volume_uids() } else { vec![self.journal()?.uid()] };
        let Some(lock) = self.lock(&volumes).await else { return Ok(()) };

        let mut replica = self.open_replica(opens_disks).await?;
        let receive = async {
            replica.apply().await?;
            if is_held && opens_disks {
                self.install_firmware(&replica).await?;
                self.update(|progress| progress.held_point = replica.point().cloned());
            }
            self.update(|progress| {
                progress.observe_point(replica.point());
                progress.is_started = true;
            });

            if is_held && opens_disks {
                return Ok(());
            }
            self.receive_cycles(&mut replica, incoming, connection).await
        };
        let result = self.while_locked(&lock, Box::pin(receive)).await;

        // A failed replay may have cost the standby its point.
        self.update(|progress| progress.observe_point(replica.point()));
        replica.close().await;
        if result.is_none() {
            *connection = None;
        }
        result.unwrap_or(Ok(()))
    }

    /// Returns without an error when the connection has ended in a cycle. A newer connection replaces
    /// the present one, whose source may have died or moved.
    async fn receive_cycles(
        &self,
        replica: &mut Replica,
        incoming: &mut mpsc::Receiver<Receiver>,
        connection: &mut Option<Receiver>,
    ) -> Result<()> {
        // A full pool shows only in a write.
        self.update(|progress| progress.clear_failure_unless(Code::StorageFull));

        loop {
            let poll = async {
                match connection.as_mut() {
                    Some(receiver) => receiver.wait_for_poll().await,
                    None => pending().await,
                }
            };
            let newer = tokio::select! {
                polled = poll => polled.err().map(|_| None),
                Some(newer) = incoming.recv() => Some(Some(newer)),
            };
            if let Some(newer) = newer {
                *connection = newer;
                continue;
            }

            let Some(receiver) = connection.as_mut() else { continue };
            let polled_at = Instant::now();
            let is_current = tokio::select! {
                result = receiver.receive(replica, self.node.now()) => result?,
                Some(newer) = incoming.recv() => {
                    *connection = Some(newer);
                    return Ok(());
                }
            };

            if is_current {
                self.update(|progress| {
                    progress.complete_cycle(replica.point().cloned(), polled_at);
                });
            }
            replica.apply().await?;
        }
    }

    /// Writes the newest point to the disks, and gives the VM its firmware state.
    pub(super) async fn promote(&self) -> Result<()> {
        // A former source may be promoted again before it has got a journal.
        let mut point = self.assignment.section.failover_point.clone();
        if self.assignment.journal.is_some() {
            let Some(lock) = self.lock(&self.assignment.volume_uids()).await else { return Ok(()) };
            let mut replica = self.open_replica(true).await?;
            let apply = async {
                // An unfinished pass may have filled the pool.
                replica.discard_staged().await?;
                replica.apply().await?;
                match self.install_firmware(&replica).await {
                    // The source has sent it so, and can no longer send another.
                    Err(error) if error.code == Code::Invalid => {
                        tracing::warn!(%error, "failing over with an earlier firmware state");
                        Ok(())
                    }
                    result => result,
                }
            };
            let applied = self.while_locked(&lock, apply).await;
            point = replica.point().cloned();
            replica.close().await;

            let Some(()) = applied.transpose()? else { return Ok(()) };
            if let Some(point) = &point {
                self.track_changes_since(point).await?;
            }
        }

        self.update(|progress| {
            progress.observe_point(point.as_ref());
            progress.clear_failure();
            progress.is_done = true;
        });
        Ok(())
    }

    /// Starts the dirty bitmaps from which the reverse direction continues.
    async fn track_changes_since(&self, point: &ReplicationPoint) -> Result<()> {
        let driver = driver(self.node)?;
        let mut disks = Vec::new();
        for disk in self.assignment.disks.iter().filter(|disk| point.disks.contains_key(&disk.name))
        {
            let layers = disk.layers(self.node, self.key).await?;
            bitmaps::retain(driver, None, &disk.name, &layers, &[]).await?;

            let new_bitmap = Some(bitmaps::name(point.id, &disk.name));
            disks.push(CaptureDisk {
                layers,
                size: Bytes(disk.size()),
                base_bitmap: None,
                new_bitmap,
            });
        }

        let vm = self.assignment.vm.meta.uid;
        let purpose = CapturePurpose::Replication;
        driver.prepare(&Capture { vm, purpose, handle: None, disks, scratch_limit: None }).await
    }

    async fn install_firmware(&self, replica: &Replica) -> Result<()> {
        let Some(archive) = replica.firmware().await? else { return Ok(()) };
        firmware::replace(self.node, self.key, &self.assignment.vm, &archive).await
    }

    fn journal(&self) -> Result<&AssignedDisk> {
        self.assignment.journal.as_ref().ok_or_else(|| Error::conflict("it has no journal yet"))
    }

    async fn open_replica(&self, opens_disks: bool) -> Result<Replica> {
        let Self { node, key, assignment, .. } = self;
        let vm = &assignment.vm;
        let journal = self.journal()?;
        if node.config.hypervisor.find(vm.meta.uid).await?.is_some() {
            return Err(Error::conflict("its guest has not stopped yet"));
        }

        // These keep an earlier node of the standby from writing to shared volumes.
        let state = node.store.snapshot();
        claim::record(node, &state, key, vm, &vm.spec.disks).await?;
        if opens_disks {
            claim::evict_earlier_guests(node, &state, key, vm).await?;
        }

        let mut disks = BTreeMap::new();
        let opened = async {
            for disk in &assignment.disks {
                let open = if opens_disks { Some(self.open_disk(disk).await?) } else { None };
                let size = open.as_ref().map_or(disk.size(), |open| open.size());
                let is_encrypted = [disk, journal].iter().all(|own| own.volume.spec.is_encrypted());
                let replica_disk = ReplicaDisk { volume: disk.uid(), open, size, is_encrypted };
                disks.insert(disk.name.clone(), replica_disk);
            }
            self.open_disk(journal).await
        };
        match opened.await {
            Ok(open) => {
                let initial = assignment.section.failover_point.clone();
                Replica::open(open, journal.uid(), disks, initial).await
            }
            Err(error) => {
                join_all(disks.into_values().filter_map(|disk| Some(disk.open?.close()))).await;
                Err(error)
            }
        }
    }

    async fn open_disk(&self, disk: &AssignedDisk) -> Result<Box<dyn OpenDisk>> {
        let node = self.node;
        let missing = || Error::unsupported("this node's driver cannot write to disks");
        let offline = node.config.hypervisor.offline_disks().ok_or_else(missing)?;

        let pool = node.pool(&node.store.snapshot(), disk.volume.spec.pool.as_str()).await?;
        let layers = disk.layers(node, self.key).await?;
        let open = offline.open(self.assignment.vm.meta.uid, &layers, true).await?;
        Ok(Box::new(GrowingDisk { open, pool, volume: disk.uid() }))
    }
}

/// A disk whose volume is extended when it is full, in the pools that allocate on demand.
struct GrowingDisk {
    open: Box<dyn OpenDisk>,
    pool: Arc<dyn Pool>,
    volume: Uuid,
}

impl GrowingDisk {
    async fn with_room<F: Future<Output = Result<()>>>(&self, write: impl Fn() -> F) -> Result<()> {
        match write().await {
            Err(error) if error.code == Code::StorageFull => {
                self.pool.volumes().reserve(self.volume, GROWTH).await?;
                write().await
            }
            result => result,
        }
    }
}

#[async_trait]
impl OpenDisk for GrowingDisk {
    fn size(&self) -> u64 {
        self.open.size()
    }

    async fn read(&self, range: Range<u64>) -> Result<Chunk> {
        self.open.read(range).await
    }

    async fn allocated(&self, range: Range<u64>) -> Result<Vec<Range<u64>>> {
        self.open.allocated(range).await
    }

    async fn write(&self, offset: u64, data: Chunk) -> Result<()> {
        self.with_room(|| self.open.write(offset, data.clone())).await
    }

    async fn write_zeros(&self, range: Range<u64>) -> Result<()> {
        self.with_room(|| self.open.write_zeros(range.clone())).await
    }

    async fn flush(&self) -> Result<()> {
        self.open.flush().await
    }

    async fn close(self: Box<Self>) {
        self.open.close().await;
    }
}
