//! Migration transport: moves a VM's disks and memory between nodes, concurrently with its actor.
//!
//! ```text
//!  source                                        target
//!  Way::ask ── request: VM, task, stream type ─▶ take: is it expected?
//!           ◀── accepted, or the error ─────────
//!           ◀─▶ the data: `disks` first, then `memory`
//! ```
//!
//! Before the migration, the source measures the link's throughput: it sends filler bytes and waits
//! until the target confirms them.
//!
//! An incoming process accepts data only from the node that the stored migration names, and only
//! for that migration.

mod disks;
mod memory;

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use novacron_driver::Handle;
use novacron_model::compute::vm::{Migration, MigrationStep, Passage};
use novacron_model::{Bytes, Error, Name, Object, Result, Vm};
use novacron_store::{Key, object};
use serde::{Deserialize, Serialize};
use tokio::io;
use tokio::time::{Instant, sleep, timeout};
use tokio_util::sync::CancellationToken;
use uuid::Uuid;

use crate::actors::Actors;
use crate::cluster::rpc::PeerRequest;
use crate::cluster::rpc::frame::{read_frame, read_json, write_frame, write_json};
use crate::compute::access::Duplex;
use crate::config::PeerClient;
use crate::node::Node;

pub(crate) use self::disks::copy_out;
pub(crate) use self::memory::{send_memory, serve};

/// Size of one read from a hypervisor, in bytes.
const PIECE: usize = 256 << 10;
/// The throughput probe ends after this many bytes or after `TRIAL_TIME`.
const TRIAL: u64 = 8 << 20;
const TRIAL_TIME: Duration = Duration::from_millis(500);
/// Timeout for the other node to respond, including the time its store needs to catch up.
const ANSWER: Duration = Duration::from_secs(20);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Migration transfers from or to this node, by VM uid.
#[derive(Debug, Default)]
pub(crate) struct Transfers {
    known: Mutex<HashMap<Uuid, TransferEntry>>,
}

#[derive(Debug, Clone, Default)]
struct TransferEntry {
    /// Incremented for each transfer, so that an earlier one that is still ending changes nothing.
    number: u64,
    stop: CancellationToken,
    under_way: bool,
    heard: Option<HaltNotice>,
    ended: Option<TransferResult>,
    /// File bytes sent so far, and in total.
    gone: (u64, u64),
    /// When the guest was halted for post-copy.
    halted: Option<Instant>,
}

/// The result of a transfer on the source node.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransferResult {
    pub task: Uuid,
    pub how: Result<Passage>,
}

/// The source's notice that its guest has halted, with the migration statistics so far.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct HaltNotice {
    pub task: Uuid,
    pub passage: Passage,
    at: Instant,
}

impl HaltNotice {
    /// The statistics, with the time since the notice added to the total time and the downtime.
    pub fn until_now(self) -> Passage {
        let since = u64::try_from(self.at.elapsed().as_millis()).unwrap_or(u64::MAX);
        let Passage { total_ms, downtime_ms, .. } = self.passage;
        let (total_ms, downtime_ms) = (total_ms + since, downtime_ms + since);
        Passage { total_ms, downtime_ms, ..self.passage }
    }
}

impl Transfers {
    pub fn is_under_way(&self, vm: Uuid) -> bool {
        self.lock().get(&vm).is_some_and(|carried| carried.under_way)
    }

    pub fn heard(&self, vm: Uuid) -> Option<HaltNotice> {
        self.lock().get(&vm)?.heard
    }

    pub fn ended(&self, vm: Uuid) -> Option<TransferResult> {
        self.lock().get(&vm)?.ended.clone()
    }

    pub fn gone(&self, vm: Uuid) -> (u64, u64) {
        self.lock().get(&vm).map(|carried| carried.gone).unwrap_or_default()
    }

    /// Starts counting downtime now, which is earlier than the hypervisor starts counting it.
    pub fn note_halt(&self, vm: Uuid) {
        if let Some(carried) = self.lock().get_mut(&vm) {
            carried.halted = Some(Instant::now());
        }
    }

    /// Cancels this node's transfer for a VM and waits until it has stopped.
    pub async fn stop(&self, vm: Uuid) {
        if let Some(carried) = self.lock().get(&vm) {
            carried.stop.cancel();
        }
        while self.is_under_way(vm) {
            sleep(POLL_INTERVAL).await;
        }
    }

    /// Removes the entry of a VM that has left this node.
    pub fn forget(&self, vm: Uuid) {
        self.lock().remove(&vm);
    }

    fn lock(&self) -> MutexGuard<'_, HashMap<Uuid, TransferEntry>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// A running transfer; it counts as in progress until dropped.
struct TransferGuard {
    carriers: Arc<Transfers>,
    actors: Arc<Actors>,
    vm: Uuid,
    family: Key,
    number: u64,
    stop: CancellationToken,
    /// Cancelled when the agent shuts down.
    ending: CancellationToken,
}

impl TransferGuard {
    fn begin(node: &Node, vm: Uuid, family: &Key) -> Self {
        let (carriers, actors) = (node.carriers.clone(), node.actors.clone());
        let (stop, ending) = (node.ending.child_token(), node.ending.clone());
        let number = {
            let mut known = carriers.lock();
            let number = known.get(&vm).map_or(0, |former| former.number) + 1;
            let carried = TransferEntry { number, stop: stop.clone(), ..TransferEntry::default() };
            known.insert(vm, TransferEntry { under_way: true, ..carried });
            number
        };
        Self { carriers, actors, vm, family: family.clone(), number, stop, ending }
    }

    fn change(&self, change: impl FnOnce(&mut TransferEntry)) {
        let mut known = self.carriers.lock();
        if let Some(carried) = known.get_mut(&self.vm).filter(|it| it.number == self.number) {
            change(carried);
        }
    }

    fn hear(&self, heard: HaltNotice) {
        self.change(|carried| carried.heard = Some(heard));
        self.actors.wake(&self.family);
    }

    fn note(&self, gone: u64, all: u64) {
        self.change(|carried| carried.gone = (gone, all));
    }

    /// Runs the source's part of the transfer unless it is cancelled, and records the result.
    async fn bring(&self, task: Uuid, work: impl Future<Output = Result<Passage>>) {
        let stopped = || Err(Error::conflict("the migration was rolled back"));
        let how = self.stop.run_until_cancelled(work).await;
        if how.is_none() && self.ending.is_cancelled() {
            // The next daemon restarts the transfer, or finds that it cannot.
            return;
        }
        let how = how.unwrap_or_else(stopped);
        if let Err(error) = &how {
            tracing::warn!(vm = %self.family, %error, "VM transfer failed");
        }
        self.change(|carried| carried.ended = Some(TransferResult { task, how }));
    }
}

impl Drop for TransferGuard {
    fn drop(&mut self) {
        self.stop.cancel();
        self.change(|carried| carried.under_way = false);
        self.actors.wake(&self.family);
    }
}

/// The source's request to the target.
#[derive(Debug, Serialize, Deserialize)]
pub(crate) struct StreamRequest {
    vm: Key,
    task: Uuid,
    cargo: StreamKind,
}

#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
enum StreamKind {
    /// A throughput probe, without VM data.
    Trial,
    /// The whole file of the volume with this uid.
    File(Uuid),
    /// A mirror of the guest-visible content of the volume with this uid.
    Disk(Uuid),
    /// The control connection for a guest; the target starts listening for its memory.
    Guest,
    /// A new control connection for an interrupted post-copy; the target listens again.
    Rest,
    /// One of the hypervisor's memory streams.
    Memory,
}

#[derive(Debug, Serialize, Deserialize)]
struct StreamResponse {
    refused: Option<Error>,
}

/// Measures the throughput to the target, in bytes per second.
pub(crate) async fn measure_throughput(
    node: &Node,
    family: &Key,
    migration: &Migration,
) -> Result<Bytes> {
    let way = TargetClient::of(node, family, migration);
    let mut line = way.ask(StreamKind::Trial).await?;
    let tried = async {
        let (piece, begun, mut sent) = (vec![0_u8; PIECE], Instant::now(), 0);
        let size = u64::try_from(PIECE).unwrap_or(TRIAL);
        while sent < TRIAL && begun.elapsed() < TRIAL_TIME {
            write_frame(&mut line, &piece).await?;
            sent += size;
        }
        write_frame(&mut line, &[]).await?;
        // The target responds once it has received everything.
        read_frame(&mut line).await?;
        let took = u64::try_from(begun.elapsed().as_micros()).unwrap_or(u64::MAX).max(1);
        Ok::<_, io::Error>(Bytes(sent * 1_000_000 / took))
    };
    let late = |_| io::Error::from(io::ErrorKind::TimedOut);
    let tried = timeout(ANSWER, tried).await.map_err(late).flatten();
    tried.map_err(|error| {
        Error::unavailable(format!("the connection to node \"{}\" broke: {error}", migration.to))
    })
}

/// Opens connections to the target of a migration.
struct TargetClient {
    neighbours: Arc<dyn PeerClient>,
    family: Key,
    task: Uuid,
    to: Name,
}

impl TargetClient {
    fn of(node: &Node, family: &Key, migration: &Migration) -> Self {
        let (neighbours, family) = (node.config.neighbours.clone(), family.clone());
        Self { neighbours, family, task: migration.task, to: migration.to.clone() }
    }

    /// Opens a connection to the target and waits until it accepts the request.
    async fn ask(&self, cargo: StreamKind) -> Result<Box<dyn Duplex>> {
        let silent = |why: &dyn std::fmt::Display| {
            Error::unavailable(format!("node \"{}\" did not accept the guest: {why}", self.to))
        };
        let asked = async {
            let mut line = match cargo {
                StreamKind::Trial | StreamKind::Memory => self.neighbours.pipe(&self.to).await?,
                _ => self.neighbours.call(&self.to).await?,
            };
            let order = StreamRequest { vm: self.family.clone(), task: self.task, cargo };
            write_json(&mut line, &PeerRequest::Carry(order))
                .await
                .map_err(|error| silent(&error))?;
            let answer: StreamResponse =
                read_json(&mut line).await.map_err(|error| silent(&error))?;
            answer.refused.map_or(Ok(line), Err)
        };
        timeout(ANSWER, asked).await.map_err(|_| silent(&"the request timed out"))?
    }
}

/// Handles a migration stream from node `from`, if it is expected.
pub(crate) async fn accept_stream(
    node: &Node,
    from: &Name,
    order: StreamRequest,
    mut line: Box<dyn Duplex>,
) -> io::Result<()> {
    match order.cargo {
        StreamKind::Trial => {
            write_json(&mut line, &StreamResponse { refused: None }).await?;
            while !timeout(ANSWER, read_frame(&mut line)).await??.is_empty() {}
            write_frame(&mut line, &[]).await
        }
        StreamKind::File(disk) => disks::adopt(node, from, &order, disk, line).await,
        StreamKind::Disk(disk) => disks::take(node, from, &order, disk, line).await,
        StreamKind::Guest | StreamKind::Rest => memory::hear(node, from, &order, line).await,
        StreamKind::Memory => memory::take(node, from, &order, line).await,
    }
}

/// Tells the source whether its request is accepted.
async fn respond<T>(
    line: &mut Box<dyn Duplex>,
    admit: impl Future<Output = Result<T>>,
) -> io::Result<Option<T>> {
    let admitted = timeout(ANSWER, admit).await.unwrap_or_else(|_| Err(unheard()));
    write_json(line, &StreamResponse { refused: admitted.as_ref().err().cloned() }).await?;
    Ok(admitted.ok())
}

fn unheard() -> Error {
    Error::unavailable("this node has not seen the migration yet")
}

/// The VM that node `from` is sending; an error unless this node expects it.
async fn awaited(node: &Node, from: &Name, order: &StreamRequest) -> Result<Object<Vm>> {
    let refused = || Error::conflict(format!("node \"{}\" expects no such guest", node.name()));
    loop {
        let vm = object::by_key::<Vm>(&node.store.snapshot(), order.vm.as_str())?;
        let vm = vm.ok_or_else(refused)?;
        let migration = vm.status.migration.as_ref().filter(|it| it.task == order.task);
        let step = migration.filter(|it| it.from == *from && it.to == node.config.node);
        match (step.map(|it| it.step), order.cargo) {
            (Some(MigrationStep::Snapshots), StreamKind::File(_))
            | (Some(MigrationStep::Copy), _)
            | (
                Some(MigrationStep::PostCopy | MigrationStep::Resume),
                StreamKind::Rest | StreamKind::Memory,
            ) => return Ok(vm),
            // The local store is behind the source's; wait for it to catch up.
            (Some(MigrationStep::Prepare | MigrationStep::Snapshots), _) => {
                sleep(POLL_INTERVAL).await;
            }
            _ => return Err(refused()),
        }
    }
}

/// The incoming process that waits for a VM's guest.
async fn waiting(node: &Node, vm: &Object<Vm>) -> Result<Handle> {
    let handle = node.config.hypervisor.find(vm.meta.uid).await?;
    let ahead = u64::from(!vm.status.is_handed_over());
    let epoch = vm.status.placement.as_ref().map(|placement| placement.epoch + ahead);
    let absent = || Error::conflict(format!("no incoming process on node \"{}\"", node.name()));
    handle.filter(|it| Some(it.epoch) == epoch).ok_or_else(absent)
}
