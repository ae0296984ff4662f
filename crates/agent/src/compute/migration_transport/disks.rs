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
use std::time::Duration;

use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt, StreamExt};
use novacron_driver::{Duplex as GuestStream, Mirror, TransferState};
use novacron_driver::{Handle, Hypervisor};
use novacron_model::compute::vm::{Migration, Passage, SideState};
use novacron_model::{Bytes, Error, Name, Object, Result, Vm};
use novacron_store::{Key, object};
use tokio::io::{self, AsyncWriteExt};
use tokio::time::{Instant, sleep};
use tokio_util::io::ReaderStream;
use uuid::Uuid;

use super::{
    PIECE, StreamKind, StreamRequest, StreamResponse, TargetClient, TransferGuard, awaited,
    respond, waiting,
};
use crate::cluster::rpc::frame::{read_json, write_json};
use crate::compute::access::Duplex;
use crate::compute::vm::storage_migration::{self, DiskFile};
use crate::node::Node;

/// Interval for polling whether mirrors are in sync, or the migration is still active.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Running disk mirrors. Their data is relayed while other work runs in `beside`.
pub(super) struct Mirrors {
    lines: FuturesUnordered<BoxFuture<'static, ()>>,
    begun: Instant,
}

impl Mirrors {
    pub fn begin() -> Self {
        Self { lines: FuturesUnordered::new(), begun: Instant::now() }
    }

    /// Adds a mirror and returns when both sides have started.
    pub async fn add(&mut self, mirror: Mirror, mut there: Box<dyn Duplex>) -> Result<()> {
        let Mirror { mut line, begun } = mirror;
        let carried = async move {
            // Both hypervisors see how the stream ended.
            let _ = transfer_disks(&mut line, &mut there).await;
        };
        self.lines.push(carried.boxed());
        self.beside(begun).await
    }

    pub async fn beside<T>(&mut self, work: impl Future<Output = T>) -> T {
        let mut work = pin!(work);
        loop {
            tokio::select! {
                done = &mut work => return done,
                Some(()) = self.lines.next() => {}
            }
        }
    }

    /// Waits until all mirrors are in sync and returns the transfer statistics.
    pub async fn alike(&mut self, hypervisor: &dyn Hypervisor, handle: &Handle) -> Result<Passage> {
        if self.lines.is_empty() {
            return Ok(Passage::default());
        }
        let begun = self.begun;
        let alike = async {
            loop {
                let transfer = hypervisor.observe(handle).await?.transfer;
                match transfer.map(|transfer| (transfer.state, transfer.passage)) {
                    Some((TransferState::Disks { alike: true }, passage)) => {
                        return Ok(Passage { total_ms: millis(begun), ..passage });
                    }
                    Some((TransferState::Disks { alike: false }, _)) => sleep(POLL_INTERVAL).await,
                    Some((TransferState::Failed(why), _)) => return Err(Error::unavailable(why)),
                    _ => return Err(Error::conflict("the guest is no longer running")),
                }
            }
        };
        self.beside(alike).await
    }
}

async fn transfer_disks(
    one: &mut Box<dyn GuestStream>,
    other: &mut Box<dyn Duplex>,
) -> io::Result<()> {
    io::copy_bidirectional_with_sizes(one, other, PIECE, PIECE).await.map(drop)
}

pub(super) fn millis(since: Instant) -> u64 {
    u64::try_from(since.elapsed().as_millis()).unwrap_or(u64::MAX)
}

/// Sends disk files to the target, one at a time.
pub(crate) fn copy_out(
    node: &Node,
    family: &Key,
    vm: Uuid,
    migration: &Migration,
    files: Vec<DiskFile>,
) {
    let carriage = TransferGuard::begin(node, vm, family);
    let way = TargetClient::of(node, family, migration);
    node.spawn(async move {
        carriage.bring(way.task, copy(&carriage, &way, &files)).await;
    });
}

async fn copy(carriage: &TransferGuard, way: &TargetClient, files: &[DiskFile]) -> Result<Passage> {
    let (begun, mut gone) = (Instant::now(), 0);
    let all = files.iter().map(|file| file.used.0).sum();
    let broken = |error: io::Error| {
        Error::unavailable(format!("the stream to node \"{}\" broke: {error}", way.to))
    };
    for file in files {
        let mut line = way.ask(StreamKind::File(file.uid)).await?;
        let mut content = file.pool.send_volume(file.uid, file.format).await?;
        while let Some(piece) = content.next().await {
            let piece = piece?;
            line.write_all(&piece).await.map_err(broken)?;
            gone += u64::try_from(piece.len()).unwrap_or(0);
            carriage.note(gone, all);
        }
        line.shutdown().await.map_err(broken)?;
        let answer: StreamResponse = read_json(&mut line).await.map_err(broken)?;
        if let Some(error) = answer.refused {
            return Err(error);
        }
    }
    Ok(Passage { total_ms: millis(begun), downtime_ms: 0, bytes: Bytes(gone), passes: 1 })
}

/// Receives a disk mirror from node `from`, if its VM is expected.
pub(super) async fn take(
    node: &Node,
    from: &Name,
    order: &StreamRequest,
    disk: Uuid,
    mut line: Box<dyn Duplex>,
) -> io::Result<()> {
    let lent =
        async { export_disk(node, &order.vm, &awaited(node, from, order).await?, disk).await };
    let Some(mut lent) = respond(&mut line, lent).await? else { return Ok(()) };
    transfer_disks(&mut lent, &mut line).await
}

/// Opens a stream that writes to a disk of the incoming process.
async fn export_disk(
    node: &Node,
    family: &Key,
    vm: &Object<Vm>,
    disk: Uuid,
) -> Result<Box<dyn GuestStream>> {
    let unable = || Error::unsupported("this node's driver does not support migration");
    let power = node.config.hypervisor.migration().ok_or_else(unable)?;
    let path = storage_migration::path(node, family, vm, disk).await?;
    power.export_disk(&waiting(node, vm).await?, &path).await
}

/// Receives a disk file from node `from`, if its VM is expected.
pub(super) async fn adopt(
    node: &Node,
    from: &Name,
    order: &StreamRequest,
    disk: Uuid,
    mut line: Box<dyn Duplex>,
) -> io::Result<()> {
    let Some(vm) = respond(&mut line, awaited(node, from, order)).await? else { return Ok(()) };
    // Registering the transfer makes the cleanup of a rolled-back migration wait for it.
    let _carriage = TransferGuard::begin(node, vm.meta.uid, &order.vm);
    let (from_line, mut to_line) = io::split(line);
    let broken = |error| Error::unavailable(format!("the stream broke: {error}"));
    let content = ReaderStream::with_capacity(from_line, PIECE);
    let content = content.map(move |piece| piece.map_err(broken)).boxed();
    let adopt = async {
        // A process opens the file once the source has reported it as sent, and never during a
        // transfer.
        let now = awaited(node, from, order).await?.status.departure;
        if now.is_some_and(|told| told.task == order.task && told.state != SideState::Ready) {
            return Err(Error::conflict("the file was already received"));
        }
        storage_migration::receive_disk(node, &order.vm, &vm, disk, content).await
    };
    let adopted = tokio::select! {
        adopted = adopt => adopted,
        () = undone(node, order) => Err(Error::conflict("the migration is being rolled back")),
    };
    write_json(&mut to_line, &StreamResponse { refused: adopted.err() }).await
}

/// Returns once the migration is rolled back or gone.
async fn undone(node: &Node, order: &StreamRequest) {
    loop {
        sleep(POLL_INTERVAL).await;
        let vm = object::by_key::<Vm>(&node.store.snapshot(), order.vm.as_str());
        let migration = vm.ok().flatten().and_then(|vm| vm.status.migration);
        let migration = migration.filter(|migration| migration.task == order.task);
        if migration.is_none_or(|migration| !migration.step.is_going()) {
            return;
        }
    }
}
