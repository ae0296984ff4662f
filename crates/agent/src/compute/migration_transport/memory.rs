//! Transfer of a guest's memory between two hypervisors.
//!
//! ```text
//!  source                                                 target
//!  control connection ── guest halted, serial history ──▶ wakes the VM's actor
//!                     ── transfer done, statistics ─────▶
//!  one pipe per hypervisor stream ◀─────────────────────▶ the incoming process
//! ```
//!
//! The memory streams end with the control connection, which detects an unresponsive node. In
//! pre-copy, that stops the target's process and the guest continues on the source. In post-copy,
//! both sides wait, and the source reconnects for as long as it serves memory.

use std::sync::Arc;
use std::time::Duration;

use futures::{StreamExt, future, stream};
use novacron_driver::{Handle, Hypervisor};
use novacron_driver::{
    Migration as MigrationCapability, MigrationParams, MigrationProgress, Streams, TransferState,
};
use novacron_model::compute::vm::{Migration, MigrationStats};
use novacron_model::storage::disk_source::DiskSource;
use novacron_model::{Code, Error, Name, Result};
use novacron_store::Key;
use tokio::io::{self, AsyncReadExt, AsyncWriteExt};
use tokio::sync::Notify;
use tokio::task::JoinSet;
use tokio::time::{Instant, sleep};
use tracing::{Instrument, info};
use uuid::Uuid;

use super::disks::{Mirrors, millis_since};
use super::relay::{PeerStream, relay};
use super::{
    HaltNotice, StreamKind, StreamRequest, TargetClient, TransferGuard, expected_vm,
    incoming_process, respond,
};
use crate::cluster::rpc::frame::{read_frame, read_json, write_frame, write_json};
use crate::compute::access::Duplex;
use crate::node::Node;

/// Maximum bytes of serial console history that are sent with the guest.
const SERIAL_HISTORY_BYTES: u64 = 1 << 20;
/// Interval for polling a transfer, and between post-copy reconnection attempts.
const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// A post-copy that makes no progress for this long gets a new stream.
const STALL_TIMEOUT: Duration = Duration::from_secs(15);
/// A target that accepts no stream for this long has given up or is gone.
const SERVE_TIMEOUT: Duration = Duration::from_mins(2);
/// Poll interval after a stream closes: streams end just before their transfer does.
const FAST_POLL_INTERVAL: Duration = Duration::from_millis(1);

/// Sends a guest to the target, disks first, until it is complete or fails. `seeded` holds the
/// statistics of the earlier snapshot transfer.
pub(crate) fn send_memory(
    node: &Node,
    key: &Key,
    migration: &Migration,
    handle: Handle,
    params: MigrationParams,
    disks: Vec<(Uuid, DiskSource)>,
    seeded: MigrationStats,
) {
    let sender = GuestSender::start(node, key, migration, handle);
    let send = async move {
        Box::pin(sender.guard.run(sender.target.task, sender.send_guest(&params, &disks, seeded)))
            .await;
    };
    node.spawn(send.in_current_span());
}

/// Resumes a post-copy whose stream broke. Fails with [`Code::Timeout`] if it cannot reconnect.
pub(crate) fn resume_post_copy(node: &Node, key: &Key, migration: &Migration, handle: Handle) {
    let sender = GuestSender::start(node, key, migration, handle);
    let resume =
        async move { sender.guard.run(sender.target.task, sender.resume_post_copy()).await };
    node.spawn(resume.in_current_span());
}

/// The source's side of one guest's transfer.
struct GuestSender {
    guard: TransferGuard,
    hypervisor: Arc<dyn Hypervisor>,
    target: TargetClient,
    handle: Handle,
    /// Notified when a stream ends.
    closed: Notify,
}

/// The control connection and memory streams between the hypervisors; closed on drop.
struct Link {
    control: Box<dyn Duplex>,
    streams: Streams,
}

impl GuestSender {
    fn start(node: &Node, key: &Key, migration: &Migration, handle: Handle) -> Self {
        let guard = TransferGuard::start(node, handle.uid, key);
        let hypervisor = node.config.hypervisor.clone();
        let target = TargetClient::new(node, key, migration);
        Self { guard, hypervisor, target, handle, closed: Notify::new() }
    }

    /// Mirrors the disks until they are in sync, then sends the memory. Returns the total
    /// statistics.
    ///
    /// A mirror does not copy snapshots, so disk files with snapshots were sent before this call.
    /// `seeded` holds the statistics of that transfer, and is included in the total.
    async fn send_guest(
        &self,
        params: &MigrationParams,
        disks: &[(Uuid, DiskSource)],
        seeded: MigrationStats,
    ) -> Result<MigrationStats> {
        let capability = migration_capability(&*self.hypervisor)?;

        let mut mirrors = Mirrors::start();
        for (disk, source) in disks {
            info!(peer = %self.target.to, volume = %disk, "mirroring a disk");
            let remote = self.target.connect(StreamKind::Disk(*disk)).await?;
            let mirror = capability.mirror(&self.handle, params.id, source).await?;
            mirrors.add(mirror, remote).await?;
        }
        let disk_stats = mirrors.wait_in_sync(&*self.hypervisor, &self.handle).await?.after(seeded);

        // The guest still writes to its disks, so the mirrors run until it halts.
        info!(peer = %self.target.to, ?params, "sending the guest's memory");
        let memory = async {
            let control = self.target.connect(StreamKind::Control).await?;
            let link = Link { control, streams: capability.send(&self.handle, params).await? };
            self.run_link(link, disk_stats, SERIAL_HISTORY_BYTES).await
        };
        mirrors.run_with(memory).await
    }

    async fn resume_post_copy(&self) -> Result<MigrationStats> {
        let started = Instant::now();
        loop {
            sleep(POLL_INTERVAL).await;
            match self.reconnect().await {
                Ok(link) => {
                    info!(peer = %self.target.to, "the post-copy has reconnected");
                    // The target may already have the serial history.
                    return self.run_link(link, MigrationStats::default(), 0).await;
                }
                Err(error) if started.elapsed() > SERVE_TIMEOUT => {
                    return Err(Error::new(Code::Timeout, error.message));
                }
                Err(error) => {
                    tracing::debug!(vm = %self.target.key, %error, "post-copy retry failed");
                }
            }

            if !matches!(self.transfer().await?.state, TransferState::PostCopy { .. }) {
                return Err(transfer_error("its post-copy phase has ended"));
            }
        }
    }

    async fn reconnect(&self) -> Result<Link> {
        let control = self.target.connect(StreamKind::ResumeControl).await?;
        let capability = migration_capability(&*self.hypervisor)?;
        let streams = capability.resume_post_copy(&self.handle).await?;
        Ok(Link { control, streams })
    }

    async fn run_link(
        &self,
        link: Link,
        disk_stats: MigrationStats,
        history_bytes: u64,
    ) -> Result<MigrationStats> {
        tokio::select! {
            result = self.report_progress(link.control, disk_stats, history_bytes) => result,
            error = self.relay_streams(link.streams) => Err(error),
        }
    }

    /// Connects the streams one at a time, because their order matters. Each gets its own task, so
    /// that encryption is spread over CPUs.
    async fn relay_streams(&self, streams: Streams) -> Error {
        let mut streams = streams.chain(stream::pending());
        let mut pipes = JoinSet::new();
        loop {
            tokio::select! {
                Some(stream) = streams.next() => {
                    match self.target.connect_pipe(StreamKind::Memory).await {
                        Ok(pipe) => drop(pipes.spawn(relay(stream, pipe).in_current_span())),
                        Err(error) => return error,
                    }
                }
                Some(_) = pipes.join_next() => self.closed.notify_one(),
            }
        }
    }

    /// Sends the target three messages on the control connection: that the guest has halted, up to
    /// `history_bytes` of its serial output, and the final statistics, which it also returns. The
    /// statistics include `disk_stats`, those of the disk transfer.
    async fn report_progress(
        &self,
        mut control: Box<dyn Duplex>,
        disk_stats: MigrationStats,
        history_bytes: u64,
    ) -> Result<MigrationStats> {
        // The transfer leaves `Active` when the guest has halted. The target waits for this notice
        // before it switches over.
        let mut transfer = self.wait_for_change(&mut control, TransferState::Active).await?;

        // For a post-copy, this daemon halts the guest itself, before the hypervisor starts
        // counting the downtime. The longer of the two times is therefore reported.
        let halted_ms = self.halted_at().map_or(0, millis_since);
        transfer.statistics.downtime_ms = transfer.statistics.downtime_ms.max(halted_ms);
        write_json(&mut control, &transfer.statistics.after(disk_stats))
            .await
            .map_err(transfer_error)?;
        info!(peer = %self.target.to, "the guest has halted for the switchover");

        // A history that cannot be read is no reason to fail the migration.
        let history = match self.hypervisor.serial() {
            Some(serial) => serial.tail(self.handle.uid, history_bytes).await.unwrap_or_default(),
            None => Vec::new(),
        };
        write_frame(&mut control, &history).await.map_err(transfer_error)?;

        while transfer.state != TransferState::Done {
            transfer = self.wait_for_change(&mut control, transfer.state).await?;
        }
        let statistics = transfer.statistics.after(disk_stats);
        write_json(&mut control, &statistics).await.map_err(transfer_error)?;

        control.shutdown().await.map_err(transfer_error)?;
        // The target closes, cleanly or not, when it has read everything.
        let _ = control.read_u8().await;
        Ok(statistics)
    }

    /// Waits until the hypervisor's transfer has left `state`, and returns its progress. Fails if
    /// the transfer breaks, or stalls after the guest has halted.
    async fn wait_for_change(
        &self,
        control: &mut Box<dyn Duplex>,
        state: TransferState,
    ) -> Result<MigrationProgress> {
        let uid = self.handle.uid;
        let mut events = self.hypervisor.events().filter(|event| future::ready(event.uid == uid));
        let mut delay = POLL_INTERVAL;
        let mut sent = None;
        let mut last_progress = Instant::now();

        loop {
            let transfer = self.transfer().await?;
            if sent != Some(transfer.statistics.bytes) {
                sent = Some(transfer.statistics.bytes);
                last_progress = Instant::now();
            }

            match &transfer.state {
                TransferState::Failed(why) => return Err(transfer_error(why)),
                TransferState::PostCopy { broken: true } => {
                    return Err(transfer_error("its stream broke"));
                }
                current if *current != state => return Ok(transfer),
                // While the guest runs here, only the migration's deadline limits a stall.
                TransferState::Active if self.halted_at().is_none() => {}
                _ if last_progress.elapsed() > STALL_TIMEOUT => {
                    return Err(transfer_error("its stream stalled"));
                }
                _ => {}
            }

            // The target sends nothing on the control connection, so a read returns only when the
            // connection ends.
            tokio::select! {
                _ = control.read_u8() => return Err(transfer_error("the connection broke")),
                // A memory stream has closed, which happens just before the transfer ends.
                () = self.closed.notified() => delay = FAST_POLL_INTERVAL,
                Some(_) = events.next() => {}
                () = sleep(delay) => delay = (delay * 2).min(POLL_INTERVAL),
            }
        }
    }

    /// When this daemon halted the guest for post-copy.
    fn halted_at(&self) -> Option<Instant> {
        self.guard.transfers.lock().get(&self.handle.uid)?.halted
    }

    async fn transfer(&self) -> Result<MigrationProgress> {
        let observed = self.hypervisor.observe(&self.handle).await?;
        observed.transfer.ok_or_else(|| transfer_error("its process has exited"))
    }
}

/// Makes the incoming process listen for the guest, then passes the source's messages on the
/// control connection to the VM's actor. Returning drops the guard, which ends the memory streams.
///
/// A refusal is sent to the source. Neither that nor a cancelled transfer is an error here.
pub(super) async fn receive_control(
    node: &Node,
    from: &Name,
    request: &StreamRequest,
    mut control: Box<dyn Duplex>,
) -> io::Result<()> {
    let Some(guard) = respond(&mut control, listen(node, from, request)).await? else {
        return Ok(());
    };
    let span = request.span(node);
    span.in_scope(|| info!(peer = %from, stream = ?request.kind, "receiving the guest's memory"));

    // The three messages are those of `GuestSender::report_progress`.
    let read_control = async {
        let halted = read_json(&mut control).await?;
        let halt_notice =
            HaltNotice { task: request.task, passage: halted, received_at: Instant::now() };
        guard.record_halt(halt_notice);
        info!("the guest has halted on the source");

        let history = read_frame(&mut control).await?;
        if let Some(serial) = node.config.hypervisor.serial()
            && !history.is_empty()
            && let Err(error) = serial.prepend_log(guard.vm, &history).await
        {
            tracing::warn!(vm = %request.vm, %error, "serial console history was lost");
        }

        // Keep the downtime of the first message: `HaltNotice::until_now` adds the time since then,
        // which would otherwise count twice.
        let totals: MigrationStats = read_json(&mut control).await?;
        let statistics = MigrationStats { downtime_ms: halted.downtime_ms, ..totals };
        guard.record_halt(HaltNotice { passage: statistics, ..halt_notice });
        info!(bytes = statistics.bytes.0, "the source has sent all memory");
        Ok(())
    };
    guard.stop.run_until_cancelled(read_control.instrument(span)).await.unwrap_or(Ok(()))
}

async fn listen(node: &Node, from: &Name, request: &StreamRequest) -> Result<TransferGuard> {
    let vm = expected_vm(node, from, request).await?;
    let handle = incoming_process(node, &vm).await?;

    let hypervisor = &*node.config.hypervisor;
    if let StreamKind::ResumeControl = request.kind {
        // The source may notice first that the previous connection is dead.
        node.transfers.stop(handle.uid).await;
        hypervisor.post_copy().ok_or_else(unsupported)?.recover_post_copy(&handle).await?;
    } else {
        let method = vm.status.migration.map(|migration| migration.method);
        migration_capability(hypervisor)?.receive(&handle, method.unwrap_or_default()).await?;
    }
    Ok(TransferGuard::start(node, handle.uid, &request.vm))
}

/// Relays a memory stream to the incoming process while the control connection lasts.
pub(super) async fn receive_stream(
    node: &Node,
    from: &Name,
    request: &StreamRequest,
    mut pipe: PeerStream,
) -> io::Result<()> {
    let admit = async {
        let vm = expected_vm(node, from, request).await?;
        let handle = incoming_process(node, &vm).await?;
        let stop = node.transfers.lock().get(&handle.uid).map(|entry| entry.stop.clone());
        let stop = stop.ok_or_else(|| transfer_error("the connection broke"))?;
        let capability = migration_capability(&*node.config.hypervisor)?;
        Ok((stop, capability.connect_incoming(&handle).await?))
    };

    if let Some((stop, stream)) = respond(&mut pipe, Box::pin(admit)).await? {
        stop.run_until_cancelled(relay(stream, pipe)).await;
    }
    Ok(())
}

fn migration_capability(hypervisor: &dyn Hypervisor) -> Result<&dyn MigrationCapability> {
    hypervisor.migration().ok_or_else(unsupported)
}

fn unsupported() -> Error {
    Error::unsupported("this node's driver does not support this migration method")
}

fn transfer_error(why: impl std::fmt::Display) -> Error {
    Error::unavailable(format!("the guest transfer failed: {why}"))
}
