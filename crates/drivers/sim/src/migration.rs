//! The `migration` capability of simulated guests. Their in-memory state is transferred in about
//! the time that a fast network would take. The transfer belongs to the world, not to the daemon,
//! which may die meanwhile.

use std::path::PathBuf;
use std::time::Duration;

use async_trait::async_trait;
use novacron_base::task::spawn;
use novacron_model::compute::vm::{MigrationMethod, MigrationStats};
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::{Bytes, Error, Result};
use serde::{Deserialize, Serialize};
use tokio::io::{AsyncReadExt, AsyncWriteExt, DuplexStream};
use tokio::time::sleep;
use uuid::Uuid;

use super::{SimHypervisor, SimWorld};
use novacron_driver::migration::post_copy_source_cannot_resume;
use novacron_driver::{
    Duplex, Handle, MemoryStream, Migration, MigrationParams, MigrationProgress, Mirror, Phase,
    PostCopy, Streams, TransferState,
};

const PIPE: usize = 64 << 10;
/// Memory is sent in this many parts, each of which takes `PART_MS` per GiB of guest memory.
const PARTS: u64 = 16;
const PART_MS: u64 = 20;
/// One in this many bytes counts against the bandwidth limit; the rest are zeros.
const FILLED: u64 = 64;
/// The target's acknowledgement that it has received everything.
const ACK: u8 = 1;
const STATE_BYTES_MAX: u32 = 64 << 20;

/// A message in the migration stream.
#[derive(Serialize, Deserialize)]
enum StreamMessage {
    /// Represents a part of the memory.
    Part,
    /// Post-copy: the guest state, sent ahead so that the guest can run while more parts follow.
    Early(GuestState),
    /// The final message, with the guest state unless it was sent ahead.
    Last(Option<GuestState>),
}

/// An outgoing migration.
struct Outgoing {
    world: SimWorld,
    handle: Handle,
    id: Uuid,
    /// The phase to restore if the migration fails.
    was: Phase,
    bandwidth: Option<Bytes>,
}

/// The guest state that a migration transfers.
#[derive(Serialize, Deserialize)]
struct GuestState {
    booted: bool,
    typed: Vec<u8>,
    files: Vec<(PathBuf, Vec<u8>)>,
}

#[async_trait]
impl Migration for SimHypervisor {
    async fn measure_dirty_rate(&self, handle: &Handle, _threshold: Bytes) -> Result<Bytes> {
        self.latency().await;
        // Simulated guests are idle.
        self.world.update_guest(handle, |_| Ok(Bytes(0)))
    }

    async fn mirror(&self, handle: &Handle, id: Uuid, disk: &DiskSource) -> Result<Mirror> {
        self.latency().await;
        self.world.mirror(handle, id, &super::disks::disk_key(disk))
    }

    async fn export_disk(&self, handle: &Handle, disk: &DiskSource) -> Result<Box<dyn Duplex>> {
        self.latency().await;
        self.world.export_disk(handle, &super::disks::disk_key(disk))
    }

    async fn send(&self, handle: &Handle, params: &MigrationParams) -> Result<Streams> {
        self.latency().await;

        let MigrationParams { id, bandwidth, .. } = *params;
        let was = self.world.update_guest(handle, |guest| {
            if !matches!(guest.phase, Phase::Running | Phase::Paused) {
                return Err(guest.wrong_phase("cannot be migrated"));
            }

            let state = TransferState::Active;
            let remaining = guest.memory;
            let statistics = MigrationStats { passes: 1, ..MigrationStats::default() };
            guest.transfer =
                Some(MigrationProgress { id, state, statistics, remaining, mirrors: 0 });
            Ok(guest.phase)
        })?;

        let world = self.world.clone();
        let handle = handle.clone();
        Ok(Outgoing { world, handle, id, was, bandwidth }.start())
    }

    async fn receive(&self, handle: &Handle, method: MigrationMethod) -> Result<()> {
        self.latency().await;
        self.world.update_guest(handle, |guest| {
            if guest.phase != Phase::Incoming {
                return Err(guest.wrong_phase("is not a migration target"));
            }
            guest.partial = method.post_copy;
            Ok(())
        })
    }

    async fn connect_incoming(&self, handle: &Handle) -> Result<MemoryStream> {
        self.world.check_incoming(handle)?;

        let (local, remote) = tokio::io::duplex(PIPE);
        let world = self.world.clone();
        let handle = handle.clone();
        spawn(async move {
            let broke = world.receive_stream(&handle, remote).await.is_err();
            if broke && world.observe(&handle).phase == Phase::Incoming {
                world.kill(&handle);
            }
        });

        Ok(MemoryStream::Right(local))
    }

    async fn start_post_copy(&self, handle: &Handle) -> Result<()> {
        self.latency().await;
        self.world.change(handle, "STOP", |guest| {
            let is_active = |transfer: &MigrationProgress| {
                transfer.state == TransferState::Active && transfer.remaining > Bytes(0)
            };
            let switches = guest.transfer.as_ref().is_some_and(is_active);
            if switches {
                guest.phase = Phase::PostCopySource;
            }
            Ok(switches)
        })
    }

    async fn resume_post_copy(&self, handle: &Handle) -> Result<Streams> {
        self.latency().await;

        let id = self.world.update_guest(handle, |guest| match &mut guest.transfer {
            Some(MigrationProgress { id, state: TransferState::PostCopy { broken }, .. })
                if *broken =>
            {
                *broken = false;
                Ok(*id)
            }
            _ => Err(Error::conflict("no stream has broken")),
        })?;

        let world = self.world.clone();
        let handle = handle.clone();
        Ok(Outgoing { world, handle, id, was: Phase::PostCopySource, bandwidth: None }.start())
    }

    async fn roll_back(&self, handle: &Handle, paused: bool) -> Result<()> {
        self.latency().await;
        self.world.drop_mirrors(handle)?;

        self.world.change(handle, "RESUME", |guest| {
            if guest.phase == Phase::PostCopySource {
                return Err(post_copy_source_cannot_resume(handle));
            }

            // The guest was halted when its memory was saved.
            if guest.phase == Phase::Migrated && guest.transfer.is_none() {
                guest.phase = if paused { Phase::Paused } else { Phase::Running };
                return Ok(true);
            }

            if let Some(transfer) = &mut guest.transfer
                && guest.phase != Phase::ShutDown
                && !matches!(transfer.state, TransferState::Failed(_))
            {
                transfer.state = TransferState::Failed("the migration was rolled back".to_owned());
                guest.phase = if paused { Phase::Paused } else { Phase::Running };
                return Ok(true);
            }
            Ok(false)
        })
    }
}

#[async_trait]
impl PostCopy for SimHypervisor {
    async fn recover_post_copy(&self, handle: &Handle) -> Result<()> {
        self.latency().await;
        self.world.check_incoming(handle)
    }
}

impl StreamMessage {
    async fn write(&self, to: &mut DuplexStream) -> Result<()> {
        let packed = serde_json::to_vec(self).map_err(broken)?;
        to.write_u32(u32::try_from(packed.len()).map_err(broken)?).await.map_err(broken)?;
        to.write_all(&packed).await.map_err(broken)
    }

    async fn read(from: &mut DuplexStream) -> Result<Self> {
        let length = from.read_u32().await.map_err(broken)?.min(STATE_BYTES_MAX);
        let mut packed = vec![0; usize::try_from(length).unwrap_or(0)];
        from.read_exact(&mut packed).await.map_err(broken)?;
        serde_json::from_slice(&packed).map_err(broken)
    }
}

impl Outgoing {
    fn start(self) -> Streams {
        let (local, remote) = tokio::io::duplex(PIPE);
        spawn(async move {
            let sent = self.send(remote).await;
            self.record_outcome(sent.err());
        });
        Box::pin(futures::stream::iter([MemoryStream::Right(local)]))
    }

    /// Sends memory until the target acknowledges all of it.
    async fn send(&self, mut to: DuplexStream) -> Result<()> {
        let memory = self.world.update_guest(&self.handle, |guest| Ok(guest.memory.0))?;
        let part = memory.div_ceil(PARTS);
        let limited = self.bandwidth.map_or(0, |limit| part / FILLED * 1000 / limit.0.max(1));
        let millis = (PART_MS * (memory / Bytes::GIB).max(1)).max(limited);

        while self.change(|_, transfer| transfer.remaining > Bytes(0))? {
            sleep(Duration::from_millis(millis)).await;
            if self.change(|phase, _| *phase == Phase::PostCopySource)?
                && let Some(guest_state) = self.pack().await?
            {
                StreamMessage::Early(guest_state).write(&mut to).await?;
                self.change(|_, transfer| {
                    transfer.state = TransferState::PostCopy { broken: false };
                })?;
                self.world.emit(self.handle.uid, "MIGRATION");
            }

            StreamMessage::Part.write(&mut to).await?;
            self.change(|_, transfer| {
                transfer.remaining.0 = transfer.remaining.0.saturating_sub(part);
                transfer.statistics.bytes.0 = memory - transfer.remaining.0;
                transfer.statistics.total_ms += millis;
            })?;
        }

        StreamMessage::Last(self.pack().await?).write(&mut to).await?;
        to.read_u8().await.map(drop).map_err(broken)
    }

    /// Pauses the guest and captures its state, unless the state was already sent.
    async fn pack(&self) -> Result<Option<GuestState>> {
        let state_pending = self.change(|phase, transfer| {
            if *phase == Phase::Running {
                *phase = Phase::Paused;
            }
            transfer.statistics.downtime_ms = 1;
            transfer.state == TransferState::Active
        })?;
        if !state_pending {
            return Ok(None);
        }

        let Self { world, handle, .. } = self;
        world.end_mirrors(handle).await?;
        let files = world.with_files(handle.uid, |files| files.clone().into_iter().collect());
        world.update_guest(handle, |guest| {
            Ok(Some(GuestState { booted: guest.booted, typed: guest.typed.clone(), files }))
        })
    }

    /// Records how a stream ended: the guest has migrated, resumes its earlier phase, or waits for
    /// a new stream. As in QEMU, a stream that breaks after its last byte is not recovered.
    fn record_outcome(&self, error: Option<Error>) {
        let settled = self.change(|phase, transfer| {
            let in_post_copy =
                transfer.state != TransferState::Active && transfer.remaining > Bytes(0);
            if *phase == Phase::Paused {
                *phase = if error.is_some() { self.was } else { Phase::Migrated };
            }
            transfer.state = match error {
                None => TransferState::Done,
                Some(_) if in_post_copy => TransferState::PostCopy { broken: true },
                Some(error) => TransferState::Failed(error.message),
            };
        });

        if settled.is_ok() {
            self.world.emit(self.handle.uid, "MIGRATION");
        }
    }

    /// Updates this transfer. Fails once the guest is gone or the migration was rolled back; a new
    /// migration may be running by then.
    fn change<T>(&self, change: impl FnOnce(&mut Phase, &mut MigrationProgress) -> T) -> Result<T> {
        self.world.update_guest(&self.handle, |guest| match &mut guest.transfer {
            Some(transfer)
                if transfer.id == self.id
                    && !matches!(transfer.state, TransferState::Failed(_)) =>
            {
                Ok(change(&mut guest.phase, transfer))
            }
            _ => Err(Error::conflict("the migration was rolled back")),
        })
    }
}

impl SimWorld {
    fn check_incoming(&self, handle: &Handle) -> Result<()> {
        self.update_guest(handle, |guest| {
            let incoming = guest.phase == Phase::Incoming || guest.partial;
            if incoming { Ok(()) } else { Err(guest.wrong_phase("is not a migration target")) }
        })
    }

    async fn receive_stream(&self, handle: &Handle, mut from: DuplexStream) -> Result<()> {
        loop {
            match StreamMessage::read(&mut from).await? {
                StreamMessage::Part => self.check_incoming(handle)?,
                StreamMessage::Early(guest_state) => self.unpack(handle, &guest_state)?,
                StreamMessage::Last(guest_state) => {
                    guest_state.map_or(Ok(()), |guest_state| self.unpack(handle, &guest_state))?;
                    self.change(handle, "MIGRATION", |guest| {
                        Ok(std::mem::take(&mut guest.partial))
                    })?;
                    return from.write_u8(ACK).await.map_err(broken);
                }
            }
        }
    }

    fn unpack(&self, handle: &Handle, guest_state: &GuestState) -> Result<()> {
        let GuestState { booted, typed, files } = guest_state;
        self.with_files(handle.uid, |existing| existing.extend(files.iter().cloned()));

        let resumes_early = self.lock().resumes_early;
        self.change(handle, "MIGRATION", |guest| {
            guest.booted = *booted;
            guest.typed.clone_from(typed);
            guest.phase = if resumes_early { Phase::Running } else { Phase::Paused };
            Ok(true)
        })
    }
}

fn broken(why: impl std::fmt::Display) -> Error {
    Error::unavailable(format!("the stream broke: {why}"))
}
