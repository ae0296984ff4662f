//! Disk transfer between two nodes, with one connection per disk.
//!
//! ```text
//!  live     the hypervisor mirrors the disk to the incoming process over NBD,
//!           until the guest halts for the final memory pass
//!  offline  the file is sent unchanged, with its snapshots ─▶ the target confirms it
//! ```
//!
//! A mirror does not include snapshots. A file that has snapshots is sent first, and the disk is
//! then mirrored into it.

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use novacron_base::task::spawn;
use novacron_driver::{Duplex as GuestStream, Mirror, TransferState};
use novacron_driver::{Handle, Hypervisor};
use novacron_model::compute::vm::{Migration, MigrationStats, SideState};
use novacron_model::{Bytes, Error, Name, Object, Result, Vm};
use novacron_store::{Key, object, version};
use tokio::io::{self, AsyncWriteExt};
use tokio::time::{Instant, sleep};
use tokio_util::io::ReaderStream;
use tracing::{Instrument, debug, info, warn};
use uuid::Uuid;

use super::{
    CHUNK_BYTES, StreamKind, StreamRequest, StreamResponse, TargetClient, TransferGuard,
    expected_vm, incoming_process, respond,
};
use crate::cluster::rpc::frame::{read_json, write_json};
use crate::compute::access::Duplex;
use crate::compute::vm::storage_migration::{self, DiskFile};
use crate::node::Node;

/// Interval for polling whether mirrors are in sync, or the migration is still active.
const POLL_INTERVAL: Duration = Duration::from_millis(50);
const PARALLEL_FILES: usize = 4;

/// Running disk mirrors. Their data is relayed while other work runs in `run_with`.
pub(super) struct Mirrors {
    relays: FuturesUnordered<BoxFuture<'static, ()>>,
    started_at: Instant,
}

impl Mirrors {
    pub fn start() -> Self {
        Self { relays: FuturesUnordered::new(), started_at: Instant::now() }
    }

    /// Adds a mirror and returns when both sides have started.
    pub async fn add(&mut self, mirror: Mirror, mut remote: Box<dyn Duplex>) -> Result<()> {
        let Mirror { mut stream, started } = mirror;
        let relay = async move {
            // Both hypervisors see how the stream ended.
            if let Err(error) = relay_nbd(&mut stream, &mut remote).await {
                debug!(%error, "a disk mirror's stream has ended early");
            }
        };

        // As a task, each relay encrypts on a core of its own. Dropping the handle ends it.
        let (task, handle) = relay.remote_handle();
        spawn(task.in_current_span());
        self.relays.push(handle.boxed());
        self.run_with(started).await
    }

    pub async fn run_with<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                done = &mut work => return done,
                Some(()) = self.relays.next() => {}
            }
        }
    }

    /// Waits until all disk mirrors are in sync, and returns their statistics. The mirrors keep
    /// running. There is no time limit here: the migration is rolled back at its deadline.
    pub async fn wait_in_sync(
        &mut self,
        hypervisor: &dyn Hypervisor,
        handle: &Handle,
    ) -> Result<MigrationStats> {
        if self.relays.is_empty() {
            return Ok(MigrationStats::default());
        }

        let started_at = self.started_at;
        let in_sync = async {
            loop {
                let transfer = hypervisor.observe(handle).await?.transfer;
                match transfer.map(|transfer| (transfer.state, transfer.statistics)) {
                    Some((TransferState::Disks { in_sync: true }, statistics)) => {
                        info!(bytes = statistics.bytes.0, "the disk mirrors are in sync");
                        return Ok(MigrationStats {
                            total_ms: millis_since(started_at),
                            ..statistics
                        });
                    }
                    Some((TransferState::Disks { in_sync: false }, _)) => {
                        sleep(POLL_INTERVAL).await;
                    }
                    Some((TransferState::Failed(why), _)) => return Err(Error::unavailable(why)),
                    _ => return Err(Error::conflict("the guest is no longer running")),
                }
            }
        };
        self.run_with(in_sync).await
    }
}

async fn relay_nbd(
    hypervisor: &mut Box<dyn GuestStream>,
    peer: &mut Box<dyn Duplex>,
) -> io::Result<()> {
    io::copy_bidirectional_with_sizes(hypervisor, peer, CHUNK_BYTES, CHUNK_BYTES).await.map(drop)
}

pub(super) fn millis_since(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX)
}

/// Sends disk files to the target.
pub(crate) fn send_files(
    node: &Node,
    key: &Key,
    vm: Uuid,
    migration: &Migration,
    files: Vec<DiskFile>,
) {
    let guard = TransferGuard::start(node, vm, key);
    let target = TargetClient::new(node, key, migration);
    // An older target does not wait for all files before it cleans up after a rollback.
    let parallel = if node.has_version(version::LARGE_VOLUMES) { PARALLEL_FILES } else { 1 };

    let send = async move {
        guard.run(target.task, send_each_file(&guard, &target, &files, parallel)).await;
    };
    node.spawn(send.in_current_span());
}

async fn send_each_file(
    guard: &TransferGuard,
    target: &TargetClient,
    files: &[DiskFile],
    parallel: usize,
) -> Result<MigrationStats> {
    let started_at = Instant::now();
    let total = files.iter().map(|file| file.used.0).sum();
    let sent = AtomicU64::new(0);
    let count =
        |bytes| guard.record_progress(sent.fetch_add(bytes, Ordering::Relaxed) + bytes, total);

    let mut running = FuturesUnordered::new();
    for file in files {
        if running.len() == parallel {
            running.next().await.transpose()?;
        }
        running.push(send_file(target, file, &count));
    }
    while running.next().await.transpose()?.is_some() {}

    let bytes = Bytes(sent.load(Ordering::Relaxed));
    Ok(MigrationStats { total_ms: millis_since(started_at), downtime_ms: 0, bytes, passes: 1 })
}

/// Returns when the target has stored the file. `count` gets the size of each chunk.
async fn send_file(target: &TargetClient, file: &DiskFile, count: impl Fn(u64)) -> Result<()> {
    let broken = |error: io::Error| {
        Error::unavailable(format!("the stream to node \"{}\" broke: {error}", target.to))
    };

    info!(peer = %target.to, volume = %file.uid, bytes = file.used.0, "sending a disk file");
    let mut connection = target.connect(StreamKind::File(file.uid)).await?;
    let mut content =
        file.pool.volumes().require_transfers()?.send_volume(file.uid, file.format).await?;
    while let Some(chunk) = content.next().await {
        let chunk = chunk?;
        connection.write_all(&chunk).await.map_err(broken)?;
        count(chunk.len() as u64);
    }

    connection.shutdown().await.map_err(broken)?;
    let response: StreamResponse = read_json(&mut connection).await.map_err(broken)?;
    response.refused.map_or(Ok(()), Err)
}

/// Receives a disk mirror from node `from`, if its VM is expected.
pub(super) async fn receive_mirror(
    node: &Node,
    from: &Name,
    request: &StreamRequest,
    disk: Uuid,
    mut connection: Box<dyn Duplex>,
) -> io::Result<()> {
    let export = async {
        let vm = expected_vm(node, from, request).await?;
        export_disk(node, &request.vm, &vm, disk).await
    };
    let Some(mut export) = respond(&mut connection, Box::pin(export)).await? else { return Ok(()) };

    request.span(node).in_scope(|| info!(peer = %from, volume = %disk, "receiving a disk mirror"));
    relay_nbd(&mut export, &mut connection).await
}

/// Opens a stream that writes to a disk of the incoming process.
async fn export_disk(
    node: &Node,
    key: &Key,
    vm: &Object<Vm>,
    disk: Uuid,
) -> Result<Box<dyn GuestStream>> {
    let unsupported = || Error::unsupported("this node's driver does not support migration");
    let capability = node.config.hypervisor.migration().ok_or_else(unsupported)?;
    let source = storage_migration::source(node, key, vm, disk).await?;
    capability.export_disk(&incoming_process(node, vm).await?, &source).await
}

/// Receives the file of the volume `disk` from node `from`, if its VM is expected. A refusal or a
/// failure to store the file is sent to the source, and is not returned.
pub(super) async fn receive_file(
    node: &Node,
    from: &Name,
    request: &StreamRequest,
    disk: Uuid,
    mut connection: Box<dyn Duplex>,
) -> io::Result<()> {
    let Some(vm) = respond(&mut connection, expected_vm(node, from, request)).await? else {
        return Ok(());
    };
    let span = request.span(node);
    span.in_scope(|| info!(peer = %from, volume = %disk, "receiving a disk file"));

    // Registering the transfer makes the cleanup of a rolled-back migration wait for it. The next
    // file's guard replaces this one, so each file is also counted by itself.
    let _guard = TransferGuard::start(node, vm.meta.uid, &request.vm);
    let _file = node.transfers.hold_for_file(vm.meta.uid);

    let (reader, mut writer) = io::split(connection);
    let broken = |error| Error::unavailable(format!("the stream broke: {error}"));
    let content = ReaderStream::with_capacity(reader, CHUNK_BYTES);
    let content = content.map(move |chunk| chunk.map_err(broken)).boxed();

    let receive = async {
        // A late stream must not overwrite a file that the incoming QEMU has open. QEMU does not
        // start while a transfer is registered, but it may have started just before, if the source
        // had reported all files as sent. So that report (`departure`) is read again now.
        let departure = expected_vm(node, from, request).await?.status.departure;
        // The source's report stays at `Ready` for as long as it sends files.
        let is_reported_sent = departure
            .is_some_and(|report| report.task == request.task && report.state != SideState::Ready);
        if is_reported_sent {
            return Err(Error::conflict("the file was already received"));
        }
        storage_migration::receive_disk(node, &request.vm, &vm, disk, content).await
    };
    let result = tokio::select! {
        result = receive => result,
        () = wait_for_rollback(node, request) => {
            Err(Error::conflict("the migration is being rolled back"))
        }
    };
    span.in_scope(|| match &result {
        Ok(()) => info!(volume = %disk, "received a disk file"),
        Err(error) => warn!(volume = %disk, %error, "cannot receive a disk file"),
    });

    // The source hangs up as soon as it has the response, which can fail the flush. It reports a
    // missing response itself.
    let _ = write_json(&mut writer, &StreamResponse { refused: result.err() }).await;
    Ok(())
}

/// Returns once the migration is rolled back or gone.
async fn wait_for_rollback(node: &Node, request: &StreamRequest) {
    loop {
        sleep(POLL_INTERVAL).await;
        let vm = object::by_key::<Vm>(&node.store.snapshot(), request.vm.as_str());
        // A VM that cannot be decoded shows no rollback.
        let Ok(vm) = vm else { continue };
        let migration = vm.and_then(|vm| vm.status.migration);
        let migration = migration.filter(|migration| migration.task == request.task);
        if migration.is_none_or(|migration| !migration.step.is_in_progress()) {
            return;
        }
    }
}
